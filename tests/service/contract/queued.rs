//! Queued writes. The other groups run with them too.

use std::fs;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Database, Outcome, Script};
use tenure_harness::servers::{PgBouncer, Postgres, SERVICE, require};

use super::records::{VIOLATION, at_the_commit, in_any_stage, schema};

const PARTITIONS: u16 = 4;

/// The partitions have a backlog, so the failing writes are in the middle of shared transactions.
pub(super) fn failing_write_blames_only_its_record_behind_a_pooler(driver: Driver) {
    let Some(server) = with_trusted_superuser() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let name = server.new_database();
    let mut cases = in_any_stage(driver, Handler);
    cases.extend(at_the_commit(driver.dialect));

    let db = Database::connect(&server.url_of(&name, server.port()));
    let partition_count = PARTITIONS + u16::try_from(cases.len()).unwrap();
    let Some(pipeline) = driver.pipeline_on(db, partition_count) else { return };
    pipeline.db.sql(&format!(
        "{}; GRANT CREATE ON SCHEMA public TO {SERVICE}; \
         GRANT ALL ON handled, required, children TO {SERVICE}; GRANT ALL ON handled_id_seq TO {SERVICE}",
        schema(driver.dialect)
    ));

    for number in 0..200 {
        let failing = Script::at(Handler).sql(VIOLATION);
        let script = match number {
            101 => failing.times(3),
            _ if number % 37 == 36 => failing.rejecting_errors().becomes(Outcome::Letter),
            // It would make a dead letter of the record before it, if the failures were confused.
            105 => Script::at(Handler).sql("SELECT 1").rejecting_errors(),
            _ => Script::default(),
        };
        pipeline.submit(number % i32::from(PARTITIONS), &script);
    }
    for (partition, case) in (PARTITIONS.into()..).zip(&cases) {
        pipeline.submit(partition, case);
    }

    let url = server.secured_url(&name, pooler.port());
    let _worker = driver.start(&pipeline, &[("DATABASE_URL", &url)]);

    pipeline.audit();
    let named = "SELECT count(*) FROM tenure_dead_letter WHERE reason LIKE '%a queued write failed%not-null%'";
    assert_eq!(pipeline.db.sql(named), "6");
}

/// The service needs TLS and SCRAM, and the audit does not.
pub(crate) fn with_trusted_superuser() -> Option<Postgres> {
    let mut server = require(Postgres::start_secured())?;
    let rules = server.file("data/pg_hba.conf");
    let others = fs::read_to_string(&rules).unwrap();

    fs::write(&rules, format!("host all postgres 127.0.0.1/32 trust\n{others}")).unwrap();
    server.restart();
    Some(server)
}
