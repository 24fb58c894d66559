//! Starts a program, and queries it through a loopback connection.
//!
//! Each request and each response is one line.
//!
//! | Request | Response |
//! |---|---|
//! | A [`Job`] as JSON | Empty, once the program has started |
//! | `usage` | The records given to handlers, the CPU time in ns, and the JIT compiler's part of that |
//! | `delays` | The µs from the producer to the handler, for each record since the last such request |
//! | `stop` | Empty, once a JVM can take another job. Other programs are killed instead |
//!
//! In the scenario `keys`, those others stop their service at `SIGTERM`, and continue to respond.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenure_harness::process::{Process, beside_this};
use tenure_harness::servers::python::Package;

use super::case::{Language, Program, Setup};
use super::keys::CONNECTIONS_MAX;
use crate::BenchError;
use crate::languages::{BOOT_3, BOOT_4, ROOT, java};

/// The environment variable with the address to which a program connects.
pub(super) const HARNESS: &str = "BENCH_HARNESS";

const RESPONSE_MAX: Duration = Duration::from_secs(120);
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(5);
const REQUIREMENTS: &str = "tests/python/bench/requirements.txt";

#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) language: Language,
    pub(super) program: Program,
    #[serde(flatten)]
    pub(super) setup: Setup,
    pub(super) loops: u16,
    /// The types of order that have a handler; empty if one handler takes all.
    pub(super) types: Vec<String>,
    /// What a call of the scenario `keys` executes.
    pub(super) statements: Vec<String>,
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) bootstrap: String,
    pub(super) coordinators: String,
    /// Empty without a database.
    pub(super) database_url: String,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) calls: f64,
    /// Without the JIT compiler.
    pub(super) cpu_s: f64,
    pub(super) compiler_s: f64,
}

/// A child process, which is killed on drop.
pub(super) struct Worker {
    pub(super) process: Process,
    /// Until then, the program takes any request for a job.
    pub(super) has_job: bool,
    connection: BufReader<TcpStream>,
}

impl Worker {
    pub(super) fn spawn(job: &Job) -> Result<Self, BenchError> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let mut command = command(job)?;
        command.env(HARNESS, listener.local_addr()?.to_string());
        let mut process = Process::spawn("worker", &mut command);

        let started = Instant::now();
        let stream = loop {
            if let Ok((stream, _)) = listener.accept() {
                break stream;
            }
            if process.wait(CONNECT_POLL_INTERVAL).is_some() || started.elapsed() > RESPONSE_MAX {
                return Err(format!("the worker did not connect:\n{}", process.tail()).into());
            }
        };

        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(RESPONSE_MAX))?;
        Ok(Self { process, has_job: false, connection: BufReader::new(stream) })
    }

    pub(super) fn start(&mut self, job: &Job) -> Result<(), BenchError> {
        self.has_job = true;
        self.request(&serde_json::to_string(job)?).map(drop)
    }

    pub(super) fn usage(&mut self) -> Result<Usage, BenchError> {
        let [calls, cpu_ns, compiler_ns] = self.request("usage")?[..] else {
            return Err("the worker did not report three numbers".into());
        };
        Ok(Usage { calls, cpu_s: (cpu_ns - compiler_ns) / 1e9, compiler_s: compiler_ns / 1e9 })
    }

    pub(super) fn delays_us(&mut self) -> Result<Vec<f64>, BenchError> {
        self.request("delays")
    }

    pub(super) fn stop(&mut self) -> Result<(), BenchError> {
        self.request("stop").map(drop)
    }

    fn request(&mut self, request: &str) -> Result<Vec<f64>, BenchError> {
        self.connection.get_mut().write_all(format!("{request}\n").as_bytes())?;

        let mut response = String::new();
        if self.connection.read_line(&mut response)? == 0 {
            return Err("the worker has ended".into());
        }
        Ok(response.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    }
}

fn command(job: &Job) -> Result<Command, BenchError> {
    let mut command = match job.language {
        Language::Rust => {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg("loops");
            command
        }
        Language::Python => python()?,
        Language::Java | Language::Spring => {
            // parallel-consumer needs a class that the Kafka client of Spring Boot 4 lacks.
            let module = if job.program == Program::ParallelConsumer { BOOT_3 } else { BOOT_4 };

            // The CPU time of a compiler thread that ends could not be subtracted.
            java(module, "tenure.spring.LoopsWorker", &["-XX:-UseDynamicNumberOfCompilerThreads"])?
        }
    };
    command.env_remove("TENURE_ONE_AT_A_TIME").env_remove("DATABASE_URL");

    // A JVM runs several jobs, so it takes their settings from the JSON.
    if !job.language.is_jvm() {
        command
            .env("KAFKA_BOOTSTRAP", &job.bootstrap)
            .env("TENURE_COORDINATORS", &job.coordinators);
        command.envs(job.setup.driver.map(|_| ("DATABASE_URL", &job.database_url)));
        command.envs(job.setup.is_parallel.then_some(("TENURE_ONE_AT_A_TIME", "off")));
        command
            .envs(job.setup.keys.map(|_| ("TENURE_CONNECTIONS_MAX", CONNECTIONS_MAX.to_string())));
    }
    Ok(command)
}

/// The package of the working tree, or the interpreter that `TENURE_BENCH_PYTHON` names.
fn python() -> Result<Command, BenchError> {
    let mut command = match std::env::var_os("TENURE_BENCH_PYTHON") {
        Some(python) => Command::new(python),
        None => python_with_peers()?,
    };
    command.arg("tests/python/bench/loops").current_dir(ROOT);
    Ok(command)
}

fn python_with_peers() -> Result<Command, BenchError> {
    let package = Package::shared()?;
    let peers = beside_this("python/bench-peers");
    if !peers.join("faststream").exists() {
        let mut pip = package.python();
        pip.args(["-m", "pip", "install", "--quiet", "--requirement", REQUIREMENTS, "--target"]);
        let output = pip.arg(&peers).current_dir(ROOT).output()?;
        if !output.status.success() {
            return Err(format!("pip: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
    }

    let mut command = package.python();
    let own = command.get_envs().find(|(name, _)| *name == "PYTHONPATH").and_then(|(_, path)| path);
    let paths = std::env::join_paths(own.into_iter().chain([peers.as_os_str()]))?;
    command.env("PYTHONPATH", paths);
    Ok(command)
}
