//! Plays seeds of the simulator: many with a summary, or one with every step printed.

#![allow(clippy::print_stdout, reason = "a program for people")]

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use tenure_sim::control::Protection;
use tenure_sim::faults::Kind;
use tenure_sim::matrix::Matrix;
use tenure_sim::{self as sim, Plan};

#[derive(Parser)]
struct Options {
    /// How many seeds to play.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Plays this one and prints every step.
    #[arg(long)]
    seed: Option<u64>,
    /// Takes a protection away, by its name.
    #[arg(long, value_parser = protection)]
    without: Option<Protection>,
    /// Members prepare for partitions before they get them.
    #[arg(long)]
    warm: bool,
    /// The only fault is a member that crashes at its first write and is restarted.
    #[arg(long)]
    crash_loop: bool,
    /// The only fault is a record that crashes the group's only member.
    #[arg(long)]
    crashing_record: bool,
    /// Most members continue without the coordinators.
    #[arg(long)]
    continues: bool,
    /// The only faults are an outage of all nodes, and then a pause while a continuing member is cut off.
    #[arg(long)]
    outage: bool,
    /// Most faults are of this kind.
    #[arg(long, value_parser = kind)]
    focus: Option<Kind>,
}

fn kind(name: &str) -> Result<Kind, String> {
    let names = Vec::from_iter(Kind::ALL.iter().map(|kind| kind.as_str())).join(", ");
    let found = Kind::ALL.iter().find(|kind| kind.as_str() == name);
    found.copied().ok_or_else(|| format!("unknown fault {name}; use one of {names}"))
}

fn protection(name: &str) -> Result<Protection, String> {
    let names: Vec<&str> = Protection::ALL.iter().map(|one| one.as_str()).collect();
    let found = Protection::ALL.iter().find(|one| one.as_str() == name);
    found.copied().ok_or_else(|| format!("there is no {name}: give one of {}", names.join(", ")))
}

fn main() -> ExitCode {
    let Options {
        seeds,
        first,
        seed,
        without,
        warm,
        crash_loop,
        crashing_record,
        continues,
        outage,
        focus,
    } = Options::parse();
    let plan = Plan {
        without,
        is_warm: warm,
        is_crash_loop: crash_loop,
        has_crashing_record: crashing_record,
        continues,
        has_outage: outage,
        focus,
        ..Plan::default()
    };
    if let Some(seed) = seed {
        let report = sim::run(Plan { seed, prints: true, ..plan });
        println!("{:?} trace {:016x}", report.violation, report.trace);
        return if report.violation.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let started = Instant::now();
    let mut matrix = Matrix::default();
    let (mut entries, mut events, mut handoffs, mut faults, mut broken) = (0, 0, 0, 0, 0_u64);
    let mut fewest = (usize::MAX, usize::MAX);
    for seed in first..first + seeds {
        let plan = Plan { seed, ..plan };
        let report = sim::run(plan);
        if let Some(violation) = &report.violation {
            broken += 1;
            println!("seed {seed}: {violation}\n  {}", sim::replay(plan));
        } else {
            fewest.0 = fewest.0.min(report.handoff_count);
            fewest.1 = fewest.1.min(report.fault_count);
        }
        matrix.add(&report.matrix);
        entries += report.entry_count;
        events += report.event_count;
        handoffs += report.handoff_count;
        faults += report.fault_count;
    }
    let took = started.elapsed();
    println!("{matrix}");
    println!(
        "{seeds} seeds from {first}, {broken} broken; {faults} faults (fewest {}), {handoffs} handoffs (fewest {}), {entries} entries, {events} events in {took:.1?}: {:.1} seeds/s",
        fewest.1,
        fewest.0,
        seeds as f64 / took.as_secs_f64(),
    );
    if broken == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
