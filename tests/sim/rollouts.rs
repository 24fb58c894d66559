//! Generated rollouts. `--show-output` prints each figure, and the scripts that count against it.

use tenure_core::opinion::{Finding, Outcome};
use tenure_harness::tier::{self, Tier};
use tenure_sim::incident::health::{Facts, Noise, Release, Rollout, Script, Twist};

type Run = (Script, Facts);

const BAD: [Release; 4] = [Release::Fails, Release::Hangs, Release::Rejects, Release::Defers];

/// Plays each release on `full` seeds, or on one in CI.
fn play(releases: &[Release], full: usize, adjust: impl Fn(&mut Script, &mut Rollout)) -> Vec<Run> {
    let is_sample = Tier::current() != Tier::Full && std::env::var_os("TENURE_SEEDS").is_none();
    let count = if is_sample { 1 } else { tier::seed_count(full) as u64 };
    let first = tier::seed();

    let mut runs = Vec::new();
    for (release, at) in releases.iter().flat_map(|one| (0..count).map(move |at| (*one, at))) {
        let mut script = Script::rollout(release, first.wrapping_add(at));
        let mut rollout = script.rollout.expect("it is generated");
        adjust(&mut script, &mut rollout);
        script.rollout = Some(rollout);

        let facts = script.play();
        check_safety(script, &facts);
        runs.push((script, facts));
    }
    runs
}

fn as_drawn(_: &mut Script, _: &mut Rollout) {}

#[allow(clippy::wildcard_enum_match_arm, reason = "the other twists delay no handoff")]
fn check_safety(script: Script, facts: &Facts) {
    let unowned_ms_max = match script.twist {
        // Its partitions are reserved while a pod restarts.
        Twist::Static => 10_000,
        // No other pod may read the topic meanwhile.
        Twist::Restart if script.member_count == 1 => 10_000,
        // A unit moves as a whole, and so waits for the longest call in it.
        Twist::CoPartitioned => 310_000,
        Twist::Rejoin | Twist::Restore => 40_000,
        _ => 2_000,
    };
    // A halted member learns with its next heartbeat that the last settled one has left.
    let is_safe = facts.lost_count == 0
        && facts.unowned_ms <= unowned_ms_max
        && facts.all_unready_ms <= 4_000;
    assert!(is_safe, "{script:?}\n{facts:?}");
}

/// Requires that `is_miss` holds for at most so many runs of a thousand.
#[track_caller]
#[allow(clippy::print_stdout, reason = "--show-output prints the figure")]
fn at_most(per_mille: usize, what: &str, runs: &[Run], is_miss: impl Fn(&Facts) -> bool) {
    let misses = Vec::from_iter(runs.iter().filter(|(_, facts)| is_miss(facts)));
    println!("{what}: {} of {}", misses.len(), runs.len());
    for (script, facts) in &misses {
        println!("  {script:?}, {} verdicts", facts.verdict_count);
    }

    // A sample is too small for a share, and may have one miss.
    let allowed = (runs.len() * per_mille / 1_000).max(per_mille.min(1));
    assert!(misses.len() <= allowed, "{what}: {} of {}", misses.len(), runs.len());
}

#[test]
fn failing_and_hanging_releases_halt() {
    let runs = play(&[Release::Fails, Release::Hangs], 200, as_drawn);
    at_most(50, "completed", &runs, |facts| !facts.is_late);
    at_most(5, "late rollbacks", &runs, |facts| facts.is_remedy_late);
}

#[test]
fn rejecting_and_deferring_releases_halt() {
    let runs = play(&[Release::Rejects, Release::Defers], 200, as_drawn);
    at_most(100, "completed", &runs, |facts| !facts.is_late);
    at_most(5, "late rollbacks", &runs, |facts| facts.is_remedy_late);
}

