//! The Python package compared with other Python consumers. The measurement is in `tests/python/bench`.

mod rates;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use tenure_harness::cluster::Cluster;
use tenure_harness::servers::{Kafka, Postgres};

use self::rates::Rates;
use super::{BenchError, Bound, Measured, Options, Scenario, median};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "python",
    about: "rate, CPU and memory of a Python service, a plain consumer, FastStream and Quix Streams",
    run,
};

pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const PARTITIONS: u16 = 12;
const CPU: &str = "cpu_s_per_100k";
const MEMORY: &str = "peak_mib";

/// Each consumer with the names of its two metrics.
const CONSUMERS: [[&str; 3]; 4] = [
    ["tenure", "cpu_s_per_100k", "peak_mib"],
    ["plain", "plain_cpu_s_per_100k", "plain_peak_mib"],
    ["faststream", "faststream_cpu_s_per_100k", "faststream_peak_mib"],
    ["quix", "quix_cpu_s_per_100k", "quix_peak_mib"],
];

fn run(options: &Options) -> Result<Measured, BenchError> {
    let (bench, mut measured) = (Bench::start()?, Measured::default());
    if options.round_trip.is_zero() {
        costs(&bench, options, &mut measured)?;
    } else {
        Rates::new(&bench, options)?.shared(&mut measured)?;
    }
    Ok(measured)
}

/// The CPU and memory of consumers that copy batches.
fn costs(bench: &Bench, options: &Options, measured: &mut Measured) -> Result<(), BenchError> {
    let (record_count, round_count) = if options.is_small { (12_000, 1) } else { (300_000, 3) };
    let mut script = bench.script("measure.py", PARTITIONS);
    script.args([record_count, options.rounds.unwrap_or(round_count)].map(|n| n.to_string()));
    let result: Value = serde_json::from_slice(&output(&mut script)?)?;

    measured.setup("records", record_count);
    measured.setup("partitions", PARTITIONS);
    measured.setup(
        "sql",
        "COPY of 500 rows; Quix Streams' own sink sends multi-row INSERTs through psycopg2",
    );
    measured.setup("versions", result["versions"].clone());
    measured.setup("rounds", result["rounds"].clone());

    for [consumer, cpu, memory] in CONSUMERS {
        measured.metric(cpu, figure(&result, consumer, CPU)?);
        measured.metric(memory, figure(&result, consumer, MEMORY)?);
    }

    for (name, key, limit) in
        [("cpu_ratio_to_plain", CPU, 1.8), ("memory_ratio_to_plain", MEMORY, 1.5)]
    {
        let ratio = figure(&result, "tenure", key)? / figure(&result, "plain", key)?;
        if options.is_small {
            measured.metric(name, ratio);
        } else {
            measured.bounded(name, ratio, Bound::AtMost(limit));
        }
    }
    Ok(())
}

/// An interpreter with the packages, and the servers.
struct Bench {
    python: PathBuf,
    kafka: Kafka,
    postgres: Postgres,
    cluster: Cluster,
    _environment: TempDir,
}

impl Bench {
    /// `TENURE_BENCH_PYTHON` names an interpreter that has the packages already.
    fn start() -> Result<Self, BenchError> {
        let environment = tempfile::tempdir()?;
        let python = match std::env::var_os("TENURE_BENCH_PYTHON") {
            Some(python) => python.into(),
            None => install(environment.path())?,
        };

        let (kafka, postgres, cluster) = (Kafka::start()?, Postgres::start()?, Cluster::start(1));
        Ok(Self { python, kafka, postgres, cluster, _environment: environment })
    }

    /// The command that runs a script on a new topic.
    fn script(&self, name: &str, partition_count: u16) -> Command {
        let mut command = Command::new(&self.python);
        command
            .arg(format!("tests/python/bench/{name}"))
            .env("TOPIC", self.kafka.new_topic("orders", partition_count))
            .env("KAFKA_BOOTSTRAP", self.kafka.bootstrap())
            .env("DATABASE_URL", self.postgres.url())
            .env("TENURE_COORDINATORS", self.cluster.addresses().join(","));
        command
    }
}

/// Builds the release wheel, and installs it with the peers.
fn install(environment: &Path) -> Result<PathBuf, BenchError> {
    let packages =
        ["./consumer-sdk/python", "--requirement", "tests/python/bench/requirements.txt"];
    output(Command::new("python3").args(["-m", "venv"]).arg(environment))?;
    output(Command::new(environment.join("bin/pip")).arg("install").args(packages))?;
    Ok(environment.join("bin/python"))
}

pub(super) fn output(command: &mut Command) -> Result<Vec<u8>, BenchError> {
    let ended = command.current_dir(ROOT).stderr(Stdio::inherit()).output();
    match ended {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(format!("{command:?}: {}", output.status).into()),
        Err(error) => Err(format!("{command:?}: {error}").into()),
    }
}

/// The median of the rounds.
fn figure(result: &Value, consumer: &str, key: &str) -> Result<f64, BenchError> {
    let rounds = result["rounds"].as_array().ok_or("the script reported no rounds")?;
    let values: Option<Vec<_>> = rounds.iter().map(|round| round[consumer][key].as_f64()).collect();
    Ok(median(&values.ok_or_else(|| format!("the script reported no {key} of {consumer}"))?))
}
