//! The faults, and what must hold under each.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::application::Kind;
use super::controls::Protection;
use super::locks::Mode;
use super::world::{Progress, Topic, World};

/// How long a fault of one partition may delay another.
const DELAY_MAX: Duration = Duration::from_secs(3);

/// Runs a scenario whose handlers have a transaction for each message, and then one whose handlers share.
pub(super) fn in_both_modes(scenario: impl AsyncFn(u64, bool)) {
    for shares in [false, true] {
        println!("shares={shares}");
        simulate(async |seed| scenario(seed, shares).await);
    }
}

pub(super) fn simulate(scenario: impl AsyncFn(u64)) {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let is_full = std::env::var("TENURE_TEST_TIER").is_ok_and(|tier| tier == "full");
    let first = number("TENURE_SEED").unwrap_or_default();

    for seed in first..first + number("TENURE_SEEDS").unwrap_or(if is_full { 50 } else { 1 }) {
        println!("TENURE_SEED={seed} TENURE_SEEDS=1");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(scenario(seed));
    }
}

/// A number below `limit` that depends only on `input`.
pub(super) fn draw(input: impl Hash, limit: u32) -> u32 {
    let mut hasher = DefaultHasher::new();
    input.hash(&mut hasher);
    u32::try_from(hasher.finish() % u64::from(limit)).unwrap()
}

/// Each partition receives a record every `interval_ms`, for `seconds`.
pub(super) fn stream(
    name: &'static str,
    partition_count: u32,
    interval_ms: u64,
    seconds: u64,
) -> Topic {
    let interval = Duration::from_millis(interval_ms);
    Topic { interval, ..backlog(name, partition_count, seconds * 1000 / interval_ms) }
}

pub(super) fn backlog(name: &'static str, partition_count: u32, record_count: u64) -> Topic {
    let kinds = Arc::new(|_, _| Kind::Plain);
    Topic {
        name,
        partition_count,
        record_count,
        interval: Duration::ZERO,
        kinds,
        concurrency: None,
        parallel_keys: &[],
        key_count: 0,
        shares: true,
        takes_batches: false,
        is_parallel: true,
    }
}

pub(super) fn start(
    seed: u64,
    shares: bool,
    process_count: usize,
    loss: f64,
    topics: Vec<Topic>,
) -> Arc<World> {
    let topics = topics.into_iter().map(|topic| Topic { shares, ..topic });
    World::start(seed, process_count, loss, topics.collect())
}

/// Runs a scenario with a transaction for each message, and then with a batch handler.
fn with_a_deadline(scenario: impl AsyncFn(u64, &dyn Fn(Topic) -> Topic)) {
    for takes_batches in [false, true] {
        println!("takes_batches={takes_batches}");
        let configure = |topic| Topic { shares: false, takes_batches, ..topic };
        simulate(async |seed| scenario(seed, &configure).await);
    }
}

pub(super) fn with(
    topic: Topic,
    kinds: impl Fn(u32, u64) -> Kind + Send + Sync + 'static,
) -> Topic {
    Topic { kinds: Arc::new(kinds), ..topic }
}

fn counters(seed: u64, topic: Topic) -> Topic {
    let name = topic.name;
    with(topic, move |index, offset| Kind::Counter(draw((seed, name, index, offset), 100)))
}

pub(super) async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

async fn hold(world: &World, lock: &str, seconds: u64) {
    let transaction = world.database.begin();
    transaction.lock(lock, Mode::Exclusive).await.unwrap();
    pass(seconds).await;
}

#[track_caller]
pub(super) fn assert_within(partitions: &[Progress], limit: Duration) {
    let slowest = partitions.iter().max_by_key(|partition| partition.delay_max).unwrap();
    println!("{slowest:?}");
    assert!(slowest.delay_max <= limit);
}

#[track_caller]
pub(super) fn assert_committed(partitions: &[Progress], offset: u64) {
    assert!(partitions.iter().all(|partition| partition.committed == offset), "{partitions:?}");
}

/// Checks that the scenario caused its fault. A control skips this, because it must fail on the outcome.
#[track_caller]
pub(super) fn assert_occurred(fault: &str, count: usize) {
    assert!(count > 0 || Protection::is_any_removed(), "no {fault}");
}

