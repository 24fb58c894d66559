//! The settings files of every release are accepted.

use tenure_coordinator::NodeSettings;

use crate::nodes::Nodes;
use crate::release::{CURRENT, RELEASES};

#[test]
fn files_of_all_releases_yield_the_same_cluster_settings() {
    let [first, later @ ..] = RELEASES.map(|release| {
        parse(&std::fs::read_to_string(release.file("settings.toml")).unwrap()).unwrap()
    });

    for settings in later {
        assert_eq!(first.cluster_settings, settings.cluster_settings);
    }
    assert_eq!((first.node, first.cluster_settings.ttl_ms), (2, 12_000));
}

#[test]
fn node_applies_old_keys_and_warns() {
    let settings = "[lease]\nttl_ms = 29000\n[deadlines]\nhold_ms = 700";
    let nodes = Nodes::start(CURRENT, 1, settings);

    nodes.wait_for("the settings", || {
        let settings = nodes.cluster().settings;
        settings.iter().any(|setting| setting.name == "backoff_ms" && setting.value == 700)
    });

    assert_eq!(nodes.json("cluster settings")["settings"]["drain_deadline_ms"], 33_500);
    let warning = "deadlines.hold_ms is deprecated: use cluster_settings.backoff_ms";
    nodes.wait_for("the warning", || nodes.logs().contains(warning));
}

#[test]
fn errors_name_the_old_key() {
    for (text, message) in [
        ("[deadlines]\nhold_ms = 0", "deadlines.hold_ms"),
        ("[deadlines]\nhold = 5", "deadlines.hold:"),
        ("[lease]\nttl_ms = '5s'", "lease.ttl_ms: expected a non-negative integer"),
        ("[lease]\nttl_ms = 9000\n[cluster_settings]\nttl_ms = 9001", "the same setting"),
        ("lease = 5", "lease must be a table"),
        ("nod = 1\n[lease]", "nod"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(message), "{text}: {error}");
    }
}

fn parse(text: &str) -> Result<NodeSettings, String> {
    let settings = NodeSettings::from_toml(text).map_err(|error| error.to_string())?;
    settings.validate().map_err(|error| error.to_string())?;
    Ok(settings)
}
