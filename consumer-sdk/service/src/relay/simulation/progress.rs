//! How long rows wait, in simulated time.

use std::time::Duration;

use super::{Validity, Variant, World};
use crate::relay::machine::{Action, Faults, Notice, Outcome, Relay, Selection, Step};
use crate::relay::pace::BATCH_RECORDS;
use crate::relay::standby::{Fence, Missing};

const SEEDS: u64 = 20;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl World {
    /// One relay is active, and batches have no limit in bytes.
    fn calm(variant: Variant, seed: u64) -> Self {
        let mut world = Self { batch_rows_max: usize::MAX, ..Self::new(variant, seed) };
        world.time_until(seconds(5), |_| false);
        world
    }

    fn publish(&mut self, key: u8, validity: Validity) {
        let (id, row) = self.new_row(key, validity);
        self.commit(id, row);
    }

    /// The time until the topic has `count` records.
    fn time_for(&mut self, count: usize, limit: Duration) -> Option<Duration> {
        self.time_until(limit, |world| world.topic.records.len() >= count)
    }

    fn kill_relay(&mut self) {
        let at = self.processes.iter().position(|process| process.relay.is_active()).unwrap();
        self.processes[at] = self.new_process();
    }
}

/// Sends a backlog for which the quota needs 40 s.
fn under_a_quota(variant: Variant, seed: u64) -> (Option<Duration>, Vec<Notice>) {
    let mut world = World::calm(variant, seed);
    world.topic.record_time = Duration::from_millis(40);
    (0..1000).for_each(|_| world.publish(0, Validity::Valid));
    (world.time_for(1000, seconds(90)), world.notices)
}

#[test]
fn slow_relay_sends_its_backlog_and_is_not_displaced() {
    for seed in 0..SEEDS {
        let (took, notices) = under_a_quota(Variant::Intact, seed);
        assert!(took.is_some() && notices.is_empty(), "seed {seed}: {took:?}, {notices:?}");
    }
}

#[test]
fn backlog_is_never_sent_unless_batches_shrink() {
    assert_eq!(under_a_quota(Variant::WithoutShrinking, 0).0, None);
}

#[test]
fn slow_relay_is_displaced_without_heartbeats() {
    let (_, notices) = under_a_quota(Variant::WithoutHeartbeats, 0);
    assert!(notices.contains(&Notice::TakingOver(Missing::Heartbeat)));
}

#[test]
fn relays_whose_heartbeats_are_always_late_still_progress() {
    for seed in 0..SEEDS {
        let mut world = World::calm(Variant::WithoutHeartbeats, seed);
        world.topic.record_time = seconds(4);
        world.publish(0, Validity::Valid);
        assert!(world.time_for(1, seconds(60)).is_some(), "seed {seed}");
    }
}

#[test]
fn publishing_resumes_within_three_seconds_of_each_kill() {
    for seed in 0..SEEDS {
        let mut world = World::calm(Variant::Intact, seed);
        for count in 1..5 {
            world.publish(0, Validity::Valid);
            world.kill_relay();
            assert!(world.time_for(count, seconds(3)).is_some(), "seed {seed}, kill {count}");
        }
    }
}

#[test]
fn evident_refusals_delay_other_keys_by_less_than_three_seconds_in_all() {
    for seed in 0..SEEDS {
        let mut world = World::calm(Variant::Intact, seed);
        world.topic.is_strict = true;
        for key in 0..=250 {
            world.publish(
                key,
                if key % 5 == 0 { Validity::EvidentlyInvalid } else { Validity::Valid },
            );
        }
        assert!(world.time_for(200, seconds(3)).is_some(), "seed {seed}");
    }
}

#[test]
fn retries_cost_one_epoch_a_minute_and_outlive_their_relay() {
    for seed in 0..SEEDS {
        let mut world = World::calm(Variant::Intact, seed);
        world.topic.is_strict = true;
        (0..5).for_each(|key| world.publish(key, Validity::Invalid));
        world.time_until(seconds(120), |_| false);

        let epoch = world.topic.epoch;
        world.time_until(seconds(300), |_| false);
        assert!((4..=6).contains(&(world.topic.epoch - epoch)), "seed {seed}");

        world.time_until(seconds(5), |world| {
            world.processes.iter().any(|each| each.relay.is_active())
        });
        world.kill_relay();
        world.topic.is_strict = false;
        assert!(world.time_for(5, seconds(10)).is_some(), "seed {seed}");
    }
}

