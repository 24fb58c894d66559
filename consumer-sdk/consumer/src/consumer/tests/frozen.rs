//! Partitions that no owner could read stand still, visibly, and go on once the cause is gone.

use super::*;

impl Bench {
    /// A commit of somebody else, who owned the partition before.
    fn left_at(&self, index: usize, next: u64) {
        let bob = MemberId::new("bob").unwrap();
        let epoch = self.coordinator.take_for(&self.topic, self.partitions[index], &bob);
        let next = NextOffset::new(next).unwrap();
        self.coordinator.commit_as(&bob, self.partitions[index], epoch, next);
    }
}

#[tokio::test(start_paused = true)]
async fn offset_beyond_the_end_stays_stopped_when_the_log_refills() {
    for tells_on_stream in [false, true] {
        let bench = Bench::new(2);
        bench.append(0, 3);
        bench.append(1, 3);
        bench.left_at(0, 10);
        let (source, coordinator) = (bench.source.clone(), bench.coordinator.clone());
        let (open_takes, close_takes) = (Duration::ZERO, Duration::ZERO);
        let source = SlowSource { source, coordinator, open_takes, close_takes, tells_on_stream };
        let consumer = bench.builder_over(Arc::new(source)).build().unwrap();
        let counters = consumer.counters();
        let _run = bench.run(consumer, doing_all(&bench)).await;

        bench.grant(0);
        let line = bench.coordinator.logged("fault 0 e2 LogDiverged").await;
        assert!(
            line.contains("offset 10 of t/0 was beyond the end of the log, which ends at 3"),
            "{line}"
        );
        bench.grant(1);
        bench.coordinator.logged("deliver 1 e3 0..3").await;

        bench.append(0, 9);
        tokio::time::sleep(SECOND * 600).await;
        assert_eq!(bench.lines(&["release", "deliver 0"]), Vec::<String>::new());
        assert_eq!((counters.frozen(), bench.committed(0)), (1, Some(10)));
    }
}

#[tokio::test(start_paused = true)]
async fn policy_none_waits_for_an_offset_and_is_given_back_when_asked_for() {
    let bench = Bench::new(1);
    bench.append(0, 3);
    let consumer = bench.builder().reset_policy(ResetPolicy::Fail).build().unwrap();
    let _run = bench.run(consumer, doing_all(&bench)).await;
    let (epoch, _) = bench.grant(0);
    bench.coordinator.logged("phase 0 e1 Frozen: frozen: the home has no offset").await;
    bench.coordinator.logged("acquired 0 at e1 from 0").await;
    tokio::time::sleep(SECOND * 600).await;
    assert_eq!(bench.lines(&["release", "deliver", "commit"]), Vec::<String>::new());
    bench.coordinator.revoke(&bench.member, bench.partitions[0], epoch, SECOND * 30);
    let line = bench.coordinator.logged("release 0 e1").await;
    assert!(line.starts_with("release 0 e1 Revoked at -: frozen"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn fresh_partition_starts_at_the_first_record_of_its_timestamp() {
    for (from_ms, first) in [(0, 0), (150, 2), (200, 2), (201, 3), (900, 4)] {
        let bench = Bench::new(1);
        for at in [50, 100, 200, 300] {
            bench.source.append_at(&bench.topic, 0, "x", Some(at)).unwrap();
        }
        let policy = ResetPolicy::Timestamp(from_ms);
        let consumer = bench.builder().reset_policy(policy).build().unwrap();
        let _run = bench.run(consumer, doing_all(&bench)).await;
        bench.grant(0);
        bench.coordinator.logged(&format!("acquired 0 at e1 from {first}")).await;
    }
}
