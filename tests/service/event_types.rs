//! Rollouts and rollbacks of a release that selects other types of record.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::{NoTx, Transaction, retry_after, skip};
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{Embed, Running, bills_pipeline, eventually, start};
use crate::members::settle;

const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter ORDER BY 1";

const OLD: &[&str] = &["order"];
const NEW: &[&str] = &["order", "refund"];

#[derive(Deserialize)]
struct Event {
    number: i64,
}

/// The numbers of the handled records, in order.
type Handled = Arc<Mutex<Vec<i64>>>;

/// What a last handler without conditions does.
#[derive(Clone, Copy, Debug)]
enum Fallback {
    Absent,
    Skips,
    Rejects,
    SkipsInStep,
    /// It defers a record once, and then skips it.
    Defers,
}

struct Group {
    pipeline: Pipeline,
    handled: Handled,
}

async fn note<X>(event: Message<Event>, _: &mut X, handled: Handled) -> Result<()> {
    handled.lock().unwrap().push(event.number);
    Ok(())
}

async fn skips<X>(_: Message, _: &mut X) -> Result<()> {
    Err(skip())
}

async fn rejects<X>(_: Message, _: &mut X) -> Result<()> {
    Err(reject("unknown type"))
}

async fn defers<X>(record: Message, _: &mut X) -> Result<()> {
    Err(if record.attempt() == 1 { retry_after(Duration::from_secs(3600)) } else { skip() })
}

async fn skipping_step(_: Message) -> Result<()> {
    Err(skip())
}

async fn after_step<X>(_: Message<(), ()>, _: &mut X) -> Result<()> {
    Ok(())
}

impl Group {
    fn new() -> Option<Self> {
        Some(Self { pipeline: bills_pipeline(2)?, handled: Handled::default() })
    }

    /// Starts a member, and waits until it is ready.
    fn start<X: Transaction>(&self, name: &str, types: &[&str], fallback: Fallback) -> Running {
        let topic = self.pipeline.name.as_str();
        let selected =
            types.iter().fold(Topic::json(topic), |all, kind| all.when_field("type", *kind));
        let service = self.pipeline.service::<X>(&[("TENURE_CLIENT_NAME", name)]);
        let service = service.with_state(Arc::clone(&self.handled)).on(selected, note);

        let rest = Topic::raw(topic);
        let service = match fallback {
            Fallback::Absent => service,
            Fallback::Skips => service.on(rest, skips),
            Fallback::Rejects => service.on(rest, rejects),
            Fallback::Defers => service.on(rest, defers),
            Fallback::SkipsInStep => service.on(rest.before(2, skipping_step), after_step),
        };

        let status = service.status();
        let running = start(service);
        eventually(|| status.is_ready(), |is_ready| *is_ready);
        running
    }

    /// Starts the old release, and pins partition 0 to it.
    fn start_pinned<X: Transaction>(&self, fallback: Fallback) -> Running {
        let old = self.start::<X>("old", OLD, fallback);
        settle(&self.pipeline.cluster, &self.pipeline.name, 1);
        self.pipeline.operate("pin @ @/0");
        old
    }

    /// Pins partition 0 to a member.
    fn move_to(&self, name: &str) {
        let Self { pipeline, .. } = self;
        settle(&pipeline.cluster, &pipeline.name, 2);
        pipeline.operate(&format!("move @ @/0 --to {name}"));

        let first = || pipeline.cluster.group(&pipeline.name).partitions.remove(0);
        eventually(first, |info| info.acquired && info.member == info.target_member);
    }

    /// Appends records to partition 0, with numbers from 0.
    fn send(&self, types: &[&str]) {
        for (number, kind) in types.iter().enumerate() {
            let value = serde_json::json!({ "type": kind, "number": number });
            self.pipeline.send(0, "key", Some(&value.to_string()));
        }
        self.pipeline.flush();
    }

    #[track_caller]
    fn handles(&self, numbers: &[i64]) {
        let handled = || self.handled.lock().unwrap().clone();
        assert_eq!(eventually(handled, |all| all.last() >= numbers.last()), numbers);
    }
}

