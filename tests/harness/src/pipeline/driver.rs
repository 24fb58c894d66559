//! Starts the programs in `tests/service/workers`, and their counterparts in Java.

use std::process::Command;

use super::{Database, Dialect, Pipeline, Worker};
use crate::process::beside_this;
use crate::servers::jvm::Module;
use crate::servers::python::Package;
use crate::servers::{repository, require};

/// Gives a worker a `before` step.
pub const STEPS: (&str, &str) = ("STEPS", "16");

/// Gives a worker a batch handler.
pub const BATCHES: (&str, &str) = ("BATCHES", "on");

/// Makes all handlers share transactions.
pub const SHARING: (&str, &str) = ("TENURE_TRANSACTION_PER_MESSAGE", "off");

/// Makes the partitions of a service run in parallel.
pub const PARALLEL: (&str, &str) = ("TENURE_ONE_AT_A_TIME", "off");

/// Makes a worker run four keys at once.
pub const PARALLEL_KEYS: (&str, &str) = ("CONTRACT_PARALLEL_KEYS", "4");

/// The driver with which [`link_program`] starts the Rust program.
pub const RUST_LINK: &str = "rust";

/// The language of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    Java,
}

/// A database driver or framework that `Service` supports.
#[derive(Clone, Copy, Debug)]
pub struct Driver {
    /// The worker's first argument. The suffix `_shared` stands for [`SHARING`] instead.
    pub name: &'static str,
    pub language: Language,
    pub dialect: Dialect,
}

impl Driver {
    /// Whether it connects through `tenure::adapter`.
    pub fn is_adapter(self) -> bool {
        ["diesel", "sea_orm", "sqlx08", "sqlx09"]
            .iter()
            .any(|library| self.name.starts_with(library))
    }

    /// Without one, its handlers write to PostgreSQL as to any other system.
    pub fn has_database(self) -> bool {
        !self.name.ends_with("_no_database")
    }

    /// Whether its handlers queue their writes.
    pub fn queues_writes(self) -> bool {
        self.name.ends_with("_queued")
    }

    /// Whether its handlers share transactions, as all do that queue.
    pub fn shares_transactions(self) -> bool {
        self.queues_writes() || self.name.ends_with("_shared")
    }

    /// `None` if a server or the language is missing and the test is skipped.
    pub fn pipeline(self, partition_count: u16) -> Option<Pipeline> {
        self.pipeline_on(Database::new(self.dialect)?, partition_count)
    }

    pub fn pipeline_on(self, db: Database, partition_count: u16) -> Option<Pipeline> {
        match self.language {
            Language::Rust => {}
            Language::Python => _ = require(Package::shared())?,
            Language::Java => _ = require(Module::built(self.java_worker().0))?,
        }

        let pipeline = Pipeline::new(db, partition_count)?;
        Some(if self.has_database() { pipeline } else { pipeline.with_letter_topic() })
    }

    pub fn start(self, pipeline: &Pipeline, variables: &[(&str, &str)]) -> Worker {
        pipeline.start_worker(self.program(), variables)
    }

    /// Retries all dead letters with their scripts disabled, and returns the worker's summary.
    pub fn retry(self, pipeline: &Pipeline) -> String {
        let mut program = self.program();
        program.arg("retry");
        pipeline.run_worker(program, &[STEPS], "retried ")
    }

    /// The worker, without its environment.
    pub fn program(self) -> Command {
        let mut program = match self.language {
            Language::Rust => Command::new(beside_this("contract-worker")),
            Language::Python => python_worker("worker.py"),
            Language::Java => {
                let (module, class) = self.java_worker();
                Module::built(module).expect("the module is built").java(class)
            }
        };
        if self.name.ends_with("_shared") {
            program.envs([SHARING]);
        }
        program.arg(self.name.trim_end_matches("_shared"));
        program
    }

    /// The Maven module and the main class.
    fn java_worker(self) -> (&'static str, &'static str) {
        if self.name.starts_with("spring_") {
            ("tenure-spring-boot-starter", "tenure.spring.ContractWorker")
        } else {
            ("tenure-contract", "tenure.contract.JdbcWorker")
        }
    }
}

/// A service that stores and publishes orders, in Rust for [`RUST_LINK`] and otherwise in Python.
pub fn link_program(driver: &str) -> Command {
    if driver == RUST_LINK {
        return Command::new(beside_this("link-service"));
    }

    let mut python = python_worker("link.py");
    python.arg(driver);
    python
}

fn python_worker(file: &str) -> Command {
    let mut python = Package::shared().expect("Python is installed").python();
    python.arg(repository().join("tests/service/workers/python").join(file));
    python
}
