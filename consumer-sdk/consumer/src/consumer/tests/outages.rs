//! An outage never counts against a record, and an offset never passes a record that was not written.

use parking_lot::Mutex;
use tenure_model::{Epoch, OffsetTarget};
use tokio::time::{Instant, sleep};

use super::table::{Deadlock, Table, copy, insert, offset};
use super::*;
use crate::offsets::{MirroredOffset, OffsetMirror};
use crate::partition::FaultKind;
use crate::sink::{FenceWriter, SinkError};

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Transparent<E: std::error::Error>(E);

/// What a handler does with the error of a write.
type Reaction = fn(SinkError) -> Result<(), BoxError>;

const REACTIONS: [Reaction; 5] = [
    |error| Err(error.into()),
    |error| Err(anyhow::Error::from(error).into()),
    |error| Err(Transparent(error).into()),
    |_replaced| Err("the write failed".into()),
    |_ignored| Ok(()),
];

const OUTAGES: [fn() -> SinkError; 3] = [
    || SinkError::transient("lock timeout"),
    || SinkError::Misconfigured("no such column".into()),
    || SinkError::Unknown("no response".into()),
];

async fn react(owned: Owned<Table>, reaction: Reaction) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        insert(&mut writer, &batch).await.or_else(reaction)?;
    }
    Ok(())
}

fn dead_letters() -> ErrorPolicy {
    ErrorPolicy::default().then(Then::dead_letter(|_letter| async { Ok(()) }))
}

async fn check_outage(policy: ErrorPolicy, outage: fn() -> SinkError, reaction: Reaction) {
    let (bench, table) = (Bench::new(1), Table::default());
    let builder = bench.builder().home(table.clone()).on_error(policy);
    let counters = bench.own(builder, move |owned| react(owned, reaction)).await;

    table.lock().commit_error = Some(outage);
    bench.append(0, 5);
    sleep(SECOND * 20).await;
    let faults = bench.lines(&["fault"]);
    assert!(faults[0].contains(&outage().to_string()), "{faults:?}");
    assert!(faults.iter().all(|line| line.starts_with("fault 0 e1 Sink")), "{faults:?}");

    table.lock().commit_error = None;
    bench.append(0, 5);
    table.has(0..10).await;
    bench.coordinator.logged("fault 0 e1 ended").await;
    assert_eq!((counters.handler_failures(), counters.dead_letters()), (0, 0));
    assert!(counters.sink_outages() > 0);
    assert_eq!(table.lock().settle_count, usize::from(matches!(outage(), SinkError::Unknown(_))));
    bench.revoke(1).await;
}

