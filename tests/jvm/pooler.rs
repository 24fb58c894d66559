//! Runs the JUnit class `BehindPooler` through PgBouncer in transaction mode.

use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{PASSWORD, PgBouncer, Postgres, SERVICE, require};

#[test]
fn handler_never_runs_the_statement_of_another_connection() {
    let Some(module) = require(Module::built("tenure")) else { return };
    let Some(server) = require(Postgres::start_secured()) else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    server.sql("postgres", &format!("ALTER ROLE {SERVICE} CREATEDB"));

    let url = format!(
        "jdbc:postgresql://127.0.0.1:{}/postgres?user={SERVICE}&password={PASSWORD}&sslmode=require",
        pooler.port()
    );
    module.junit_with(&["--select-class=tenure.BehindPooler"], &[("JDBC_URL", &url)]);
}