#[test]
fn without_noise_a_bad_release_stops_no_old_pod() {
    let runs = play(&BAD, 20, |script, rollout| {
        *script = Script { twist: Twist::Nothing, member_count: 2, ..*script };
        rollout.noise = Noise::Calm;
    });
    at_most(0, "completed", &runs, |facts| !facts.is_late);
    at_most(50, "stopped an old pod", &runs, |facts| facts.old_stopped_count > 0);
}

#[test]
fn good_release_completes() {
    let runs = play(&[Release::Good], 800, as_drawn);
    at_most(5, "late", &runs, |facts| facts.is_late);
    at_most(0, "late after the override", &runs, |facts| facts.is_remedy_late);
}

#[test]
fn fixes_and_rollbacks_complete() {
    let releases = [Release::FixesFailure, Release::FixesHang, Release::FixesByRejecting];
    let mut runs = play(&releases, 200, as_drawn);
    at_most(0, "late after the override", &runs, |facts| facts.is_remedy_late);

    let rollbacks = play(&BAD, 200, as_drawn).into_iter();
    runs.extend(
        rollbacks.map(|(script, facts)| (script, Facts { is_late: facts.is_remedy_late, ..facts })),
    );
    at_most(5, "late", &runs, |facts| facts.is_late);
}

#[test]
fn stricter_release_completes_after_the_override() {
    let runs = play(&[Release::Stricter], 40, |_, rollout| rollout.records_per_minute = 600);
    assert!(runs.iter().any(|(_, facts)| facts.is_late));
    at_most(0, "late after the override", &runs, |facts| facts.is_remedy_late);
}

#[test]
fn added_and_renamed_types_survive_rollouts_and_rollbacks() {
    let runs = play(&[Release::AddsType, Release::RenamesType], 200, as_drawn);
    at_most(10, "late", &runs, |facts| facts.is_late);
    at_most(5, "late rollbacks", &runs, |facts| facts.is_remedy_late);
}

#[test]
fn partition_returns_to_a_capped_lender_during_a_rebalance() {
    let script = Script::rollout(Release::RenamesType, 27_346);
    assert_eq!(script.twist, Twist::Capped);
    check_safety(script, &script.play());
}

#[test]
fn owner_whose_lease_ends_in_an_outage_skips_no_type_of_the_first_member_after_it() {
    let script = Script::rollout(Release::RenamesType, 790_662_380);
    assert_eq!(script.twist, Twist::Rejoin);
    check_safety(script, &script.play());
}

#[test]
fn owner_that_is_cut_off_skips_no_new_type() {
    let runs = play(&[Release::AddsType], 20, |script, rollout| {
        *script = Script { twist: Twist::CutOff, member_count: 2, victim: 0, ..*script };
        rollout.records_per_minute = 6_000;
    });
    at_most(0, "lost records", &runs, |facts| facts.lost_count > 0);
}

#[test]
fn undisturbed_addition_or_removal_makes_no_letter_and_leaves_nothing_waiting() {
    let runs = play(&[Release::AddsType, Release::RemovesType], 100, |_, rollout| {
        rollout.undo_after_ms = None;
        rollout.noise = Noise::Calm;
    });
    at_most(0, "made letters", &runs, |facts| facts.kept_count > 0);
    at_most(0, "stalled", &runs, |facts| facts.is_late || facts.stalled_count > 0);
}

#[test]
fn restart_of_the_only_old_pod_does_not_end_a_halt() {
    let runs = play(&[Release::Fails], 10, |script, rollout| {
        *script = Script { twist: Twist::RestartAtVerdict, member_count: 1, victim: 0, ..*script };
        rollout.noise = Noise::Calm;
    });
    at_most(0, "completed", &runs, |facts| !facts.is_late);
}

