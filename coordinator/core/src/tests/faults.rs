//! Back-offs, stops, quarantine and history at feature level 2. The comparisons with level 1 show what each rule prevents.

use super::*;
use crate::command::RetryPartitions;
use crate::fault::{Divergence, Fault, LogPosition, Observation};
use crate::history::Past;
use crate::state::PartitionState;

const START: &str = "join ann sees t=1; target 0=ann";
const HANDLER: Fault = Fault::Handler { record: None };

fn found(run: &Run) -> &PartitionState {
    run.state.partition(&group(), partition("0")).unwrap()
}

fn current(run: &Run) -> GrantRef {
    GrantRef { group: group(), partition: partition("0"), epoch: found(run).epoch.unwrap() }
}

fn acquire(run: &mut Run, from: u64) {
    run.lines(&format!("acquired ann 0 {} from {from}", current(run).epoch));
}

fn release(run: &mut Run, fault: Fault) {
    let mut partitions = releases(&[&format!("0@{}", current(run).epoch), "handler-failed"]);
    partitions[0].failure.fault = Some(fault);
    let release = ReleasePartitions { group: group(), member: member("ann"), partitions };
    run.apply(&Command::ReleasePartitions(release)).result.unwrap();
}

/// Lets a deadline pass and returns its duration in seconds.
fn wait_for(run: &mut Run, deadline: &Deadline) -> u64 {
    let end = run.state.groups[&group()].deadlines.end(deadline).unwrap();
    let duration_ms = end.since(run.state.time);
    run.lines(&format!("pass {duration_ms}"));
    duration_ms / 1_000
}

/// Fails the present grant and returns the back-off in seconds.
fn fail(run: &mut Run, fault: Fault) -> u64 {
    release(run, fault);
    wait_for(run, &Deadline::Backoff(partition("0")))
}

fn fail_at(run: &mut Run, offset: u64) -> u64 {
    acquire(run, offset);
    fail(run, HANDLER)
}

fn observe(run: &mut Run, observation: Observation) -> String {
    let observations = vec![(current(run), observation)];
    readable(&describe(&run.apply(&Command::RecordObservations { observations })))
}

fn divergence() -> Divergence {
    Divergence { offset: Some(next_offset("20")) }
}

fn stopped() -> Run {
    let mut run = Run::at_level(2, START);
    acquire(&mut run, 50);
    observe(&mut run, Observation::Diverged(divergence()));
    assert!(found(&run).ownership.is_revoking());
    run.lines("release ann 0@e1");
    run
}

#[test]
fn back_off_after_an_outage_is_capped() {
    for (level, expected) in [(1, [1, 2, 4, 8, 16]), (2, [1, 2, 4, 5, 5])] {
        let mut run = Run::at_level(level, START);
        assert_eq!([(); 5].map(|()| fail(&mut run, Fault::Sink)), expected);
    }
}

#[test]
fn back_off_of_a_handler_grows_across_acquires() {
    for (level, expected) in [(1, [1; 8]), (2, [1, 2, 4, 8, 16, 32, 60, 60])] {
        let mut run = Run::at_level(level, START);
        assert_eq!([(); 8].map(|()| fail_at(&mut run, 7)), expected);
    }
}

#[test]
fn only_committed_progress_ends_the_back_off_of_a_handler() {
    for (is_in_sink, offset, expected) in
        [(true, "7", 4), (true, "8", 1), (false, "7", 4), (false, "8", 1)]
    {
        let mut run = Run::at_level(2, START);
        fail_at(&mut run, 7);
        fail_at(&mut run, 7);
        acquire(&mut run, 7);

        if is_in_sink {
            observe(
                &mut run,
                Observation::Committed { next_offset: next_offset(offset), leader_epoch: None },
            );
        } else {
            run.lines(&format!("commit ann 0@e3#1:{offset}"));
        }
        assert_eq!(fail(&mut run, HANDLER), expected);
    }
}

#[test]
fn diverged_log_is_not_granted_until_its_offset_is_reset() {
    let mut run = stopped();
    run.lines("pass 600000; join bob; target 0=bob");
    assert_eq!(found(&run).ownership.owner(), None);

    run.lines("reset r1 20 0; found r1 bob 0@e2 50 20; moved r1 bob 0@e2");
    assert_eq!(found(&run).divergence, None);
}

