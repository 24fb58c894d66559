//! What a service says about its settings.

use tenure_harness::pipeline::driver::Driver;

/// The settings are read before the service starts its log.
pub(super) fn ignored_kafka_property_and_misspelled_variable_are_logged(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "auto.offset.reset=latest\n").unwrap();

    let variables = [("KAFKA_CONFIG", file.path().to_str().unwrap()), ("TENURE_BATCH_RECORD", "5")];
    let worker = driver.start(&pipeline, &variables);

    assert!(worker.prints("kafka property is ignored").contains("auto.offset.reset"));
    assert!(worker.prints("does not read").contains("perhaps you meant TENURE_BATCH_RECORDS"));
}
