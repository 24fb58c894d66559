//! What the program reports of a partition with a stuck key. A bare session stands in for the service.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tenure_harness::wait::{TIMEOUT, until};
use tenure_model::{CommitSequence, GroupId, NextOffset, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::report::{BlockCause, BlockedRecord, WindowState};
use tenure_sdk::session::machine::{Act, Status};
use tenure_sdk::session::{
    Failure, OffsetCommit, Progress, ReleaseReason, Session, SessionConfig, SessionEvent,
};
use tenure_sdk::source::RecordSource as _;
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned};
use tokio::runtime::Runtime;

use super::offsets::{Member, resets};
use super::{Dev, LEASE, said};

const GROUP: &str = "billing";
const METADATA: &[u8] = b"tenure-keys/1 ranges";

/// The records that are finished beyond the stuck one.
const FINISHED_COUNT: u64 = 40;

/// The stuck record, and three of its key.
const UNFINISHED_COUNT: u32 = 4;

/// A coordinator, and a topic whose first partition has a stuck key.
struct Shop {
    dev: Dev,
    source: MemorySource,
    runtime: Runtime,
}

fn group() -> GroupId {
    GroupId::new(GROUP).unwrap()
}

fn topic() -> TopicName {
    TopicName::new("orders").unwrap()
}

impl Shop {
    /// The member `bad` takes over at the record `stuck`, runs `while_owned`, and leaves.
    fn after_owner(stuck: u64, while_owned: impl FnOnce(&Self)) -> Self {
        let shop = Self {
            dev: Dev::start(),
            source: MemorySource::new(),
            runtime: Runtime::new().unwrap(),
        };
        let offset = NextOffset::new(stuck).unwrap();
        let end = NextOffset::new(stuck + FINISHED_COUNT + u64::from(UNFINISHED_COUNT)).unwrap();
        shop.source.create_topic(&topic(), 2);
        for _ in 0..end.get() {
            shop.source.append(&topic(), 0, "x").unwrap();
        }

        let (session, _events, grant) = shop.runtime.block_on(async {
            let mut config =
                SessionConfig::new(vec![shop.dev.address.clone()], group(), vec![topic()]);
            config.member = Some("bad".parse().unwrap());
            config.lease = LEASE;
            let (session, mut events) = Session::start(config);
            let topics = shop.source.reader().topics(&[topic()]).await.unwrap();
            session.act(Act::ReportTopics { topics });

            loop {
                let event = tokio::time::timeout(TIMEOUT, events.recv()).await.unwrap().unwrap();
                if let SessionEvent::Granted(grant) = event
                    && grant.partition.index.get() == 0
                {
                    return (session, events, grant);
                }
            }
        });

        let (partition, epoch) = (grant.partition, grant.epoch);
        let commit = OffsetCommit {
            partition,
            epoch,
            sequence: CommitSequence(1),
            next_offset: offset,
            metadata: METADATA.to_vec(),
        };
        let commit = shop.dev.client.commit(&grant.group, &grant.member, vec![commit], TIMEOUT);
        assert_eq!(shop.runtime.block_on(commit).unwrap(), [Ok(())]);

        let progress = Progress { position: offset, end_offset: Some(end), is_idle: false };
        session.act(Act::Acquired { partition, epoch, home_initialised: true, resume: offset });
        session.act(Act::Status { partition, epoch, status: paused_at(offset, end) });
        session.act(Act::Progress { partition, epoch, progress });
        until("the window", || shop.offsets()["lag"] == UNFINISHED_COUNT);
        while_owned(&shop);

        let (reason, failure) = (ReleaseReason::Shutdown, Failure::default());
        session.act(Act::Release { partition, epoch, next_offset: None, reason, failure });
        session.act(Act::Leave { reason: "test".to_owned() });
        until("the leave", || shop.dev.group(GROUP).members.is_empty());
        shop
    }

    /// A member that applies resets, and commits nothing. At the first record, it reports the stuck key like a service.
    fn start_member(&self) -> Member {
        let addresses = vec![self.dev.address.clone()];
        let consumer =
            Consumer::builder(group(), vec![topic()], Arc::new(self.source.reader()), addresses);

        Member::start(
            &self.runtime,
            consumer.lease(LEASE),
            async |owned: Owned<CoordinatorOffsets>| {
                let resume = owned.resume();
                let is_stuck =
                    resume == NextOffset::ZERO && owned.grant().partition.index.get() == 0;
                let (mut input, _offsets) = owned.split();
                if is_stuck {
                    let end =
                        NextOffset::new(FINISHED_COUNT + u64::from(UNFINISHED_COUNT)).unwrap();
                    input.report_window(
                        paused_at(resume, end).window.map(|window| *window),
                        None,
                        0,
                    );
                }

                while input.next_batch(&Limits::DEFAULT).await.is_some() {}
                Ok(())
            },
        )
    }

