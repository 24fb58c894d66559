//! What the leader concludes from the faults in heartbeats.

use tenure_core::command::{Failure, Release, ReleasePartitions, ReleaseReason};
use tenure_core::fault::{Divergence, Observation};
use tenure_core::finished::Finished;
use tenure_model::NextOffset;

use super::super::member_status::Held;
use super::lists::running;
use super::*;
use crate::leader::concern::Concern;
use crate::leader::window::Window;
use tenure_core::fault::Fault;

fn rig() -> Rig {
    Rig::of(&Shape { member_count: 3, ..SHAPE })
}

fn heartbeat(rig: &Rig, session: SessionId) -> Heartbeat {
    Heartbeat {
        handlers: None,
        types_revision: 0,
        session,
        receipt: at(rig.now_ms),
        sequence: 1,
        report: Report::List(Vec::new()),
        takes_as_held: false,
        setup_error: String::new(),
        checkpoints: Vec::new(),
        work: None,
    }
}

fn report_setup_error(rig: &mut Rig, name: &str) -> SessionId {
    let session = rig.join(name);
    let beat = Heartbeat { setup_error: "wrong password".to_owned(), ..heartbeat(rig, session) };
    rig.step(vec![Input::Heartbeat(beat)]);
    session
}

/// Ann releases the partition after an outage. Returns the member to which the next plan gives it.
fn successor(rig: &mut Rig) -> String {
    let failure = Failure { fault: Some(Fault::Sink), ..Failure::of("timeout") };
    let release = Release {
        partition: partition(),
        epoch: Epoch::FIRST,
        next_offset: None,
        reason: ReleaseReason::HandlerFailed,
        failure,
        position: None,
        home_offset: None,
        objection: None,
        finished: None,
    };
    rig.apply(&Command::ReleasePartitions(ReleasePartitions {
        group: group(),
        member: member("ann").member,
        partitions: vec![release],
    }));
    rig.step(vec![]);
    rig.pass_to(rig.now_ms + 500);

    let question = planner_input::question(&rig.state, &group(), rig.plans.pop().unwrap()).unwrap();
    let outcome = Some(rig.apply(&question.answer(false)[0]).result);
    rig.step(vec![Input::PlanEnded { group: group(), outcome }]);
    rig.state.groups[&group()].target[&partition()].to_string()
}

#[test]
fn partition_goes_to_the_member_without_an_outage() {
    for (failing, healthy) in [("bob", "cec"), ("cec", "bob")] {
        let mut rig = rig();
        report_setup_error(&mut rig, failing);
        assert_eq!(successor(&mut rig), healthy);
    }
}

#[test]
fn partition_keeps_being_retried_when_no_member_is_healthy() {
    for (failing, disconnected) in [("bob", "cec"), ("cec", "bob")] {
        let mut rig = rig();
        report_setup_error(&mut rig, failing);
        let session = rig.join(disconnected);
        rig.step(vec![Input::SessionClosed { session, by_peer: true }]);
        assert_eq!(successor(&mut rig), failing);
    }
}

#[test]
fn group_is_planned_again_when_an_avoided_member_recovers() {
    let mut rig = rig();
    let session = report_setup_error(&mut rig, "bob");
    successor(&mut rig);
    rig.pass_to(2_000);
    assert_eq!(rig.plans, []);

    rig.step(vec![Input::Heartbeat(heartbeat(&rig, session))]);
    rig.pass_to(3_500);
    assert_eq!(rig.plans.len(), 1);
    assert_eq!(rig.plans[0].health.concerns, [(member("ann").member, Concern::Unavailable)].into());
}