pub(super) async fn run_all_faults(seed: u64, shares: bool, is_parallel: bool) -> Arc<World> {
    let kinds = move |index, offset| match draw((seed, index, offset), 200) {
        0 => Kind::Undecodable,
        1 | 2 => Kind::RejectedByHandler,
        3 => Kind::Slow(Duration::from_millis(draw((seed, offset), 2500).into())),
        4..60 => Kind::Counter(draw((seed, offset, index), 10)),
        _ => Kind::Plain,
    };
    let with_step = with(stream("b", 4, 100, 20), move |index, offset| {
        let kind = kinds(index + 100, offset);
        if kind == Kind::Undecodable { Kind::RejectedBefore } else { kind }
    });
    let topics =
        [with(stream("a", 12, 100, 20), kinds), Topic { concurrency: Some(4), ..with_step }];

    let topics = topics.map(|topic| Topic { is_parallel, ..topic });
    let world = start(seed, shares, 3, 0.02, topics.into());
    for round in 0..40 {
        sleep(Duration::from_millis(500)).await;
        world.grant("a", draw((seed, round), 12), draw((round, seed), 3) as usize);

        // The batches that build up meanwhile deadlock.
        if round == 20 {
            hold(&world, "table a", 1).await;
        }
    }
    pass(120).await;
    world
}

#[test]
pub(super) fn each_record_has_one_effect_in_order_under_all_faults() {
    let counts = RefCell::new(["lost request", "lost response", "TN002", "40P01"].map(|f| (f, 0)));
    in_both_modes(async |seed, shares| {
        let world = run_all_faults(seed, shares, true).await;
        for topic in ["a", "b"] {
            assert_committed(&world.audit(topic), 200);
        }
        for (fault, count) in counts.borrow_mut().iter_mut() {
            *count += world.count(fault);
        }
    });

    for (fault, count) in counts.into_inner() {
        assert_occurred(fault, count);
    }
}

#[test]
pub(super) fn each_record_of_a_run_has_one_effect_under_all_faults() {
    simulate(async |seed| {
        let kinds = move |index, offset| match draw((seed, index, offset), 50) {
            0 => Kind::Undecodable,
            1 => Kind::RejectedByHandler,
            _ => Kind::Plain,
        };
        let world = start(seed, false, 2, 0.01, vec![with(backlog("a", 4, 600), kinds)]);
        for round in 0..40 {
            sleep(Duration::from_millis(53)).await;
            world.grant("a", draw((seed, round), 4), draw((round, seed), 2) as usize);
        }
        pass(60).await;

        assert_committed(&world.audit("a"), 600);
        for fault in
            ["lost link", "lost response to a link", "conflict after a commit", "refused link"]
        {
            assert_occurred(fault, world.count(fault));
        }
        // A conflict that was taken for a rollback would repeat a write that has committed.
        assert_eq!(world.count("TN003"), 0);
    });
}

#[test]
fn runs_take_turns_and_never_wait_for_records() {
    simulate(async |seed| {
        let world = start(seed, false, 1, 0.0, vec![backlog("a", 48, 500)]);
        sleep(Duration::from_millis(400)).await;
        assert!(world.audit("a").iter().all(|partition| partition.committed > 0));
        assert!(world.count("link") > world.count("commit") / 2);

        let world = start(seed, false, 1, 0.0, vec![stream("a", 1, 30, 3)]);
        pass(4).await;
        assert_within(&world.audit("a"), Duration::from_millis(25));
        assert_eq!(world.count("link"), 0);
    });
}

#[test]
pub(super) fn outage_that_a_handler_rejects_is_no_dead_letter() {
    in_both_modes(async |seed, shares| {
        // Shutdown, read-only standby, full disk.
        for code in ["57P01", "25006", "53100"] {
            let kinds = move |_, offset| if offset == 7 { Kind::Fails(code) } else { Kind::Plain };
            let world = start(seed, shares, 1, 0.0, vec![with(backlog("a", 2, 20), kinds)]);
            pass(60).await;

            assert!(world.audit("a").iter().all(|partition| partition.committed <= 7), "{code}");
        }
    });
}

#[test]
pub(super) fn same_seed_gives_the_same_run() {
    let run = |shares| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime
            .block_on(async { format!("{:?}", run_all_faults(7, shares, true).await.audit("a")) })
    };
    assert_eq!([false, true].map(run), [false, true].map(run));
}

#[test]
pub(super) fn locked_table_delays_no_other_topic() {
    in_both_modes(async |seed, shares| {
        let rejects =
            |_, offset| if offset % 20 == 7 { Kind::RejectedByHandler } else { Kind::Plain };
        let topics = vec![stream("locked", 24, 500, 50), with(stream("free", 4, 200, 50), rejects)];
        let world = start(seed, shares, 1, 0.0, topics);
        pass(2).await;
        hold(&world, "table locked", 45).await;
        pass(15).await;

        assert_within(&world.audit("free"), DELAY_MAX);
        assert_committed(&world.audit("locked"), 100);
        assert_eq!(world.count("pool timeout"), 0);
    });
}

