//! Generated incidents. `TENURE_SEED` is the first seed, and a failure prints its own.

use std::collections::BTreeSet;

use tenure_harness::tier;
use tenure_sim::incident::{Connections, Handler, Incident, Intent, Load};

/// The number of checks in the simulator, each of which applies within this many seeds.
const CHECK_COUNT: usize = 11;
const SEEDS_FOR_CHECKS: usize = 80;

#[test]
fn verdict_of_each_incident_is_true() {
    let count = tier::seed_count(2_000);
    let (mut applied, mut failures) = (BTreeSet::new(), Vec::new());
    for position in 0..count as u64 {
        match Incident::draw(tier::seed().wrapping_add(position)).play() {
            Ok(checks) => applied.extend(checks),
            Err(failure) => failures.push(failure),
        }
    }

    assert!(failures.is_empty(), "{} of {count} failed:\n{}", failures.len(), failures.join("\n"));
    assert!(count < SEEDS_FOR_CHECKS || applied.len() == CHECK_COUNT, "only {applied:?} applied");
}

/// In the first two, five crashes within three seconds resemble a network fault. In the others, connections break in
/// step with the crashes.
#[test]
fn crashing_record_is_quarantined_in_time_although_connections_break() {
    for seed in [21_431, 25_049, 261_165_470, 261_164_488] {
        let checks = Incident::draw(seed).play().unwrap();
        assert!(checks.contains(&"crashing record is quarantined"), "seed {seed}: {checks:?}");
    }
}

#[test]
fn survivors_are_blamed_only_without_rejoins() {
    let incident = Incident {
        seed: 1,
        load: Load::KeepingUp,
        handler: Handler::Fast,
        connections: Connections::Interrupted {
            count: 1,
            down_ms: 600,
            period_ms: 4_600,
            closes: true,
        },
        intent: Intent::Nothing,
    };

    let failure = incident.play_without_rejoins().unwrap_err();
    assert!(failure.contains("crash-loop"), "{failure}");
    assert!(incident.play().unwrap().contains(&"survivors are not blamed"));
}
