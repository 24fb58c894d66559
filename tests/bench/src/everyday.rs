//! How long a partition of a default service pauses in a deployment, after a kill or a suspension, and without coordinators.

mod group;
mod tuned;
mod workers;

use std::thread::sleep;
use std::time::Duration;

use self::group::{Group, Servers};
use self::workers::Program;
use super::{BenchError, Bound, Measured, Options, Scenario, median, nodes};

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

/// The figures that have a bound, for the worse of the two services.
const BOUNDS: [(&str, f64); 4] = [
    ("deploy_extra_ms", 100.0),
    ("kill_gap_ms", 600.0),
    ("suspend_gap_ms", 4_000.0),
    ("outage_extra_ms", 300.0),
];

type Figures = Vec<(&'static str, f64)>;

#[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(program) = std::env::var(workers::PROGRAM) {
        workers::run(&program)?;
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

    let mut services = Figures::new();
    for program in Program::ALL {
        let mut samples = Vec::new();
        for _ in 0..rounds {
            let figures = measure(&mut servers, program, outage)?;
            eprintln!("{}: {figures:.0?}", program.name());
            samples.push(figures);
        }

        for (at, (figure, _)) in samples[0].iter().enumerate() {
            let value = median(&Vec::from_iter(samples.iter().map(|figures| figures[at].1)));
            measured.metric(&format!("{}_{figure}", program.name()), value);
            if program.is_service() {
                services.push((figure, value));
            }
        }
    }

    for (name, most) in BOUNDS {
        let values = services.iter().filter(|(figure, _)| *figure == name);
        let worst = values.map(|(_, value)| *value).fold(f64::MIN, f64::max);
        if options.is_small {
            measured.metric(name, worst);
        } else {
            measured.bounded(name, worst, Bound::AtMost(most));
        }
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