#[test]
pub(super) fn locked_table_of_a_batch_handler_delays_no_other_topic() {
    simulate(async |seed| {
        let locked = Topic { takes_batches: true, ..stream("locked", 24, 500, 50) };
        let world = World::start(seed, 1, 0.0, vec![locked, stream("free", 4, 200, 50)]);
        pass(2).await;
        hold(&world, "table locked", 45).await;
        pass(15).await;

        assert_within(&world.audit("free"), DELAY_MAX);
        let locked = world.audit("locked");
        assert_committed(&locked, 100);
        assert!(locked.iter().all(|partition| partition.last_error.is_none()));
    });
}

#[test]
pub(super) fn call_that_waits_for_almost_five_minutes_commits_after_one_call() {
    with_a_deadline(async |seed, configure| {
        let slow = Kind::Slow(Duration::from_secs(290));
        let kinds = move |index, offset| if (index, offset) == (0, 7) { slow } else { Kind::Plain };
        let world = World::start(seed, 1, 0.0, vec![configure(with(backlog("a", 3, 20), kinds))]);
        pass(295).await;

        assert_committed(&world.audit("a"), 20);
        assert!((0..3).all(|index| world.calls("a", index, 7) == 1));
    });
}

#[test]
pub(super) fn call_that_hangs_is_cancelled_after_five_minutes_and_never_skipped() {
    with_a_deadline(async |seed, configure| {
        let kinds = |index, _| if index == 0 { Kind::HangsInHandler } else { Kind::Plain };
        let world = World::start(seed, 1, 0.0, vec![configure(with(backlog("a", 3, 1), kinds))]);
        pass(299).await;
        assert_eq!(world.calls("a", 0, 0), 1);

        pass(3).await;
        assert_eq!(world.calls("a", 0, 0), 2);

        // The first batch had all three partitions.
        pass(310).await;
        let partitions = world.audit("a");
        assert_committed(&partitions[..1], 0);
        assert_committed(&partitions[1..], 1);
        let error = partitions[0].last_error.as_ref().unwrap();
        assert!(
            error.starts_with("record 0: the handler was cancelled at its deadline of 5m"),
            "{error}"
        );
    });
}

#[test]
pub(super) fn slow_partition_delays_no_other() {
    in_both_modes(async |seed, shares| {
        let kinds =
            |index, _| if index == 0 { Kind::Slow(Duration::from_secs(5)) } else { Kind::Plain };
        let world = start(seed, shares, 1, 0.0, vec![with(stream("a", 12, 100, 10), kinds)]);
        pass(20).await;

        assert_within(&world.audit("a")[1..], DELAY_MAX);
    });
}

#[test]
pub(super) fn slow_handler_on_a_backlog_meets_no_outage() {
    in_both_modes(async |seed, shares| {
        let topic = with(backlog("a", 48, 300), |_, _| Kind::Slow(Duration::from_millis(20)));
        let world = start(seed, shares, 1, 0.0, vec![topic]);
        pass(60).await;

        let partitions = world.audit("a");
        assert_committed(&partitions, 300);
        assert!(partitions.iter().all(|partition| partition.last_error.is_none()));
    });
}

#[test]
fn hanging_step_delays_no_other_partition() {
    in_both_modes(async |seed, shares| {
        let kinds =
            |index, offset| if index == 0 && offset > 0 { Kind::HangsBefore } else { Kind::Plain };
        let topic = Topic { concurrency: Some(8), ..with(stream("a", 4, 100, 45), kinds) };
        let world = start(seed, shares, 1, 0.0, vec![topic]);
        pass(50).await;

        assert_within(&world.audit("a")[1..], DELAY_MAX);
    });
}

#[test]
pub(super) fn three_processes_keep_up_on_shared_rows() {
    simulate(async |seed| {
        let world = World::start(seed, 3, 0.0, vec![counters(seed, stream("a", 12, 60, 40))]);
        // The batches that build up meanwhile deadlock.
        pass(2).await;
        hold(&world, "table a", 1).await;
        pass(45).await;

        // The table and two deadlocks take a second each, and the backlog that they leave about as long.
        assert_within(&world.audit("a"), Duration::from_millis(4500));
        assert_occurred("40P01", world.count("40P01"));
    });
}

#[test]
pub(super) fn topics_that_share_rows_stop_deadlocking_on_a_backlog() {
    simulate(async |seed| {
        let topics = ["a", "b"].map(|name| counters(seed, backlog(name, 12, 500)));
        let world = World::start(seed, 3, 0.0, topics.into());
        pass(45).await;

        for topic in ["a", "b"] {
            assert_committed(&world.audit(topic), 500);
        }
    });
}

