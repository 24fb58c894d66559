//! What a service says about its settings.

use super::driver::Driver;

/// The settings are read before the service starts its log.
pub(super) fn ignored_kafka_property_is_logged(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "auto.offset.reset=latest\n").unwrap();

    let worker = driver.start(&pipeline, &[("KAFKA_CONFIG", file.path().to_str().unwrap())]);

    assert!(worker.prints("kafka property is ignored").contains("auto.offset.reset"));
}
