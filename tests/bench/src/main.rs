//! Runs one bench scenario.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a bench prints")]

use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use tenure_bench::{self as bench, Language, Options, Peer, Program, SCENARIOS, Scenario};

/// That of `tenure`: what is measured in this process is what a node would do.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measures one scenario on real parts.
#[derive(Debug, Parser)]
#[command(
    name = "bench",
    after_help = "Exit codes: 0 measured, all bounds hold; 1 not measured, or a bound was missed; 2 wrong usage."
)]
struct Args {
    /// Which one; `list` names them all.
    scenario: String,
    /// Ends with one line of JSON.
    #[arg(long)]
    json: bool,
    /// Rounds instead of the scenario's own number.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    /// Measures for so many seconds instead of the scenario's own length.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    seconds: Option<u32>,
    /// Little of everything: whether it works, not how fast it is.
    #[arg(long)]
    small: bool,
    /// Compares commits and heartbeats over mutual TLS with those in plain text, in turns; with `commits`.
    #[arg(long, conflicts_with = "beside")]
    tls: bool,
    /// Fetches and starts a peer, etcd or kafka, and gives it the same load in the same run.
    #[arg(long, value_name = "PEER")]
    beside: Option<Peer>,
    /// Gives every row this partition count; with `loops` or `keys`.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    partitions: Option<u16>,
    /// Measures only these languages; with `loops` or `keys`.
    #[arg(long, value_delimiter = ',')]
    language: Vec<Language>,
    /// Measures only the rows whose names begin with one of these; with `loops` or `keys`.
    #[arg(long, value_delimiter = ',')]
    row: Vec<String>,
    /// Measures only the rows that have a bound; with `loops` or `keys`.
    #[arg(long)]
    bounded: bool,
    /// Generates the records from this seed instead of a fresh one; with `loops` or `keys`.
    #[arg(long)]
    seed: Option<u32>,
    /// Lets each program run so long before it is measured; with `loops`, `keys` or `everyday`.
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u8>,
    /// Measures only these programs; with `everyday`.
    #[arg(long, value_delimiter = ',')]
    program: Vec<Program>,
    /// Produces at this rate; with `everyday`.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    records_per_s: Option<u32>,
}

impl Args {
    /// Describes an option that the scenario would ignore.
    fn misplaced_option(&self) -> Option<String> {
        let options = [
            ("--partitions", self.partitions.is_some(), vec!["loops", "keys"]),
            ("--language", !self.language.is_empty(), vec!["loops", "keys"]),
            ("--row", !self.row.is_empty(), vec!["loops", "keys"]),
            ("--bounded", self.bounded, vec!["loops", "keys"]),
            ("--seed", self.seed.is_some(), vec!["loops", "keys"]),
            ("--warm-up", self.warm_up.is_some(), vec!["loops", "keys", "everyday"]),
            ("--program", !self.program.is_empty(), vec!["everyday"]),
            ("--records-per-s", self.records_per_s.is_some(), vec!["everyday"]),
        ];

        for (option, is_set, scenarios) in options {
            if is_set && !scenarios.contains(&self.scenario.as_str()) {
                return Some(format!("{option} requires the scenario {}", scenarios.join(" or ")));
            }
        }
        None
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    if args.scenario == "list" {
        for Scenario { name, about, .. } in SCENARIOS {
            println!("{name:<20} {about}");
        }
        return ExitCode::SUCCESS;
    }
    let Some(scenario) = SCENARIOS.iter().find(|scenario| scenario.name == args.scenario) else {
        eprintln!("error: no scenario {:?}; `bench list` names them all", args.scenario);
        return ExitCode::from(2);
    };
    if args.tls && scenario.name != "commits" {
        eprintln!(
            "error: --tls goes with the scenario `commits`, which measures heartbeats too then"
        );
        return ExitCode::from(2);
    }
    if let Some(problem) = args.misplaced_option() {
        eprintln!("error: {problem}");
        return ExitCode::from(2);
    }
    if let Err(error) = build_the_program() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    let options = Options {
        rounds: args.rounds,
        seconds: args.seconds,
        beside: args.beside,
        tls: args.tls,
        partitions: args.partitions,
        languages: args.language,
        rows: args.row,
        is_only_bounded: args.bounded,
        seed: args.seed,
        warm_up: args.warm_up.map(|seconds| Duration::from_secs(seconds.into())),
        programs: args.program,
        records_per_s: args.records_per_s,
        is_small: args.small,
    };
    match (scenario.run)(&options) {
        Ok(measured) => {
            println!("{}", bench::text(scenario, &measured));
            if args.json {
                println!("{}", measured.json(scenario));
            }
            if measured.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Under `cargo run`: brings the program `tenure` beside this one up to date, in the same profile.
fn build_the_program() -> Result<(), String> {
    let Some(cargo) = std::env::var_os("CARGO") else { return Ok(()) };
    if std::env::var_os("TENURE_BIN").is_some() {
        return Ok(());
    }
    let mut build = Command::new(cargo);
    build.args(["build", "--quiet", "--locked", "--package", "tenure-cli"]);
    if let Some(folder) = std::env::var_os("CARGO_MANIFEST_DIR") {
        build.current_dir(folder);
    }
    if !cfg!(debug_assertions) {
        build.arg("--release");
    }
    match build.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("cargo build --package tenure-cli: {status}")),
        Err(error) => Err(format!("cargo: {error}")),
    }
}