#[test]
fn restart_of_the_only_old_pod_before_a_verdict_lets_no_bad_release_pass() {
    let runs = play(&[Release::Fails, Release::Misspells], 20, |script, rollout| {
        *script = Script { twist: Twist::Restart, member_count: 1, victim: 0, ..*script };
        // The new pod starts after 188 s.
        let event_ms = 189_000 + rollout.seed % 10_000;
        *rollout = Rollout { noise: Noise::Calm, affected: 1_000, event_ms, ..*rollout };
    });
    at_most(0, "completed", &runs, |facts| !facts.is_late);
}

#[test]
fn release_that_awaits_a_misspelled_topic_stops_no_old_pod() {
    let runs = play(&[Release::Misspells], 20, |script, _| script.twist = Twist::Nothing);
    for (script, facts) in runs {
        assert!(facts.is_late && !facts.is_remedy_late, "{script:?}\n{facts:?}");
    }
}

/// The order of joins differs from the order of releases.
mod joins {
    use super::*;

    /// Plays a calm rollout of three replicas, with the twist soon after its first pod has started.
    fn disturbed(release: Release, twist: Twist) -> Vec<Run> {
        play(&[release], 40, |script, rollout| {
            *script = Script { twist, member_count: 3, victim: 0, ..*script };
            *rollout = Rollout {
                noise: Noise::Calm,
                records_per_minute: 600,
                event_ms: 195_000 + rollout.seed % 20_000,
                keeps_letters: true,
                undo_after_ms: None,
                ..*rollout
            };
        })
    }

    #[test]
    fn added_type_makes_no_letter_through_rejoins_restarts_and_a_second_rollout() {
        for twist in [Twist::Rejoin, Twist::Restore, Twist::Restart, Twist::Autoscale] {
            for (script, facts) in disturbed(Release::AddsType, twist) {
                assert!(facts.kept_count == 0 && !facts.is_late, "{script:?}\n{facts:?}");
            }
        }
        let runs = disturbed(Release::AddsType, Twist::Superseded);
        at_most(0, "late", &runs, |facts| facts.is_late);
    }

    #[test]
    fn bad_release_stays_new_when_it_rejoins_first() {
        for twist in [Twist::Rejoin, Twist::Restore] {
            for (script, facts) in disturbed(Release::Fails, twist) {
                assert!(facts.rejoined_count > 0 && facts.is_late, "{script:?}\n{facts:?}");
            }
        }
    }

    #[test]
    fn restart_of_a_drained_standby_stops_nothing() {
        let runs = play(&[Release::RemovesType], 20, |script, rollout| {
            *script = Script { twist: Twist::Standby, member_count: 1, victim: 0, ..*script };
            *rollout = Rollout { noise: Noise::Calm, records_per_minute: 600, ..*rollout };
        });
        for (script, facts) in runs {
            assert!(facts.stalled_count + facts.kept_count == 0, "{script:?}\n{facts:?}");
        }
    }
}

/// All members run one release, and an autoscaler adds some.
mod one_release {
    use super::*;

    fn scaled(noise: Noise, twist: Twist, records_per_minute: u64) -> Vec<Run> {
        play(&[Release::Unchanged], 40, |script, rollout| {
            *script = Script { twist, member_count: 3, share: 4, ..*script };
            *rollout = Rollout { noise, records_per_minute, event_ms: 240_000, ..*rollout };
        })
    }

    #[test]
    fn nobody_is_drained_for_rejections_or_deferrals() {
        use Noise::{Bursts, DeferredOutages, Import, NewTenant, Throttled};

        for noise in [Import, NewTenant, Throttled, Bursts, DeferredOutages] {
            // The lower rate is that of a rare job.
            for (script, facts) in
                [30, 1_200].map(|rate| scaled(noise, Twist::Autoscale, rate)).concat()
            {
                assert!(facts.verdict_count + facts.kept_count == 0, "{script:?}\n{facts:?}");
            }
        }
    }

