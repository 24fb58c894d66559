//! The example with axum and sqlx.

use std::process::Command;

use tenure_harness::pipeline::{Database, Dialect, Pipeline, TIMEOUT, eventually, get};
use tenure_harness::process::{Process, beside_this};
use tenure_harness::servers::free_port;

#[test]
fn web_application_bills_orders_serves_all_metrics_and_stops() {
    let Some(db) = Database::new(Dialect::Postgres) else { return };
    let Some(mut pipeline) = Pipeline::new(db, 1) else { return };
    pipeline.auditor = None;
    for cents in [5, -1, 7] {
        pipeline.produce(0, &[&format!(r#"{{"customer": "c1", "cents": {cents}}}"#)]);
    }

    let address = format!("127.0.0.1:{}", free_port());
    let mut program = Command::new(beside_this("axum-sqlx"));
    program.envs(pipeline.variables()).env("TOPIC", &pipeline.name).env("LISTEN", &address);
    let mut process = Process::spawn("example", &mut program);

    eventually(|| get(&address, "/ready"), |response| response.contains(" 200 "));
    eventually(|| get(&address, "/totals/c1"), |response| response.ends_with("\n12"));
    eventually(
        || get(&address, "/metrics"),
        |text| text.contains("bills_total 2") && text.contains("# TYPE tenure_"),
    );
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM tenure_dead_letter"), "1");

    process.terminate();
    assert!(process.wait(TIMEOUT).unwrap().success());
}
