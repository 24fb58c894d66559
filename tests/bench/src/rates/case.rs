//! The programs, sizes, durations and bound of one language in one row.

use std::time::Duration;

use serde_json::{Value, json};

use crate::languages::{Language, SPRING_CALLS_MAX};
use crate::{BenchError, Bound, Options, name_of};

/// The duration and the concurrency of the `before` step. `billing.py` and `BenchWorker` repeat them.
pub(super) const STEP: Duration = Duration::from_millis(50);
pub(super) const STEP_COUNT: u16 = 12;

/// A `@TenureListener` has no setting for the concurrency of its step.
const SPRING_STEP_COUNT: u16 = 16;

/// How many of its default connections a service gives to one topic.
const CALLS_MAX: u16 = 12;

const SAMPLE: Duration = Duration::from_secs(4);

/// A part of the scenario `rates`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    /// 2 and 12 partitions, with the database on loopback.
    Loopback,
    /// The same, with the database 1 ms away.
    Network,
    /// One partition, with concurrent `before` steps of 50 ms.
    Steps,
}

impl Row {
    pub(super) fn partition_counts(self, options: &Options) -> Vec<u16> {
        match (options.partitions, self) {
            (Some(count), _) => vec![count],
            (None, Self::Loopback | Self::Network) => vec![2, 12],
            (None, Self::Steps) => vec![1],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Program {
    /// Unfenced loops.
    Plain,
    /// The same loops, which also store the offset in each transaction.
    Offset,
    /// A service with default settings.
    Tenure,
    /// The same service with a `before` step.
    Before,
}

impl Program {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Offset => "offset",
            Self::Tenure => "tenure",
            Self::Before => "before",
        }
    }
}

pub(super) struct Case {
    pub(super) language: Language,
    pub(super) row: Row,
    pub(super) partition_count: u16,
    /// From a program's first commit to the start of its sample.
    pub(super) warm_up: Duration,
    pub(super) sample: Duration,
}

impl Case {
    pub(super) fn new(
        language: Language,
        row: Row,
        partition_count: u16,
        options: &Options,
    ) -> Self {
        let warm_up_s = match language {
            _ if options.is_small => 1,
            // The JIT compiler competes with the listener for the cores.
            Language::Spring => 30,
            Language::Rust | Language::Python => 2,
        };
        Self {
            language,
            row,
            partition_count,
            warm_up: options.warm_up.unwrap_or(Duration::from_secs(warm_up_s)),
            sample: options.length(SAMPLE),
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}_{}_{}", name_of(&self.language), name_of(&self.row), self.partition_count)
    }

    pub(super) fn describe(&self) -> Value {
        json!({
            "partitions": self.partition_count,
            "connections": self.connection_count(),
            "warm_up_s": self.warm_up.as_secs_f64(),
            "sample_s": self.sample.as_secs_f64(),
        })
    }

    pub(super) fn programs(&self) -> Vec<Program> {
        match self.row {
            Row::Loopback | Row::Network => vec![Program::Plain, Program::Offset, Program::Tenure],
            Row::Steps => vec![Program::Before],
        }
    }

    /// The transactions that a default service runs at once, and thus the number of loops.
    pub(super) fn connection_count(&self) -> u16 {
        self.partition_count.min(match self.language {
            Language::Rust | Language::Python => CALLS_MAX,
            Language::Spring => SPRING_CALLS_MAX,
        })
    }

    /// The rate if all steps run without a pause.
    pub(super) fn steps_per_s(&self) -> f64 {
        let count = match self.language {
            Language::Rust | Language::Python => STEP_COUNT,
            Language::Spring => SPRING_STEP_COUNT,
        };
        f64::from(count) / STEP.as_secs_f64()
    }

    /// More than any of the programs is expected to commit.
    pub(super) fn backlog_records(&self) -> Result<u32, BenchError> {
        let connection_count = u64::from(self.connection_count());
        let core_count = u64::try_from(std::thread::available_parallelism()?.get())?;
        let per_s = match self.row {
            Row::Loopback => 15_000 * core_count.min(connection_count + 1),
            Row::Network | Row::Steps => 1_000 * connection_count,
        };
        Ok(u32::try_from(per_s * ((self.warm_up + self.sample).as_secs() + 1))?)
    }

    /// The figure that has a bound, if any.
    pub(super) fn bound(&self) -> Option<(&'static str, Bound)> {
        let (figure, least) = match (self.row, self.partition_count, self.language) {
            (Row::Loopback, 12, Language::Python) => ("ratio_to_offset", 0.85),
            (Row::Network, 2, _) => ("ratio_to_offset", 1.3),
            (Row::Network, 12, _) => ("ratio_to_offset", 1.0),
            (Row::Steps, 1, _) => ("share", 0.8),
            _ => return None,
        };
        Some((figure, Bound::AtLeast(least)))
    }
}
