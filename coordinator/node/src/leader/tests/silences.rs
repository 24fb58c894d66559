//! Members that ask to be replaced after 3 s without a heartbeat, and connections that keep breaking.

use super::*;

const ANN: SessionId = SessionId(1);
const BOB: SessionId = SessionId(2);

/// Both members have sent heartbeats for a second.
fn asking(is_static: bool) -> Rig {
    let mut rig =
        Rig::of(&Shape { continues: true, silence_max_ms: Some(3_000), is_static, ..SHAPE });
    assert_eq!([rig.open("ann"), rig.open("bob")], [ANN, BOB]);
    beat_until(&mut rig, &[ANN, BOB], 1_000);
    rig
}

fn beat_until(rig: &mut Rig, sessions: &[SessionId], end_ms: u64) {
    while rig.now_ms < end_ms {
        rig.pass_to(end_ms.min(rig.now_ms + 500));
        for session in sessions {
            rig.beat(*session, rig.now_ms, none(), false);
        }
    }
}

/// Requires that Ann is a member until just before `end_ms`, and not afterwards.
#[track_caller]
fn ann_expires_at(rig: &mut Rig, witness: &[SessionId], end_ms: u64) {
    beat_until(rig, witness, end_ms - 50);
    assert!(rig.is_member("ann"));
    beat_until(rig, witness, end_ms + 50);
    assert!(!rig.is_member("ann"));
}

#[test]
fn silent_member_is_replaced_early_only_while_another_is_heard() {
    ann_expires_at(&mut asking(false), &[BOB], 4_000);
    ann_expires_at(&mut asking(false), &[], 1_000 + TTL_MS);
}

#[test]
fn last_moment_heartbeat_restores_the_lease_and_the_next_silence_counts_again() {
    let mut rig = asking(false);
    beat_until(&mut rig, &[BOB], 3_800);
    beat_until(&mut rig, &[ANN, BOB], 3_900);

    ann_expires_at(&mut rig, &[BOB], 6_900);
}

#[test]
fn member_that_recovers_first_from_a_common_stall_is_no_witness() {
    let mut rig = asking(false);
    rig.pass_to(5_000);

    ann_expires_at(&mut rig, &[BOB], 1_000 + TTL_MS);
}

#[test]
fn member_that_has_not_found_the_new_leader_keeps_its_lease() {
    let mut rig = asking(false);
    rig.elect();
    let bob = rig.open("bob");

    beat_until(&mut rig, &[bob], 9_000);
    assert!(rig.is_member("ann"));
}

#[test]
fn static_member_keeps_its_place_for_a_restart_but_not_through_a_suspension() {
    let mut rig = asking(true);
    rig.step(vec![Input::SessionClosed { session: ANN, by_peer: true }]);
    ann_expires_at(&mut rig, &[BOB], 1_000 + TTL_MS);

    ann_expires_at(&mut asking(true), &[BOB], 4_000);
}

#[test]
fn grace_period_grows_after_two_reconnections_and_the_status_survives_them() {
    let (mut rig, mut ann) = (asking(false), ANN);
    for _ in 0..2 {
        rig.step(vec![Input::SessionClosed { session: ann, by_peer: true }]);
        ann = rig.open("ann");
    }
    let status = &rig.leader.statuses(None, &rig.state).members[&group()][&member("ann").member];
    assert!(status.has_reported);
    assert_eq!(status.breaks.all, 2);

    rig.step(vec![Input::SessionClosed { session: ann, by_peer: true }]);
    ann_expires_at(&mut rig, &[BOB], 3_000);
}