#[tokio::test(start_paused = true)]
async fn outage_costs_no_record_under_any_policy_whatever_the_handler_does_with_the_error() {
    for policy in [ErrorPolicy::default(), ErrorPolicy::default().then(Then::Park), dead_letters()]
    {
        for outage in OUTAGES {
            for reaction in REACTIONS {
                check_outage(policy.clone(), outage, reaction).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn errors_that_no_writer_saw_keep_their_meaning_in_a_wrapper() {
    let errors: [fn() -> BoxError; 4] = [
        || anyhow::Error::from(HandlerError::pause_for(SECOND, "maintenance")).into(),
        || Transparent(HandlerError::pause_for(SECOND, "maintenance")).into(),
        || anyhow::Error::from(SinkError::Misconfigured("no such column".into())).into(),
        || anyhow::Error::from(Deadlock).context("insert").into(),
    ];
    for error in errors {
        let bench = Bench::new(1);
        bench.append(0, 3);
        let builder = bench.builder().home(Table::default()).on_error(dead_letters());
        let handler = move |owned: Owned<Table>| async move {
            owned.split().0.next_record().await;
            Err(error())
        };
        let counters = bench.own(builder, handler).await;

        sleep(SECOND * 20).await;
        assert!(counters.records_delivered() > 3, "{}", error());
        assert_eq!(counters.handler_failures(), 0, "{}", error());
    }
}

#[tokio::test(start_paused = true)]
async fn record_that_is_named_inside_anyhow_is_the_only_dead_letter() {
    let (bench, table) = (Bench::new(1), Table::default());
    bench.append(0, 5);
    let handler = |owned: Owned<Table>| async move {
        let (mut input, mut writer) = owned.split();
        while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
            if let Some(bad) = batch.iter().find(|record| record.offset.get() == 3) {
                return Err(anyhow::Error::from(HandlerError::failed_at(bad, "bad row")).into());
            }
            insert(&mut writer, &batch).await?;
        }
        Ok(())
    };
    let counters =
        bench.own(bench.builder().home(table.clone()).on_error(dead_letters()), handler).await;

    table.has([0, 1, 2, 4]).await;
    assert_eq!((counters.handler_failures(), counters.dead_letters()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn refused_write_ends_the_grant_and_is_reported() {
    for reaction in REACTIONS {
        let (bench, table) = (Bench::new(1), Table::default());
        let builder = bench.builder().home(table.clone()).on_error(dead_letters());
        let counters = bench.own(builder, move |owned| react(owned, reaction)).await;

        table.lock().fence.as_mut().unwrap().epoch = Epoch::new(9).unwrap();
        bench.append(0, 1);
        bench.coordinator.logged("release 0 e1 Fenced").await;
        assert_eq!(bench.lines(&["sink refused"]), ["sink refused 0 e1"]);
        assert_eq!(counters.handler_failures(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn lease_that_ends_inside_a_transaction_is_no_handler_failure() {
    let bench = Bench::new(1);
    let handler = |owned: Owned<Table>| async move {
        let lease = owned.grant().lease.clone();
        let (_input, mut writer) = owned.split();
        let transaction = writer.begin().await?;
        lease.stop();
        transaction.commit(offset(0)).await.map_err(|error| BoxError::from(error.to_string()))
    };
    let counters = bench.own(bench.builder().home(Table::default()), handler).await;

    bench.coordinator.logged("release 0 e1 LeaseLost").await;
    assert_eq!(counters.handler_failures(), 0);
}

#[tokio::test(start_paused = true)]
async fn prefetched_batch_is_not_committed_over_one_that_failed() {
    let (bench, table) = (Bench::new(1), Table::default());
    let recovering = table.clone();
    let handler = move |owned: Owned<Table>| {
        let table = recovering.clone();
        async move {
            let (mut input, mut writer) = owned.split();
            let one = Limits { records: 1, ..Limits::DEFAULT };
            for batch in [input.next_batch(&one).await, input.next_batch(&one).await] {
                let _ignored = insert(&mut writer, &batch.unwrap()).await;
                table.lock().is_down = false;
            }
            std::future::pending().await
        }
    };
    bench.own(bench.builder().home(table.clone()), handler).await;

    table.lock().is_down = true;
    bench.append(0, 2);
    table.has(0..2).await;
}

#[tokio::test(start_paused = true)]
async fn offset_at_the_coordinator_does_not_pass_a_batch_that_a_secondary_sink_missed() {
    let (bench, table) = (Bench::new(1), Table::default());
    let secondary = table.clone();
    let handler = move |owned: Owned<CoordinatorOffsets>| {
        let mut writer = FenceWriter::beside(&secondary, owned.grant());
        async move {
            let (mut input, mut offsets) = owned.split();
            while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
                if insert(&mut writer, &batch).await.is_ok() {
                    offsets.done_before(batch.next());
                }
            }
            Ok(())
        }
    };
    bench.own(bench.builder().also(Arc::new(table.clone())), handler).await;

    table.lock().is_down = true;
    bench.append(0, 2);
    sleep(SECOND).await;
    table.lock().is_down = false;
    bench.append(0, 2);
    table.has(0..4).await;
}

#[tokio::test(start_paused = true)]
async fn handler_that_repeats_a_failed_write_keeps_running_and_its_error_is_shown() {
    let (bench, table) = (Bench::new(1), Table::default());
    let handler = |owned: Owned<Table>| async move {
        let (mut input, mut writer) = owned.split();
        while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
            while insert(&mut writer, &batch).await.is_err() {
                sleep(SECOND).await;
            }
        }
        Ok(())
    };
    let counters = bench.own(bench.builder().home(table.clone()), handler).await;

    table.lock().is_down = true;
    bench.append(0, 2);
    bench.coordinator.logged("fault 0 e1 Sink").await;
    table.lock().is_down = false;
    bench.append(0, 2);
    table.has(0..4).await;
    assert_eq!((counters.sink_outages(), counters.records_delivered()), (0, 4));
}

#[tokio::test(start_paused = true)]
async fn partition_is_released_as_an_outage_after_30_seconds() {
    for is_down in [false, true] {
        let (bench, table) = (Bench::new(1), Table::default());
        bench.own(bench.builder().home(table.clone()), copy).await;

        table.lock().is_down = is_down;
        table.lock().commit_error = Some(OUTAGES[0]);
        let started = Instant::now();
        bench.append(0, 1);
        bench.coordinator.logged("release 0 e1").await;
        assert!((SECOND * 28..SECOND * 36).contains(&started.elapsed()), "{:?}", started.elapsed());
        assert!(bench.lines(&["fault"]).last().unwrap().starts_with("fault 0 e1 Sink"));
        if is_down {
            bench.coordinator.logged("setup of ann: sink table").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn batches_that_time_out_shrink_until_the_backlog_is_written() {
    let (bench, table) = (Bench::new(1), Table::default());
    table.lock().rows_max = Some(40);
    bench.append(0, 2_000);
    let counters = bench.own(bench.builder().home(table.clone()), copy).await;

    table.has(0..2_000).await;
    assert!(counters.sink_outages() <= 6, "{}", counters.sink_outages());
}

#[tokio::test(start_paused = true)]
async fn bad_record_is_named_and_a_skip_omits_only_that_one() {
    for then in [Then::Fail, Then::Park] {
        let (bench, table) = (Bench::new(1), Table::default());
        bench.append(0, 5);
        bench.source.append_marker(&bench.topic, 0);
        bench.append(0, 3);
        table.lock().rejected = Some(6);
        bench
            .own(
                bench.builder().home(table.clone()).on_error(ErrorPolicy::default().then(then)),
                copy,
            )
            .await;

        let kind = FaultKind::Handler { record: Some(offset(6)) };
        bench.coordinator.logged(&format!("fault 0 e1 {kind:?}")).await;
        bench.revoke(1).await;
        bench.reset(OffsetTarget::Past(offset(6)));
        bench.grant(0);
        table.has([0, 1, 2, 3, 4, 7, 8]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_bad_record_of_a_batch_is_a_dead_letter_without_retries() {
    let (bench, table) = (Bench::new(1), Table::default());
    bench.append(0, 5);
    table.lock().rejected = Some(3);
    bench.own(bench.builder().home(table.clone()).on_error(dead_letters()), copy).await;

    table.has([0, 1, 2, 4]).await;
}

#[tokio::test(start_paused = true)]
async fn idle_owner_rewrites_what_a_failover_lost() {
    for loses_registration in [false, true] {
        let (bench, table) = (Bench::new(1), Table::default());
        bench.own(bench.builder().home(table.clone()), copy).await;
        let replica = table.lock().clone();
        if loses_registration {
            bench.grant(0);
        }
        bench.append(0, 5);
        table.has(0..5).await;

        *table.lock() = replica;
        table.has(0..5).await;
    }
}

#[derive(Default)]
struct LastOffset(Mutex<u64>);

impl OffsetMirror for LastOffset {
    fn note(&self, offset: MirroredOffset) {
        *self.0.lock() = offset.next_offset.get();
    }

    fn flush(&self, _deadline: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

#[tokio::test(start_paused = true)]
async fn mirror_gets_only_committed_offsets_and_the_last_one_at_release() {
    let (bench, mirror) = (Bench::new(1), Arc::new(LastOffset::default()));
    bench.append(0, 5);
    let handler = |owned: Owned<Table>| async move {
        let (mut input, mut writer) = owned.split();
        let batch = input.next_batch(&Limits::DEFAULT).await.unwrap();
        input.ended().await;
        Ok(insert(&mut writer, &batch).await?)
    };
    bench.own(bench.builder().home(Table::default()).mirror(mirror.clone()), handler).await;

    sleep(SECOND * 10).await;
    assert_eq!(*mirror.0.lock(), 0);
    bench.revoke(1).await;
    assert_eq!(*mirror.0.lock(), 5);
}