fn inspected(epoch: u64, holder: &str, sequence: u64, heartbeats: Option<u64>) -> Outcome {
    let fence = Some(Fence { epoch, holder: holder.into(), sequence, heartbeats });
    Outcome::Inspected { fence, has_rows: true, has_refused: false }
}

fn claimed(count: u32, is_full: bool) -> Outcome {
    Outcome::Claimed { count, last_id: Some(count.into()), is_full, faults: Faults::new() }
}

/// Returns the last step.
fn apply(relay: &mut Relay, outcomes: impl IntoIterator<Item = Outcome>) -> Step {
    let steps = outcomes.into_iter().map(|outcome| relay.next(outcome, seconds(0), seconds(0)));
    steps.reduce(|_, step| step).unwrap()
}

fn active_relay() -> Relay {
    let mut relay = Relay::new("ann".into());
    let first = Outcome::Inspected { fence: None, has_rows: true, has_refused: false };
    apply(&mut relay, [first, Outcome::Taken, Outcome::Registered { sent: 0 }]);
    relay
}

#[test]
fn wait_in_a_queue_is_not_followed_by_an_equal_rest() {
    let took = seconds(20);
    for outcome in [claimed(0, false), inspected(9, "another", 0, None)] {
        assert_eq!(active_relay().next(outcome, took, took).pause, seconds(2));
    }

    let mut relay = active_relay();
    relay.next(claimed(1, false), took, took);
    assert_eq!(relay.next(Outcome::Sent, Duration::ZERO, took).pause, seconds(2));
}

#[test]
fn slow_queries_use_at_most_half_of_the_time_unless_there_is_a_backlog() {
    let took = Duration::from_millis(400);
    for (count, pause) in [(1, took), (BATCH_RECORDS, Duration::ZERO)] {
        let mut relay = active_relay();
        relay.next(claimed(count, count == BATCH_RECORDS), took, took);
        assert_eq!(relay.next(Outcome::Sent, Duration::ZERO, took).pause, pause);
    }

    assert_eq!(active_relay().next(claimed(0, false), took, took).pause, took);
}

#[test]
fn standby_waits_1_s_for_a_silent_relay_and_longer_for_one_with_heartbeats() {
    let takeover = |claims_per_second: u64, heartbeats_per_second: Option<u64>| {
        let mut standby = Relay::new("bob".into());
        (0..200).find(|second| {
            let heartbeats = heartbeats_per_second.map(|rate| rate * second);
            let outcome = inspected(second + 1, "ann", second * claims_per_second, heartbeats);
            standby.next(outcome, Duration::ZERO, seconds(*second)).action != Action::Inspect
        })
    };
    assert_eq!([takeover(0, None), takeover(1, None)], [Some(1), None]);
    assert_eq!(
        [takeover(0, Some(0)), takeover(0, Some(1)), takeover(1, Some(0))],
        [Some(1), Some(120), None]
    );
}

#[test]
fn relay_that_cannot_reach_kafka_stops_its_heartbeats() {
    let mut relay = active_relay();
    apply(
        &mut relay,
        [claimed(1, false), Outcome::Failed, inspected(1, "ann", 1, None), Outcome::Taken],
    );
    assert!(relay.sends_heartbeats());

    apply(&mut relay, [Outcome::Failed]);
    assert!(!relay.sends_heartbeats());
}

#[test]
fn claim_after_evident_faults_takes_no_new_rows() {
    let faults = Faults::from([("no key".into(), vec![2, 4])]);
    let outcome = Outcome::Claimed { count: 5, last_id: Some(5), is_full: false, faults };
    let Action::Claim(claim) = apply(&mut active_relay(), [outcome]).action else { panic!() };
    assert_eq!(claim.selection, Selection::Ready { limit: 3 });
}

#[test]
fn only_an_epoch_that_no_relay_of_the_database_has_taken_is_reported_as_shared() {
    let notice = |mut relay: Relay, holder| {
        let retake = [Outcome::Failed, inspected(1, "ann", 1, None), Outcome::Taken];
        apply(&mut relay, retake);
        apply(&mut relay, [Outcome::Superseded(3), inspected(2, holder, 1, None)]).notice
    };

    assert_eq!(notice(active_relay(), "ann"), Some(Notice::SharedState));
    assert_eq!(notice(active_relay(), "bob"), None);
    // After a restore.
    assert_eq!(notice(Relay::new("ann".into()), "ann"), None);
}