/// Ann cannot read her partition. Bob and Cec report a failing check in the seconds of `others_fail`. Returns the member
/// that is to own the partition after `seconds`.
fn owner_after(seconds: u64, others_fail: std::ops::Range<u64>) -> String {
    let mut rig = rig();
    let sessions = ["ann", "bob", "cec"].map(|name| rig.join(name));
    let held = Held { fault: Some(Fault::Source), ..running(partition(), Epoch::FIRST) };

    for second in 0..seconds {
        for session in sessions {
            let mut beat = heartbeat(&rig, session);
            if session == sessions[0] {
                beat.report = Report::List(vec![held.clone()]);
            }
            if session == sessions[0] || others_fail.contains(&second) {
                "no broker responds".clone_into(&mut beat.setup_error);
            }
            rig.step(vec![Input::Heartbeat(beat)]);
        }
        rig.pass_to((second + 1) * 1_000);

        while let Some(plan) = rig.plans.pop() {
            let question = planner_input::question(&rig.state, &group(), plan).unwrap();
            let outcome = question.answer(false).first().map(|command| rig.apply(command).result);
            rig.step(vec![Input::PlanEnded { group: group(), outcome }]);
        }
    }
    rig.state.groups[&group()].target[&partition()].to_string()
}

#[test]
fn member_that_cannot_read_steps_aside_only_for_one_that_can() {
    assert_eq!(owner_after(7, 0..0), "ann");
    assert_ne!(owner_after(12, 0..0), "ann");

    // The others notice the same outage later, and its end earlier.
    assert_eq!(owner_after(36, 6..30), "ann");
    assert_ne!(owner_after(42, 6..30), "ann");
}

#[test]
fn only_the_owner_can_stop_a_partition() {
    for (name, is_stopped) in [("ann", true), ("bob", false)] {
        let mut rig = rig();
        let session = rig.join(name);
        let fault = Some(Fault::LogDiverged(Divergence { offset: None }));
        let held = Held { phase: Phase::Frozen, fault, ..running(partition(), Epoch::FIRST) };
        rig.beat(session, 1, Report::List(vec![held]), false);
        rig.pass_to(100);
        assert_eq!(rig.state.partition(&group(), partition()).unwrap().is_stopped(), is_stopped);
    }
}

#[test]
fn checkpoint_survives_a_lost_proposal_and_is_returned_by_verify() {
    let mut rig = rig();
    let session = rig.join("ann");
    let committed =
        Observation::Committed { next_offset: NextOffset::new(42).unwrap(), leader_epoch: Some(3) };
    let checkpoints = vec![(partition(), Epoch::FIRST, committed)];

    rig.has_quorum = false;
    rig.step(vec![Input::Heartbeat(Heartbeat { checkpoints, ..heartbeat(&rig, session) })]);
    rig.pass_to(500);
    rig.has_quorum = true;
    rig.pass_to(3_000);

    let grants = [(partition(), Epoch::FIRST)];
    let verified =
        crate::views::verify::verify(&rig.state, &group(), &member("ann").member, &grants);
    assert_eq!(
        verified.unwrap().verdicts[0].position,
        Some(v1::LogPosition { next_offset: 42, leader_epoch: 3 })
    );
}

#[test]
fn lost_owner_leaves_its_offset_and_its_finished_records() {
    let mut rig = Rig::of(&Shape { continues: true, ..SHAPE });
    let session = rig.join("ann");

    let [offset, end] = [3, 9].map(|offset| NextOffset::new(offset).unwrap());
    rig.apply(&Command::AcknowledgeAcquired(AcknowledgeAcquired {
        group: group(),
        member: member("ann").member,
        partition: partition(),
        epoch: Epoch::FIRST,
        home_initialised: true,
        resume: Some(offset),
    }));

    let window = Some(Box::new(Window {
        finished: Finished { offset, count: 4, end, is_retried: false },
        unfinished_count: 2,
        is_full: false,
        only_waits: false,
        blocked: None,
    }));
    let held = Held { committed: Some(offset), window, ..running(partition(), Epoch::FIRST) };
    rig.beat(session, 1, Report::List(vec![held]), false);
    rig.pass_to(60_000);

    let found = rig.state.partition(&group(), partition()).unwrap();
    assert_eq!(found.home_offset.map(|home| home.next_offset), Some(offset));
    assert_eq!(found.finished_count(3), 4);
}
