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
use crate::table::{Table, middle, with_range};
use crate::usage::Load;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "everyday",
    about: "the longest gap of a partition in a deployment, a kill, a suspension and a coordinator outage",
    run,
};

const MEMBERS: usize = 3;
const PARTITIONS: u16 = 12;
const RECORDS_PER_S: u32 = 120;
const ROUNDS: u32 = 3;
const OUTAGE: Duration = Duration::from_secs(30);
const UNDISTURBED: Duration = Duration::from_secs(10);

/// Time after an event in which its late effects would show.
const AFTERMATH: Duration = Duration::from_secs(2);

/// On a saturated machine, a pause is mostly the wait for a processor.
const IDLE_BOUND: (&str, Bound) = ("idle_share", Bound::AtLeast(0.5));

/// For each service that does not wait for its lease.
const BOUNDS: &[(&str, Bound)] = &[
    IDLE_BOUND,
    ("deploy_extra_ms", Bound::AtMost(100.0)),
    ("deploy_to_tuned_ratio", Bound::AtMost(0.5)),
    ("kill_gap_ms", Bound::AtMost(600.0)),
    ("suspend_gap_ms", Bound::AtMost(4_000.0)),
    ("outage_extra_ms", Bound::AtMost(300.0)),
];

const HEADINGS: &[&str] = &[
    "Program",
    "No event, ms",
    "Rolling deployment, ms",
    "A process is killed, ms",
    "A process is suspended, ms",
    "No coordinator, ms",
    "Stored twice",
    "Idle share",
];

type Figures = Vec<(&'static str, f64)>;

/// The load and the durations of one program's turn.
#[derive(Clone, Copy)]
struct Turn {
    program: Program,
    records_per_s: u32,
    warm_up: Duration,
    outage: Duration,
}

#[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(program) = std::env::var(workers::PROGRAM) {
        workers::run(serde_json::from_str(&program)?)?;
        std::process::exit(0);
    }

    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let records_per_s = options.records_per_s.unwrap_or(RECORDS_PER_S);
    let outage = options.length(OUTAGE);
    let mut servers = Servers::start(options.is_small)?;

    let mut measured = Measured::default();
    nodes::note(&mut measured, &servers.cluster);
    measured.setup("members", MEMBERS);
    measured.setup("partitions", PARTITIONS);
    measured.setup("records_per_s", records_per_s);
    measured.setup("outage_s", outage.as_secs_f64());
    measured.setup("rounds", rounds);

    let programs = selected(&options.programs);
    let mut samples = Vec::from_iter(programs.into_iter().map(|one| (one, Rounds::default())));
    for _ in 0..rounds {
        for (program, samples) in &mut samples {
            let usual = if options.is_small { AFTERMATH } else { program.warm_up() };
            let warm_up = options.warm_up.unwrap_or(usual);
            let turn = Turn { program: *program, records_per_s, warm_up, outage };

            let figures = measure(&mut servers, turn)?;
            eprintln!("{}: {figures:.2?}", name_of(program));
            for (figure, value) in figures {
                samples.add(figure, value);
            }
        }
        add_ratios(&mut samples);
    }

    let mut table = Table::new(HEADINGS);
    for (program, samples) in &samples {
        let bounds = if options.is_small { &[] } else { bounds_of(*program) };
        measured.rounds(&name_of(program), samples, bounds);
        table.add(cells(*program, samples));
    }

    measured.table = Some(table);
    Ok(measured)
}

/// Takes a new group through all events. The deployment comes last, so that the others meet warm processes.
fn measure(servers: &mut Servers, turn: Turn) -> Result<Figures, BenchError> {
    let mut group = Group::start(servers, turn.program, turn.records_per_s)?;
    for _ in 0..MEMBERS {
        group.add_member(servers)?;
    }
    group.catch_up()?;
    sleep(turn.warm_up);

    let load = Load::start()?;
    let undisturbed = group.gap_ms(|_| {
        sleep(UNDISTURBED);
        Ok(())
    })?;
    let mut figures =
        vec![("undisturbed_gap_ms", undisturbed), ("idle_share", 1.0 - load.busy_share()?)];

    if turn.program.is_service() {
        let gap = group.gap_ms(|_| servers.interrupt_cluster(turn.outage))?;
        figures.extend([("outage_gap_ms", gap), ("outage_extra_ms", gap - undisturbed)]);
    }

    figures.push(("suspend_gap_ms", group.gap_ms(Group::suspend_youngest)?));
    group.wait_for_youngest()?;
    sleep(AFTERMATH);

    figures.push(("kill_gap_ms", group.gap_ms(Group::kill_oldest)?));
    group.add_member(servers)?;
    sleep(AFTERMATH);

    let deploy = group.gap_ms(|group| {
        (0..MEMBERS).try_for_each(|_| {
            group.add_member(servers)?;
            group.stop_oldest()
        })
    })?;
    figures.extend([("deploy_gap_ms", deploy), ("deploy_extra_ms", deploy - undisturbed)]);

    figures.push(("repeated_records", group.finish()?));
    Ok(figures)
}

/// Compares the deployments of the last round with that of the better tuned group.
fn add_ratios(samples: &mut [(Program, Rounds)]) {
    let tuned = samples.iter().filter(|(program, _)| program.is_fenced() && !program.is_service());
    let gaps = tuned.map(|(_, rounds)| rounds.last("deploy_gap_ms"));
    let Some(shortest) = gaps.reduce(f64::min) else { return };

    for (_, rounds) in samples.iter_mut().filter(|(program, _)| program.is_service()) {
        rounds.add("deploy_to_tuned_ratio", rounds.last("deploy_gap_ms") / shortest);
    }
}

const fn bounds_of(program: Program) -> &'static [(&'static str, Bound)] {
    if program.is_service() && !program.waits_for_its_lease() { BOUNDS } else { &[IDLE_BOUND] }
}

fn cells(program: Program, rounds: &Rounds) -> Vec<String> {
    let events = ["undisturbed", "deploy", "kill", "suspend", "outage"];

    let mut cells = vec![format!("`{}`", name_of(&program).replace('_', "-"))];
    cells.extend(events.map(|event| with_range(rounds, &format!("{event}_gap_ms"))));
    cells.extend(["repeated_records", "idle_share"].map(|figure| middle(rounds, figure)));
    cells
}