fn hand_over<X: Transaction>(fallback: Fallback) {
    let Some(group) = Group::new() else { return };
    let _old = group.start_pinned::<X>(fallback);
    let _new = group.start::<X>("new", NEW, Fallback::Absent);

    group.send(&["order", "refund", "note", "order"]);
    let why = group.pipeline.why_shows("lift the pin");
    assert!(
        why.contains("old (m-")
            && why.contains(r#") has no handler for field "type" = "refund", which"#),
        "{why}"
    );
    group.handles(&[0]);

    group.pipeline.operate("unpin @ @/0");
    group.handles(&[0, 1, 3]);
}

#[test]
fn added_type_waits_under_a_pin_and_then_moves_to_the_new_release_in_order() {
    hand_over::<NoTx>(Fallback::Absent);
    for fallback in [Fallback::Absent, Fallback::Skips, Fallback::Rejects, Fallback::SkipsInStep] {
        hand_over::<Tx>(fallback);
    }
}

#[test]
fn deferred_record_and_retried_letter_of_an_added_type_move_to_the_new_release() {
    for (fallback, table) in [(Fallback::Defers, "deferred"), (Fallback::Rejects, "dead_letter")] {
        let Some(group) = Group::new() else { return };
        let Group { pipeline, .. } = &group;
        let _old = group.start_pinned::<Tx>(fallback);
        group.send(&["refund", "order"]);
        group.handles(&[1]);
        assert_eq!(pipeline.db.sql(&format!("SELECT record_offset FROM tenure_{table}")), "0");
        group.handled.lock().unwrap().clear();

        let _new = group.start::<Tx>("new", NEW, Fallback::Absent);
        let flag = if table == "deferred" { " --deferred" } else { "" };
        pipeline.operate(&format!("letters retry @ --all{flag}"));
        pipeline.why_shows("lift the pin");

        pipeline.operate("unpin @ @/0");
        group.handles(&[0]);
        assert_eq!(pipeline.db.sql(LETTERS), "");
    }
}

#[test]
fn partition_at_the_limit_of_letters_in_a_row_moves_to_the_release_that_adds_their_type() {
    let Some(group) = Group::new() else { return };
    let _old = group.start::<Tx>("old", OLD, Fallback::Rejects);
    group.send(&["refund"; 12]);
    group.pipeline.why_shows("10 dead letters in a row");

    let _new = group.start::<Tx>("new", NEW, Fallback::Rejects);
    group.handles(&[10, 11]);
}

#[test]
fn old_member_that_restarts_during_the_rollout_hands_the_added_type_over() {
    let Some(group) = Group::new() else { return };
    let old = group.start::<Tx>("old", OLD, Fallback::Absent);
    let _new = group.start::<Tx>("new", NEW, Fallback::Absent);
    old.stop();
    let _restarted = group.start::<Tx>("restarted", OLD, Fallback::Absent);
    group.move_to("restarted");

    group.send(&["refund", "order"]);
    group.pipeline.why_shows("lift the pin");
    group.pipeline.operate("unpin @ @/0");
    group.handles(&[0, 1]);
}

#[test]
fn rollback_makes_letters_of_the_added_type_beyond_the_limit_in_a_row() {
    let Some(group) = Group::new() else { return };
    group.start::<Tx>("old", OLD, Fallback::Skips).stop();
    group.start::<Tx>("new", NEW, Fallback::Absent).stop();
    let _restored = group.start::<Tx>("restored", OLD, Fallback::Skips);

    group.send(&[&["refund"; 12][..], &["note", "order"]].concat());

    group.handles(&[13]);
    let letters =
        group.pipeline.db.sql("SELECT count(*), reason FROM tenure_dead_letter GROUP BY 2");
    assert!(letters.starts_with("12|") && letters.ends_with(r#"added field "type" = "refund""#));
}

#[test]
fn handler_that_is_removed_in_its_first_week_stops_a_service_without_letters_until_it_is_forgotten()
{
    let Some(group) = Group::new() else { return };
    group.start::<NoTx>("old", OLD, Fallback::Absent).stop();
    group.start::<NoTx>("new", NEW, Fallback::Absent).stop();
    let _running = group.start::<NoTx>("removed", OLD, Fallback::Absent);

    group.send(&["order", "refund", "order"]);
    let why = group.pipeline.why_shows("--forget-types");
    assert!(why.contains("deploy a release with that handler"), "{why}");
    group.handles(&[0]);

    group.pipeline.operate("rebalance @ --forget-types");
    group.handles(&[0, 2]);
}

#[test]
fn only_handler_of_a_topic_keeps_its_skips_after_a_rollback() {
    async fn only_orders(event: Message<Event>, tx: &mut NoTx, handled: Handled) -> Result<()> {
        if event.number == 0 { Err(skip()) } else { note(event, tx, handled).await }
    }

    let Some(group) = Group::new() else { return };
    let start_old = || {
        let service = group.pipeline.service::<NoTx>(&[]).with_state(Arc::clone(&group.handled));
        let service = service.on(Topic::json(&group.pipeline.name), only_orders);
        let status = service.status();
        let running = start(service);
        eventually(|| status.is_ready(), |is_ready| *is_ready);
        running
    };
    start_old().stop();
    group.start::<NoTx>("new", OLD, Fallback::Absent).stop();
    let _restored = start_old();

    group.send(&["order", "order"]);

    group.handles(&[1]);
}

#[test]
fn old_name_of_a_renamed_type_becomes_a_letter_and_a_removed_type_does_not() {
    for (types, letters) in [(&["order", "return"][..], "0"), (OLD, "")] {
        let Some(group) = Group::new() else { return };
        group.start::<Tx>("old", NEW, Fallback::Absent).stop();
        let _running = group.start::<Tx>("new", types, Fallback::Absent);

        group.send(&["refund", "note", "order"]);

        group.handles(&[2]);
        assert_eq!(group.pipeline.db.sql(LETTERS), letters);
    }
}
