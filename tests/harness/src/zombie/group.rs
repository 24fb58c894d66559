//! What the workers of one test share.

use std::process::Command;

use clap::ValueEnum;
use tenure_sink_postgres::sql::MIGRATE;

use super::{OFFSET_TABLE, OffsetHome};
use crate::cluster::Cluster;
use crate::effects::{CHARGES, Database, EFFECTS, HISTORY};
use crate::servers::{Kafka, Postgres};

/// A group, a topic of the same name, and a database with the tables of [`crate::effects`].
#[derive(Debug)]
pub struct WorkerGroup {
    /// The name of the group and of the topic.
    pub name: String,
    /// The URL of the database.
    pub url: String,
    program: &'static str,
    bootstrap: String,
    coordinators: String,
}

impl WorkerGroup {
    /// Creates the topic and the database. `program` is the path of `zombie-worker`.
    #[must_use]
    pub fn new(
        program: &'static str,
        postgres: &Postgres,
        kafka: &Kafka,
        cluster: &Cluster,
        partitions: u16,
    ) -> Self {
        let database = postgres.new_database();
        let tables = [MIGRATE, EFFECTS, CHARGES, OFFSET_TABLE, HISTORY];
        postgres.sql(&database, &tables.join("; "));

        Self {
            name: kafka.new_topic("copied", partitions),
            url: postgres.url_of(&database, postgres.port()),
            program,
            bootstrap: kafka.bootstrap().to_owned(),
            coordinators: cluster.addresses().join(","),
        }
    }

    /// The command of a worker.
    #[must_use]
    pub fn worker(&self, name: &str, home: OffsetHome) -> Command {
        self.worker_through(&self.url, name, home)
    }

    /// The command of a worker that reaches the database at `url`.
    #[must_use]
    pub fn worker_through(&self, url: &str, name: &str, home: OffsetHome) -> Command {
        let home = home.to_possible_value().expect("no value is skipped");

        let mut command = Command::new(self.program);
        command.args(["--name", name, "--group", &self.name, "--topic", &self.name]);
        command.args(["--kafka", &self.bootstrap, "--coordinators", &self.coordinators]);
        command.args(["--postgres", url, "--offsets", home.get_name()]);
        command.env("RUST_LOG", "warn,tenure_sdk=info");
        command
    }

    /// Connects to the database.
    #[must_use]
    pub fn database(&self) -> Database {
        Database::connect(&self.url)
    }
}