    fn offsets(&self) -> Value {
        self.dev.json(&["offsets", "show", GROUP])["offsets"][0].clone()
    }

    fn metadata(&self) -> Vec<u8> {
        let offsets = self.runtime.block_on(self.dev.client.fetch(&group(), &[], TIMEOUT)).unwrap();
        offsets.into_iter().find(|one| one.partition.index.get() == 0).unwrap().metadata
    }

    fn change(&self, command: &str) -> Value {
        let command = format!("{command} --reason test --timeout-ms 60000");
        self.dev.json(&Vec::from_iter(command.split(' ')))
    }

    fn text(&self, command: &str) -> String {
        said(&self.dev.run(&Vec::from_iter(command.split(' '))))
    }
}

fn paused_at(offset: NextOffset, end: NextOffset) -> Status {
    let mut status = Status::new(Some(offset), None);
    status.window = Some(Box::new(WindowState {
        offset,
        finished_count: FINISHED_COUNT,
        finished_end: end,
        unfinished_count: UNFINISHED_COUNT,
        is_full: false,
        blocked: Some(BlockedRecord {
            offset,
            cause: BlockCause::Paused("endpoint is down".to_owned()),
            age: Duration::from_secs(60),
            waiting_count: 3,
            blocked_count: 1,
        }),
    }));
    status
}

#[test]
fn stuck_key_is_named_and_previews_count_the_finished_records_also_without_an_owner() {
    let check_previews = |shop: &Shop| {
        assert_eq!(shop.offsets()["finished_beyond_offset"], FINISHED_COUNT);

        let back = shop.change("offsets reset billing orders/0 --to 7 --dry-run");
        let records = json!({
            "skipped": 0,
            "reprocessed": 43,
            "finished_beyond_offset": 40,
            "unknown_partitions": 0,
        });
        assert_eq!(back["records"], records);

        let skip = shop.change("offsets skip billing orders/0 --at 10 --dry-run");
        assert_eq!(skip["records"]["reprocessed"], 0);

        let export = shop.text("offsets export billing orders/0");
        assert!(export.contains("orders,0,10\n"), "{export}");
        assert!(export.contains("have finished 40 records beyond these offsets"), "{export}");

        let replay = &shop.change("replay billing --member bad --dry-run")["partitions"][0];
        assert_eq!((&replay["to"], &replay["records"]), (&json!(9), &json!(40)));
    };

    let shop = Shop::after_owner(10, |shop| {
        let why = shop.text("why billing orders/0");
        let cause = "the record at offset 10 has been paused for 60 s (endpoint is down), and 3 records of its key wait";
        assert!(why.contains(cause), "{why}");
        check_previews(shop);
    });
    check_previews(&shop);
}

#[test]
fn skip_keeps_finished_records_and_a_backward_reset_and_its_undo_report_that_they_repeat() {
    let shop = Shop::after_owner(10, |_| {});
    let member = shop.start_member();
    until("the new owner", || shop.offsets()["member"] != "");

    assert_eq!(resets(&shop.change("offsets skip billing orders/0 --at 10")), [(10, 11)]);
    assert_eq!(shop.metadata(), METADATA);

    let back = shop.change("offsets reset billing orders/0 --to 7");
    assert_eq!(back["records"]["reprocessed"], 44);
    assert_eq!(shop.metadata(), b"");

    let undo = shop.text("offsets undo billing --reason test --dry-run");
    assert!(undo.contains("includes 40 records which parallel keys had finished"), "{undo}");
    let undo = shop.text("offsets undo billing --reason test --timeout-ms 60000");
    assert!(undo.contains("does not keep 40 records from being repeated"), "{undo}");
    member.stop(&shop.runtime);
}

#[test]
fn replay_fails_if_the_stuck_record_is_the_first_of_the_log() {
    let shop = Shop::after_owner(0, |_| {});
    let member = shop.start_member();
    until("the new owner", || shop.text("why billing").contains("endpoint is down"));

    let replay = shop.text("replay billing --member bad --reason test --timeout-ms 60000");
    assert!(replay.contains("finished beyond it are not reprocessed"), "{replay}");
    assert_eq!(shop.metadata(), METADATA);
    member.stop(&shop.runtime);
}
