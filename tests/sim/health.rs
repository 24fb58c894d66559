//! Bad releases, bad hosts, and what resembles them. A failure prints its script.

use tenure_core::opinion::{Finding, Outcome};
use tenure_harness::tier;
use tenure_sim::incident::health::{Facts, Kind, Script, Twist};

fn seeds(full: usize) -> impl Iterator<Item = u64> {
    let first = tier::seed();
    (0..tier::seed_count(full) as u64).map(move |at| first.wrapping_add(at))
}

/// Plays a script, and checks what holds in every incident.
#[track_caller]
fn check(script: Script, holds: impl Fn(&Facts) -> bool) -> Facts {
    let facts = script.play();
    let unowned_ms_max = if matches!(script.twist, Twist::WitnessDies | Twist::Static) {
        10_000
    } else if matches!(script.kind, Kind::Fix | Kind::Rollback) || facts.old_stopped_count > 0 {
        1_000
    } else if script.twist == Twist::CoPartitioned {
        500
    } else {
        0
    };

    let is_safe =
        facts.lost_count == 0 && facts.unowned_ms <= unowned_ms_max && !facts.involves_old_member;
    let mut shown = facts.clone();
    shown.diagnoses.dedup_by_key(|each| (each.problem.clone(), each.skip_offset));
    assert!(is_safe && holds(&facts), "{script:?}\n{shown:?}");
    facts
}

#[track_caller]
fn busy(kind: Kind, twist: Twist, seconds: u64, holds: impl Fn(&Facts) -> bool) {
    for seed in seeds(20) {
        check(Script::busy(kind, twist, seed, seconds), |facts| {
            !facts.blames_innocent && holds(facts)
        });
    }
}

fn is_drained_within(facts: &Facts, seconds: u64) -> bool {
    facts.drained_after_ms.is_some_and(|ms| ms <= seconds * 1_000)
}

fn has_outcome(facts: &Facts, wanted: Outcome) -> bool {
    facts
        .findings
        .iter()
        .any(|(.., found)| matches!(found, Finding::TrialEnded(_, outcome) if *outcome == wanted))
}

fn says(facts: &Facts, text: &str) -> bool {
    facts.diagnoses.iter().any(|each| each.cause.contains(text) || each.next.contains(text))
}

fn offers_skip(facts: &Facts) -> bool {
    says(facts, "offsets skip") || facts.diagnoses.iter().any(|each| each.skip_offset.is_some())
}

#[test]
fn bad_release_is_drained_within_45_s_and_stops_no_old_pod() {
    for kind in [Kind::Release, Kind::MissingColumn, Kind::RejectingRelease] {
        busy(kind, Twist::Nothing, 240, |facts| {
            is_drained_within(facts, 45)
                && facts.verdict_count == 2
                && facts.old_stopped_count + facts.stalled_count == 0
                && facts.letter_count <= 30
                && says(facts, "m03 (version 2) fails with ")
                && says(facts, "roll back version 2")
                && !offers_skip(facts)
        });
    }
}

#[test]
fn bad_release_stays_unready_while_its_only_partition_is_on_trial() {
    for seed in seeds(20) {
        let script = Script { share: 2, ..Script::busy(Kind::Release, Twist::Nothing, seed, 260) };
        check(script, |facts| {
            facts.guilty_share_max == 1 && facts.verdict_count == 2 && facts.ended_halt_count == 0
        });
    }
}

#[test]
fn bad_release_is_found_amid_records_that_recover() {
    let scripts =
        seeds(100).map(|seed| Script::busy(Kind::NoisyRelease, Twist::Nothing, seed, 260));
    let all = Vec::from_iter(scripts.map(|script| check(script, |_| true)));

    let completed = all.iter().filter(|facts| facts.old_stopped_count == 3).count();
    println!("{completed} of {} bad rollouts completed", all.len());
    assert!(completed <= all.len().div_ceil(20), "{completed} of {}", all.len());
}

#[test]
fn release_that_fails_some_records_loses_none() {
    busy(Kind::PartialRelease, Twist::Nothing, 150, |facts| has_outcome(facts, Outcome::Succeeded));
}

