//! The commands that start workers in each language, from the working tree.

use std::process::Command;

use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::python::Package;

use crate::BenchError;

pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// How many calls of one topic Tenure runs at once on Spring Boot's default pool.
pub(super) const SPRING_CALLS_MAX: u16 = 3;

/// The modules that compile the starter's tests.
pub(super) const BOOT_3: &str = "tenure-spring-boot-starter";
pub(super) const BOOT_4: &str = "tenure-spring-boot4-tests";

/// A JVM that runs a class of the starter's tests, with its optimizing compiler.
pub(super) fn java(module: &str, class: &str, options: &[&str]) -> Result<Command, BenchError> {
    let module = Module::built(module)?;
    let options = [&["-XX:TieredStopAtLevel=4", "-Xmx512m"], options].concat();
    Ok(module.java_with(&options, class))
}

/// Where a worker reads and writes.
pub(super) struct Endpoints<'a> {
    pub(super) bootstrap: &'a str,
    pub(super) coordinators: String,
    pub(super) topic: &'a str,
    /// Also the name of the group.
    pub(super) database: &'a str,
    pub(super) database_port: u16,
}

impl Endpoints<'_> {
    /// This program, which `scenario` turns into a worker.
    pub(super) fn rust(&self, scenario: &str) -> Result<Command, BenchError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(scenario);
        Ok(self.with_variables(command))
    }

    /// A script of `tests/python/bench` that imports `tenure`.
    pub(super) fn python(&self, script: &str) -> Result<Command, BenchError> {
        let mut command = Package::shared()?.python();
        command.arg(format!("tests/python/bench/{script}")).current_dir(ROOT);
        Ok(self.with_variables(command))
    }

    /// A `@KafkaListener` of `BenchWorker` on Tenure.
    pub(super) fn spring(&self, listener: &str, concurrency: u16) -> Result<Command, BenchError> {
        let mut command = self.tenure_listener(listener, concurrency)?;
        command.arg(format!("--tenure.listener-groups={}", self.database));
        Ok(command)
    }

    /// A `@TenureListener` of `BenchWorker`.
    pub(super) fn tenure_listener(
        &self,
        listener: &str,
        concurrency: u16,
    ) -> Result<Command, BenchError> {
        let mut command = self.java(listener, concurrency)?;
        command.arg(format!("--tenure.service.coordinators={}", self.coordinators));
        Ok(command)
    }

    fn java(&self, listener: &str, concurrency: u16) -> Result<Command, BenchError> {
        let properties = [
            format!("--bench.topic={}", self.topic),
            format!("--spring.datasource.url=jdbc:postgresql://{}?user=tenure", self.location()),
            format!("--spring.kafka.bootstrap-servers={}", self.bootstrap),
            format!("--spring.kafka.consumer.group-id={}", self.database),
            format!("--spring.kafka.listener.concurrency={concurrency}"),
            "--spring.kafka.consumer.auto-offset-reset=earliest".to_owned(),
        ];

        let mut command = java(BOOT_4, "tenure.spring.BenchWorker", &[])?;
        command.arg(listener).args(properties);
        Ok(command)
    }

    fn with_variables(&self, mut command: Command) -> Command {
        command
            .env("TOPIC", self.topic)
            .env("GROUP", self.database)
            .env("DATABASE_URL", format!("postgres://tenure@{}", self.location()))
            .env("KAFKA_BOOTSTRAP", self.bootstrap)
            .env("TENURE_COORDINATORS", &self.coordinators);
        command
    }

    fn location(&self) -> String {
        format!("127.0.0.1:{}/{}", self.database_port, self.database)
    }
}
