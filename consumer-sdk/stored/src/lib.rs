//! The records that a service stores in its database: dead letters, copies of skipped records, and deferred records.
//!
//! Members, the program `tenure` and retries in code all use this crate, and supply only a [`Database`]. It is outside the
//! compatibility promises, but its tables are not.

mod change;
pub mod deferred_table;
pub mod dialect;
pub mod letter_table;
pub mod queue;
pub mod retried;
mod store;

use tenure_sdk::model::letters::SKIPPED_SUFFIX;
use tenure_sdk::model::{GroupId, TopicName};

pub use self::change::{Change, OperatorChange};
use self::deferred_table::DeferredTable;
use self::dialect::Dialect;
use self::letter_table::LetterTable;
use self::retried::RetriedTable;
pub use self::store::{Claim, Database, Disclosure, Listing, Store};

/// A row is overdue once it has been due for this long.
pub const OVERDUE_MS: u32 = 60_000;

/// Statements over the stored records of one group.
pub struct Tables {
    pub dialect: Dialect,
    pub letters: LetterTable,
    pub deferred: DeferredTable,
    pub retried: RetriedTable,
}

impl Tables {
    #[must_use]
    pub fn new(dialect: Dialect, group: &GroupId) -> Self {
        Self {
            dialect,
            letters: LetterTable::new(dialect, group),
            deferred: DeferredTable::new(dialect, group),
            retried: RetriedTable::new(dialect, group),
        }
    }
}

/// The condition that a row holds a record of `group`, and of one of `topics` unless that is empty.
///
/// The names of groups and topics need no escaping.
#[must_use]
pub fn belongs_to(group: &GroupId, topics: &[TopicName]) -> String {
    let of_group = format!("group_name IN ('{group}', '{group}{SKIPPED_SUFFIX}')");
    if topics.is_empty() {
        return of_group;
    }

    let names = Vec::from_iter(topics.iter().map(TopicName::as_str)).join("', '");
    format!("{of_group} AND topic IN ('{names}')")
}

/// The tables, each with the statement that gives its records of `topics` to another group. It is safe to repeat.
#[must_use]
pub fn transfer(from: &GroupId, topics: &[TopicName], to: &GroupId) -> [(&'static str, String); 2] {
    let rows = belongs_to(from, topics);
    let name =
        format!("CASE WHEN group_name = '{from}' THEN '{to}' ELSE '{to}{SKIPPED_SUFFIX}' END");

    // In this order, a letter that an operator is retrying is found in one of the tables.
    [letter_table::TABLE, deferred_table::TABLE]
        .map(|table| (table, format!("UPDATE {table} SET group_name = {name} WHERE {rows}")))
}