#[test]
fn record_that_the_old_release_would_skip_stays_and_halts_the_rollout() {
    busy(Kind::OldSkips, Twist::Nothing, 120, |facts| {
        has_outcome(facts, Outcome::Ignored)
            && facts.old_stopped_count + facts.verdict_count == 0
            && says(facts, "would ignore this record")
            && !offers_skip(facts)
    });
}

#[test]
fn new_type_of_record_returns_its_partition_to_the_drained_member() {
    for seed in seeds(20) {
        for (kind, seconds) in [(Kind::NewType, 110), (Kind::SlowNewType, 230)] {
            let script = Script { share: 6, ..Script::busy(kind, Twist::Nothing, seed, seconds) };
            check(script, |facts| facts.verdict_count == 1 && has_outcome(facts, Outcome::Ignored));
        }
    }
}

#[test]
fn new_type_behind_each_trial_does_not_delay_the_verdict() {
    // The history may have dropped the first verdict.
    let is_second =
        |found: &Finding| matches!(found, Finding::Drained(verdict) if verdict.count == 2);
    busy(Kind::MixedTypes, Twist::Nothing, 240, |facts| {
        is_drained_within(facts, 45)
            && facts.findings.iter().any(|(.., found)| is_second(found))
            && !has_outcome(facts, Outcome::Recovered)
            && facts.old_stopped_count == 0
            && has_outcome(facts, Outcome::Ignored)
    });
}

#[test]
fn election_at_a_verdict_moves_no_failing_partition_without_its_terms() {
    let scripts =
        seeds(20).map(|seed| Script::busy(Kind::OldSkipsSome, Twist::ElectionAtVerdict, seed, 120));
    for script in scripts {
        check(Script { share: 12, ..script }, |facts| {
            facts.verdict_count == 1 && has_outcome(facts, Outcome::Ignored)
        });
    }
}

#[test]
fn fix_and_rollback_complete() {
    for (kind, seconds) in [(Kind::Fix, 320), (Kind::Rollback, 120), (Kind::FixedPoison, 240)] {
        busy(kind, Twist::Nothing, seconds, |facts| {
            facts.is_rolled_out && facts.stalled_count == 0
        });
    }
}

#[test]
fn bad_host_is_drained_in_every_kind_of_group() {
    for twist in [
        Twist::Nothing,
        Twist::CoPartitioned,
        Twist::Batches,
        Twist::BalancedByLoad,
        Twist::OldMember,
    ] {
        busy(Kind::Host, twist, 80, |facts| {
            is_drained_within(facts, 45) && facts.stalled_count == 0
        });
    }
    for twist in [Twist::Election, Twist::ElectionInTrial] {
        busy(Kind::Host, twist, 100, |facts| {
            is_drained_within(facts, 70) && facts.verdict_count == 1
        });
    }
}

#[test]
fn verdict_on_a_settled_member_needs_three_successful_trials() {
    for twist in [Twist::Nothing, Twist::CoPartitioned] {
        busy(Kind::Host, twist, 45, |facts| {
            let before = facts
                .findings
                .iter()
                .take_while(|(.., found)| !matches!(found, Finding::Drained(_)));
            let ended = before.filter(|(.., found)| matches!(found, Finding::TrialEnded(..)));
            facts.verdict_count == 1 && ended.count() >= 3
        });
    }
}

#[test]
fn trial_whose_witness_hangs_or_dies_is_abandoned_and_repeated() {
    for twist in [Twist::WitnessHangs, Twist::WitnessDies] {
        busy(Kind::Host, twist, 130, |facts| {
            has_outcome(facts, Outcome::Abandoned)
                && is_drained_within(facts, 120)
                && facts.stalled_count == 0
        });
    }
    busy(Kind::OldSkips, Twist::WitnessDies, 100, |facts| has_outcome(facts, Outcome::Ignored));
}

