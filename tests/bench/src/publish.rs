//! The cost of publishing from a handler, and the time from the commit to a reader.

mod reader;
mod worker;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::cluster::Cluster;
use tenure_harness::process::resident_mib;
use tenure_harness::servers::{Kafka, Postgres, kafka};
use tenure_sink_postgres::tables;

use self::reader::Reader;
use self::worker::{Job, Worker};
use super::{BenchError, Bound, Measured, Options, Scenario, median, nodes, percentile};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "publish",
    about: "a Service that publishes each order: rate and latency at the reader, also with a large backlog of rows and across a kill",
    run,
};

const PARTITIONS: u16 = 12;
const ROUNDS: u32 = 3;
const RECORDS: u32 = 200_000;
const WAITING_ROWS: u32 = 1_000_000;
const STEADY_RECORDS_PER_S: u32 = 200;
const STEADY_DURATION: Duration = Duration::from_secs(10);
const KILLS: u32 = 5;
const VALUE_BYTES: usize = 200;
const WAIT_MAX: Duration = Duration::from_secs(300);

/// What a worker does, and which rows it finds at its start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    WithoutPublishing,
    Publishing,
    Pending,
    Deferred,
}

struct Bench {
    kafka: Kafka,
    postgres: Postgres,
    cluster: Cluster,
    producer: BaseProducer,
    record_count: u32,
    waiting_count: u32,
}

fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(job) = std::env::var(worker::JOB) {
        worker::run(serde_json::from_str(&job)?)?;
        return Err("the worker was stopped".into());
    }

    let bench = Bench::start(options.is_small)?;
    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let backlog = bench.kafka.new_topic("orders", PARTITIONS);
    bench.produce(&backlog, bench.record_count, Duration::ZERO)?;

    let mut measured = Measured::default();
    nodes::note(&mut measured, &bench.cluster);
    measured.setup("partitions", PARTITIONS);
    measured.setup("rounds", rounds);
    measured.setup("records", bench.record_count);
    measured.setup("waiting_rows", bench.waiting_count);
    measured.setup("steady_records_per_s", STEADY_RECORDS_PER_S);

    let (plain_rate, _) = bench.medians(&backlog, Case::WithoutPublishing, rounds)?;
    let (rate, peak_mib) = bench.medians(&backlog, Case::Publishing, rounds)?;
    measured.metric("without_publishing_records_per_s", plain_rate);
    measured.metric("records_per_s", rate);
    measured.bounded("rate_ratio", rate / plain_rate, Bound::AtLeast(0.5));
    measured.metric("peak_mib", peak_mib);

    for (name, case) in [("pending", Case::Pending), ("deferred", Case::Deferred)] {
        let (loaded_rate, loaded_mib) = bench.medians(&backlog, case, 1)?;
        measured.metric(&format!("{name}_records_per_s"), loaded_rate);
        measured.metric(&format!("{name}_peak_mib"), loaded_mib);
        measured.bounded(&format!("{name}_rate_ratio"), loaded_rate / rate, Bound::AtLeast(0.5));
        measured.bounded(
            &format!("{name}_memory_ratio"),
            loaded_mib / peak_mib,
            Bound::AtMost(1.5),
        );
    }

    let latencies = bench.latencies_ms(options.length(STEADY_DURATION))?;
    measured.bounded("latency_p50_ms", median(&latencies), Bound::AtMost(100.0));
    measured.metric("latency_p99_ms", percentile(&latencies, 99));

    let kills = if options.is_small { 1 } else { KILLS };
    let gaps = (0..kills).map(|_| bench.relay_kill_gap_ms()).collect::<Result<Vec<_>, _>>()?;
    measured.setup("relay_kills", kills);
    measured.bounded("relay_kill_gap_ms", percentile(&gaps, 100), Bound::AtMost(3000.0));
    Ok(measured)
}

impl Bench {
    fn start(is_small: bool) -> Result<Self, BenchError> {
        let mut postgres = Postgres::start()?;
        postgres.sql("postgres", "ALTER SYSTEM SET track_commit_timestamp = on");
        postgres.restart();

        let kafka = Kafka::start()?;
        kafka.warm_up_transactions();
        let producer = kafka.client_config().set("enable.idempotence", "true").create()?;
        let cluster = Cluster::start_with(nodes::COUNT, nodes::settings(is_small));

        let divisor = if is_small { 50 } else { 1 };
        let (record_count, waiting_count) = (RECORDS / divisor, WAITING_ROWS / divisor);
        Ok(Self { kafka, postgres, cluster, producer, record_count, waiting_count })
    }

    /// Sends the orders from 0 to `count`, one per `interval`.
    fn produce(&self, topic: &str, count: u32, interval: Duration) -> Result<(), BenchError> {
        let started = Instant::now();
        for id in 0..count {
            std::thread::sleep((interval * id).saturating_sub(started.elapsed()));
            let value = format!("{id:<VALUE_BYTES$}");
            let record = BaseRecord::to(topic).partition((id % u32::from(PARTITIONS)).try_into()?);
            kafka::send(&self.producer, record.payload(value.as_bytes()));
            self.producer.poll(Duration::ZERO);
        }
        Ok(self.producer.flush(WAIT_MAX)?)
    }

    /// The records per second and the worker's peak memory in MiB.
    fn medians(&self, input: &str, case: Case, rounds: u32) -> Result<(f64, f64), BenchError> {
        let samples: Result<Vec<_>, _> = (0..rounds).map(|_| self.measure(input, case)).collect();
        let (rates, peaks): (Vec<_>, Vec<_>) = samples?.into_iter().unzip();
        Ok((median(&rates), median(&peaks)))
    }

