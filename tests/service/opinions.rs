//! What the owner of a lent partition may do with a record, and how long a move waits for a call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde::Deserialize;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::{retry_after, skip};
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::pipeline::Pipeline;
use tenure_harness::pipeline::driver::PARALLEL;

use crate::embedded::{BILLS, Embed, Running, bills_pipeline, eventually, start};
use crate::members::settle;

#[derive(Deserialize)]
struct Order {
    cents: i64,
    /// What the old release does.
    old: String,
}

#[derive(Default)]
struct Release {
    is_fixed: AtomicBool,
    calls: AtomicUsize,
}

async fn store(order: &Order, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[&order.cents]).await?;
    Ok(())
}

async fn old(order: Message<Order>, tx: &mut Tx, release: Arc<Release>) -> Result<()> {
    release.calls.fetch_add(1, Ordering::SeqCst);
    store(&order, tx).await?;
    match order.old.as_str() {
        "skip" => Err(skip()),
        "reject" => Err(reject("unknown order")),
        "defer" => Err(retry_after(Duration::from_secs(3600))),
        "fail" => anyhow::bail!("unknown order"),
        _ => Ok(()),
    }
}

async fn new(order: Message<Order>, tx: &mut Tx, release: Arc<Release>) -> Result<()> {
    anyhow::ensure!(release.is_fixed.load(Ordering::SeqCst), "no VAT rate");
    store(&order, tx).await
}

/// Two members, of which the new one also selects refunds, and fails until it is fixed.
struct Rollout {
    _running: [Running; 2],
    release: Arc<Release>,
    /// The partitions of the new member.
    partitions: Vec<i32>,
    pipeline: Pipeline,
}

impl Rollout {
    fn start(partition_count: u16) -> Option<Self> {
        let pipeline = bills_pipeline(partition_count)?;
        let release = Arc::<Release>::default();
        let service = |name| {
            pipeline.service::<Tx>(&[("TENURE_CLIENT_NAME", name)]).with_state(Arc::clone(&release))
        };
        let orders = || Topic::json(&pipeline.name).when_field("type", "order");
        let settled = start(service("old").on(orders(), old));
        settle(&pipeline.cluster, &pipeline.name, 1);

        let next = service("new").on(orders().when_field("type", "refund"), new);
        let status = next.status();
        let running = [settled, start(next)];
        eventually(|| status.is_ready(), |is_ready| *is_ready);

        settle(&pipeline.cluster, &pipeline.name, 2);
        Some(Self {
            _running: running,
            release,
            partitions: partitions_of(&pipeline, "new"),
            pipeline,
        })
    }

    fn send(&self, at: usize, kind: &str, cents: i64, old: &str) {
        let value = serde_json::json!({ "type": kind, "cents": cents, "old": old });
        self.pipeline.produce(self.partitions[at], &[&value.to_string()]);
    }

    #[track_caller]
    fn history_shows(&self, text: &str) {
        let history =
            || self.pipeline.cluster.tenure(&["history", &self.pipeline.name, "--output", "json"]);
        eventually(|| String::from_utf8(history().stdout).unwrap(), |shown| shown.contains(text));
    }

    #[track_caller]
    fn fix_stores(&self, bills: &str) {
        self.release.is_fixed.store(true, Ordering::SeqCst);
        self.pipeline.db.reaches(BILLS, bills);
        assert_eq!(self.pipeline.db.sql("SELECT count(*) FROM tenure_dead_letter"), "0");
    }
}

fn partitions_of(pipeline: &Pipeline, client: &str) -> Vec<i32> {
    let group = pipeline.cluster.group(&pipeline.name);
    let member = group.members.into_iter().find(|member| member.client == client).unwrap().member;
    let owned = group.partitions.into_iter().filter(|info| info.member == member);
    owned.map(|info| info.partition.unwrap().index.cast_signed()).collect()
}

