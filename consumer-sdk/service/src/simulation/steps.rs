//! `before` steps, which overlap the commits.

use std::time::Duration;

use tokio::time::sleep;

use super::application::Kind;
use super::scenarios::{
    assert_committed, assert_occurred, assert_within, backlog, draw, in_both_modes, pass, start,
    stream, with,
};
use super::world::{Topic, World};

fn with_steps(topic: Topic, kinds: impl Fn(u32, u64) -> Kind + Send + Sync + 'static) -> Topic {
    Topic { concurrency: Some(12), ..with(topic, kinds) }
}

fn takes(ms: u32) -> Kind {
    Kind::SlowBefore(Duration::from_millis(ms.into()))
}

#[test]
fn twelve_steps_of_50_ms_reach_four_fifths_of_240_records_per_second() {
    in_both_modes(async |seed, shares| {
        let world =
            start(seed, shares, 1, 0.0, vec![with_steps(backlog("a", 1, 1920), |_, _| takes(50))]);
        pass(20).await;

        assert_within(&world.audit("a"), Duration::from_secs(10));
    });
}

#[test]
fn records_before_a_hanging_step_commit_and_the_steps_behind_it_fill_the_window() {
    in_both_modes(async |seed, shares| {
        let kinds = |_, offset| if offset == 5 { Kind::HangsBefore } else { takes(200) };
        let world = start(seed, shares, 1, 0.0, vec![with_steps(backlog("a", 1, 1500), kinds)]);
        pass(1).await;
        assert_committed(&world.audit("a"), 5);

        pass(18).await;
        assert!((900..=1017).contains(&world.steps.lock().len()));
        pass(20).await;
        assert_committed(&world.audit("a"), 1500);
        assert_eq!(world.steps.lock().len(), 1500);
    });
}

#[test]
fn planned_moves_repeat_no_step_of_independent_records() {
    in_both_modes(async |seed, shares| {
        let kinds = move |_, offset| takes(draw((seed, offset), 300));
        let world = start(seed, shares, 2, 0.0, vec![with_steps(backlog("a", 1, 600), kinds)]);
        for round in 1..10 {
            sleep(Duration::from_millis(draw((seed, round), 500).into())).await;
            world.hand_over("a", 0, round % 2).await;
        }
        pass(30).await;

        assert_committed(&world.audit("a"), 600);
        assert_eq!(world.steps.lock().len(), 600);
    });
}

#[test]
fn planned_move_passes_no_record_that_waits_to_be_decoded() {
    in_both_modes(async |seed, shares| {
        let topic =
            with_steps(stream("a", 4, 250, 20), |_, _| Kind::Slow(Duration::from_millis(120)));
        let world = start(seed, shares, 2, 0.0, vec![Topic { is_parallel: false, ..topic }]);
        for round in 1..20 {
            sleep(Duration::from_millis(draw((seed, round), 1000).into())).await;
            world.hand_over("a", 0, round % 2).await;
        }
        pass(60).await;

        assert_committed(&world.audit("a"), 80);
    });
}

#[test]
fn steps_of_a_key_keep_their_order_through_failures_deferrals_and_revocations() {
    in_both_modes(async |seed, shares| {
        let kinds = move |_, offset| match draw((seed, offset), 40) {
            0 => Kind::RejectedBefore,
            1 => Kind::DeferredBefore,
            2 => Kind::FailsBefore { times: draw(offset, 6) as usize },
            3 => Kind::RejectedByHandler,
            4 => takes(1500),
            other => takes(other),
        };
        let topic = Topic { key_count: KEY_COUNT, ..with_steps(backlog("a", 1, 400), kinds) };
        let world = start(seed, shares, 2, 0.02, vec![topic]);
        for round in 1..10 {
            sleep(Duration::from_millis(draw((seed, round), 2000).into())).await;
            world.hand_over("a", 0, round % 2).await;
        }
        pass(300).await;

        assert_committed(&world.audit("a"), 400);
        assert_occurred("repeated step", world.steps.lock().len() - 400);
        assert_order_of_keys(&world);
    });
}

#[test]
fn failing_step_neither_stops_nor_repeats_those_of_other_keys() {
    in_both_modes(async |seed, shares| {
        let kinds =
            |_, offset| if offset == 3 { Kind::FailsBefore { times: 8 } } else { takes(20) };
        let topic = Topic { key_count: KEY_COUNT, ..with_steps(backlog("a", 1, 70), kinds) };
        let world = start(seed, shares, 1, 0.0, vec![topic]);
        pass(2).await;
        assert_committed(&world.audit("a"), 3);
        assert_eq!(world.steps.lock().iter().filter(|step| !step.fails).count(), 60);

        pass(60).await;
        assert_committed(&world.audit("a"), 70);
        assert_eq!(world.steps.lock().len(), 78);
    });
}

const KEY_COUNT: u64 = 7;

/// A key's step starts after the previous one has ended. It moves on by one record, and only after a success.
fn assert_order_of_keys(world: &World) {
    let steps = world.steps.lock();
    for key in 0..KEY_COUNT {
        let own = Vec::from_iter(steps.iter().filter(|step| step.offset % KEY_COUNT == key));
        for pair in own.windows(2) {
            let offset_max = pair[0].offset + if pair[0].fails { 0 } else { KEY_COUNT };
            assert!(pair[0].end <= pair[1].start && pair[1].offset <= offset_max, "{pair:?}");
        }
    }
}
