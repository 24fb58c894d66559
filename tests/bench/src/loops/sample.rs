//! Measures one program under one load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use tenure_harness::pipeline::{Database, Dialect};
use tenure_harness::process::resident_mib;

use super::case::Load;
use super::orders::RARE_INTERVAL;
use super::topic::{Topic, now_us};
use super::worker::{Job, Usage, Worker};
use crate::usage::TreeMeter;
use crate::{BenchError, median, percentile};

const WAIT_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The warm-up and the sample end early at these shares of the backlog. Near its end, a client stops fetching.
const WARM_UP_SHARE: f64 = 0.2;
const SAMPLE_SHARE: f64 = 0.75;
const READ_SHARE_MAX: f64 = 0.95;

/// A JVM is warm once its compiler needs less than this share of a core.
const COMPILER_CORES_MAX: f64 = 0.15;
const COMPILER_WINDOW: Duration = Duration::from_millis(500);
const COMPILER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The producer of a trickle without a fixed end checks this often whether to stop.
const TRICKLE_SLICE: Duration = Duration::from_millis(500);

/// How long a sample waits for repeated calls after its last record.
const REPEAT_WAIT: Duration = Duration::from_secs(2);

const COMMITTED: &str =
    "SELECT (SELECT coalesce(sum(orders), 0) FROM balances) + (SELECT count(*) FROM bills)";

pub(super) type Figures = Vec<(&'static str, f64)>;

pub(super) struct Sample<'a> {
    pub(super) job: &'a Job,
    pub(super) started: Instant,
    pub(super) workers: &'a mut [Worker],
    pub(super) database: Option<&'a Database>,
    pub(super) postgres_pid: u32,
    pub(super) is_small: bool,
}

struct Reading {
    at: Instant,
    /// With a database, only those that are committed.
    records: f64,
    usage: Usage,
}