    /// The rate includes the start of neither the worker nor its relay: it begins after a tenth of the records.
    fn measure(&self, input: &str, case: Case) -> Result<(f64, f64), BenchError> {
        let job = self.job(input, case != Case::WithoutPublishing);
        self.fill(&job, case);
        let mut reader =
            job.output.as_ref().map(|topic| Reader::new(&self.kafka, topic)).transpose()?;
        let worker = Worker::start(self, &job)?;

        let mut reach = |count: u32| match &mut reader {
            Some(reader) => reader.read(count, |_| ()),
            None => worker.wait_for(count),
        };
        let (first, started) = (reach(self.record_count / 10)?, Instant::now());
        let rate = f64::from(reach(self.record_count)? - first) / started.elapsed().as_secs_f64();

        let (_, peak_mib) = resident_mib(worker.process.pid());
        drop(worker);
        self.postgres.sql("postgres", &format!("DROP DATABASE {} WITH (FORCE)", job.group));
        Ok((rate, peak_mib))
    }

    fn latencies_ms(&self, duration: Duration) -> Result<Vec<f64>, BenchError> {
        let job = self.job(&self.kafka.new_topic("orders", PARTITIONS), true);
        let mut reader = Reader::new(&self.kafka, job.output.as_deref().unwrap_or_default())?;
        let worker = Worker::start(self, &job)?;

        // Every partition and the relay are running afterwards.
        let warm_count = u32::from(PARTITIONS);
        self.produce(&job.input, warm_count, Duration::ZERO)?;
        reader.read(warm_count, |_| ())?;
        self.postgres.sql(&job.group, "DELETE FROM bills");

        let interval = Duration::from_secs(1) / STEADY_RECORDS_PER_S;
        let count = u32::try_from(duration.as_micros() / interval.as_micros())?;
        let mut arrivals = HashMap::new();
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| {
                reader.read(warm_count + count, |(id, at)| {
                    arrivals.insert(id, at);
                })
            });
            self.produce(&job.input, count, interval)?;
            reading.join().map_err(|_| "the reader panicked")?
        })?;

        let latency = |(id, committed): (i64, f64)| {
            Ok((arrivals.get(&id).ok_or("an order is missing")? - committed) * 1000.0)
        };
        worker.commit_times()?.into_iter().map(latency).collect()
    }

    /// The longest time without a record at the reader, when the relay's process is killed beside a second one.
    fn relay_kill_gap_ms(&self) -> Result<f64, BenchError> {
        let job = self.job(&self.kafka.new_topic("orders", PARTITIONS), true);
        let mut reader = Reader::new(&self.kafka, job.output.as_deref().unwrap_or_default())?;
        let mut relay = Worker::start(self, &job)?;
        self.produce(&job.input, 1, Duration::ZERO)?;
        reader.read(1, |_| ())?;

        let standby = Worker::start(self, &job)?;
        standby.wait_for_owners(2)?;
        let (is_done, mut arrivals) = (AtomicBool::new(false), Vec::new());
        std::thread::scope(|scope| {
            let producing = scope.spawn(|| {
                let interval = Duration::from_secs(1) / STEADY_RECORDS_PER_S;
                while !is_done.load(Ordering::Relaxed) {
                    self.produce(&job.input, PARTITIONS.into(), interval)?;
                }
                Ok::<_, BenchError>(())
            });

            // The second count is more than the relay can have sent before the kill.
            let read = reader.read(STEADY_RECORDS_PER_S, |_| ()).and_then(|count| {
                relay.process.kill();
                arrivals.push(UNIX_EPOCH.elapsed()?.as_secs_f64());
                reader.read(count + 4 * STEADY_RECORDS_PER_S, |(_, at)| arrivals.push(at))
            });
            is_done.store(true, Ordering::Relaxed);
            producing.join().map_err(|_| "the producer panicked")?.and(read)
        })?;

        Ok(arrivals.windows(2).map(|pair| (pair[1] - pair[0]) * 1000.0).fold(0.0, f64::max))
    }

    fn job(&self, input: &str, publishes: bool) -> Job {
        let output = publishes.then(|| self.kafka.new_topic("invoices", PARTITIONS));
        let job = Job { group: self.postgres.new_database(), input: input.to_owned(), output };
        self.postgres.sql(&job.group, worker::SCHEMA);
        job
    }

    /// All deferred rows are due, so they compete with the topic.
    fn fill(&self, job: &Job, case: Case) {
        let (Job { group, input, .. }, output) = (job, job.output.as_deref().unwrap_or_default());
        let value = format!("rpad(n::text, {VALUE_BYTES})::bytea");
        let rows = format!("FROM generate_series(1, {}) AS n", self.waiting_count);

        let script = match case {
            Case::WithoutPublishing | Case::Publishing => return,
            Case::Pending => format!(
                "{} INSERT INTO tenure_outbox (group_name, topic, record_key, record_value, header_names, header_values) \
                 SELECT '{group}', '{output}', n::text::bytea, {value}, '{{}}', '{{}}' {rows}",
                tables::OUTBOX
            ),
            Case::Deferred => format!(
                "{} INSERT INTO tenure_deferred SELECT '{group}', concat('BBBBBBBBBBBBBBBBBBBBBA/', n % {PARTITIONS}, '/', n), \
                 '{input}', n % {PARTITIONS}, n, NULL, NULL, {value}, '[]', 'waiting', 1, false, n {rows}",
                tables::DEFERRED
            ),
        };
        self.postgres.sql(group, &script);
        self.postgres.sql(group, "CHECKPOINT");
    }
}
