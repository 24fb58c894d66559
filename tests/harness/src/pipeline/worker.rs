//! A process that runs scripts.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use super::{LONG_LEASE, Pipeline, TIMEOUT, eventually, get};
use crate::process::Process;
use crate::servers::free_port;

/// A member of a pipeline's group. Its output is printed if the test fails.
#[derive(Debug)]
pub struct Worker {
    /// The process.
    pub process: Process,
    /// Has a file for each closed gate.
    gates: TempDir,
    /// Where it serves its probes.
    address: String,
}

impl Pipeline {
    /// Starts a program that runs [`Script`](super::Script)s, and waits until it is ready.
    ///
    /// The program reads `GROUP`, `TOPICS` and `GATES`. `overrides` adds or replaces variables.
    #[must_use]
    pub fn start_worker(&self, program: Command, overrides: &[(&str, &str)]) -> Worker {
        self.start_gated_worker(program, overrides, &[])
    }

    /// As [`Pipeline::start_worker`], with gates that are closed before the first record is read.
    #[must_use]
    pub fn start_gated_worker(
        &self,
        program: Command,
        overrides: &[(&str, &str)],
        closed: &[&str],
    ) -> Worker {
        let address = format!("127.0.0.1:{}", free_port());
        let overrides = [overrides, &[("TENURE_HTTP_LISTEN", &address)]].concat();
        let mut worker = self.spawn(program, &overrides, closed);
        worker.address.clone_from(&address);

        let is_ready = || {
            assert_eq!(worker.process.wait(std::time::Duration::ZERO), None, "the worker exited");
            get(&address, "/ready")
        };
        eventually(is_ready, |response| response.contains(" 200 "));
        worker
    }

    /// Runs such a program to its end, which must be a success, and returns the line that contains `text`.
    #[must_use]
    pub fn run_worker(&self, program: Command, overrides: &[(&str, &str)], text: &str) -> String {
        let mut worker = self.spawn(program, overrides, &[]);
        let line = worker.prints(text);
        worker.exits();
        line
    }

    fn spawn(&self, mut program: Command, overrides: &[(&str, &str)], closed: &[&str]) -> Worker {
        // The auditor requires a lag of the last 15 s, and heartbeats carry it.
        if let Some(auditor) = self.auditor.as_ref().filter(|_| overrides.contains(&LONG_LEASE)) {
            auditor.stop();
        }

        let gates = TempDir::new().expect("a temporary directory");
        for name in closed {
            fs::write(gates.path().join(name), "").expect("the directory is writable");
        }

        if let Some(letters) = &self.letters {
            program.env("TENURE_DEAD_LETTER_TOPIC", &letters.topic);
        }
        program.env("GROUP", &self.name).env("TOPICS", self.topics.join(","));
        program.env("GATES", gates.path()).envs(self.variables()).envs(overrides.iter().copied());
        Worker { process: Process::spawn("worker", &mut program), gates, address: String::new() }
    }
}

impl Worker {
    /// The whole response of a probe, such as `/ready`.
    #[must_use]
    pub fn get(&self, path: &str) -> String {
        get(&self.address, path)
    }

    /// Makes scripts wait at the gate `name`, in this process only.
    pub fn close_gate(&self, name: &str) {
        fs::write(self.gates.path().join(name), "").expect("the directory is writable");
    }

    /// Lets the scripts at a closed gate continue.
    pub fn open_gate(&self, name: &str) {
        fs::remove_file(self.gates.path().join(name)).expect("the gate is closed");
    }

    /// Whether a script has arrived at the gate while it was closed.
    #[must_use]
    pub fn has_reached(&self, gate: &str) -> bool {
        self.process.lines().iter().any(|line| line.contains(&format!("waiting at {gate}.")))
    }

    /// Waits until a script has arrived at the closed gate.
    #[track_caller]
    pub fn reaches(&self, gate: &str) {
        self.prints(&format!("waiting at {gate}."));
    }

    /// Waits for the next line that contains `text`, and returns it.
    #[track_caller]
    pub fn prints(&self, text: &str) -> String {
        let line = self.process.wait_for_line(|line| line.contains(text), TIMEOUT).ok();
        line.unwrap_or_else(|| panic!("the worker did not print {text:?}"))
    }

    /// Sends SIGTERM and requires a clean exit.
    #[track_caller]
    pub fn stop(mut self) {
        self.process.terminate();
        self.exits();
    }

    #[track_caller]
    fn exits(&mut self) {
        let status = self.process.wait(TIMEOUT);
        assert!(status.is_some_and(|status| status.success()), "the worker ended with {status:?}");
    }
}

impl Drop for Worker {
    #[allow(clippy::print_stderr, reason = "the test runner captures it")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("worker {} printed:\n{}", self.process.pid(), self.process.tail());
            return;
        }

        // A service outlives the panic of a task, and may only become slower.
        let panic = self.process.lines().into_iter().find(|line| line.contains("panicked at"));
        assert_eq!(panic, None);
    }
}
