use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::command::{Failure, ReleaseReason};
use tenure_core::continuity::FormerOwner;
use tenure_core::event::FreeCause;
use tenure_core::event_types::{EventTypes, SelectionId};
use tenure_core::fault::{Divergence, Fault};
use tenure_core::finished::Finished;
use tenure_core::history::{Moment, PastGrant, PastGrants};
use tenure_core::intent::{Scope, Selector};
use tenure_core::opinion::{Standing, Trial, Verdict};
use tenure_core::records::{LabelSetId, Records};
use tenure_core::shared_map::SharedSet;
use tenure_core::state::{Absence, FailedAcquires, Halt, Preparation};
use tenure_model::{
    ClusterTime, Epoch, GroupEpoch, Index, MemberEpoch, NextOffset, PartitionIndex, SecretHash,
    Timestamp, TopicId,
};

use super::super::describe::{describe_group, list_groups};
use super::*;
use crate::leader::breaks::BreakCounts;
use crate::leader::concern::Concern;
use crate::leader::handler_times::HandlerReport;
use crate::leader::member_status::{
    Backlog, Growth, Held, Hindrance, MemberStatus, Phase, RefusedJoin, RefusedTarget, Statuses,
    Vanished,
};
use crate::leader::waits::{Evidence, Sample, Waits};
use crate::leader::window::{BlockCause, BlockedRecord, Window};

/// `ann` runs `orders/0` of the group `billing`, and nothing is wrong.
struct Scene {
    group: Group,
    /// What `ann` says of the partition.
    held: Held,
    /// What it says of further partitions.
    others: Vec<Held>,
    status: MemberStatus,
    now: Timestamp,
    /// What the raft leader knows besides.
    statuses: Statuses,
}

fn partition() -> Partition {
    Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() }
}

fn name(text: &str) -> MemberId {
    text.parse().unwrap()
}

fn billing() -> GroupId {
    "billing".parse().unwrap()
}

fn member() -> Member {
    Member {
        epoch: MemberEpoch(1),
        instance: None,
        topics: vec!["orders".parse().unwrap()],
        ttl_ms: 3_000,
        heartbeat_interval_ms: 1_000,
        client: String::new(),
        partitions_max: None,
        prepares: false,
        runs_at_once: false,
        silence_max_ms: None,
        standing: None,
        drain_ms: None,
        selection_id: None,
        inherited_epoch: None,
        continues: false,
        weight: 1,
        secret: SecretHash([0; 32]),
        labels: BTreeMap::new(),
        label_set: LabelSetId::default(),
        draining: false,
        joined_at: Timestamp(0),
        assignment_version: Index(0),
        owned: SharedSet::default(),
        silent_until: None,
        absence: None,
        disputed_topics: BTreeMap::new(),
    }
}

impl Scene {
    fn new() -> Self {
        let mut group = Group::default();
        let topic = Topic {
            name: "orders".parse().unwrap(),
            partition_count: 1,
            initial_partition_count: 1,
            frozen_by: None,
            racks: tenure_model::ReplicaRacks::default(),
            broker_id: None,
            deleted_at: None,
        };
        group.topics.insert(partition().topic_id, topic);
        group
            .members
            .insert(name("ann"), Member { owned: SharedSet::from_iter([partition()]), ..member() });
        group.target.insert(partition(), name("ann"));
        let ownership = Ownership::Held { member: name("ann"), acquired: true };
        let found =
            PartitionState { ownership, epoch: Some(Epoch::FIRST), ..PartitionState::default() };
        group.partitions.insert(partition(), found);
        let held = Held {
            partition: partition(),
            epoch: Epoch::FIRST,
            phase: Phase::Running,
            position: 5,
            phase_ms: 2_000,
            error: String::new(),
            still_ms: 0,
            end_offset: None,
            fault: None,
            committed: None,
            hindrance: None,
            failed_runs: 0,
            window: None,
        };
        Self {
            group,
            held,
            others: Vec::new(),
            status: MemberStatus::default(),
            now: Timestamp(0),
            statuses: Statuses::default(),
        }
    }

    fn ann(&mut self) -> &mut Member {
        self.group.members.get_mut(&name("ann")).unwrap()
    }

    fn found(&mut self) -> &mut PartitionState {
        self.group.partitions.get_mut(&partition()).unwrap()
    }

    fn intend(&mut self, id: IntentId) {
        let (actor, reason) = ("eve".to_owned(), "old host".to_owned());
        let intent = Intent { to: None, most: None, actor, reason, until: None };
        self.group.intents.insert(id, intent);
    }

    fn lag(&mut self, growth: Option<i64>) {
        let growth = growth.map(|records| Growth { records, within_ms: 30_000 });
        self.status.backlog = Some(Backlog { records: 4_500_000, largest: partition(), growth });
    }

    fn free(&mut self) {
        self.found().ownership = Ownership::Free;
        self.ann().owned.clear();
    }

    /// Grants that ended because their members were not heard any more.
    fn lose_owners(&mut self, members: &[&str]) {
        let grants = members.iter().map(|member| PastGrant {
            epoch: Epoch::FIRST,
            member: name(member),
            granted: Moment::default(),
            ended: Moment::default(),
            cause: FreeCause::Expired,
            records: Records::default(),
            label_set: LabelSetId::default(),
            precedes_gap: false,
        });
        let past = PastGrants { grants: grants.collect(), ..PastGrants::default() };
        self.found().past = Some(Box::new(past));
        self.found().freed_by = Some(FreeCause::Expired);
    }

    /// `payments/0`, which `bob` has, is read together with it.
    fn add_payments(&mut self) {
        let topic_id = TopicId::from_bits(8);
        let topic = Topic {
            name: "payments".parse().unwrap(),
            ..self.group.topics[&partition().topic_id].clone()
        };
        self.group.topics.insert(topic_id, topic);
        self.group.settings.co_partitioned =
            vec!["orders".parse().unwrap(), "payments".parse().unwrap()];
        self.ann().topics.push("payments".parse().unwrap());
        let ownership = Ownership::Held { member: name("bob"), acquired: true };
        let found = PartitionState { ownership, ..self.found().clone() };
        self.group.partitions.insert(Partition { topic_id, ..partition() }, found);
    }

