//! Grants that outlive the lease, and the announcement of a shutdown.

use std::time::Duration;

use super::*;

fn continuing() -> Settings {
    Settings { continue_for: Duration::from_secs(10), hands_over: true, ..settings(1) }
}

/// The outputs about grants, of a member whose lease of `0:e1` ends at 2900.
fn ends(script: &str) -> Vec<String> {
    let lines = run_as(continuing(), &format!("0 tick\n0 connected\n1 joined 7 v5 0:e1\n{script}"));
    let outputs = lines.iter().filter_map(|line| Some(line.split_once(" -> ")?.1.to_owned()));
    outputs.filter(|output| output.starts_with("0:e1") || output.starts_with("LOST")).collect()
}

#[test]
fn acquired_grant_outlives_the_lease_by_continue_for() {
    assert_eq!(ends("2 acquired 0:e1 5\n12899 tick"), ["0:e1 extended to 12900"]);
    assert_eq!(ends("2 acquired 0:e1 5\n12900 tick")[2], "LOST 0:e1 LeaseEnded");
}

#[test]
fn grant_whose_acquire_is_incomplete_ends_with_the_lease() {
    for script in ["2900 tick", "2 frozen 0:e1 5\n2900 tick"] {
        assert_eq!(ends(script), ["0:e1 stopped", "LOST 0:e1 LeaseEnded"]);
    }
}

#[test]
fn revocation_and_an_assignment_without_it_end_a_continuing_grant() {
    assert_eq!(ends("2 acquired 0:e1 5\n3 assign v6 0:e1/500")[1], "0:e1 shortened to 403");
    assert_eq!(ends("2 acquired 0:e1 5\n3 assign v6")[2], "LOST 0:e1 Gone");
}

#[test]
fn late_revocation_extends_nothing() {
    let script = "1000 tick\n1001 answer 1 v6 0:e1/500\n1002 assign v6 0:e1/900";
    assert_eq!(ends(script), ["0:e1 shortened to 1400"]);
}

#[test]
fn shutdown_is_announced_after_a_heartbeat_and_only_if_agreed() {
    let script = "0 tick\n0 connected\n1 joined 7 v5\n2 stopping";
    let lines = run_as(continuing(), script);
    assert_eq!(lines[4..], ["2 stopping -> heartbeat 1 v5", "2 stopping -> stopping #1"]);
    assert_eq!(run(script).len(), 4);
}

/// Connects at `now_ms`, and returns the join.
fn connect(machine: &mut Machine, now_ms: u64) -> v1::Join {
    machine.handle(Input::Tick, at_ms(now_ms));
    let sent = machine.handle(Input::Connected, at_ms(now_ms)).into_iter().find_map(|output| {
        let Output::Send(v1::SessionUp { up: Some(v1::session_up::Up::Join(join)) }) = output
        else {
            return None;
        };
        Some(join)
    });
    sent.unwrap()
}

#[test]
fn rejoin_names_the_last_membership_that_the_coordinator_knew() {
    let mut machine = Machine::new(continuing());
    let first = connect(&mut machine, 0);
    assert_eq!(first.follows, "");
    machine.handle(joined(7, parse_assignment(&["v5"])), at_ms(1));

    for (code, now_ms) in [("MEMBER_GONE", 1_000), ("MEMBER_TAKEN", 2_000)] {
        machine.handle(Input::Disconnected { error: Some(error(code, "")) }, at_ms(now_ms - 900));
        assert_eq!(connect(&mut machine, now_ms).follows, first.member);
    }
}

#[test]
fn early_replacement_sets_the_pace_of_heartbeats() {
    let mut machine =
        Machine::new(Settings { silence_max: Duration::from_millis(2_400), ..continuing() });
    assert_eq!(connect(&mut machine, 0).silence_max_ms, 2_400);

    let Input::Received(mut reply) = joined(7, parse_assignment(&["v5"])) else { panic!() };
    if let Some(Down::Joined(joined)) = &mut reply.down {
        joined.silence_max_ms = 2_400;
    }
    machine.handle(Input::Received(reply), at_ms(0));
    assert_eq!(machine.next_wake(), Some(at_ms(400)));
}
