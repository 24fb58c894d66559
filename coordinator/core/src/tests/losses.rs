//! Lost members whose processes rejoin, and fences of forgotten groups.

use super::*;

const SINK: &str = "home sink sinks pg continues yes sees t=1";

/// A group whose only partition has been lost with `count` members. Member `mN` has the secret `N`.
fn after_losses(level: u32, count: u32) -> Run {
    let mut run = Run::at_level(level, "settings s quarantine_owners=3");
    for number in 0..count {
        run.lines(&format!("join m{number} secret {number} {SINK}"));
        lose(&mut run, &format!("m{number}"));
    }
    run
}

fn lose(run: &mut Run, name: &str) {
    run.lines(&format!("target 0={name}; expire {name}"));
}

fn is_quarantined(run: &Run) -> bool {
    run.state.groups[&group()].quarantined().next().is_some()
}

#[test]
fn rejoin_lifts_the_quarantine_that_its_loss_helped_to_cause() {
    for survivor in 0..3 {
        let mut run = after_losses(4, 3);
        assert!(is_quarantined(&run));

        run.lines(&format!("join again follows m{survivor} secret {survivor} {SINK}"));
        assert!(!is_quarantined(&run), "m{survivor}");
    }
}

#[test]
fn rejoin_needs_the_secret_and_the_feature_level() {
    let mut run = after_losses(4, 3);
    run.lines(&format!("join stranger follows m2 secret 9 {SINK}"));
    run.lines(&format!("join confused follows nobody secret 2 {SINK}"));
    assert!(is_quarantined(&run));

    let refusal = after_losses(3, 3).line(&format!("join again follows m2 secret 2 {SINK}"));
    assert!(refusal.starts_with("no: "), "{refusal}");
}

#[test]
fn process_that_keeps_rejoining_is_never_a_crash() {
    let mut run = after_losses(4, 1);
    for number in 1..20 {
        run.lines(&format!("join m{number} follows m{} secret 0 {SINK}", number - 1));
        lose(&mut run, &format!("m{number}"));
        assert!(!is_quarantined(&run), "after {number}");
    }
}

#[test]
fn process_that_loses_its_connection_before_it_crashes_still_counts() {
    let mut run = after_losses(4, 0);
    for number in 0..3 {
        assert!(number == 0 || !is_quarantined(&run));
        run.lines(&format!("join m{number} secret {number} {SINK}"));
        lose(&mut run, &format!("m{number}"));
        run.lines(&format!("join again{number} follows m{number} secret {number} {SINK}"));
        run.lines(&format!("expire again{number}"));
    }
    assert!(is_quarantined(&run));
}

#[test]
fn handoff_between_losses_restarts_the_count_only_if_it_processed_a_record() {
    for (level, next, is_expected) in [(4, 7, true), (4, 8, false), (3, 7, false)] {
        let mut run = after_losses(level, 2);
        run.lines(&format!("join ann {SINK}; join m2 {SINK}; target 0=ann"));
        run.lines("acquired ann 0 e3 from 7; target 0=m2; release ann 0@e3");
        run.lines(&format!("acquired m2 0 e4 from {next}; expire m2"));

        assert_eq!(is_quarantined(&run), is_expected, "at level {level}, from {next}");
    }
}

#[test]
fn rejoin_revives_no_grant_and_keeps_the_mark_of_a_former_owner() {
    let mut run = Run::at_level(
        4,
        &format!("join ann {SINK}; target 0=ann; acquired ann 0 e1 home; expire ann"),
    );
    run.lines(&format!("join again follows ann {SINK}"));

    let found = &run.state.groups[&group()];
    assert!(found.has_survived(&member("ann")));
    assert!(found.partitions[&partition("0")].former_owner.is_some());
    for name in ["ann", "again"] {
        assert!(run.line(&format!("verify {name} 0 e1")).starts_with("no: "));
    }
}

#[test]
fn only_a_continuing_member_is_replaced_before_its_lease_expires() {
    let mut run = Run::at_level(4, &format!("join ann silence 3000 {SINK}"));
    run.lines(&format!("join bob silence 10000 {SINK}; join cec silence 3000 home sink sinks pg"));

    let members = run.state.groups[&group()].members.values();
    assert_eq!(
        Vec::from_iter(members.map(|member| member.silence_max_ms)),
        [Some(3_000), None, None]
    );
}

#[test]
fn fence_of_a_forgotten_group_draws_an_epoch_and_holds_when_members_return() {
    let fence = |request| Command::FenceForgotten { operator: operator(request), group: group() };
    assert!(Run::at_level(3, "floor f e7").apply(&fence("a")).result.is_err());

    let mut run = Run::at_level(4, "floor f e7");
    for (request, drawn) in [("a", "e8"), ("b", "e9")] {
        let events = run.apply(&fence(request)).events;
        assert!(events.contains(&Event::ForgottenFenced { group: group(), epoch: epoch(drawn) }));
    }

    run.lines(&format!("join ann {SINK}; target 0=ann"));
    let found = &run.state.groups[&group()];
    assert!(found.is_fenced());
    assert_eq!(found.settings.home, Home::Sink);
    assert_eq!(found.partitions[&partition("0")].epoch, Some(epoch("e10")));
}