#[test]
fn release_reports_a_diverged_log_too() {
    for (level, is_owned) in [(1, true), (2, false)] {
        let mut run = Run::at_level(level, START);
        fail(&mut run, Fault::LogDiverged(divergence()));
        assert_eq!(found(&run).ownership.owner().is_some(), is_owned);
    }
}

#[test]
fn skip_undone_reset_and_fence_do_not_end_a_stop() {
    let mut run = stopped();
    let reset = |request, to| {
        Command::ResetOffsets(ResetOffsets {
            shift: None,
            operator: operator(request),
            group: group(),
            partitions: vec![(partition("0"), to)],
        })
    };
    let skip = reset("r0", Some(tenure_model::OffsetTarget::Past(next_offset("50"))));
    assert!(run.apply(&skip).result.unwrap_err().to_string().contains("was truncated"));

    run.lines("reset r1 20 0");
    run.apply(&reset("r2", None)).result.unwrap();
    run.lines("release ann 0@e2; fence r3; release ann 0@e3 registered; unfence r4");
    assert_eq!(found(&run).ownership.owner(), None);
}

#[test]
fn leader_epoch_is_stored_with_its_offset_only() {
    for level in [1, 2] {
        let mut run = Run::at_level(level, START);
        let commits = vec![OffsetCommit { leader_epoch: Some(3), ..commit("0@e1#1:42") }];
        run.apply(&Command::CommitOffsets(CommitOffsets {
            group: group(),
            member: member("ann"),
            commits,
        }));

        let position = LogPosition { next_offset: next_offset("42"), leader_epoch: 3 };
        assert_eq!(found(&run).position.as_deref(), (level == 2).then_some(&position));
        run.lines("commit ann 0@e1#2:43");
        assert_eq!(found(&run).position, None);
    }
}

#[test]
fn retry_revokes_a_parked_grant_and_ends_a_back_off() {
    let retry = |request, at| {
        Command::RetryPartitions(RetryPartitions {
            operator: operator(request),
            group: group(),
            scope: Scope::Group,
            grants: [(partition("0"), epoch(at))].into(),
        })
    };
    let mut run = Run::at_level(2, START);
    run.apply(&retry("r1", "e1")).result.unwrap();
    assert!(found(&run).ownership.is_revoking());

    run.lines("release ann 0@e1; resume r1");
    release(&mut run, HANDLER);
    run.apply(&retry("r2", "e1")).result.unwrap_err();
    run.apply(&retry("r3", "e2")).result.unwrap();
    assert_eq!(run.line("verify ann 0 e3"), "owner");
}

#[test]
fn quarantine_starts_short_and_doubles() {
    for (level, expected) in [(1, [600; 7]), (2, [18, 37, 75, 150, 300, 600, 600])] {
        let mut run = Run::at_level(level, "join ann sees t=1");
        let mut pauses = Vec::new();
        for owner in 1..=11 {
            run.lines(&format!("join m{owner}; target 0=m{owner}; expire m{owner}"));
            if owner >= 5 {
                pauses.push(wait_for(&mut run, &Deadline::Intents));
            }
        }
        assert_eq!(pauses, expected);
    }
}

#[test]
fn grants_without_records_do_not_displace_others_from_the_history() {
    for (level, is_kept) in [(1, false), (2, true)] {
        let mut run = Run::at_level(level, START);
        fail_at(&mut run, 0);
        let second_grant = Past::Revision(run.state.applied);
        for _ in 0..150 {
            fail_at(&mut run, 7);
        }

        assert_eq!(found(&run).grants().next().unwrap().epoch == Epoch::FIRST, is_kept);
        assert_eq!(found(&run).forgotten().revision == Index(0), is_kept);
        assert!(
            found(&run).grant_at(second_grant).is_err(),
            "a dropped grant is unknown, not absent"
        );
    }
}

#[test]
fn dry_run_follows_the_rules_of_the_feature_level() {
    let mut run = Run::at_level(2, START);
    let mut dry_run = Run { state: run.state.for_dry_run(&group()), passed_ms: 0 };
    let diverged = Observation::Diverged(divergence());
    assert_eq!(observe(&mut dry_run, diverged), observe(&mut run, diverged));
}
