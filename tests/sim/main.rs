//! Seeds of the simulator: both ends of the protocol in a virtual world with faults.

mod controls;
mod health;
mod incidents;
mod rollouts;
mod wire;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use tenure_harness::figures::tell;
use tenure_harness::tier;
use tenure_sim::inputs::Inputs;
use tenure_sim::matrix::{Matrix, UNREACHABLE};
use tenure_sim::{self as sim, Plan, Report};

/// Seeds of a full run.
const SEEDS_FULL: usize = 2_000;

/// From this many seeds on the machines must have been told everything that production can tell them.
const SEEDS_FOR_INPUTS: u64 = 40;

/// In so many runs, each kind of fault meets each common refusal.
const SEEDS_FOR_MATRIX: u64 = 200;

/// The only input that comes where members prepare for partitions, and nowhere else.
const PREPARED: &str = "session: prepared";

/// Least that one run must be worth.
const SIMULATED_MS_LEAST: u64 = 60_000;
const MEMBERS_LEAST: usize = 3;
const FAULTS_LEAST: usize = 5;
const HANDOFFS_LEAST: usize = 1;

fn check(plan: Plan, report: &Report) -> Result<(), String> {
    let again = || format!("seed {}: play it again with\n  {}", plan.seed, sim::replay(plan));
    if let Some(violation) = &report.violation {
        return Err(format!("{violation}\n{}", again()));
    }
    let is_worth_it = report.simulated_ms >= SIMULATED_MS_LEAST
        && report.member_count >= MEMBERS_LEAST
        && report.fault_count >= FAULTS_LEAST
        && report.handoff_count >= HANDOFFS_LEAST;
    if is_worth_it { Ok(()) } else { Err(format!("too little happened: {report:?}\n{}", again())) }
}

/// What many runs have come to.
#[derive(Default)]
struct Totals {
    matrix: Matrix,
    inputs: Inputs,
    prepared_count: usize,
    broken: Vec<String>,
}

/// Plays seeds on all processors.
fn play(first: u64, count: u64, is_warm: bool) -> Totals {
    tell(format_args!("{count} seeds from {first}, warm: {is_warm}\n"));
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let position = next.fetch_add(1, Ordering::Relaxed);
                    if position >= count {
                        break;
                    }
                    let seed = first.wrapping_add(position);
                    let plan = Plan { seed, is_warm, ..Plan::default() };
                    let report = sim::run(plan);
                    let checked = check(plan, &report);
                    let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                    totals.matrix.add(&report.matrix);
                    totals.inputs.add(&report.inputs);
                    totals.prepared_count += report.prepared_count;
                    totals.broken.extend(checked.err());
                }
            });
        }
    });
    totals.into_inner().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn no_seed_breaks_a_property() {
    let count = tier::seed_count(SEEDS_FULL) as u64;
    let Totals { matrix, inputs, broken, .. } = play(tier::seed(), count, false);
    let reasons =
        UNREACHABLE.iter().map(|(cell, reason)| format!("not to be reached: {cell}: {reason}\n"));
    tell(format_args!("{matrix}\n{}", reasons.collect::<String>()));
    assert!(broken.is_empty(), "{} seeds are broken:\n{}", broken.len(), broken.join("\n"));
    if count >= SEEDS_FOR_MATRIX {
        assert_eq!(matrix.empty(), [], "a kind of fault has not met a common refusal");
    }
    if count >= SEEDS_FULL as u64 {
        assert!(matrix.unmet().is_empty(), "no fault has met {:?}", matrix.unmet());
    }
    let mut missing = inputs.missing();
    missing.retain(|name| *name != PREPARED);
    println!("inputs that no run has sent: {missing:?}");
    assert!(count < SEEDS_FOR_INPUTS || missing.is_empty(), "no run has sent {missing:?}");
}

#[test]
fn no_seed_breaks_a_property_where_members_prepare() {
    let count = tier::seed_count(SEEDS_FULL / 4) as u64;
    let Totals { inputs, prepared_count: prepared, broken, .. } = play(tier::seed(), count, true);
    assert!(broken.is_empty(), "{} seeds are broken:\n{}", broken.len(), broken.join("\n"));
    tell(format_args!("{count} warm seeds: {prepared} preparations came to their end\n"));
    assert!(prepared as u64 >= count, "hardly anything was prepared: {prepared} in {count} runs");
    assert!(!inputs.missing().contains(&PREPARED));
}

#[test]
fn no_seed_breaks_a_property_where_members_continue() {
    for position in 0..tier::seed_count(SEEDS_FULL / 8) as u64 {
        let seed = tier::seed().wrapping_add(position);
        let plan = Plan { seed, continues: true, ..Plan::default() };
        assert_eq!(sim::run(plan).violation, None, "{}", sim::replay(plan));
    }
}

/// A control is evidence only for runs that are also played with all protections.
#[test]
fn no_seed_breaks_a_property_under_the_focus_of_a_control() {
    for (_, kind) in controls::FOCUSES {
        for position in 0..tier::seed_count(SEEDS_FULL / 10) as u64 {
            let seed = tier::seed().wrapping_add(position);
            let plan = Plan { seed, focus: Some(kind), ..Plan::default() };
            assert_eq!(sim::run(plan).violation, None, "{}", sim::replay(plan));
        }
    }
}

#[test]
fn continuing_members_outlast_an_outage_and_obey_a_pause() {
    let mut continued = 0;
    for position in 0..tier::seed_count(SEEDS_FULL / 40) as u64 {
        let seed = tier::seed().wrapping_add(position);
        let plan = Plan { seed, has_outage: true, ..Plan::default() };
        let report = sim::run(plan);
        assert_eq!(report.violation, None, "{}", sim::replay(plan));
        continued += report.fault_count;
    }
    assert!(continued > 0, "no grant continued");
}

#[test]
fn member_that_crashes_in_a_loop_stalls_no_partition() {
    let mut loops = 0;
    for position in 0..tier::seed_count(SEEDS_FULL / 10) as u64 {
        let plan = Plan {
            seed: tier::seed().wrapping_add(position),
            is_crash_loop: true,
            ..Plan::default()
        };
        let report = sim::run(plan);
        assert_eq!(report.violation, None, "{}", sim::replay(plan));
        loops += usize::from(report.fault_count >= 2);
    }
    assert!(loops > 0, "no member crashed twice");
}

#[test]
fn record_that_crashes_the_only_member_is_isolated() {
    for position in 0..tier::seed_count(SEEDS_FULL / 10).div_ceil(10) as u64 {
        let seed = tier::seed().wrapping_add(position);
        let plan = Plan { seed, has_crashing_record: true, ..Plan::default() };
        assert_eq!(sim::run(plan).violation, None, "{}", sim::replay(plan));
    }
}

#[test]
fn same_seed_plays_the_same() {
    let first = tier::seed();
    println!("seeds from {first} (TENURE_SEED)");
    let trace = |seed| {
        let report = sim::run(Plan { seed, ..Plan::default() });
        (report.trace, report.event_count, report.matrix)
    };
    for seed in first..first.saturating_add(3) {
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
    }
    assert_ne!(trace(first), trace(first.wrapping_add(1)), "seeds {first} and the next");
}
