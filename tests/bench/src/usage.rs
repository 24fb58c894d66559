//! What processes have used of the machine.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Instant;

use rustix::fs::{major, minor, stat};

use super::BenchError;

/// Unit of the times in /proc: the kernel's interface has hundredths of a second, whatever its own clock does.
const TICKS_PER_S: f64 = 100.0;

/// Processor time of the nodes and of this program, over a stretch of time.
pub(super) struct Meter {
    nodes: Vec<u32>,
    nodes_s: f64,
    own_s: f64,
    started: Instant,
}

/// What [`Meter::stop`] found, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Used {
    pub(super) wall_s: f64,
    pub(super) nodes_s: f64,
    /// Of this program, which is the client.
    pub(super) client_s: f64,
}

impl Meter {
    /// Starts now.
    ///
    /// # Errors
    ///
    /// When a process is gone.
    pub(super) fn start(nodes: Vec<u32>) -> Result<Self, BenchError> {
        let nodes_s = sum(&nodes)?;
        Ok(Self { nodes_s, own_s: cpu_s(std::process::id())?, nodes, started: Instant::now() })
    }

    /// Ends now.
    ///
    /// # Errors
    ///
    /// As of [`Meter::start`].
    pub(super) fn stop(&self) -> Result<Used, BenchError> {
        Ok(Used {
            wall_s: self.started.elapsed().as_secs_f64(),
            nodes_s: sum(&self.nodes)? - self.nodes_s,
            client_s: cpu_s(std::process::id())? - self.own_s,
        })
    }
}

impl Used {
    /// Microseconds of the nodes and of the client for each of `count` operations.
    pub(super) fn per_operation_us(self, count: u64) -> (f64, f64) {
        #[allow(clippy::cast_precision_loss, reason = "a bench counts far below 2^52")]
        let count = count.max(1) as f64;
        (self.nodes_s * 1e6 / count, self.client_s * 1e6 / count)
    }
}

fn sum(processes: &[u32]) -> Result<f64, BenchError> {
    processes.iter().map(|process| cpu_s(*process)).sum()
}

/// Processor seconds that a process has used, its threads that have ended included.
fn cpu_s(process: u32) -> Result<f64, BenchError> {
    let text = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The name before it is in brackets and may itself hold brackets and spaces.
    let fields = text.rsplit_once(") ").ok_or("/proc/PID/stat has no name")?.1;
    let mut times = fields.split(' ').skip(11).map(str::parse::<f64>);
    match (times.next(), times.next()) {
        (Some(Ok(user)), Some(Ok(system))) => Ok((user + system) / TICKS_PER_S),
        _ => Err(format!("/proc/{process}/stat has no times").into()),
    }
}

/// CPU time of a process and its children, precise enough for small loads. Omits threads that end in between.
pub(super) struct TreeMeter {
    process: u32,
    started_ns: BTreeMap<OsString, f64>,
}

impl TreeMeter {
    pub(super) fn start(process: u32) -> Result<Self, BenchError> {
        Ok(Self { process, started_ns: thread_times_ns(process)? })
    }

    pub(super) fn cpu_s(&self) -> Result<f64, BenchError> {
        let threads = thread_times_ns(self.process)?.into_iter();
        let used = threads.map(|(thread, now)| now - self.started_ns.get(&thread).unwrap_or(&0.0));
        let used_s = used.sum::<f64>() / 1e9;
        if used_s > 0.0 {
            Ok(used_s)
        } else {
            Err(format!("process {} has not run", self.process).into())
        }
    }
}

fn thread_times_ns(process: u32) -> Result<BTreeMap<OsString, f64>, BenchError> {
    let mut times = BTreeMap::new();
    for thread in fs::read_dir(format!("/proc/{process}/task"))?.flatten() {
        let Ok(text) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
        times.insert(thread.file_name(), text.split(' ').next().unwrap_or_default().parse()?);
    }

    let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children"))?;
    for child in children.split_whitespace() {
        times.extend(thread_times_ns(child.parse()?).unwrap_or_default());
    }
    Ok(times)
}

/// What all processors of the machine do, over a stretch of time.
pub(super) struct Load {
    busy: f64,
    all: f64,
}

impl Load {
    /// Starts now.
    ///
    /// # Errors
    ///
    /// Where the kernel does not tell.
    pub(super) fn start() -> Result<Self, BenchError> {
        let text = fs::read_to_string("/proc/stat")?;
        let line = text.lines().next().and_then(|line| line.strip_prefix("cpu "));
        let fields = line.ok_or("/proc/stat has no processors")?.split_whitespace();
        let times: Vec<f64> = fields.take(8).map(str::parse).collect::<Result<_, _>>()?;
        let all = times.iter().sum();
        // Idle, and idle while a disk works.
        let idle: f64 = times.iter().skip(3).take(2).sum();
        Ok(Self { busy: all - idle, all })
    }

    /// Share of their time that the processors were busy, whoever with, 0 to 1.
    ///
    /// # Errors
    ///
    /// As of [`Load::start`].
    pub(super) fn busy_share(&self) -> Result<f64, BenchError> {
        let now = Self::start()?;
        Ok((now.busy - self.busy) / (now.all - self.all).max(1.0))
    }
}

/// Flushes that the disk under `folder` has done, whoever asked for them; nothing where that is not counted.
pub(super) fn disk_flushes(folder: &Path) -> Option<u64> {
    let device = stat(folder).ok()?.st_dev;
    let node = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    let node = fs::canonicalize(node).ok()?;
    let disk = if node.join("partition").exists() { node.parent()? } else { &node };
    let text = fs::read_to_string(disk.join("stat")).ok()?;
    text.split_whitespace().nth(15)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_costs_processor_time() {
        let (meter, load) = (Meter::start(vec![]).unwrap(), Load::start().unwrap());
        let mut sum = 0_u64;
        // The kernel samples the machine's counters by ticks, so they can lag behind those of a process.
        while meter.stop().unwrap().client_s < 0.02 || load.busy_share().unwrap() <= 0.0 {
            assert!(meter.stop().unwrap().wall_s < 30.0, "the work is not counted");
            sum = (0..1_000_000_u64).fold(sum, |sum, next| sum.wrapping_mul(31).wrapping_add(next));
        }
        assert_ne!(sum, 1);
    }
}