impl Sample<'_> {
    pub(super) fn measure(mut self, topic: &mut Topic) -> Result<Figures, BenchError> {
        let is_deployed = self.job.setup.keys.is_some_and(|keys| keys.is_deployed);
        let first_count = self.workers.len() - usize::from(is_deployed);
        for worker in &mut self.workers[..first_count] {
            worker.start(self.job)?;
        }

        let mut figures = match self.job.setup.load {
            Load::Trickle(per_s) if self.job.setup.keys.is_some() => {
                self.healthy_keys(topic, per_s, is_deployed)?
            }
            Load::Backlog => self.backlog(topic.count.into())?,
            Load::Trickle(per_s) => self.trickle(topic, per_s)?,
            Load::Idle => self.idle(topic)?,
        };

        // The peak of a JVM may be from an earlier job.
        if !self.job.language.is_jvm() {
            let peaks = self.workers.iter().map(|worker| resident_mib(worker.process.pid()).1);
            figures.push(("memory_mib", peaks.sum()));
        }
        Ok(figures)
    }

    fn backlog(&mut self, total: f64) -> Result<Figures, BenchError> {
        for index in 0..self.workers.len() {
            self.wait_until("the first record", POLL_INTERVAL, |sample| {
                Ok((sample.workers[index].usage()?.calls > 0.0).then_some(()))
            })?;
        }
        self.run_for(self.job.setup.warm_up, WARM_UP_SHARE * total)?;
        if self.job.language.is_jvm() && !self.is_small {
            self.wait_for_compiler(WARM_UP_SHARE * total)?;
        }

        let first = self.next_step()?;
        let database = self.database_meter()?;
        self.run_for(self.job.setup.sample, SAMPLE_SHARE * total)?;
        let last = self.next_step()?;
        if last.records > READ_SHARE_MAX * total {
            return Err("the backlog is too small for this machine: raise `backlog_records`".into());
        }

        let mut figures = costs(&first, &last, database.as_ref())?;
        figures
            .push(("per_s", (last.records - first.records) / (last.at - first.at).as_secs_f64()));
        Ok(figures)
    }

    fn trickle(&mut self, topic: &mut Topic, per_s: u32) -> Result<Figures, BenchError> {
        self.catch_up(topic)?;
        topic.trickle(per_s, self.job.setup.warm_up)?;
        let first = self.catch_up(topic)?;
        self.handler_delays_us()?;

        let since_us = now_us();
        let database = self.database_meter()?;
        topic.trickle(per_s, self.job.setup.sample)?;
        let last = self.catch_up(topic)?;
        let mut figures = costs(&first, &last, database.as_ref())?;

        let delays_us = match self.database {
            Some(database) => commit_delays_us(database, since_us)?,
            None => self.handler_delays_us()?,
        };
        if delays_us.is_empty() {
            return Err("the program has timed no record".into());
        }
        figures.push(("p50_ms", median(&delays_us) / 1e3));
        figures.push(("p99_ms", percentile(&delays_us, 99) / 1e3));
        Ok(figures)
    }

    /// Times the calls of the keys that are not down, in a trickle that also lasts through a deployment.
    fn healthy_keys(
        &mut self,
        topic: &mut Topic,
        per_s: u32,
        is_deployed: bool,
    ) -> Result<Figures, BenchError> {
        self.collect_delays_us(topic.healthy_count)?;
        let earlier_count = topic.healthy_count;
        topic.trickle(per_s, self.job.setup.warm_up)?;
        self.collect_delays_us(topic.healthy_count - earlier_count)?;

        let earlier_count = topic.healthy_count;
        let has_ended = AtomicBool::new(false);
        let pid = self.workers[0].process.pid();
        let mut halfway_mib = 0.0;
        thread::scope(|scope| {
            let producer = scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    topic.trickle(per_s, TRICKLE_SLICE)?;
                }
                Ok::<(), BenchError>(())
            });

            sleep(self.job.setup.sample / 2);
            halfway_mib = resident_mib(pid).0;
            let deployed = if is_deployed { self.deploy() } else { Ok(()) };
            sleep(self.job.setup.sample / 2);

            has_ended.store(true, Ordering::Relaxed);
            producer.join().map_err(|_| "the producer has panicked")?.and(deployed)
        })?;

        let sent_count = topic.healthy_count - earlier_count;
        let mut delays_us = self.collect_delays_us(sent_count)?;
        sleep(REPEAT_WAIT);
        delays_us.extend(self.handler_delays_us()?);

        let mut figures = vec![
            ("p50_ms", median(&delays_us) / 1e3),
            ("max_ms", percentile(&delays_us, 100) / 1e3),
            ("repeated", delays_us.len() as f64 - f64::from(sent_count)),
        ];
        if !self.job.language.is_jvm() {
            figures.push(("growth_mib", resident_mib(pid).0 - halfway_mib));
        }
        Ok(figures)
    }

    /// Starts the second process, and stops the first once the second has handled a record.
    fn deploy(&mut self) -> Result<(), BenchError> {
        self.workers[1].start(self.job)?;
        self.wait_until("the successor's first record", POLL_INTERVAL, |sample| {
            Ok((sample.workers[1].usage()?.calls > 0.0).then_some(()))
        })?;

        if self.job.language.is_jvm() {
            return self.workers[0].stop();
        }
        self.workers[0].process.terminate();
        Ok(())
    }

    /// Waits for `count` further calls, and returns their delays.
    fn collect_delays_us(&mut self, count: u32) -> Result<Vec<f64>, BenchError> {
        let mut delays_us = Vec::new();
        self.wait_until("the last record", POLL_INTERVAL, |sample| {
            delays_us.extend(sample.handler_delays_us()?);
            Ok((delays_us.len() >= count as usize).then_some(()))
        })?;
        Ok(delays_us)
    }

    fn idle(&mut self, topic: &Topic) -> Result<Figures, BenchError> {
        let start = self.catch_up(topic)?.at - self.started;
        sleep(self.job.setup.warm_up);

        let first = self.read()?;
        sleep(self.job.setup.sample);
        let last = self.read()?;

        let cores = (last.usage.cpu_s - first.usage.cpu_s) / (last.at - first.at).as_secs_f64();
        Ok(vec![("cores", cores), ("start_s", start.as_secs_f64())])
    }

    /// Returns after `duration`, or when the handlers have reached `records_max`.
    fn run_for(&mut self, duration: Duration, records_max: f64) -> Result<(), BenchError> {
        let started = Instant::now();
        while started.elapsed() < duration && self.usage()?.calls < records_max {
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// The JIT compiler competes with the program for the cores.
    fn wait_for_compiler(&mut self, records_max: f64) -> Result<(), BenchError> {
        let started = Instant::now();
        while started.elapsed() < COMPILER_WAIT_MAX {
            let before_s = self.usage()?.compiler_s;
            self.run_for(COMPILER_WINDOW, records_max)?;

            let used_s = self.usage()?.compiler_s - before_s;
            if used_s < COMPILER_CORES_MAX * COMPILER_WINDOW.as_secs_f64() {
                break;
            }
        }
        Ok(())
    }

    /// Batches raise the count in steps. A sample from one step to another has no partial batch.
    fn next_step(&mut self) -> Result<Reading, BenchError> {
        let before = self.read()?.records;
        self.wait_until("a further record", STEP_POLL_INTERVAL, |sample| {
            Ok(Some(sample.read()?).filter(|reading| reading.records > before))
        })
    }

    /// Waits for all records of the topic, and fails if one was counted twice.
    fn catch_up(&mut self, topic: &Topic) -> Result<Reading, BenchError> {
        let sent = f64::from(topic.count);
        let reading = self.wait_until("the last record", POLL_INTERVAL, |sample| {
            Ok(Some(sample.read()?).filter(|reading| reading.records >= sent))
        })?;

        if reading.records > sent {
            return Err(format!("{} records were handled, but {sent} sent", reading.records).into());
        }
        Ok(reading)
    }

    fn wait_until<T>(
        &mut self,
        subject: &str,
        interval: Duration,
        mut check: impl FnMut(&mut Self) -> Result<Option<T>, BenchError>,
    ) -> Result<T, BenchError> {
        let started = Instant::now();
        while started.elapsed() < WAIT_MAX {
            if let Some(found) = check(self)? {
                return Ok(found);
            }
            sleep(interval);
        }
        Err(format!("{subject} was not handled within {WAIT_MAX:?}").into())
    }

    fn read(&mut self) -> Result<Reading, BenchError> {
        let usage = self.usage()?;

        // The query sees the commits before its start.
        let at = Instant::now();
        let records = match self.database {
            Some(database) => database.sql(COMMITTED).parse()?,
            None => usage.calls,
        };
        Ok(Reading { at, records, usage })
    }

    /// The sum of all processes. With conditions, a call also stands for the records that were skipped.
    fn usage(&mut self) -> Result<Usage, BenchError> {
        let records_per_call = if self.job.setup.has_conditions { RARE_INTERVAL } else { 1 };
        let mut sum = Usage::default();
        for worker in &mut *self.workers {
            let usage = worker.usage()?;
            sum.calls += usage.calls * f64::from(records_per_call);
            sum.cpu_s += usage.cpu_s;
            sum.compiler_s += usage.compiler_s;
        }
        Ok(sum)
    }

    fn handler_delays_us(&mut self) -> Result<Vec<f64>, BenchError> {
        let started = self.workers.iter_mut().filter(|worker| worker.has_job);
        let delays: Result<Vec<_>, _> = started.map(Worker::delays_us).collect();
        Ok(delays?.concat())
    }

    fn database_meter(&self) -> Result<Option<DatabaseMeter>, BenchError> {
        let Some(database @ Database { dialect: Dialect::Postgres, .. }) = self.database else {
            return Ok(None);
        };
        let observer_pid = database.sql("SELECT pg_backend_pid()").parse()?;
        Ok(Some(DatabaseMeter {
            server: TreeMeter::start(self.postgres_pid)?,
            observer: TreeMeter::start(observer_pid)?,
        }))
    }
}

/// The CPU time of PostgreSQL, without the session that counts the records.
struct DatabaseMeter {
    server: TreeMeter,
    observer: TreeMeter,
}

fn costs(
    first: &Reading,
    last: &Reading,
    database: Option<&DatabaseMeter>,
) -> Result<Figures, BenchError> {
    let per_record_us = |cpu_s: f64| cpu_s * 1e6 / (last.records - first.records);
    let mut figures = vec![("cpu_us", per_record_us(last.usage.cpu_s - first.usage.cpu_s))];
    if let Some(DatabaseMeter { server, observer }) = database {
        figures.push(("database_cpu_us", per_record_us(server.cpu_s()? - observer.cpu_s()?)));
    }
    Ok(figures)
}

/// From the producer to the commit, for the last order of each account.
fn commit_delays_us(database: &Database, since_us: i64) -> Result<Vec<f64>, BenchError> {
    let delay = "date_part('epoch', pg_xact_commit_timestamp(xmin)) * 1e6 - sent";
    let rows = database.rows(&format!("SELECT {delay} FROM balances WHERE sent >= {since_us}"));
    Ok(rows.iter().map(|row| row.parse()).collect::<Result<_, _>>()?)
}
