//! Checks the manual against the code, compiles its Rust blocks and runs its tutorial.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod blocks;
mod commands;
mod links;
#[allow(dead_code, reason = "the build script uses the rest")]
mod markdown;
mod named_tests;
mod tables;
mod tutorial;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    // Tests run in the folder of their package; one that was compiled in may be another checkout's.
    Path::new("../..").canonicalize().unwrap()
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap()
}

#[track_caller]
fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}