    fn judge(&mut self, record: Option<NextOffset>) {
        let evidence =
            Trial { partition: partition(), record, witness: name("bob"), is_rejection: false };
        let verdict =
            Some(Verdict { evidence, count: 1, until: Some(ClusterTime(300_000)), symptom: None });
        self.ann().standing = Some(Arc::new(Standing { verdict, ..Standing::default() }));
    }

    /// `bob` declares nothing.
    fn declare(&mut self, text: &str) {
        let selections = [(SelectionId(1), text.to_owned())].into();
        self.group.event_types = Some(Arc::new(EventTypes { selections, ..EventTypes::default() }));
        self.group.members.insert(name("bob"), member());
        self.ann().selection_id = Some(SelectionId(1));
    }

    fn move_to_bob(&mut self) {
        self.group.members.insert(name("bob"), member());
        self.group.target.insert(partition(), name("bob"));
    }

    fn fail(&mut self, count: u32, last: Failure) {
        let failed = FailedAcquires { count, last, backing_off: true, ..FailedAcquires::default() };
        self.found().failed_acquires = Some(Box::new(failed));
        self.group.deadlines.set(Deadline::Backoff(partition()), ClusterTime(2_000));
    }

    fn report(&mut self, fault: Fault) {
        (self.held.error, self.held.fault) = ("refused".to_owned(), Some(fault));
    }

    /// The partition has had no commit for 25 s. Another one committed `other_ago_ms` ago.
    fn wait(&mut self, other_ago_ms: u64) {
        let other = Partition { index: PartitionIndex::new(1).unwrap(), ..partition() };
        let samples = |committed| {
            let for_ms = 0;
            vec![
                Sample {
                    partition: partition(),
                    committed: None,
                    evidence: Evidence::Missing { for_ms },
                },
                Sample { partition: other, committed: Some(committed), evidence: Evidence::Active },
            ]
        };
        let waits =
            Waits::default().after(samples(1), 75_000).after(samples(2), 100_000 - other_ago_ms);
        self.statuses.waits.insert(billing(), Arc::new(waits));
        self.statuses.steady_ms = 100_000;
        self.held.end_offset = Some(12);
    }

    fn leave(&mut self, rows: v1::StoredRows) {
        self.work().unserved = vec![v1::StoredRows { group: "retired".to_owned(), ..rows }];
    }

    fn skips(&mut self, records: v1::SkippedRecords) {
        self.work().skipped = vec![v1::SkippedRecords { topic: "orders".to_owned(), ..records }];
    }

    fn write_unfenced(&mut self) {
        self.work().unfenced_attempts = Some(v1::UnfencedAttempts {
            count: 1,
            last_record: "orders/0@7".into(),
            last_record_count: 1,
            last_ago_ms: 5_000,
        });
    }

    fn work(&mut self) -> &mut v1::WorkReport {
        Arc::make_mut(self.status.work.get_or_insert_default())
    }

    fn defer(&mut self, deferrals: v1::Deferrals, handled_last_minute: u64) {
        let deferred = Some(v1::RowQueue { pending: 500, ..Default::default() });
        *self.work() = v1::WorkReport {
            deferrals: Some(deferrals),
            handled_last_minute,
            deferred,
            ..Default::default()
        };
    }

    fn lock_table(&mut self) {
        let (user, table) = ("eve".to_owned(), "bills".to_owned());
        self.work().lock =
            Some(v1::BlockingLock { process: 77, user, table, ..Default::default() });
    }

    fn slow_down(&mut self, waiting: u32) {
        self.work().slow_batches = Some(v1::SlowBatches {
            waiting,
            handling: 8,
            oldest_ms: 24_000,
            oldest_records: 500,
            database_responds: true,
            ..Default::default()
        });
    }

    /// `ann` also has `count` partitions that wait for their turn, and has committed nothing for `still_ms`.
    fn queue(&mut self, count: u32, still_ms: u64) {
        self.held.still_ms = still_ms;
        self.held.end_offset = Some(12);
        self.held.committed = NextOffset::new(5).ok();

        for index in (1..=count).filter_map(PartitionIndex::new) {
            let partition = Partition { index, ..partition() };
            let found = self.found().clone();
            self.group.partitions.insert(partition, found);
            self.group.target.insert(partition, name("ann"));
            self.ann().owned.insert(partition);

            let hindrance = Some(Box::new(Hindrance::WaitsForTurn));
            self.others.push(Held { partition, hindrance, ..self.held.clone() });
        }
    }

    /// The partition `index` has the turn.
    fn hold_turn(&mut self, index: u32) {
        let mut all = std::iter::once(&mut self.held).chain(&mut self.others);
        let held = all.find(|held| held.partition.index.get() == index).unwrap();
        held.hindrance = None;
        held.position += 1;

        self.slow_down(0);
        let topic = "orders".to_owned();
        let call =
            v1::SlowCall { topic, partition: index, offset: 5, records: 1, running_ms: 24_000 };
        self.work().slow_calls = vec![call];
    }

    /// The key of record 5 has been blocked for a minute, and 700 later records are finished.
    fn block(&mut self, cause: BlockCause) -> &mut Window {
        let finished = stuck();
        self.held.committed = Some(finished.offset);
        self.held.end_offset = Some(709);

        let blocked = Some(BlockedRecord {
            offset: finished.offset,
            cause,
            reason: if cause == BlockCause::Slow { "" } else { "refused" }.to_owned(),
            age_ms: 60_000,
            waiting_count: 3,
            blocked_count: 1,
        });
        let window =
            Window { finished, unfinished_count: 4, is_full: false, only_waits: false, blocked };
        self.held.window.insert(Box::new(window))
    }