    #[test]
    fn deferrals_that_a_retry_passes_separate_two_lost_trials() {
        let script = Script::rollout(Release::Unchanged, 81_013);
        let rollout = script.rollout.map(|rollout| Rollout {
            noise: Noise::Throttled,
            records_per_minute: 1_200,
            event_ms: 240_000,
            ..rollout
        });

        let script =
            Script { twist: Twist::Autoscale, member_count: 3, share: 4, rollout, ..script };
        let facts = script.play();

        let is_lost = |one: &Finding| matches!(one, Finding::TrialEnded(_, Outcome::Succeeded));
        assert!(facts.findings.iter().filter(|(.., one)| is_lost(one)).count() >= 2, "{facts:?}");
        assert_eq!(facts.verdict_count, 0, "{facts:?}");
    }

    #[test]
    fn import_with_invalid_records_makes_no_replica_unready() {
        for (script, facts) in scaled(Noise::Import, Twist::Autoscale, 600) {
            assert!(!facts.has_halted, "{script:?}\n{facts:?}");
        }
    }

    #[test]
    fn limit_of_letters_in_a_row_holds_through_trials() {
        for (script, facts) in scaled(Noise::Garbage, Twist::Nothing, 1_200) {
            assert!(facts.streak_max <= 10 && facts.verdict_count == 0, "{script:?}\n{facts:?}");
        }
    }
}

/// Each of these scenarios depends on one or two of the gate's rules.
mod rules {
    use super::*;

    /// Two replicas with `share` partitions each.
    fn plain(release: Release, noise: Noise, share: u32, records_per_minute: u64) -> Vec<Run> {
        play(&[release], 40, |script, rollout| {
            *script = Script { twist: Twist::Nothing, member_count: 2, share, ..*script };
            *rollout = Rollout { noise, records_per_minute, ..*rollout };
        })
    }

    fn has(facts: &Facts, is_wanted: impl Fn(&Finding) -> bool) -> bool {
        facts.findings.iter().any(|(.., finding)| is_wanted(finding))
    }

    #[test]
    fn past_of_a_partition_excuses_its_tenant() {
        let runs = play(&[Release::Good], 40, |_, rollout| rollout.noise = Noise::Tenant);
        at_most(50, "drained", &runs, |facts| facts.blames_innocent);
    }

    #[test]
    fn burst_of_rejections_drains_nobody() {
        let runs = play(&[Release::Good], 40, |script, rollout| {
            *script = Script { twist: Twist::Nothing, member_count: 2, share: 3, ..*script };
            // With this phase, the first burst comes 20 s after the deployment, so the past has none.
            let seed = rollout.seed / 240_000 * 240_000 + 40_000;
            *rollout = Rollout { noise: Noise::Bursts, records_per_minute: 600, seed, ..*rollout };
        });
        at_most(50, "drained", &runs, |facts| facts.blames_innocent);
    }

    #[test]
    fn standby_gets_a_partition_and_halts_at_its_one_hanging_call() {
        let runs = plain(Release::Hangs, Noise::Calm, 1, 600);
        at_most(100, "stopped an old pod", &runs, |facts| facts.old_stopped_count > 0);

        let is_early_cut =
            |(at_ms, _, one): &(u64, _, Finding)| *one == Finding::Hung && *at_ms < 600_000;
        at_most(100, "waited for a second deadline", &runs, |facts| {
            !facts.findings.iter().any(is_early_cut)
        });
    }

    #[test]
    fn quiet_retest_does_not_end_a_halt() {
        let runs = plain(Release::Defers, Noise::Calm, 3, 60);
        at_most(50, "ready after a verdict", &runs, |facts| facts.ready_again_count > 0);
    }

    #[test]
    fn failure_at_a_record_that_settled_members_reject_halts() {
        let runs = play(&[Release::FailsAtInvalid], 40, |script, rollout| {
            *script = Script { twist: Twist::Nothing, member_count: 2, share: 3, ..*script };
            *rollout = Rollout { noise: Noise::Calm, affected: 100, ..*rollout };
        });
        at_most(0, "stopped an old pod", &runs, |facts| facts.old_stopped_count > 0);
        at_most(0, "late rollbacks", &runs, |facts| facts.is_remedy_late);
    }

