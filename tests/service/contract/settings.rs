//! The settings of a service and of its database.

use tenure_harness::pipeline::Script;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::servers::unique_name;

/// The settings are read before the service starts its log.
pub(super) fn ignored_kafka_property_and_misspelled_variable_are_logged(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "enable.auto.commit=true\n").unwrap();

    let variables = [("KAFKA_CONFIG", file.path().to_str().unwrap()), ("TENURE_BATCH_RECORD", "5")];
    let worker = driver.start(&pipeline, &variables);

    assert!(worker.prints("kafka property is ignored").contains("enable.auto.commit"));
    assert!(worker.prints("does not read").contains("perhaps you meant TENURE_BATCH_RECORDS"));
}

/// As in a cutover, the operator changes the default and then ends the sessions.
pub(super) fn read_only_default_of_the_database_is_honored_and_that_of_the_role_is_not(
    driver: Driver,
) {
    let Some(mut pipeline) = driver.pipeline(1) else { return };
    pipeline.auditor = None;
    let role = unique_name("reader");
    let database = &pipeline.db.name;
    pipeline.db.sql(&format!(
        "CREATE ROLE {role} LOGIN SUPERUSER; ALTER ROLE {role} SET default_transaction_read_only = on"
    ));
    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));
    let _worker = driver.start(&pipeline, &[("DATABASE_URL", &url)]);
    pipeline.submit(0, &Script::default());
    pipeline.audit();

    pipeline.db.sql(&format!("ALTER DATABASE {database} SET default_transaction_read_only = on"));
    let pids =
        pipeline.db.rows(&format!("SELECT pid FROM pg_stat_activity WHERE usename = '{role}'"));
    let sessions = format!("pg_stat_activity WHERE pid = ANY ('{{{}}}')", pids.join(","));
    pipeline.db.sql(&format!("SELECT pg_terminate_backend(pid) FROM {sessions}"));
    pipeline.db.reaches(&format!("SELECT count(*) FROM {sessions}"), "0");

    pipeline.submit(0, &Script::default());
    pipeline.why_shows("read-only");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM handled"), "1");

    pipeline.db.sql(&format!("ALTER DATABASE {database} RESET default_transaction_read_only"));
    pipeline.audit();
}