#[test]
fn drained_member_keeps_what_is_pinned_or_fits_nowhere_else() {
    for seed in seeds(20) {
        for twist in [Twist::Pin, Twist::Capped] {
            // Three of its four partitions can have a trial.
            let script =
                Script { member_count: 4, share: 4, ..Script::busy(Kind::Host, twist, seed, 80) };
            check(script, |facts| {
                facts.verdict_count == 1
                    && !facts.blames_innocent
                    && facts.stalled_count == 1
                    && says(facts, "the member is at fault")
            });
        }
    }
}

#[test]
fn recovered_member_and_static_successor_get_their_share() {
    busy(Kind::HealingHost, Twist::Nothing, 470, |facts| {
        facts.shares == [3, 3, 3] && matches!(facts.findings.last(), Some((.., Finding::Cleared)))
    });
    for (kind, twist) in [(Kind::Host, Twist::Static), (Kind::HealingHost, Twist::SwitchedOff)] {
        busy(kind, twist, 110, |facts| {
            facts.verdict_count == 1 && facts.shares == [3, 3, 3] && facts.stalled_count == 0
        });
    }
}

#[test]
fn member_without_second_opinions_takes_no_part() {
    busy(Kind::Host, Twist::OldVictim, 50, |facts| {
        facts.findings.is_empty()
            && facts.move_count == 0
            && says(facts, "its owner gets no second opinion")
    });
}

#[test]
fn diagnosis_names_the_setting_that_prevents_a_second_opinion() {
    busy(Kind::Host, Twist::SwitchedOff, 90, |facts| says(facts, "second_opinion=0"));
}

#[test]
fn poison_record_costs_two_trials_for_each_term() {
    for seed in seeds(60) {
        let script = Script { end_ms: 200_000, ..Script::draw(Kind::Poison, seed) };
        let term_count = 1 + usize::from(script.twist == Twist::Election);
        check(script, |facts| facts.move_count <= 4 * term_count && facts.verdict_count == 0);
    }

    busy(Kind::Poison, Twist::Nothing, 60, |facts| {
        let mut offers = facts.diagnoses.iter().filter(|each| each.skip_offset.is_some());
        matches!(facts.move_count, 2 | 4)
            && offers_skip(facts)
            && offers.all(|each| each.cause.contains("the record is the likely cause"))
    });
    busy(Kind::Garbage, Twist::Nothing, 80, |facts| {
        facts.letter_count == 20 && facts.move_count == 4
    });
}

#[test]
fn shared_outage_and_back_off_move_nothing() {
    for seed in seeds(20) {
        let script =
            Script { length_ms: 60_000, ..Script::busy(Kind::Outage, Twist::Nothing, seed, 90) };
        check(script, |facts| {
            facts.move_count == 0 && says(facts, "the outage is shared") && !offers_skip(facts)
        });
    }
    busy(Kind::Backoff, Twist::Nothing, 90, |facts| facts.move_count == 0);
}

#[test]
fn at_most_one_percent_of_transient_incidents_cause_a_verdict() {
    let kinds = [Kind::Outage, Kind::ShortOutages, Kind::Flaky, Kind::LateRows];
    let scripts =
        Vec::from_iter(seeds(100).flat_map(|seed| kinds.map(|kind| Script::draw(kind, seed))));

    let blaming =
        Vec::from_iter(scripts.iter().filter(|script| check(**script, |_| true).blames_innocent));
    println!("{} of {} incidents had a verdict", blaming.len(), scripts.len());
    assert!(blaming.len() * 100 <= scripts.len(), "of {}: {blaming:?}", scripts.len());
}

#[test]
fn slow_host_is_drained_and_stays_ready() {
    busy(Kind::SlowHost, Twist::Nothing, 190, |facts| {
        is_drained_within(facts, 150) && facts.is_rolled_out && says(facts, "this member is slow")
    });
    busy(Kind::SlowHost, Twist::BalancedByLoad, 420, |facts| facts.guilty_share_max == 3);
}

