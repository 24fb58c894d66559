//! Runs the Kafka broker and the PostgreSQL server that all tests of one `tests/run` share.
//!
//! Prints one line with the variables that lead to them, and stops them at the end of its standard input. A missing server
//! has no variable, so its tests report it.

#![allow(clippy::print_stdout, reason = "`tests/run` reads the line")]

use std::{io, thread};

use tenure_harness::servers::{Kafka, Postgres};

const SETTINGS: [&str; 2] = [
    // Autovacuum visits every database once in this interval, and each test leaves a database.
    "autovacuum_naptime = '1d'",
    "max_connections = 600",
];

fn main() -> io::Result<()> {
    let kafka = thread::spawn(Kafka::start);
    let mut postgres = Postgres::start();
    let kafka = kafka.join().expect("Kafka starts");

    let mut variables = Vec::new();
    if let Ok(kafka) = &kafka {
        variables.push(format!("{}={}", Kafka::SHARED_VARIABLE, kafka.bootstrap()));
    }
    if let Ok(postgres) = &mut postgres {
        for setting in SETTINGS {
            postgres.sql("postgres", &format!("ALTER SYSTEM SET {setting}"));
        }
        postgres.restart();
        variables.push(format!("{}={}", Postgres::SHARED_VARIABLE, postgres.port()));
    }
    println!("{}", variables.join(" "));

    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
