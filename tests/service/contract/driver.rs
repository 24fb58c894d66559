//! Starts the worker of a driver.

use std::process::Command;

use tenure_harness::pipeline::{Database, Dialect, Pipeline, Worker};
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;

/// Gives a worker a `before` step.
pub(crate) const STEPS: (&str, &str) = ("STEPS", "16");

/// Makes all handlers share transactions.
pub(crate) const SHARING: (&str, &str) = ("TENURE_TRANSACTION_PER_MESSAGE", "off");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Rust,
    Python,
    Java,
}

#[derive(Clone, Copy)]
pub(crate) struct Driver {
    /// The worker's first argument. The suffix `_shared` stands for [`SHARING`] instead.
    pub(crate) name: &'static str,
    pub(crate) language: Language,
    pub(crate) dialect: Dialect,
}

impl Driver {
    /// `None` if a server or the language is missing and the test is skipped.
    pub(crate) fn pipeline(self, partition_count: u16) -> Option<Pipeline> {
        self.pipeline_on(Database::new(self.dialect)?, partition_count)
    }

    pub(crate) fn pipeline_on(self, db: Database, partition_count: u16) -> Option<Pipeline> {
        match self.language {
            Language::Rust => {}
            Language::Python => _ = require(Package::shared())?,
            Language::Java => _ = require(Module::built(self.java_worker().0))?,
        }
        Pipeline::new(db, partition_count)
    }

    pub(crate) fn start(self, pipeline: &Pipeline, variables: &[(&str, &str)]) -> Worker {
        pipeline.start_worker(self.program(), variables)
    }

    /// Retries all dead letters with their scripts disabled, and returns the worker's summary.
    pub(crate) fn retry(self, pipeline: &Pipeline) -> String {
        let mut program = self.program();
        program.arg("retry");
        pipeline.run_worker(program, &[STEPS], "retried ")
    }

    fn program(self) -> Command {
        let mut program = match self.language {
            Language::Rust => Command::new(env!("CARGO_BIN_EXE_contract-worker")),
            Language::Python => Package::shared().unwrap().python(),
            Language::Java => {
                let (module, class) = self.java_worker();
                Module::built(module).unwrap().java(class)
            }
        };
        if self.language == Language::Python {
            program.arg("workers/python/worker.py");
        }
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