#[test]
fn expensive_partition_and_slow_database_drain_nobody() {
    // The cheapest of these partitions needs about 270 s for a lasting backlog.
    busy(Kind::ExpensivePartition, Twist::Nothing, 320, |facts| {
        facts.move_count <= 2 && says(facts, "hot partition")
    });
    busy(Kind::Burst, Twist::Nothing, 200, |facts| facts.move_count <= 2);
    for seed in seeds(20) {
        let script = Script {
            length_ms: 70_000,
            ..Script::busy(Kind::SlowDatabase, Twist::Nothing, seed, 170)
        };
        check(script, |facts| {
            facts.move_count == 0 && says(facts, "its handlers wait") && !says(facts, "add members")
        });
    }
}

/// Members that run one call at a time.
mod turns {
    use super::*;

    /// Checks each seed of a busy group, in which no member without a fault is drained.
    #[track_caller]
    fn play(kind: Kind, seconds: u64, adjust: fn(Script) -> Script, holds: fn(&Facts) -> bool) {
        for seed in seeds(20) {
            let script = Script::busy(kind, Twist::Nothing, seed, seconds);
            check(adjust(Script { takes_turns: true, ..script }), |facts| {
                !facts.blames_innocent && holds(facts)
            });
        }
    }

    fn as_drawn(script: Script) -> Script {
        script
    }

    fn has_problem(facts: &Facts, problem: &str) -> bool {
        facts.diagnoses.iter().any(|each| each.problem == problem)
    }

    #[test]
    fn waiting_partitions_leave_a_suspect_call_once_and_return_after_it() {
        let has_left = |facts: &Facts| facts.move_count == 2 && facts.shares.contains(&1);
        play(Kind::LongCall, 18, as_drawn, has_left);
        play(Kind::LongCall, 95, as_drawn, |facts| {
            facts.move_count == 2 && facts.stalled_count == 1 && has_problem(facts, "slow-handler")
        });
        play(Kind::LongCall, 130, as_drawn, |facts| {
            facts.shares == [3, 3, 3]
                && facts.move_count == 4
                && facts.stalled_count == 0
                && facts.findings.is_empty()
        });
    }

    #[test]
    fn waiting_partitions_stay_if_no_member_can_take_them() {
        let alone = |script| Script { member_count: 1, victim: 0, ..script };
        play(Kind::LongCall, 130, alone, |facts| {
            says(facts, "of t1/0 in ")
                && says(facts, "2 partitions wait for their turn behind it")
                && !has_problem(facts, "stalled")
                && facts.stalled_count == 0
        });
    }

    #[test]
    fn unit_of_the_call_stays_whole() {
        let joined = |script| Script { twist: Twist::CoPartitioned, ..script };
        play(Kind::LongCall, 95, joined, |facts| facts.move_count >= 4 && facts.stalled_count <= 4);
    }

    #[test]
    fn record_that_hangs_on_every_member_stops_only_its_partition() {
        for seconds in [500, 900] {
            play(Kind::HangingRecord, seconds, as_drawn, |facts| facts.stalled_count == 1);
        }
    }

    #[test]
    fn slow_outage_does_not_keep_partitions_moving() {
        play(Kind::SlowOutage, 400, as_drawn, |facts| {
            facts.move_count <= 12 && facts.shares == [3, 3, 3] && facts.findings.is_empty()
        });
    }

    #[test]
    fn settled_member_that_hangs_is_drained() {
        play(Kind::HangingHost, 450, as_drawn, |facts| facts.verdict_count == 1);
    }

    #[test]
    fn slow_host_is_drained() {
        let relaxed = |script| Script { period_ms: 3_000, ..script };
        play(Kind::SlowHost, 260, relaxed, |facts| facts.verdict_count > 0);
    }

    #[test]
    fn long_queue_of_ordinary_calls_is_lag_and_no_stall() {
        // A round takes about 45 s, and several minutes while the database is slow.
        let alone = |script| Script { member_count: 1, victim: 0, share: 130, ..script };
        play(Kind::SlowDatabase, 150, alone, |facts| {
            says(facts, "its partitions wait for their turn")
                && says(facts, "TENURE_ONE_AT_A_TIME=off")
                && !["stalled", "no-progress", "slow-handler"]
                    .iter()
                    .any(|one| has_problem(facts, one))
        });
    }
}
