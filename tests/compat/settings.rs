//! The settings file of the last release is accepted.

use tenure_coordinator::NodeSettings;

use crate::baseline;

#[test]
fn released_settings_are_accepted() {
    let text = std::fs::read_to_string(baseline::file("settings.toml")).unwrap();

    let settings = NodeSettings::from_toml(&text).unwrap();

    settings.validate().unwrap();
    assert_eq!((settings.node, settings.cluster_settings.ttl_ms), (2, 12_000));
}