    /// The gravest problem.
    fn diagnosis(mut self) -> Option<v1::Diagnosis> {
        self.group.rebuild_derived();
        let id = billing();
        let held = [vec![self.held], self.others].concat().into();
        let status = MemberStatus { held, has_reported: true, ..self.status };
        let statuses = Statuses {
            members: [(id.clone(), [(name("ann"), status)].into())].into(),
            ..self.statuses
        };
        let mut state = State::default();
        state.groups.insert(id.clone(), self.group.into());
        let heard = Heard { statuses: Some(&statuses), now: self.now, stalled_after_ms: 30_000 };
        let found = describe_group(&state, &id, &state.groups[&id], heard).diagnosis;
        let listed = list_groups(&state, heard).groups.remove(0).diagnosis;
        assert_eq!(listed, found);
        found
    }
}

fn stuck() -> Finished {
    let [offset, end] = [5, 709].map(|offset| NextOffset::new(offset).unwrap());
    Finished { offset, count: 700, end, is_retried: true }
}

fn failure(sink: Option<&str>, seen_epoch: Option<Epoch>) -> Failure {
    Failure { sink: sink.map(str::to_owned), seen_epoch, ..Failure::of("refused") }
}

/// What is wrong, the problem that is found, and what its cause says.
type Case = (fn(&mut Scene), Problem, &'static str);

const CASES: &[Case] = &[
    (
        |scene| scene.block(BlockCause::Paused).is_full = true,
        Problem::KeyBlocked,
        "orders/0 has a blocked key: the record at offset 5 has been paused for 60 s (refused), and 3 records of its key wait behind it",
    ),
    (
        |scene| {
            scene.block(BlockCause::Paused).is_full = true;
            scene.held.still_ms = 40_000;
        },
        Problem::WindowFull,
        "the window is full, with 4 unfinished records, so the whole partition has been stopped for 40 s",
    ),
    (
        |scene| {
            scene.block(BlockCause::Slow);
        },
        Problem::SlowHandler,
        "the record at offset 5 has been running for 60 s, and 3 records",
    ),
    (
        |scene| {
            scene.block(BlockCause::Failed);
            scene.report(Fault::Handler { record: Some(stuck().offset) });
        },
        Problem::HandlerFails,
        "orders/0 has a blocked key: its handler failed at offset 5: refused; the record at offset 5 has been failing for 60 s, and 3",
    ),
    (
        |scene| {
            scene.queue(200, 40_000);
            scene.held.hindrance = Some(Box::new(Hindrance::WaitsForTurn));
            scene.hold_turn(150);
        },
        Problem::SlowHandler,
        "orders/150 has made no progress for 40 s: the handler of ann is slow or hangs, and has not finished the record at offset 5 of orders/150 in 24 s; 200 partitions wait for their turn behind it",
    ),
    (
        |scene| {
            scene.queue(1, 40_000);
            scene.hold_turn(0);
            scene.held.still_ms = 0;
        },
        Problem::TurnAwaited,
        "orders/1 waits for its turn: ann runs one call at a time, and has not finished the record at offset 5 of orders/0 in 24 s",
    ),
    (
        |scene| {
            scene.queue(1, 14_000);
            scene.hold_turn(0);
            scene.work().turn_limits_rate = Some(true);
            scene.status.concern = Some(Concern::Suspect);
        },
        Problem::SlowHandler,
        "has not finished the record at offset 5 of orders/0 in 24 s; 1 partition waits",
    ),
    (
        // Another service of the process has the turn.
        |scene| {
            scene.queue(1, 40_000);
            scene.held.still_ms = 0;
        },
        Problem::Stalled,
        "orders/1 has been stalled for 40 s",
    ),
    (
        |scene| scene.work().retried_letters = 130,
        Problem::LettersRetrying,
        "130 retried letters remain",
    ),
    (
        |scene| {
            let stored = v1::StoredLetters { count: 20, age_ms: 3_000, ..Default::default() };
            scene.statuses.stored_letters.insert(billing(), stored);
        },
        Problem::LettersStored,
        "20 dead letters wait in the database, counted 3 s ago",
    ),
    (
        |scene| {
            let stored = v1::StoredLetters { removed: 4, in_topic: true, ..Default::default() };
            scene.statuses.stored_letters.insert(billing(), stored);
        },
        Problem::LettersRemoved,
        "neither retried nor discarded, at most 4",
    ),
    (
        |scene| {
            let stored =
                v1::StoredLetters { retry_ms: 50_000, in_topic: true, ..Default::default() };
            scene.statuses.stored_letters.insert(billing(), stored);
        },
        Problem::LetterSlow,
        "the call for a retried dead letter has run for 50 s",
    ),
    (
        |scene| scene.judge(Some(NextOffset::new(41).unwrap())),
        Problem::MemberFails,
        "most recently bob at offset 41 of orders/0",
    ),
    (
        |scene| {
            let halt = "a record keeps failing; roll back".to_owned();
            scene.status.rollout = Some(v1::MemberRollout { halt, ..Default::default() });
            scene.status.last_error = "KeyError".to_owned();
        },
        Problem::RolloutHalted,
        "the rollout halts at ann: a record keeps failing; its last error: KeyError",
    ),
    (
        |scene| {
            scene.held.hindrance = Some(Box::new(Hindrance::AwaitsType {
                record: NextOffset::ZERO,
                selections: [SelectionId(2)].into(),
                conditions: "refunds".to_owned(),
            }));
        },
        Problem::TypeAwaited,
        "orders/0 waits at offset 0: ann has no handler for refunds",
    ),
    (
        |scene| scene.declare("digest 0123"),
        Problem::TypesUnprotected,
        "the handlers' conditions exceed 16384 bytes",
    ),
    (|scene| scene.declare("[]"), Problem::TypesUnprotected, "bob declares no event types"),
    (
        |scene| {
            let last_absorbed = "no VAT rate".to_owned();
            let report =
                HandlerReport { absorbed_last_minute: 10, last_absorbed, ..Default::default() };
            scene.status.handlers = Some(Arc::new(report));
        },
        Problem::ErrorsAbsorbed,
        "10 failures in the last minute; the last error: no VAT rate",
    ),
    (
        |scene| scene.judge(None),
        Problem::MemberSlow,
        "bob handled orders/0 at least three times as fast",
    ),
    (
        |scene| {
            scene.wait(0);
            scene.slow_down(0);
            let call = |partition, running_ms| v1::SlowCall {
                topic: "orders".to_owned(),
                partition,
                offset: 41,
                records: 1,
                running_ms,
            };
            scene.work().slow_calls = vec![call(1, 24_000), call(0, 21_000)];
        },
        Problem::SlowHandler,
        "has not finished the record at offset 41 of orders/0 in 21 s",
    ),
    (
        |scene| {
            scene.report(Fault::Sink);
            scene.work().pool_exhausted = true;
        },
        Problem::PoolExhausted,
        "all connections of the application's pool are in use",
    ),
    (
        |scene| {
            scene.wait(0);
            scene.slow_down(0);
            scene.work().database_silent = true;
        },
        Problem::SinkUnreachable,
        "no progress for 25 s: the database does not respond to ann",
    ),
    (
        |scene| scene.work().lost_callbacks_last_minute = 2,
        Problem::CallbacksLost,
        "commit callbacks have failed or were dropped, 2 in the last minute",
    ),
    (
        |scene| scene.write_unfenced(),
        Problem::UnfencedWrites,
        "rows of orders/0@7 may have committed outside the fence",
    ),
    (
        |scene| {
            scene.write_unfenced();
            scene.work().lost_callbacks_last_minute = 2;
        },
        Problem::CallbacksLost,
        "they are not retried; rows of orders/0@7 may have committed outside the fence",
    ),
    (|scene| scene.wait(0), Problem::NoProgress, "orders/0 has made no progress for 25 s"),
    (
        |scene| {
            scene.wait(0);
            scene.found().ownership = Ownership::Held { member: name("ann"), acquired: false };
        },
        Problem::NoProgress,
        "no progress for 25 s; ann is acquiring orders/0",
    ),
    (
        |scene| scene.now = Timestamp(60_000),
        Problem::NotReported,
        "ann reports neither a recent commit nor the end",
    ),
    (
        |scene| {
            scene.report(Fault::SinkAt { record: NextOffset::new(41).unwrap() });
            scene.lock_table();
        },
        Problem::BlockedByLock,
        "process 77 (user eve) holds a database lock on bills; the record at offset 41 waits for it; last error: refused",
    ),
    (
        |scene| {
            let reason = "it has no leader".to_owned();
            scene.held.hindrance = Some(Box::new(Hindrance::Unavailable { reason }));
        },
        Problem::PartitionUnavailable,
        "Kafka cannot serve orders/0: it has no leader",
    ),
    (
        |scene| {
            scene.wait(0);
            let from = NextOffset::new(5).unwrap();
            scene.held.hindrance = Some(Box::new(Hindrance::OpenTransaction { from }));
        },
        Problem::TransactionOpen,
        "a Kafka transaction is open at offset 5, and 7 records wait",
    ),
    (
        |scene| {
            scene.held.still_ms = 40_000;
            scene.slow_down(0);
        },
        Problem::SlowHandler,
        "the handler of ann is slow or hangs, and has not finished a batch of 500 records in 24 s",
    ),
    (
        |scene| {
            scene.report(Fault::Sink);
            scene.slow_down(24);
        },
        Problem::SlowHandler,
        "use all database connections, and 24 more of its partitions wait",
    ),
    (
        |scene| {
            scene.lag(Some(900));
            scene.held.end_offset = Some(4_400_000);
        },
        Problem::Lagging,
        "orders/0 is a hot partition",
    ),
    (
        |scene| {
            let (last_record, last_reason) = ("orders/0@9".to_owned(), "negative".to_owned());
            let letters = v1::DeadLetters {
                count: 70,
                last_minute: 10,
                last_record,
                last_reason,
                last_ago_ms: 0,
            };
            scene.work().dead_letters = Some(letters);
        },
        Problem::DeadLetters,
        "10 records became dead letters in the last minute, and 70 since the members started; the last was orders/0@9: negative",
    ),
    (
        |scene| {
            scene.work().outbox =
                Some(v1::RowQueue { pending: 9, refused: 1, ..Default::default() })
        },
        Problem::OutboxStuck,
        "of 9 pending outbox rows, 1 were refused",
    ),
    (
        |scene| {
            scene.defer(
                v1::Deferrals { last_minute: 90, last_reason: "down".into(), ..Default::default() },
                45,
            )
        },
        Problem::DeferralFlood,
        "deferred 90 records and handled 45 in the last minute; 500 rows wait for a retry; the last reason: down",
    ),
    (
        |scene| {
            scene.defer(
                v1::Deferrals { in_a_row: 10, first_ago_ms: 300_000, ..Default::default() },
                0,
            )
        },
        Problem::DeferralFlood,
        "deferred 10 records in a row, the first 300 s ago",
    ),
    (
        |scene| scene.status.breaks = BreakCounts { all: 3, losses: 3 },
        Problem::ConnectionUnstable,
        "ann has lost its connection to the coordinator and its partitions 3 times in 120 s",
    ),
    (
        |scene| scene.status.breaks = BreakCounts { all: 5, losses: 2 },
        Problem::ConnectionRecycled,
        "has broken 5 times in 120 s",
    ),
    (
        |scene| scene.work().deferred = Some(v1::RowQueue { overdue: 2, ..Default::default() }),
        Problem::DeferredStuck,
        "2 are overdue",
    ),
    (
        |scene| scene.leave(v1::StoredRows { outbox: 2, overdue: 1, ..Default::default() }),
        Problem::RowsUnserved,
        "no process serves: group retired: 2 outbox rows",
    ),
    (
        |scene| scene.leave(v1::StoredRows { deferred: 1, dead_letters: 3, ..Default::default() }),
        Problem::RowsLeft,
        "group retired: 1 deferred record, 3 dead letters",
    ),
    (
        |scene| scene.skips(v1::SkippedRecords { near_misses: 2, ..Default::default() }),
        Problem::NearMisses,
        "records of orders that seemed meant for a handler were skipped, 2 in all",
    ),
    (
        |scene| scene.skips(v1::SkippedRecords { in_a_row: 5, ..Default::default() }),
        Problem::AllSkipped,
        "no handler has selected any of the last 5 records of orders",
    ),
    (
        |scene| {
            scene.free();
            scene.found().divergence =
                Some(Box::new(Divergence { offset: NextOffset::new(17).ok() }));
        },
        Problem::LogDiverged,
        "orders/0 is stopped: its log was truncated at offset 17",
    ),
    (
        |scene| scene.status.setup_error = "wrong password".to_owned(),
        Problem::SetupFails,
        "ann cannot use its source or a sink: wrong password",
    ),
    (
        |scene| scene.status.setup_error = "Kafka does not respond: timed out".to_owned(),
        Problem::SourceUnreachable,
        "ann has lost its connection to Kafka: ",
    ),
    (
        |scene| scene.report(Fault::Source),
        Problem::SourceUnreachable,
        "its source is unavailable: refused",
    ),
    (
        |scene| scene.status.concern = Some(Concern::Probation { until: ClusterTime(9_000) }),
        Problem::CrashLoop,
        "ann takes no partitions from healthy members for 9 s",
    ),
    (
        |scene| {
            scene.group.members.insert(name("bob"), member());
            scene.ann().disputed_topics.insert("orders".parse().unwrap(), TopicId::from_bits(8));
        },
        Problem::TopicDisputed,
        "members disagree on the ID of topic orders",
    ),
    (
        |scene| {
            scene.held.epoch = Epoch::new(2).unwrap();
            scene.now = Timestamp(60_000);
        },
        Problem::NotReported,
        "the progress of orders/0 is unknown",
    ),
    (
        |scene| {
            let what = format!("{} has two owners", partition());
            scene.group.halt = Some(Halt { index: Index(9), what });
        },
        Problem::GroupHalted,
        "halted since entry 9: orders/0 has two owners",
    ),
    (
        |scene| scene.statuses.is_disk_full = true,
        Problem::DiskFull,
        "the disk of the raft leader is nearly full",
    ),
    (
        |scene| {
            let why = format!("partition {} is frozen", partition());
            scene.statuses.refused.insert(billing(), RefusedTarget { count: 3, why });
        },
        Problem::TargetRefused,
        "the last 3 plans of group billing were refused: partition orders/0 is frozen",
    ),
    (
        |scene| scene.fail(1, failure(Some("pg"), Some(Epoch::FIRST))),
        Problem::EpochAboveCounter,
        "a sink of orders/0 has seen e1",
    ),
    (
        |scene| {
            scene.free();
            scene.fail(3, failure(Some("pg"), None));
        },
        Problem::SinkUnreachable,
        "no member can use the sink pg: refused",
    ),
    (
        |scene| {
            scene.free();
            scene.fail(2, failure(None, None));
        },
        Problem::AcquireFails,
        "attempt 2 to acquire it failed: refused",
    ),
    (
        |scene| {
            scene.found().ownership = Ownership::Held { member: name("ann"), acquired: false };
            scene.held.phase = Phase::Registering;
            scene.held.error = "sink pg: refused".to_owned();
        },
        Problem::AcquireFails,
        "ann cannot acquire orders/0 yet: sink pg: refused",
    ),
    (
        |scene| {
            scene.free();
            scene.found().freed_by = Some(FreeCause::Released(ReleaseReason::HandlerFailed));
            scene.fail(1, Failure::of("bad row"));
        },
        Problem::HandlerFails,
        "orders/0 is not running: its handler failed: bad row",
    ),
    (
        |scene| {
            scene.held.phase = Phase::Frozen;
            scene.held.error = "out of range".to_owned();
        },
        Problem::Unreadable,
        "orders/0 is owned by ann and cannot be read: out of range",
    ),
    (
        |scene| {
            scene.held.phase = Phase::Parked;
            scene.held.still_ms = 40_000;
            scene.held.error = "bad row".to_owned();
        },
        Problem::Parked,
        "orders/0 is parked by ann: bad row",
    ),
    (
        |scene| {
            scene.free();
            scene.lose_owners(&["bob", "cat", "dan"]);
            scene.intend(IntentId::Pause(Scope::Partition(partition())));
            scene.group.intents.values_mut().for_each(|pause| pause.actor.clear());
        },
        Problem::Quarantined,
        "orders/0 has no owner: old host",
    ),
    (
        |scene| {
            scene.lose_owners(&["bob", "cat", "dan"]);
            scene.ann().silent_until = Some(ClusterTime(5_000));
        },
        Problem::OwnersLost,
        "orders/0 has lost 3 owners in a row: bob, cat, dan",
    ),
    (
        |scene| {
            scene.ann().silent_until = Some(ClusterTime(5_000));
            scene.statuses.vanished = Some(Vanished { count: 7, remaining_ms: 4_000 });
        },
        Problem::MembersVanished,
        "7 members stopped sending heartbeats at once, including ann: lease expiry is paused for 4 s",
    ),
    (
        |scene| {
            scene.held.still_ms = 40_000;
            scene.held.error = "no disk".to_owned();
        },
        Problem::Stalled,
        "orders/0 has been stalled for 40 s, although its owner ann is alive: no disk",
    ),
    (
        |scene| scene.ann().silent_until = Some(ClusterTime(5_000)),
        Problem::MemberSilent,
        "no heartbeat from ann; its lease expires in 5 s",
    ),
    (
        |scene| {
            let error = "SETTINGS_CONFLICT: another home".to_owned();
            let refused = RefusedJoin { member: name("bob"), error, ago_ms: 3_000 };
            scene.statuses.refused_joins.insert(billing(), refused);
        },
        Problem::JoinRefused,
        "bob failed to join group billing 3 s ago: SETTINGS_CONFLICT: another home",
    ),
    (
        |scene| {
            scene.statuses.held_up.insert(billing());
        },
        Problem::MovesUsedUp,
        "its limit of 20 moves per minute is reached",
    ),
    (
        |scene| scene.lag(Some(900)),
        Problem::Lagging,
        "ann is 4500000 records behind, led by orders/0; the lag grew by 900 in 30 s",
    ),
    (|scene| scene.lag(Some(0)), Problem::Lagging, "has not fallen in 30 s"),
    (|scene| scene.lag(Some(-900)), Problem::Lagging, "fell by only 900"),
    (|scene| scene.lag(Some(-900_000)), Problem::Backlog, "catch up in about 150 s"),
    (|scene| scene.lag(None), Problem::Backlog, "not measured yet"),
    (
        |scene| {
            scene.free();
            scene.group.members.clear();
        },
        Problem::NoMembers,
        "group billing has no members",
    ),
    (
        |scene| {
            scene.free();
            scene.ann().topics = vec!["other".parse().unwrap()];
        },
        Problem::NoSubscriber,
        "no member of group billing reads orders",
    ),
    (
        |scene| {
            scene.free();
            scene.ann().draining = true;
        },
        Problem::AllDrained,
        "all members that read orders are drained",
    ),
    (
        |scene| {
            scene.free();
            scene.group.target.clear();
            scene.intend(IntentId::Cordon(Selector::Member(name("ann"))));
        },
        Problem::AllCordoned,
        "all members that read orders are cordoned",
    ),
    (
        |scene| {
            scene.free();
            scene.group.target.clear();
        },
        Problem::AllFull,
        "has reached its partition limit",
    ),
    (
        |scene| {
            scene.free();
            scene.add_payments();
            scene.ann().topics.pop();
        },
        Problem::UnitIncomplete,
        "no member reads all of orders, payments",
    ),
    (
        |scene| {
            scene.ann().owned.clear();
            scene.group.topics.clear();
            scene.group.partitions.clear();
        },
        Problem::TopicNotFound,
        "ann owns nothing: no partition of orders is known",
    ),
    (
        |scene| {
            scene.ann().owned.clear();
            scene.ann().topics.clear();
            scene.group.topics.clear();
            scene.group.partitions.clear();
        },
        Problem::TopicNotFound,
        "ann owns nothing: no topic matches its patterns",
    ),
    (
        |scene| {
            scene.ann().topics.push("refunds".parse().unwrap());
            scene.now = Timestamp(3_000);
        },
        Problem::TopicAwaited,
        "billing waits for topics that no member has found: refunds",
    ),
    (
        |scene| {
            scene.group.patterns.push_back(tenure_core::command::PatternId(1));
            scene.ann().topics.extend((1..1_000).map(|n| format!("orders-{n}").parse().unwrap()));
        },
        Problem::TooManyTopics,
        "ann has reached the limit of 1000 topics",
    ),
    (
        |scene| scene.held.error = "slow".to_owned(),
        Problem::ErrorReported,
        "ann runs orders/0 and reports an error: slow",
    ),
    (
        |scene| {
            scene.free();
            scene.group.deadlines.set(Deadline::FormerLeases, ClusterTime(4_000));
        },
        Problem::LeasesBeforeRestore,
        "may last 4 s",
    ),
    (
        |scene| {
            scene.free();
            scene.ann().absence = Some(Absence { returning_within_ms: 9_000 });
            scene.group.deadlines.set(Deadline::Return(name("ann")), ClusterTime(9_000));
        },
        Problem::MemberAway,
        "reserved for ann for 9 s",
    ),
    (
        |scene| {
            scene.found().ownership = Ownership::Revoking { member: name("ann") };
            scene.held.phase = Phase::Draining;
            scene.move_to_bob();
        },
        Problem::Releasing,
        "orders/0 is being revoked from ann, draining for 2 s, bob waits for it",
    ),
    (
        |scene| {
            scene.found().ownership = Ownership::Held { member: name("ann"), acquired: false };
            scene.held.phase = Phase::Registering;
        },
        Problem::Acquiring,
        "ann is acquiring orders/0, registering for 2 s",
    ),
    (
        |scene| {
            let preparation = Preparation { member: name("bob"), ready: false };
            scene.found().preparation = Some(Box::new(preparation));
            scene.move_to_bob();
        },
        Problem::Preparing,
        "orders/0 moves from ann to bob",
    ),
    (
        |scene| {
            scene.free();
            scene.add_payments();
        },
        Problem::UnitWaits,
        "orders/0 has no owner: bob still has payments/0",
    ),
    (
        |scene| {
            scene.free();
            scene.group.epoch = GroupEpoch(1);
        },
        Problem::PlanDue,
        "the next plan",
    ),
    (
        |scene| {
            scene.free();
            scene.ann().owned.clear();
            scene.group.target.clear();
            scene.intend(IntentId::Pause(Scope::Topic("orders".parse().unwrap())));
        },
        Problem::PartitionPaused,
        "orders/0 has no owner: it is paused by eve (old host)",
    ),
    (
        |scene| scene.intend(IntentId::Pause(Scope::Group)),
        Problem::Releasing,
        "orders/0 is being paused by eve (old host), but ann still owns it",
    ),
    (
        |scene| {
            scene.free();
            scene.found().former_owner = Some(FormerOwner::MayWrite);
            scene.intend(IntentId::Pause(Scope::Group));
        },
        Problem::PauseUnconfirmed,
        "orders/0 is paused, but its former owner may still be writing",
    ),
    (
        |scene| {
            scene.free();
            scene.found().former_owner = Some(FormerOwner::MayWrite);
            scene.group.members.clear();
        },
        Problem::NoMembers,
        "has no members; its former owner may still be writing",
    ),
    (
        |scene| {
            scene.free();
            scene.lose_owners(&["bob", "cat", "dan"]);
            scene.group.members.clear();
        },
        Problem::NoMembers,
        "has no members; orders/0 has lost 3 owners in a row: bob, cat, dan",
    ),
    (
        |scene| {
            scene.free();
            scene.found().freed_by = Some(FreeCause::Released(ReleaseReason::Registered));
            scene.intend(IntentId::Fence);
        },
        Problem::PartitionFenced,
        "orders/0 has no owner: the group is fenced by eve (old host)",
    ),
    (
        |scene| {
            scene.ann().draining = true;
            scene.intend(IntentId::Drain(Selector::Member(name("ann"))));
        },
        Problem::MemberDrained,
        "ann is drained",
    ),
    (
        |scene| scene.intend(IntentId::Cordon(Selector::Member(name("ann")))),
        Problem::MemberCordoned,
        "ann is cordoned by eve (old host): it gets no new partitions",
    ),
    (
        |scene| {
            scene.group.members.insert(name("bob"), member());
            scene.intend(IntentId::Freeze(Scope::Group));
        },
        Problem::PartitionsFrozen,
        "bob owns nothing: partitions are frozen by eve (old host)",
    ),
    (
        |scene| drop(scene.group.members.insert(name("bob"), member())),
        Problem::MemberIdle,
        "bob owns nothing",
    ),
    (
        |scene| {
            scene.free();
            let topic = scene.group.topics.get_mut(&partition().topic_id).unwrap();
            topic.frozen_by = Some(TopicId::from_bits(8));
        },
        Problem::TopicReplaced,
        "its topic was recreated",
    ),
];

#[test]
fn bad_release_leads_with_its_version_and_error_and_only_commands_have_generated_ids() {
    let generated = name("m-4b0c0123456789ab");
    let labels = |version: &str| BTreeMap::from([("version".parse().unwrap(), version.to_owned())]);
    let mut scene = Scene::new();
    let witness = Member { client: "vm:7".to_owned(), labels: labels("1"), ..member() };
    scene.group.members.insert(generated.clone(), witness);
    scene.ann().labels = labels("2");

    let text = format!("{generated}: `tenure drain billing {generated}`, m-1");
    let named = format!("vm:7 (m-4b0c, version 1): `tenure drain billing {generated}`, m-1");
    assert_eq!(with_member_names(&scene.group, &text), named);

    scene.judge(NextOffset::new(41).ok());
    let standing = Arc::make_mut(scene.ann().standing.as_mut().unwrap());
    standing.verdict.as_mut().unwrap().evidence.witness = generated;
    scene.status.last_error = "KeyError".to_owned();

    let found = scene.diagnosis().unwrap();
    assert_eq!(found.cause_lines[0], "ann (version 2) fails with KeyError");
    assert!(found.cause_lines[1].contains("vm:7 (m-4b0c, version 1) at offset 41"), "{found:?}");
    assert_eq!(found.next_lines[0], "roll back version 2");
    assert_eq!(found.cause, found.cause_lines.join("; "));
}

#[test]
fn skip_is_advised_only_for_one_known_record() {
    let known = Fault::Handler { record: NextOffset::new(41).ok() };
    for fault in [Fault::Sink, Fault::Source, Fault::Handler { record: None }, known] {
        let [mut retrying, mut parked, mut released] = [(); 3].map(|()| Scene::new());
        retrying.report(fault);
        parked.report(fault);
        parked.held.phase = Phase::Parked;
        released.free();
        released.found().freed_by = Some(FreeCause::Released(ReleaseReason::HandlerFailed));
        released.fail(1, Failure { fault: Some(fault), ..Failure::of("refused") });

        for scene in [retrying, parked, released] {
            let next = scene.diagnosis().unwrap().next;
            assert_eq!(next.contains("skip"), fault == known, "{next}");
            assert_eq!(
                next.contains("offsets skip billing orders/0 --at 41 "),
                fault == known,
                "{next}"
            );
        }
    }
}

#[test]
fn record_that_fails_like_an_outage_is_named_and_may_be_skipped_only_while_others_advance() {
    let fault = Fault::SinkAt { record: NextOffset::new(41).unwrap() };
    for (other_ago_ms, may_skip) in [(2_000, true), (23_000, false)] {
        let [mut retrying, mut released, mut moved] = [(); 3].map(|()| Scene::new());
        retrying.report(fault);
        released.free();
        moved.report(Fault::Sink);
        for scene in [&mut released, &mut moved] {
            scene.fail(1, Failure { fault: Some(fault), ..Failure::of("refused") });
        }

        for mut scene in [retrying, released, moved] {
            scene.wait(other_ago_ms);
            let v1::Diagnosis { problem, cause, next, skip_offset, .. } =
                scene.diagnosis().unwrap();
            assert_eq!(problem, "sink-unreachable");
            assert!(cause.contains("offset 41 keeps failing, or a sink is unavailable"), "{cause}");
            assert_eq!(next.contains("offsets skip billing orders/0 --at 41 "), may_skip, "{next}");
            assert_eq!(skip_offset, may_skip.then_some(41));
        }
    }
}

#[test]
fn record_whose_handler_hangs_is_no_fault_of_the_sink() {
    let mut scene = Scene::new();
    scene.report(Fault::SinkAt { record: NextOffset::new(41).unwrap() });
    scene.slow_down(0);
    scene.wait(2_000);

    let v1::Diagnosis { problem, cause, next, skip_offset, .. } = scene.diagnosis().unwrap();
    assert_eq!((problem.as_str(), skip_offset), ("slow-handler", Some(41)));
    assert!(cause.contains("offset 41 keeps failing") && !next.contains("fix the sink"), "{next}");
}

#[test]
fn hanging_record_may_be_skipped_if_it_is_the_first_and_no_other_call_hangs() {
    let skip_offset = |change: fn(&mut Vec<v1::SlowCall>)| {
        let mut scene = Scene::new();
        scene.queue(1, 40_000);
        scene.hold_turn(0);
        change(&mut scene.work().slow_calls);

        let found = scene.diagnosis().unwrap();
        assert_eq!(found.next.contains("orders/0 --at 5 "), found.skip_offset.is_some());
        found.skip_offset
    };

    assert_eq!(skip_offset(|_| {}), Some(5));
    assert_eq!(skip_offset(|calls| calls[0].offset = 6), None);
    assert_eq!(skip_offset(|calls| calls[0].records = 2), None);
    assert_eq!(skip_offset(|calls| calls.push(v1::SlowCall::default())), None);
}

#[test]
fn wait_is_no_problem_once_nothing_waits_or_an_operator_has_paused_the_partition() {
    let [mut drained, mut paused] = [(); 2].map(|()| Scene::new());
    drained.wait(0);
    drained.held.end_offset = Some(5);
    assert_eq!(drained.diagnosis(), None);

    paused.wait(0);
    paused.free();
    paused.intend(IntentId::Pause(Scope::Group));
    assert_eq!(paused.diagnosis().unwrap().problem, "partition-paused");
}

#[test]
fn new_owner_of_a_failing_partition_is_not_healthy_before_it_commits() {
    let mut scene = Scene::new();
    scene.fail(
        2,
        Failure { fault: Some(Fault::Handler { record: None }), ..Failure::of("bad row") },
    );
    assert_eq!(scene.diagnosis().unwrap().problem, "handler-fails");
}

#[test]
fn label_in_a_command_stays_one_argument_in_a_shell() {
    for value in ["data platform", "x$(echo INJECTED)", "it's \"a\"; b", "a=b*", ""] {
        let mut scene = Scene::new();
        scene.ann().labels.insert("team".parse().unwrap(), value.to_owned());
        scene.intend(IntentId::Cordon(Selector::Label {
            name: "team".parse().unwrap(),
            value: value.to_owned(),
        }));
        let next = scene.diagnosis().unwrap().next;

        let script = format!("printf '%s|' {}", next.split('`').nth(1).unwrap());
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        let expected = format!("tenure|uncordon|billing|--label|team={value}|--reason|TEXT|");
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    }
}

/// Owners that died, or that one process was twice, are no sign of a partition that ends its owners.
#[test]
fn partition_is_suspected_after_three_lost_owners_and_not_before() {
    for lost in [&["bob", "cat"][..], &["bob", "cat", "bob"]] {
        let mut scene = Scene::new();
        scene.lose_owners(lost);
        assert_eq!(scene.diagnosis(), None, "{lost:?}");
    }
}

#[test]
fn quarantine_names_a_stored_record_only_if_it_was_due_when_the_last_owner_started() {
    let diagnose = |due_for_ms| {
        let mut scene = Scene::new();
        scene.now = Timestamp(20_000);
        scene.free();
        scene.lose_owners(&["bob", "cat", "dan"]);
        scene.intend(IntentId::Pause(Scope::Partition(partition())));
        scene.group.intents.values_mut().for_each(|pause| pause.actor.clear());

        let id = "AAAAAAAAAAAAAAAAAAAAAQ/0/3".to_owned();
        let topic = "orders".to_owned();
        scene.work().first_due = vec![v1::DueRecord { topic, partition: 0, id, due_for_ms }];
        scene.diagnosis().unwrap()
    };

    let named = diagnose(25_000);
    let undo = "`tenure letters undo billing --id AAAAAAAAAAAAAAAAAAAAAQ/0/3 --reason TEXT`";
    assert!(named.cause.contains("from offset 3") && named.next.starts_with(undo), "{named:?}");
    assert!(named.next.contains("then run `tenure resume billing orders/0"), "{named:?}");
    assert!(!diagnose(5_000).next.contains("letters undo"));
}

#[test]
fn stuck_key_is_not_taken_for_the_record_that_crashes_owners() {
    let is_named = |summary: Option<(u64, Finished)>| {
        let mut scene = Scene::new();
        scene.lose_owners(&["bob", "cat", "dan", "eve"]);
        let past = scene.found().past.as_mut().unwrap();
        for (epoch, grant) in (1..).zip(&mut past.grants) {
            grant.epoch = Epoch::new(epoch).unwrap();
            grant.records.first = Some(stuck().offset);
        }
        past.finished.extend(summary.map(|(epoch, summary)| (Epoch::new(epoch).unwrap(), summary)));

        crashing_record(&scene.group, &scene.group.partitions[&partition()]).is_some()
    };

    let overtaken = Finished { is_retried: false, ..stuck() };
    assert!(is_named(None));
    assert!(is_named(Some((1, overtaken))), "only its first owner ran keys in parallel");
    assert!(!is_named(Some((3, overtaken))) && !is_named(Some((4, overtaken))));
    assert!(!is_named(Some((1, stuck()))), "an owner has outlived it");
}

#[test]
fn each_problem_is_found_by_its_name_with_cause_and_next_step() {
    assert_eq!(Scene::new().diagnosis(), None, "a partition that runs has no problem");
    for (break_it, problem, cause) in CASES {
        let mut scene = Scene::new();
        break_it(&mut scene);
        let found = scene.diagnosis().unwrap_or_else(|| panic!("{problem:?} is not found"));
        assert_eq!(found.problem, problem.as_str(), "{found:?}");
        assert!(found.cause.contains(cause), "{found:?} lacks {cause:?}");
        assert!(!found.next.is_empty(), "{found:?}");
    }
    let tested: BTreeSet<Problem> = CASES.iter().map(|(_, problem, _)| *problem).collect();
    assert_eq!(tested, Problem::ALL.iter().copied().collect());
}

#[test]
fn every_problem_has_a_row_in_the_manual_and_no_row_lacks_a_problem() {
    let page = include_str!("../../../../../docs/reference/problems.md");
    let section = page.split("| problem | ").nth(1).unwrap().split("\n\n").next().unwrap();
    let rows: Vec<&str> = section.lines().filter_map(|row| row.split('`').nth(1)).collect();
    let problems: Vec<&str> = Problem::ALL.iter().map(|problem| problem.as_str()).collect();
    assert_eq!(rows, problems);
}

#[test]
fn follower_that_responds_alone_names_its_wait_for_the_leader() {
    let mut group = Scene::new().group;
    group.rebuild_derived();
    let id = billing();
    let mut state = State::default();
    state.groups.insert(id.clone(), group.into());

    let heard = Heard { statuses: None, now: Timestamp(0), stalled_after_ms: 30_000 };
    let found = describe_group(&state, &id, &state.groups[&id], heard).diagnosis.unwrap();
    assert_eq!(found.problem, "not-reported");
    assert!(found.cause.contains("no Raft leader responded to this node within 1 s"), "{found:?}");
}
