//! Offsets that an operator moves: the next owner does it before it reads.

use tenure_model::{OffsetTarget, RequestId};

use super::letters::{copied, copy};
use super::*;
use crate::grant::Grant;
use crate::sink::{Capabilities, SinkError};
use crate::testing::MemorySink;

#[tokio::test(start_paused = true)]
async fn everything_is_delivered_once_more_after_a_reset_to_the_earliest_record() {
    let bench = Bench::new(1);
    bench.append(0, 5);
    let _run = bench.run(bench.builder().build().unwrap(), doing_all(&bench)).await;
    let (epoch, _lease) = bench.grant(0);
    bench.coordinator.logged("deliver 0 e1 0..5").await;
    let request = RequestId::new("r1").unwrap();
    bench.coordinator.reset(bench.partitions[0], request, OffsetTarget::Earliest);
    bench.coordinator.revoke(&bench.member, bench.partitions[0], epoch, SECOND);
    bench.coordinator.logged("release 0 e1 Revoked at 5").await;
    bench.grant(0);
    bench.coordinator.logged("commit 0 e2 #1 5: committed").await;
    assert_eq!(
        bench.lines(&["reset", "deliver"]),
        [
            "deliver 0 e1 0..5",
            "reset r1 0 e2 goes from 5 to 0",
            "reset r1 0 e2 is done",
            "deliver 0 e2 0..5"
        ]
    );
}

/// An operator found the offset that he wants a while ago, or does not know where the partition is.
#[tokio::test(start_paused = true)]
async fn offset_that_is_to_go_back_never_goes_ahead() {
    let bench = Bench::new(1);
    bench.append(0, 5);
    // It takes the records and has none of them done.
    let handler: BoxHandler<CoordinatorOffsets> = Box::new(|owned| {
        Box::pin(async move {
            let (mut input, _offsets) = owned.split();
            while input.next_batch(&Limits::DEFAULT).await.is_some() {}
            Ok(())
        })
    });
    let _run = bench.run(bench.builder().build().unwrap(), handler).await;
    let (epoch, _lease) = bench.grant(0);
    bench.coordinator.logged("phase 0 e1 Running").await;
    let back = OffsetTarget::BackTo(NextOffset::new(3).unwrap());
    bench.coordinator.reset(bench.partitions[0], RequestId::new("r1").unwrap(), back);
    bench.coordinator.revoke(&bench.member, bench.partitions[0], epoch, SECOND);
    bench.coordinator.logged("release 0 e1 Revoked").await;
    bench.grant(0);
    bench.coordinator.logged("reset r1 0 e2 is done").await;
    assert_eq!(
        bench.lines(&["reset"]),
        ["reset r1 0 e2 goes from 0 to 0", "reset r1 0 e2 is done"]
    );
}

#[tokio::test(start_paused = true)]
async fn record_that_stands_still_is_left_out_alone() {
    let bench = Bench::new(1);
    bench.append(0, 5);
    let sink = MemorySink::new("mem");
    let policy = ErrorPolicy::retry(1, Backoff { first: SECOND, max: SECOND }).then(Then::Park);
    let consumer = bench.builder().home(sink.clone()).on_error(policy).build().unwrap();
    let _run = bench.run(consumer, |owned| copy(owned, 2)).await;
    let skip = async |request: &str, record: u64| {
        let (epoch, _lease) = bench.grant(0);
        bench.coordinator.logged(&format!("phase 0 {epoch} Parked: parked: bad row")).await;
        let past = OffsetTarget::Past(NextOffset::new(record).unwrap());
        bench.coordinator.reset(bench.partitions[0], RequestId::new(request).unwrap(), past);
        bench.coordinator.revoke(&bench.member, bench.partitions[0], epoch, SECOND);
        bench.coordinator.logged(&format!("release 0 {epoch} Revoked")).await;
    };
    // It does not stand there, so nothing is left out.
    skip("r1", 1).await;
    skip("r2", 2).await;
    bench.grant(0);
    assert_eq!(copied(&bench, &sink, 5).await, [0, 1, 3, 4]);
    assert_eq!(
        bench.lines(&["reset"]),
        [
            "reset r1 0 e2 goes from 2 to 2",
            "reset r1 0 e2 is done",
            "reset r2 0 e3 goes from 2 to 3",
            "reset r2 0 e3 is done"
        ]
    );
}

/// A sink beside the home, and from where on it was to take records as new ones.
#[derive(Default)]
struct Beside(parking_lot::Mutex<Vec<u64>>);

impl crate::sink::RegisterOnly for Beside {
    fn name(&self) -> &str {
        "beside"
    }

    fn capabilities(&self) -> Capabilities {
        FencedSink::capabilities(&MemorySink::new("beside"))
    }

    fn register_only<'a>(
        &'a self,
        _grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<tenure_model::Epoch>, SinkError>> {
        Box::pin(async { Ok(None) })
    }

    fn go_back_only<'a>(
        &'a self,
        _grant: &'a Grant,
        to: NextOffset,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        self.0.lock().push(to.get());
        Box::pin(async { Ok(()) })
    }
}

/// Else it would take for a replay what it has written and the home does not know of; and would write again what comes after
/// a record that is left out.
#[tokio::test(start_paused = true)]
async fn sink_beside_the_home_goes_back_though_the_home_need_not_and_stays_for_a_record_left_out() {
    let bench = Bench::new(1);
    bench.append(0, 5);
    let beside = Arc::new(Beside::default());
    let consumer = bench.builder().also(Arc::clone(&beside) as _).build().unwrap();
    let handler: BoxHandler<CoordinatorOffsets> = Box::new(|owned| {
        Box::pin(async move {
            let (mut input, _offsets) = owned.split();
            while input.next_batch(&Limits::DEFAULT).await.is_some() {}
            Ok(())
        })
    });
    let _run = bench.run(consumer, handler).await;
    for (request, to) in
        [("r1", OffsetTarget::Earliest), ("r2", OffsetTarget::Past(NextOffset::ZERO))]
    {
        let (epoch, _lease) = bench.grant(0);
        bench.coordinator.logged(&format!("phase 0 {epoch} Running")).await;
        bench.coordinator.reset(bench.partitions[0], RequestId::new(request).unwrap(), to);
        bench.coordinator.revoke(&bench.member, bench.partitions[0], epoch, SECOND);
        bench.coordinator.logged(&format!("release 0 {epoch} Revoked")).await;
    }
    bench.grant(0);
    bench.coordinator.logged("reset r2 0 e3 is done").await;
    assert_eq!(*beside.0.lock(), [0]);
}
