//! What a home can do.

use crate::dialect::Dialect;

/// Decides how a service behaves on a home. The dialect only decides how its SQL is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Abilities {
    /// A failed call leaves no effect, so several messages can share a transaction.
    pub rolls_back: bool,
    /// It has tables for the fences, dead letters and deferred records.
    pub stores_records: bool,
    /// A call holds a connection and locks of a server, so it has a deadline by default.
    pub has_server: bool,
    /// One call can span partitions.
    pub combines_partitions: bool,
    /// It has an outbox.
    pub publishes: bool,
    /// It can store what is finished beyond the offset.
    pub runs_parallel_keys: bool,
}

impl Abilities {
    /// Those of the coordinator, which only stores offsets.
    pub const NONE: Self = Self {
        rolls_back: false,
        stores_records: false,
        has_server: false,
        combines_partitions: true,
        publishes: false,
        runs_parallel_keys: true,
    };

    const SQLITE: Self = Self {
        rolls_back: true,
        stores_records: true,
        combines_partitions: false,
        runs_parallel_keys: false,
        ..Self::NONE
    };
    const MYSQL: Self = Self { has_server: true, ..Self::SQLITE };
    const POSTGRES: Self = Self {
        combines_partitions: true,
        publishes: true,
        runs_parallel_keys: true,
        ..Self::MYSQL
    };

    pub(crate) const fn of(dialect: Option<Dialect>) -> Self {
        match dialect {
            None => Self::NONE,
            Some(Dialect::Sqlite) => Self::SQLITE,
            Some(Dialect::Mysql) => Self::MYSQL,
            Some(Dialect::Postgres) => Self::POSTGRES,
        }
    }
}