    #[test]
    fn fix_that_rejects_completes() {
        let runs = plain(Release::FixesByRejecting, Noise::Calm, 3, 600);
        at_most(5, "late", &runs, |facts| facts.is_late);
    }

    #[test]
    fn hung_member_loses_its_partitions_before_the_deadline_of_its_calls() {
        let runs = plain(Release::Hangs, Noise::Calm, 3, 6_000);
        at_most(0, "waited", &runs, |facts| !has(facts, |one| *one == Finding::Hung));
    }

    #[test]
    fn long_calls_are_not_cut() {
        for noise in [Noise::HeavyTail, Noise::LongCalls] {
            let runs = plain(Release::Good, noise, 12, 600);
            at_most(50, "cut", &runs, |facts| has(facts, |one| *one == Finding::Hung));
        }
    }

    #[test]
    fn calls_that_are_always_long_delay_no_rollout() {
        let runs = play(&[Release::Good], 40, |_, rollout| rollout.noise = Noise::LongCalls);
        at_most(50, "late", &runs, |facts| facts.is_late);
    }

    #[test]
    fn end_of_an_outage_is_no_success_of_a_witness() {
        let is_lost = |one: &Finding| matches!(one, Finding::TrialEnded(_, Outcome::Succeeded));
        let runs = plain(Release::Good, Noise::Outages, 2, 600);
        at_most(100, "lost a trial", &runs, |facts| has(facts, is_lost));
    }
}

/// Members that run one call at a time.
mod turns {
    use super::*;

    fn taking_turns(script: &mut Script, _: &mut Rollout) {
        script.takes_turns = true;
    }

    fn is_cut(facts: &Facts) -> bool {
        facts.findings.iter().any(|(.., finding)| *finding == Finding::Hung)
    }

    #[test]
    fn failing_and_hanging_releases_halt() {
        let runs = play(&[Release::Fails, Release::Hangs], 200, taking_turns);
        at_most(50, "completed", &runs, |facts| !facts.is_late);
        at_most(5, "late rollbacks", &runs, |facts| facts.is_remedy_late);
    }

    #[test]
    fn rejecting_and_deferring_releases_halt() {
        let runs = play(&[Release::Rejects, Release::Defers], 200, taking_turns);
        at_most(100, "completed", &runs, |facts| !facts.is_late);
    }

    #[test]
    fn hanging_release_is_drained_during_its_first_call() {
        let runs = play(&[Release::Hangs], 40, |script, rollout| {
            *script =
                Script { twist: Twist::Nothing, member_count: 2, takes_turns: true, ..*script };
            *rollout = Rollout { noise: Noise::Calm, affected: 1_000, ..*rollout };
        });

        // The first pod starts after 165 s.
        let is_early = |(at_ms, _, one): &(u64, _, Finding)| {
            matches!(one, Finding::Drained(_)) && *at_ms < 240_000
        };
        at_most(50, "not drained", &runs, |facts| !facts.findings.iter().any(is_early));
        at_most(50, "stopped an old pod", &runs, |facts| facts.old_stopped_count > 0);
    }

    #[test]
    fn good_releases_and_fixes_complete() {
        let runs = play(&[Release::Good, Release::FixesHang], 200, taking_turns);
        at_most(10, "late", &runs, |facts| facts.is_late);
    }

    #[test]
    fn long_calls_are_not_cut() {
        let runs = play(&[Release::Good], 40, |script, rollout| {
            script.takes_turns = true;
            rollout.noise = Noise::HeavyTail;
        });
        at_most(0, "cut", &runs, is_cut);
        at_most(50, "late", &runs, |facts| facts.is_late);
    }
}
