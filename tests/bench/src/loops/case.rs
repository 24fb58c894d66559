//! The dimensions of a row.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::languages::SPRING_CALLS_MAX;
use crate::{Bound, name_of};

/// How many of its default connections a service gives to one topic.
const CALLS_MAX: u16 = 12;

/// A figure of [`super::report::Row`], and what it must keep.
pub(super) type Limit = (&'static str, Bound);

/// The language of a program in the scenarios `loops` and `keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
pub enum Language {
    /// Compared with rdkafka.
    Rust,
    /// Compared with confluent-kafka.
    Python,
    /// Compared with Kafka's own client.
    Java,
    /// Compared with Spring Kafka.
    Spring,
}

impl Language {
    pub(super) const fn is_jvm(self) -> bool {
        matches!(self, Self::Java | Self::Spring)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Program {
    Tenure,
    Loop,
    FastStream,
    /// Confluent's library, which runs in Java whatever the language of the row.
    ParallelConsumer,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Interface {
    /// `Service`, or `@KafkaListener` in Spring.
    Service,
    AsyncService,
    TenureListener,
    Consumer,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Decoder {
    Raw,
    /// Into a `dict` in Python, and into the order's type elsewhere.
    Json,
    /// Into a pydantic model with `float` prices.
    Model,
    /// The same with `Decimal` prices.
    Decimal,
    Protobuf,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Driver {
    /// tokio-postgres, psycopg, JDBC or `JdbcTemplate`.
    Postgres,
    Sqlx,
    /// sqlx again, through the adapter that SeaORM and Diesel also use.
    Adapter,
    Asyncpg,
    SqlAlchemy,
    Django,
    Mysql,
    Sqlite,
}

/// With a database, the loop has a transaction for each record in `Single`, and otherwise one for each poll.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Calls {
    Single,
    Batch,
    /// Single records share a transaction, and wait for each statement.
    Shared,
    /// The same with `queue`. The loop pipelines its statements, unless rows are shared.
    Queued,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Size {
    /// About 200 bytes.
    Small,
    /// About 1.5 kB and five headers, compressed with lz4.
    Large,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Load {
    Backlog,
    /// This many records per second, at random times.
    Trickle(u32),
    Idle,
}

/// What a row of the scenario `keys` adds to its [`Setup`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Keys {
    pub(super) parallel_keys: u16,
    /// How many consecutive orders have the same customer.
    pub(super) burst: u32,
    /// The shortest and the longest wait of a call, between which the order's cents select.
    pub(super) wait_ms: [u64; 2],
    /// Whether the calls for one customer in a hundred always pause.
    pub(super) has_down_keys: bool,
    /// Whether a second process replaces the first during the sample.
    pub(super) is_deployed: bool,
}

impl Keys {
    /// The programs of the other languages repeat this rule.
    pub(super) const fn is_down(self, customer: i32) -> bool {
        self.has_down_keys && customer % 100 == 99
    }
}

/// What both programs of a row do. They receive it as JSON.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) peer: Program,
    pub(super) interface: Interface,
    pub(super) decoder: Decoder,
    pub(super) calls: Calls,
    pub(super) driver: Option<Driver>,
    pub(super) size: Size,
    pub(super) partitions: u16,
    pub(super) load: Load,
    /// Whether the programs handle only the [`super::orders::RARE_TYPES`].
    pub(super) has_conditions: bool,
    /// Whether the database is 1 ms away.
    pub(super) is_remote: bool,
    /// Whether the service has `TENURE_ONE_AT_A_TIME=off`.
    pub(super) is_parallel: bool,
    /// Whether an order updates its merchant's row, which all partitions share, instead of its customer's. With `keys`,
    /// whether every call first locks the same row.
    pub(super) shares_rows: bool,
    /// The service's processes. The peer has one, except in a deployment.
    pub(super) processes: u16,
    /// A wait for each record, which the service runs as a `before` step.
    pub(super) step_ms: u64,
    pub(super) keys: Option<Keys>,
    /// From the first record to the sample.
    pub(super) warm_up: Duration,
    pub(super) sample: Duration,
}

pub(super) struct Case {
    pub(super) language: Language,
    pub(super) name: &'static str,
    pub(super) setup: Setup,
    pub(super) limits: Vec<Limit>,
}

impl Case {
    pub(super) fn title(&self) -> String {
        format!("{} {}", name_of(&self.language), self.name)
    }

    pub(super) fn metric_prefix(&self) -> String {
        self.title().replace([' ', '-'], "_")
    }

    /// The number of loops, which is also Spring's `concurrency` on both sides.
    pub(super) fn loop_count(&self) -> u16 {
        let Setup { is_parallel, calls, partitions, .. } = self.setup;
        if is_parallel && self.language == Language::Spring {
            partitions.min(SPRING_CALLS_MAX)
        } else if is_parallel && calls == Calls::Single {
            partitions.min(CALLS_MAX)
        } else {
            1
        }
    }
}
