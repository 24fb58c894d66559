//! What the fence of the PostgreSQL sink costs.

use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use tenure_model::{Epoch, GroupId, MemberId, NextOffset, TopicName};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::lease::{BootClock, LeaseCheck};
use tenure_sdk::sink::{FencedSink, FencedWriter, SinkError, Verified};
use tenure_sdk::testing::{MemoryCoordinator, MemorySource};
use tenure_sdk::{Consumer, Owned};
use tenure_sink_postgres::tokio_postgres::types::ToSql;
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresWriter};

use super::{BenchError, Bound, Measured, Options, Scenario, median, percentile};
use tenure_harness::servers::Postgres;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "sink-postgres",
    about: "batches of rows with the fence, against the same inserts without it, in turns",
    run,
};

const BATCH_ROWS: u32 = 500;
const ROUNDS: u32 = 120;
const WARM_UP_ROUNDS: u32 = 10;

/// What the fenced batches must keep of the throughput.
const RATIO_MIN: f64 = 0.9;

/// What they must keep of it with one insert for a batch.
const BULK_RATIO_MIN: f64 = 0.77;

const CREATE: &str = "\
CREATE TABLE fenced (id bigint NOT NULL, customer int NOT NULL, amount bigint NOT NULL);
CREATE TABLE unfenced (LIKE fenced);
CREATE TABLE fenced_bulk (LIKE fenced);
CREATE TABLE unfenced_bulk (LIKE fenced)";

/// How the rows of a batch are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// One statement a row, as a handler does that works record by record.
    Rows,
    /// All rows in one statement: the least that a batch can cost.
    Bulk,
}

impl Shape {
    const fn insert(self, is_fenced: bool) -> &'static str {
        match (self, is_fenced) {
            (Self::Rows, true) => "INSERT INTO fenced VALUES ($1, $2, $3)",
            (Self::Rows, false) => "INSERT INTO unfenced VALUES ($1, $2, $3)",
            (Self::Bulk, true) => {
                "INSERT INTO fenced_bulk SELECT * FROM unnest($1::bigint[], $2::int[], $3::bigint[])"
            }
            (Self::Bulk, false) => {
                "INSERT INTO unfenced_bulk SELECT * FROM unnest($1::bigint[], $2::int[], $3::bigint[])"
            }
        }
    }
}

/// Columns of one batch.
struct Batch {
    ids: Vec<i64>,
    customers: Vec<i32>,
    amounts: Vec<i64>,
}

impl Batch {
    fn of_round(round: u32) -> Self {
        let first = i64::from(round) * i64::from(BATCH_ROWS);
        let ids: Vec<i64> = (first..first + i64::from(BATCH_ROWS)).collect();
        let customers = (0..BATCH_ROWS.cast_signed()).map(|row| row % 97).collect();
        let amounts = ids.iter().map(|id| id * 7 % 10_000).collect();
        Self { ids, customers, amounts }
    }

    /// Parameters of each statement.
    fn statements(&self, shape: Shape) -> Vec<[&(dyn ToSql + Sync); 3]> {
        match shape {
            Shape::Bulk => vec![[&self.ids, &self.customers, &self.amounts]],
            Shape::Rows => (0..self.ids.len())
                .map(|row| -> [&(dyn ToSql + Sync); 3] {
                    [&self.ids[row], &self.customers[row], &self.amounts[row]]
                })
                .collect(),
        }
    }
}

/// Lets the scheduler put this process, and the server that it starts, before all other programs; `false` where it may not.
///
/// A batch that another program gets in between waits for a tick of the scheduler. Ticks are 4 ms apart, so that of a bulk
/// insert of 1 ms nothing would be left to compare.
fn go_first(is_first: bool) -> bool {
    let (policy, priority) = if is_first { ("--fifo", "1") } else { ("--other", "0") };
    let process = std::process::id().to_string();
    let changed = Command::new("chrt").args([policy, "--pid", priority, &process]).output();
    changed.is_ok_and(|output| output.status.success())
}

fn run(options: &Options) -> Result<Measured, BenchError> {
    let is_first = go_first(true);
    let samples = sample(options, is_first);
    go_first(false);
    samples
}

