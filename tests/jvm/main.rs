//! The Java binding. The contract tests cover what it shares with the other languages.

#![allow(clippy::unwrap_used, reason = "the lint knows test functions, not their helpers")]

mod junit;
mod pooler;
mod spring;
mod stalls;
mod tutorial;

use tenure_harness::pipeline::Database;

/// The URL of `db` for pgJDBC.
fn jdbc_url(db: &Database) -> String {
    let (user, location) = db.url.trim_start_matches("postgres://").split_once('@').unwrap();
    format!("jdbc:postgresql://{location}?user={user}")
}
