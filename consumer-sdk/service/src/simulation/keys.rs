//! Parallel keys, and their markers.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::application::Kind;
use super::scenarios::{
    assert_committed, assert_occurred, assert_within, backlog, draw, pass, simulate, start, stream,
    with,
};
use super::world::{Topic, World};

const CALL: Kind = Kind::Slow(Duration::from_millis(20));
const MINUTE: Duration = Duration::from_secs(60);

/// A topic whose first two processes run 12 calls at once.
fn keyed(
    topic: Topic,
    key_count: u64,
    kinds: impl Fn(u32, u64) -> Kind + Send + Sync + 'static,
) -> Topic {
    Topic { parallel_keys: &[12, 12], key_count, ..with(topic, kinds) }
}

fn open(seed: u64, process_count: usize, loss: f64, topic: Topic) -> Arc<World> {
    start(seed, false, process_count, loss, vec![topic])
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

#[track_caller]
fn assert_complete(world: &World, name: &'static str, record_count: u64) {
    let partitions = world.audit(name);
    assert_committed(&partitions, record_count);
    assert!(partitions.iter().all(|partition| partition.marker_count == 0));
    assert_eq!(world.count("late commit"), 0);
}

#[test]
pub(super) fn each_key_has_its_effects_once_and_in_order_under_all_faults() {
    let faults =
        ["lost request", "lost response", "lost response to a checkpoint", "TN002", "TN004"];
    let counts = RefCell::new(faults.map(|fault| (fault, 0)));

    simulate(async |seed| {
        let kinds = move |index, offset| match draw((seed, index, offset), 200) {
            0 => Kind::Undecodable,
            1 | 2 => Kind::RejectedByHandler,
            3 => Kind::Slow(millis(draw((seed, offset), 2500))),
            4 => Kind::Down(millis(draw((seed, offset), 25_000))),
            5 => Kind::Paused(millis(draw((seed, offset), 25_000))),
            6..60 => Kind::Counter(draw((seed, offset, index), 10)),
            other => Kind::Slow(millis(other / 4)),
        };
        let with_step = Topic { concurrency: Some(4), ..keyed(stream("b", 2, 40, 20), 9, kinds) };
        let topics = vec![keyed(stream("a", 3, 20, 20), 17, kinds), with_step];

        // The third process lacks the option, and no previous owner learns that it was replaced.
        let world = start(seed, false, 3, 0.02, topics);
        for round in 0..60 {
            sleep(millis(333)).await;
            let (name, partition_count) = [("a", 3), ("b", 2)][round % 2];
            world.grant(
                name,
                draw((seed, round), partition_count),
                draw((round, seed), 3) as usize,
            );
            world.audit(name);
        }
        pass(240).await;

        assert_complete(&world, "a", 1000);
        assert_complete(&world, "b", 500);
        counts.borrow_mut().iter_mut().for_each(|(fault, count)| *count += world.count(fault));
    });

    for (fault, count) in counts.into_inner() {
        assert_occurred(fault, count);
    }
}

#[test]
pub(super) fn failover_that_loses_commits_loses_no_record() {
    simulate(async |seed| {
        // With few keys, a call soon follows a lost one of its key. With many, a checkpoint comes first.
        // Between the records of keys that are down, a marker merges with no other.
        for (key_count, has_gaps) in [(5, false), (1000, false), (60, true)] {
            let kinds =
                move |_, offset| match has_gaps && offset < 60 && [0, 2, 5].contains(&(offset % 6))
                {
                    true => Kind::Paused(Duration::from_secs(15)),
                    false => Kind::Slow(millis(draw((seed, offset), 60))),
                };

            // An owner notices a failover at its next write, so the records outlast the last one.
            let world = open(seed, 1, 0.0, keyed(stream("a", 1, 10, 30), key_count, kinds));
            for round in 0..20 {
                pass(1).await;
                world.database.fail_over(millis(draw((seed, round), 300))).await;
            }
            pass(120).await;

            assert_complete(&world, "a", 3000);
            assert_occurred("TN006", world.count("TN006"));
        }
    });
}

#[test]
fn twelve_calls_of_20_ms_reach_400_records_per_second() {
    simulate(async |seed| {
        let world = open(seed, 1, 0.0, keyed(backlog("a", 1, 4000), 1000, |_, _| CALL));
        pass(11).await;

        assert_within(&world.audit("a"), Duration::from_secs(10));
    });
}

#[test]
fn key_that_is_down_or_paused_delays_and_repeats_no_other_through_deployments() {
    simulate(async |seed| {
        let kinds = |_, offset| match offset % 100 {
            3 => Kind::Down(MINUTE),
            4 => Kind::Paused(MINUTE),
            _ => CALL,
        };
        let world = open(seed, 2, 0.0, keyed(stream("a", 1, 10, 50), 100, kinds));
        for round in 1..=5 {
            pass(9).await;
            world.hand_over("a", 0, round % 2).await;
        }
        pass(7).await;

        let partition = world.audit("a").remove(0);
        assert_eq!(
            (partition.committed, partition.finished_count, partition.marker_count),
            (3, 4900, 50)
        );
        assert!(partition.delays.values().all(|delay| *delay < Duration::from_secs(1)));
        assert!(partition.delays.keys().all(|offset| world.calls("a", 0, *offset) == 1));

        pass(30).await;
        assert_complete(&world, "a", 5000);
    });
}

#[test]
fn planned_move_passes_no_record_that_is_being_decoded() {
    simulate(async |seed| {
        let kinds = |_, _| Kind::SlowToDecode(millis(300));
        let world = open(seed, 2, 0.0, keyed(stream("a", 1, 100, 20), 50, kinds));
        for round in 1..15 {
            sleep(millis(500 + draw((seed, round), 1000))).await;
            world.hand_over("a", 0, round % 2).await;
        }
        pass(60).await;

        assert_complete(&world, "a", 200);
    });
}

#[test]
fn stuck_key_stops_the_reading_once_the_window_is_full() {
    simulate(async |seed| {
        let kinds = |_, offset| if offset == 0 { Kind::Down(MINUTE) } else { Kind::Plain };
        let world = open(seed, 1, 0.0, keyed(backlog("a", 1, 6000), 2, kinds));
        pass(50).await;
        assert!((1000..=1012).contains(&world.audit("a")[0].finished_count));

        pass(50).await;
        assert_complete(&world, "a", 6000);
    });
}

#[test]
fn outage_of_all_keys_is_probed_with_few_calls() {
    simulate(async |seed| {
        let world = open(seed, 1, 0.0, keyed(backlog("a", 1, 500), 500, |_, _| Kind::Down(MINUTE)));
        pass(59).await;
        assert!((0..500).map(|offset| world.calls("a", 0, offset)).sum::<usize>() < 150);

        pass(15).await;
        assert_complete(&world, "a", 500);
    });
}

#[test]
fn handler_without_the_option_skips_the_finished_records_and_leaves_no_marker() {
    simulate(async |seed| {
        let kinds = |_, offset| if offset == 3 { Kind::Down(Duration::from_secs(5)) } else { CALL };
        let world = open(seed, 3, 0.0, keyed(stream("a", 1, 50, 20), 10, kinds));
        pass(4).await;
        assert!(world.audit("a")[0].marker_count > 0);

        world.hand_over("a", 0, 2).await;
        pass(20).await;
        assert_complete(&world, "a", 400);
        assert!((4..400).all(|offset| world.calls("a", 0, offset) == 1));
    });
}