#[test]
fn trial_has_one_attempt_and_never_skips_rejects_or_defers() {
    let cases = [
        ("order", "skip", "would ignore offset 0"),
        ("order", "reject", "would reject offset 0"),
        ("order", "defer", "would postpone offset 0"),
        ("order", "fail", "fails on both"),
        ("refund", "", "would ignore offset 0"),
    ];

    for (kind, old, finding) in cases {
        let Some(rollout) = Rollout::start(2) else { return };
        rollout.send(0, kind, 1, old);
        rollout.send(0, "order", 2, "");

        rollout.history_shows(finding);
        if old == "reject" {
            rollout.pipeline.why_shows("the new release is the likely cause");
            rollout.pipeline.why_shows("--accept-release");
        }

        assert_eq!(rollout.pipeline.db.sql(BILLS), "");
        rollout.fix_stores("1 2");
        assert_eq!(rollout.release.calls.load(Ordering::SeqCst), usize::from(kind == "order"));
    }
}

#[test]
fn new_type_behind_the_record_on_trial_returns_to_the_member_that_selects_it() {
    let Some(rollout) = Rollout::start(2) else { return };
    for (kind, cents) in [("order", 1), ("note", 2), ("order", 3), ("refund", 4), ("order", 5)] {
        rollout.send(0, kind, cents, "");
    }

    rollout.history_shows("would ignore offset 3");

    assert_eq!(rollout.pipeline.db.sql(BILLS), "1 3");
    let why = rollout.pipeline.why_shows("would ignore this record");
    assert!(!why.contains("tenure pause"), "{why}");
    rollout.pipeline.why_shows("--accept-release");
    rollout.fix_stores("1 3 4 5");
}

#[test]
fn new_type_waits_while_the_member_that_selects_it_is_drained() {
    let Some(rollout) = Rollout::start(6) else { return };
    rollout.send(0, "order", 1, "");
    rollout.pipeline.db.reaches(BILLS, "1");
    settle(&rollout.pipeline.cluster, &rollout.pipeline.name, 2);

    // A verdict needs a second failure after the first trial.
    let value = r#"{"type": "order", "cents": 2, "old": ""}"#;
    rollout.pipeline.produce(partitions_of(&rollout.pipeline, "new")[0], &[value]);
    rollout.pipeline.why_shows("is drained");
    settle(&rollout.pipeline.cluster, &rollout.pipeline.name, 1);

    rollout.send(2, "refund", 3, "");
    rollout.send(2, "order", 4, "");
    let partition = format!("@ @/{}", rollout.partitions[2]);
    rollout.pipeline.why_of_shows(&partition, "the members with that handler are drained");
    rollout.fix_stores("1 2");

    rollout.pipeline.operate("rebalance @");
    rollout.fix_stores("1 2 3 4");
    eventually(|| partitions_of(&rollout.pipeline, "new").len(), |count| *count == 3);
}