fn sample(options: &Options, is_first: bool) -> Result<Measured, BenchError> {
    let server = Postgres::start()?;
    let rounds = options.rounds.unwrap_or(ROUNDS);
    let database = server.new_database();
    server.sql(&database, CREATE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let samples = runtime.block_on(measure(&server.url_of(&database, server.port()), rounds))?;

    let mut measured = Measured::default();
    measured.setup("server", server.sql(&database, "SHOW server_version"));
    measured.setup("fsync", server.sql(&database, "SHOW fsync"));
    measured.setup("synchronous_commit", server.sql(&database, "SHOW synchronous_commit"));
    measured.setup("batch_rows", BATCH_ROWS);
    measured.setup("rounds", rounds);
    let scheduling = if is_first { "before other programs" } else { "among other programs" };
    measured.setup("scheduling", scheduling);
    measured.setup("order", "fenced and unfenced in turns, the first of each pair alternates");
    measured.setup("ratio", "median over the rounds of unfenced / fenced of one round");
    let rows = ratio(&samples.fenced, &samples.unfenced);
    let bulk = ratio(&samples.fenced_bulk, &samples.unfenced_bulk);
    measured.bounded("ratio_to_unfenced", rows, Bound::AtLeast(RATIO_MIN));
    measured.bounded("ratio_to_unfenced_bulk", bulk, Bound::AtLeast(BULK_RATIO_MIN));
    for (name, p99, samples) in [
        ("fenced_batch_ms", "fenced_batch_p99_ms", &samples.fenced),
        ("unfenced_batch_ms", "unfenced_batch_p99_ms", &samples.unfenced),
        ("fenced_bulk_ms", "fenced_bulk_p99_ms", &samples.fenced_bulk),
        ("unfenced_bulk_ms", "unfenced_bulk_p99_ms", &samples.unfenced_bulk),
    ] {
        measured.metric(name, median(samples));
        measured.metric(p99, percentile(samples, 99));
    }
    let per_second = f64::from(BATCH_ROWS) * 1_000.0 / median(&samples.fenced);
    measured.metric("fenced_rows_per_second", per_second);
    Ok(measured)
}

/// Throughput that is kept, by pairs: what else the machine does falls on both of a pair.
fn ratio(fenced: &[f64], unfenced: &[f64]) -> f64 {
    let pairs: Vec<f64> =
        fenced.iter().zip(unfenced).map(|(with, without)| without / with).collect();
    median(&pairs)
}

/// Milliseconds of each batch.
#[derive(Default)]
struct Samples {
    fenced: Vec<f64>,
    unfenced: Vec<f64>,
    fenced_bulk: Vec<f64>,
    unfenced_bulk: Vec<f64>,
}

/// Runs the rounds inside a handler, where a service calls the writer.
async fn measure(url: &str, rounds: u32) -> Result<Samples, BenchError> {
    let settings = PostgresSettings { connections_max: 2, ..Default::default() };
    let sink = PostgresSink::connect(url.parse()?, settings).await?;
    sink.migrate().await?;

    let (group, topic, member) =
        (GroupId::new("bench")?, TopicName::new("bulk")?, MemberId::new("m")?);
    let source = MemorySource::new();
    let partition = source.create_topic(&topic, 1)[0];
    let coordinator = MemoryCoordinator::new(group.clone(), Arc::new(BootClock), LeaseCheck::On);
    let builder =
        Consumer::builder(group, vec![topic.clone()], Arc::new(source), vec!["unused:1".into()]);
    let consumer = builder.home(sink.clone()).build()?;

    let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |owned: Owned<PostgresSink>| {
        let (sink, sender) = (sink.clone(), sender.clone());
        async move { Ok(sender.send(run_rounds(sink, owned.split().1, rounds).await)?) }
    };
    let samples = async {
        coordinator.logged("m joined").await;
        coordinator.grant(&topic, partition, &member);
        coordinator.logged("acquired").await;
        results.recv().await.ok_or("the handler did not run")?
    };
    tokio::select! {
        samples = samples => samples,
        ended = coordinator.run(&member, consumer, handler) => Err(format!("the consumer ended: {ended:?}").into()),
    }
}

async fn run_rounds(
    sink: PostgresSink,
    mut bulk: PostgresWriter,
    rounds: u32,
) -> Result<Samples, BenchError> {
    let mut rows = own(&sink, "bench/rows").await?;
    let mut samples = Samples::default();
    for round in 0..WARM_UP_ROUNDS + rounds {
        let batch = Batch::of_round(round);
        let keep = round >= WARM_UP_ROUNDS;
        for (shape, writer) in [(Shape::Rows, &mut rows), (Shape::Bulk, &mut bulk)] {
            let mut with_fence = None;
            if round % 2 == 0 {
                with_fence = Some(fenced(writer, &batch, shape).await?);
            }
            let without = unfenced(&sink, &batch, shape).await?;
            let with_fence = match with_fence {
                Some(elapsed) => elapsed,
                None => fenced(writer, &batch, shape).await?,
            };
            if keep {
                let (fenced, unfenced) = match shape {
                    Shape::Rows => (&mut samples.fenced, &mut samples.unfenced),
                    Shape::Bulk => (&mut samples.fenced_bulk, &mut samples.unfenced_bulk),
                };
                fenced.push(with_fence);
                unfenced.push(without);
            }
        }
    }
    Ok(samples)
}

async fn own(sink: &PostgresSink, resource: &str) -> Result<PostgresWriter, BenchError> {
    let grant = Grant::external(Resource::named(resource)?, Epoch::FIRST);
    let mut writer = sink.register(&grant).await?.writer;
    writer.resume(&Verified::without_coordinator(false)).await?;
    writer.initialise(NextOffset::ZERO).await?;
    Ok(writer)
}

async fn fenced(
    writer: &mut PostgresWriter,
    batch: &Batch,
    shape: Shape,
) -> Result<f64, SinkError> {
    let statements = batch.statements(shape);
    let next = batch.ids.last().map_or(0, |id| id.cast_unsigned() + 1);
    let next = NextOffset::new(next).expect("a bench writes few rows");
    let started = Instant::now();
    if shape == Shape::Bulk {
        writer.write((shape.insert(true), &statements[0]), next).await?;
        return Ok(started.elapsed().as_secs_f64() * 1_000.0);
    }
    let tx = writer.begin().await?;
    let insert = tx.prepare(shape.insert(true)).await?;
    for parameters in &statements {
        tx.execute(&insert, parameters).await?;
    }
    tx.commit(next).await?;
    Ok(started.elapsed().as_secs_f64() * 1_000.0)
}

/// The same statements over a connection of the same pool, in a plain transaction.
async fn unfenced(sink: &PostgresSink, batch: &Batch, shape: Shape) -> Result<f64, BenchError> {
    let statements = batch.statements(shape);
    let started = Instant::now();
    let mut client = sink.pool().get().await?;
    let tx = client.transaction().await?;
    let insert = tx.prepare_cached(shape.insert(false)).await?;
    for parameters in &statements {
        tx.execute(&insert, parameters).await?;
    }
    tx.commit().await?;
    Ok(started.elapsed().as_secs_f64() * 1_000.0)
}
