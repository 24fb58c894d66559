//! The default, under which each process runs one call at a time.

use std::time::Duration;

use tokio::time::Instant;

use super::application::Kind;
use super::scenarios::{
    assert_committed, assert_within, backlog, in_both_modes, pass, run_all_faults, simulate, start,
    stream, with,
};
use super::world::{Topic, World};

fn in_turns(topic: Topic) -> Topic {
    Topic { is_parallel: false, ..topic }
}

#[test]
pub(super) fn calls_of_a_process_never_overlap_under_all_faults() {
    in_both_modes(async |seed, shares| {
        let world = run_all_faults(seed, shares, false).await;

        for topic in ["a", "b"] {
            assert_committed(&world.audit(topic), 200);
        }
        assert_eq!(world.count("overlap"), 0);
    });
}

#[test]
fn backlogs_take_fair_turns_with_a_trickle_and_keep_their_links() {
    simulate(async |seed| {
        let topics = [backlog("full", 6, 2000), stream("quiet", 2, 500, 5)];
        let world = start(seed, false, 1, 0.0, topics.map(in_turns).into());
        pass(6).await;

        let offsets = Vec::from_iter(world.audit("full").iter().map(|each| each.committed));
        assert!(offsets.iter().all(|offset| offset.abs_diff(offsets[0]) < 50), "{offsets:?}");
        assert_within(&world.audit("quiet"), Duration::from_millis(400));
        assert!(world.count("link") > world.count("commit") * 4 / 5);
    });
}

#[test]
fn slow_messages_that_share_transactions_leave_turns_to_another_topic() {
    simulate(async |seed| {
        let slow = with(backlog("slow", 2, 500), |_, _| Kind::Slow(Duration::from_millis(80)));
        let topics = [slow, stream("quiet", 1, 500, 10)];
        let world = start(seed, true, 1, 0.0, topics.map(in_turns).into());
        pass(12).await;

        assert_within(&world.audit("quiet"), Duration::from_secs(2));
    });
}

#[test]
fn back_off_holds_no_turn() {
    in_both_modes(async |seed, shares| {
        let kinds = |index, _| if index == 0 { Kind::Fails("42804") } else { Kind::Plain };
        let topic = in_turns(with(stream("a", 4, 100, 10), kinds));
        let world = start(seed, shares, 1, 0.0, vec![topic]);
        pass(11).await;

        assert_committed(&world.audit("a")[..1], 0);
        assert_within(&world.audit("a")[1..], Duration::from_millis(100));
    });
}

#[test]
fn partition_that_waits_behind_a_hanging_call_moves_at_once() {
    in_both_modes(async |seed, shares| {
        let kinds = |index, _| if index == 0 { Kind::HangsInHandler } else { Kind::Plain };
        let topic = in_turns(with(stream("a", 4, 1000, 5), kinds));
        let world = start(seed, shares, 2, 0.0, vec![topic]);
        pass(10).await;
        assert_committed(&world.audit("a")[2..3], 0);

        let started = Instant::now();
        world.hand_over("a", 2, 1).await;
        assert_eq!(started.elapsed(), Duration::ZERO);

        pass(1).await;
        assert_committed(&world.audit("a")[1..], 5);
    });
}

#[test]
fn batch_has_the_ready_records_of_all_partitions() {
    simulate(async |seed| {
        let topic = Topic { takes_batches: true, ..in_turns(backlog("a", 40, 10)) };
        let world = World::start(seed, 1, 0.0, vec![topic]);
        pass(5).await;

        assert_committed(&world.audit("a"), 10);
        assert_eq!(world.count("commit"), 1);
    });
}
