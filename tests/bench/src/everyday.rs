//! How long a partition of a default service pauses in a deployment, after a kill or a suspension, and without coordinators.

mod group;
mod tuned;
mod workers;

use std::thread::sleep;
use std::time::Duration;

use self::group::{Group, Servers};
pub use self::workers::Program;
use super::{BenchError, Bound, Measured, Options, Scenario, name_of, nodes, selected};
use crate::stats::Rounds;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "everyday",
    about: "the longest gap of a partition in a deployment, a kill, a suspension and a coordinator outage",
    run,
};

const MEMBERS: usize = 3;
const PARTITIONS: u16 = 12;
const RECORDS_PER_S: u32 = 600;
const ROUNDS: u32 = 3;
const OUTAGE: Duration = Duration::from_secs(30);
const UNDISTURBED: Duration = Duration::from_secs(10);

/// Time after an event in which its late effects would show.
const AFTERMATH: Duration = Duration::from_secs(2);

/// For each service without a `before` step. One with a step waits for its lease.
const BOUNDS: &[(&str, Bound)] = &[
    ("deploy_extra_ms", Bound::AtMost(100.0)),
    ("kill_gap_ms", Bound::AtMost(600.0)),
    ("suspend_gap_ms", Bound::AtMost(4_000.0)),
    ("outage_extra_ms", Bound::AtMost(300.0)),
];

type Figures = Vec<(&'static str, f64)>;

#[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(program) = std::env::var(workers::PROGRAM) {
        workers::run(serde_json::from_str(&program)?)?;
        std::process::exit(0);
    }

    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let outage = options.length(OUTAGE);
    let mut servers = Servers::start(options.is_small)?;

    let mut measured = Measured::default();
    nodes::note(&mut measured, &servers.cluster);
    measured.setup("members", MEMBERS);
    measured.setup("partitions", PARTITIONS);
    measured.setup("records_per_s", RECORDS_PER_S);
    measured.setup("outage_s", outage.as_secs_f64());
    measured.setup("rounds", rounds);

    let programs = selected(&options.programs);
    let mut samples = vec![Rounds::default(); programs.len()];
    for _ in 0..rounds {
        for (program, samples) in programs.iter().zip(&mut samples) {
            let figures = measure(&mut servers, *program, outage)?;
            eprintln!("{}: {figures:.0?}", name_of(program));
            for (figure, value) in figures {
                samples.add(figure, value);
            }
        }
    }

    for (program, samples) in programs.iter().zip(&samples) {
        let is_bounded = program.is_service() && !program.has_step() && !options.is_small;
        measured.rounds(&name_of(program), samples, if is_bounded { BOUNDS } else { &[] });
    }
    Ok(measured)
}

/// Takes a new group through all events.
fn measure(
    servers: &mut Servers,
    program: Program,
    outage: Duration,
) -> Result<Figures, BenchError> {
    let mut group = Group::start(servers, program)?;
    for _ in 0..MEMBERS {
        group.add_member(servers)?;
    }
    group.catch_up()?;
    sleep(AFTERMATH);

    let undisturbed = group.gap_ms(|_| {
        sleep(UNDISTURBED);
        Ok(())
    })?;
    let deploy = group.gap_ms(|group| {
        (0..MEMBERS).try_for_each(|_| {
            group.add_member(servers)?;
            group.stop_oldest()
        })
    })?;
    let mut figures = vec![
        ("undisturbed_gap_ms", undisturbed),
        ("deploy_gap_ms", deploy),
        ("deploy_extra_ms", deploy - undisturbed),
    ];

    if program.is_service() {
        let gap = group.gap_ms(|_| servers.interrupt_cluster(outage))?;
        figures.extend([("outage_gap_ms", gap), ("outage_extra_ms", gap - undisturbed)]);
    }

    figures.push(("kill_gap_ms", group.gap_ms(Group::kill_oldest)?));
    group.add_member(servers)?;
    sleep(AFTERMATH);
    figures.push(("suspend_gap_ms", group.gap_ms(Group::suspend_oldest)?));
    figures.push(("repeated_records", group.finish()?));
    Ok(figures)
}
