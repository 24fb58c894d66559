//! Runs the brokers and the database servers that all tests of one `tests/run` share.
//!
//! Prints one line with the variables that lead to them, and stops them at the end of its standard input. A missing server
//! has no variable, so its tests report it.

#![allow(clippy::print_stdout, reason = "`tests/run` reads the line")]

use std::{io, thread};

use tenure_harness::servers::{Kafka, MariaDb, Missing, Postgres, SecuredKafka};

const POSTGRES_SETTINGS: [&str; 2] = [
    // Autovacuum visits every database once in this interval, and each test leaves a database.
    "autovacuum_naptime = '1d'",
    "max_connections = 600",
];

fn main() -> io::Result<()> {
    let kafka = thread::spawn(Kafka::start);
    let secured = thread::spawn(SecuredKafka::start);
    let mariadb = start_mariadb();
    let postgres = start_postgres();
    let template = Postgres::template();
    let kafka = kafka.join().expect("Kafka starts");
    let secured = secured.join().expect("the secured Kafka starts");

    let mut variables = Vec::new();
    if let Ok(kafka) = &kafka {
        variables.push(format!("{}={}", Kafka::SHARED_VARIABLE, kafka.bootstrap()));
    }
    if let Ok(secured) = &secured {
        let directory = secured.directory().display();
        variables.push(format!("{}={directory}", SecuredKafka::SHARED_VARIABLE));
    }
    if let Ok(mariadb) = &mariadb {
        variables.push(format!("{}={}", MariaDb::SHARED_VARIABLE, mariadb.port()));
    }
    if let Ok(postgres) = &postgres {
        variables.push(format!("{}={}", Postgres::SHARED_VARIABLE, postgres.port()));
    }
    if let Ok(template) = &template {
        variables.push(format!("{}={}", Postgres::TEMPLATE_VARIABLE, template.path().display()));
    }
    println!("{}", variables.join(" "));

    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

fn start_mariadb() -> Result<MariaDb, Missing> {
    let server = MariaDb::start()?;
    server.sql("mysql", "SET GLOBAL max_connections = 600");
    Ok(server)
}

fn start_postgres() -> Result<Postgres, Missing> {
    let mut server = Postgres::start()?;
    for setting in POSTGRES_SETTINGS {
        server.sql("postgres", &format!("ALTER SYSTEM SET {setting}"));
    }
    server.restart();
    Ok(server)
}