#[test]
pub(super) fn suspended_holder_of_the_serial_lock_delays_its_topic_briefly_and_no_other() {
    simulate(async |seed| {
        let topics = vec![stream("a", 4, 100, 25), stream("b", 4, 100, 25)];
        let world = World::start(seed, 2, 0.0, topics);
        pass(2).await;
        tokio::join!(
            hold(&world, "tenure_shared/external/", 20),
            hold(&world, "tenure_shared/external/a", 20)
        );
        pass(5).await;

        assert_occurred("57014", world.count("57014"));
        assert_within(&world.audit("a"), DELAY_MAX);
        assert_within(&world.audit("b"), Duration::from_millis(100));
    });
}

#[test]
pub(super) fn partition_stops_after_ten_dead_letters_in_a_row() {
    in_both_modes(async |seed, shares| {
        let kinds = |index, offset| match (index, offset) {
            (0, 20..) | (1, 20..30) => Kind::RejectedByHandler,
            _ => Kind::Plain,
        };
        let world = start(seed, shares, 1, 0.02, vec![with(backlog("a", 3, 60), kinds)]);
        pass(10).await;

        let partitions = world.audit("a");
        assert_committed(&partitions[..1], 30);
        assert_committed(&partitions[1..], 60);
    });
}

#[test]
pub(super) fn record_that_keeps_failing_is_named_and_never_skipped() {
    in_both_modes(async |seed, shares| {
        for kind in [Kind::Fails("42804"), Kind::Fails("57014")] {
            let kinds =
                move |index, offset| if (index, offset) == (0, 37) { kind } else { Kind::Plain };
            let world = start(seed, shares, 1, 0.0, vec![with(backlog("a", 3, 60), kinds)]);
            pass(90).await;

            let partitions = world.audit("a");
            assert_committed(&partitions[..1], 37);
            assert!(
                partitions[0].last_error.as_ref().unwrap().starts_with("record 37:"),
                "{kind:?}"
            );
            assert_committed(&partitions[1..], 60);
        }
    });
}

#[test]
pub(super) fn quiet_partitions_share_transactions() {
    simulate(async |seed| {
        let topic = Topic { takes_batches: true, ..stream("a", 200, 500, 3) };
        let world = World::start(seed, 1, 0.0, vec![topic]);
        pass(4).await;

        assert_within(&world.audit("a"), Duration::from_millis(200));
        assert!(world.count("commit") < 200 * 6 / 4, "{}", world.count("commit"));
    });
}

#[test]
pub(super) fn every_partition_of_a_wide_backlog_gets_a_turn() {
    in_both_modes(async |seed, shares| {
        let world = start(seed, shares, 1, 0.0, vec![backlog("a", 128, 1000)]);
        pass(5).await;

        assert!(world.audit("a").iter().all(|partition| partition.committed > 0));
    });
}

#[test]
pub(super) fn failure_of_one_record_repeats_no_other() {
    simulate(async |seed| {
        let kinds = move |index, offset| match (index, offset, draw((seed, index, offset), 20)) {
            (0, 30, _) => Kind::Fails("42804"),
            (1, 30, _) => Kind::Fails("40P01"),
            (2, 30, _) => Kind::Slow(Duration::from_millis(2500)),
            (.., 0) => Kind::RejectedByHandler,
            (.., 1) => Kind::Undecodable,
            (.., key) => Kind::Counter(key),
        };
        let world = start(seed, false, 1, 0.0, vec![with(backlog("a", 20, 60), kinds)]);
        pass(30).await;

        let partitions = world.audit("a");
        assert_committed(&partitions[..2], 30);
        assert_committed(&partitions[2..], 60);
        for (index, partition) in (0..).zip(partitions) {
            for offset in 0..partition.committed {
                let expected = usize::from(kinds(index, offset) != Kind::Undecodable);
                assert_eq!(world.calls("a", index, offset), expected, "{index}/{offset}");
            }
        }
    });
}

#[test]
pub(super) fn topics_in_both_modes_share_rows_and_connections() {
    simulate(async |seed| {
        let own = Topic { shares: false, ..counters(seed, backlog("own", 24, 200)) };
        let world =
            World::start(seed, 2, 0.02, vec![own, counters(seed, backlog("shared", 12, 200))]);
        pass(90).await;

        for topic in ["own", "shared"] {
            assert_committed(&world.audit(topic), 200);
        }
    });
}