#[test]
fn younger_member_may_skip_the_record_at_which_an_older_one_fails() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let service = || pipeline.service::<Tx>(&[]).with_state(Arc::<Release>::default());
    let _failing = start(service().on(pipeline.name.as_str(), new));
    pipeline.produce(0, &[r#"{"cents": 1, "old": "skip"}"#, r#"{"cents": 2, "old": ""}"#]);
    pipeline.why_shows("an error in the handler");

    let _fixed = start(service().on(pipeline.name.as_str(), old));

    pipeline.db.reaches(BILLS, "2");
}

#[test]
fn younger_witness_adds_no_letter_to_a_streak() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let service = || pipeline.service::<Tx>(&[]).with_state(Arc::<Release>::default());
    let _stopped = start(service().on(pipeline.name.as_str(), old));
    pipeline.produce(0, &[r#"{"cents": 1, "old": "reject"}"#; 30]);
    pipeline.why_shows("10 dead letters in a row");

    let _witness = start(service().on(pipeline.name.as_str(), old));

    pipeline.why_shows("the record is the likely cause");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM tenure_dead_letter"), "10");
}

#[test]
fn sampled_rejection_stands_if_the_witness_rejects_too() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let start_member = |name| {
        let service = pipeline.service::<Tx>(&[("TENURE_CLIENT_NAME", name)]);
        start(service.with_state(Arc::<Release>::default()).on(pipeline.name.as_str(), old))
    };
    let valid = r#"{"cents": 1, "old": ""}"#;
    let invalid = r#"{"cents": 2, "old": "reject"}"#;
    let history = || String::from_utf8(pipeline.tenure("history @ --output json").stdout).unwrap();

    let _settled = start_member("old");
    (0..2).for_each(|index| pipeline.produce(index, &[valid; 50]));
    pipeline.db.reaches("SELECT count(*) FROM bills", "100");
    let _new = start_member("new");
    settle(&pipeline.cluster, &pipeline.name, 2);

    let partition = partitions_of(&pipeline, "new")[0];
    let sent_count = AtomicUsize::new(0);
    let import = || {
        pipeline.produce(partition, &[invalid, valid]);
        sent_count.fetch_add(1, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(500));
        history()
    };
    eventually(import, |shown| shown.contains("would reject offset"));

    let sent_count = sent_count.into_inner();
    pipeline.db.reaches("SELECT count(*) FROM tenure_dead_letter", &sent_count.to_string());
    pipeline.db.reaches("SELECT count(*) FROM bills", &(100 + sent_count).to_string());
    assert!(!history().contains("is drained"));
}

#[test]
fn release_that_awaits_a_misspelled_topic_halts_until_it_is_accepted() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let service = || pipeline.service::<Tx>(&[]).with_state(Arc::<Release>::default());
    let _old = start(service().on(pipeline.name.as_str(), old));
    settle(&pipeline.cluster, &pipeline.name, 1);

    let typo = format!("{}-typo", pipeline.name);
    let _new = start(service().wait_for_servers().on(typo.as_str(), old));

    let rollout = || String::from_utf8(pipeline.tenure("rollout @ --wait 1s").stdout).unwrap();
    let cause = format!("waits for topic {typo}, which no settled member waits for");
    eventually(rollout, |shown| shown.contains(&cause));

    pipeline.operate("rebalance @ --accept-release");
    eventually(rollout, |shown| shown.contains("no member is new"));
}

#[test]
fn planned_move_waits_for_a_call_beyond_the_drain_deadline_but_a_pause_does_not() {
    async fn wait(cents: Message<i64>, tx: &mut Tx, release: Arc<Release>) -> Result<()> {
        release.calls.fetch_add(1, Ordering::SeqCst);
        while *cents > 1 || !release.is_fixed.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
        Ok(())
    }

    let Some(mut pipeline) = bills_pipeline(3) else { return };
    pipeline.auditor = None;
    pipeline.cluster = Arc::new(Cluster::start_with(1, SHORT_LENGTHS));
    let changed = pipeline.cluster.tenure(&[
        "cluster",
        "settings",
        "drain_deadline_ms=9s",
        "--reason",
        "test",
    ]);
    assert!(changed.status.success(), "{changed:?}");
    let release = Arc::<Release>::default();
    let member = |name| {
        let service = pipeline.service::<Tx>(&[
            PARALLEL,
            ("TENURE_CLIENT_NAME", name),
            ("TENURE_TAKEOVER", "fence"),
        ]);
        start(service.with_state(Arc::clone(&release)).on(pipeline.name.as_str(), wait))
    };

    let _first = member("first");
    pipeline.produce(0, &["1"]);
    pipeline.produce(1, &["2"]);
    eventually(|| release.calls.load(Ordering::SeqCst), |calls| *calls == 2);
    let owner = pipeline.owner(0);
    let _second = member("second");
    eventually(|| pipeline.members().len(), |count| *count == 2);
    pipeline.operate(&format!("drain @ {owner}"));

    pipeline.why_shows("the move waits for the call at offset 0");
    eventually(|| partitions_of(&pipeline, "second"), |owned| owned == &[2]);
    pipeline.operate("pause @ @/1");
    eventually(|| partitions_of(&pipeline, "first"), |owned| owned == &[0]);

    release.is_fixed.store(true, Ordering::SeqCst);
    eventually(|| partitions_of(&pipeline, "second"), |owned| owned == &[0, 2]);
    pipeline.db.reaches(BILLS, "1");
    assert_eq!(release.calls.load(Ordering::SeqCst), 2);
}
