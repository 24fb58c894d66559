//! The functions of the fence as a service in Python calls them: nothing but the database compares an epoch here.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tenure_harness::figures::tell;
use tenure_harness::servers::{python, require};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::conformance::{self, Check, Options, Pauses, Row, Rows, Subject, Verdict};
use tenure_sdk::sink::{BoxError, FenceRow, FenceStore, FenceWriter, SinkError, Takeover};
use tenure_sink_postgres::sql::{self, Fence};
use tenure_sink_postgres::{Meaning, PostgresSettings, refusal};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::conformance::kit::{options, read_back};
use crate::conformance::postgres::Database;

/// A registration loses its place in the queue after this long. On a busy machine, the kit's eight Python writers need over
/// a second for one turn each.
const PATIENCE: Duration = Duration::from_secs(3);

/// The epoch's comparison in `tenure_fence_begin`, and the one in `tenure_fence_write`.
const COMPARISONS: [(&str, &str); 2] = [
    ("IF fence.epoch IS DISTINCT FROM given_epoch THEN", "IF fence.epoch IS NULL THEN"),
    (" AND epoch = given_epoch\n", "\n"),
];

/// A process with one connection. Dropped, it is killed, and its transaction with it.
#[derive(Debug)]
struct Connection {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    process: Child,
}

#[derive(Debug, Deserialize)]
struct Answer {
    row: Option<Vec<serde_json::Value>>,
    code: Option<String>,
    #[serde(default)]
    message: String,
    detail: Option<String>,
}

impl Connection {
    /// Runs one statement for a writer of the epoch `ours`, with each of `rows`; answers the row of the fence, if it is one.
    async fn run(
        &mut self,
        ours: Epoch,
        sql: &str,
        rows: &[[i64; 3]],
    ) -> Result<Option<FenceRow>, SinkError> {
        let call = format!("{}\n", json!([sql, rows]));
        self.input.write_all(call.as_bytes()).await.map_err(SinkError::transient)?;
        let line = self.output.next_line().await.map_err(SinkError::transient)?;
        let line = line.ok_or_else(|| SinkError::transient("the process has ended"))?;
        let Answer { row, code, message, detail } = serde_json::from_str(&line).unwrap();
        if let Some(code) = code {
            let refused = refusal(ours, &code, &message, detail.as_deref());
            return Err(refused.unwrap_or_else(|| match Meaning::of(&code) {
                Meaning::Transient => SinkError::transient(message),
                Meaning::Rejected => SinkError::Rejected(message.into()),
                Meaning::Misconfigured => SinkError::Misconfigured(message),
            }));
        }
        if !message.is_empty() {
            return Err(SinkError::transient(message));
        }
        let Some(row) = row.filter(|row| row.len() == 5) else { return Ok(None) };
        let number = |at: usize| row[at].as_i64();
        let holder = row[1].as_str().unwrap().to_owned();
        let (epoch, sequence) = (number(0).unwrap(), number(3).unwrap());
        Ok(Some(FenceRow::from_columns(epoch, holder, number(2), sequence, number(4))?))
    }
}

#[derive(Clone, Debug)]
struct PythonSink {
    python: PathBuf,
    url: String,
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl PythonSink {
    fn connection(&self) -> Connection {
        let idle = self.idle.lock().unwrap().pop();
        idle.unwrap_or_else(|| {
            let mut command = Command::new(&self.python);
            command.args(["-c", include_str!("psycopg.py"), &self.url]).kill_on_drop(true);
            let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let input = process.stdin.take().unwrap();
            let output = BufReader::new(process.stdout.take().unwrap()).lines();
            Connection { input, output, process }
        })
    }

    /// One call, a transaction by itself.
    async fn alone(&self, grant: &Grant, sql: &str) -> Result<Option<FenceRow>, SinkError> {
        let mut connection = self.connection();
        let row = connection.run(grant.epoch, sql, &[]).await?;
        self.idle.lock().unwrap().push(connection);
        Ok(row)
    }
}

fn fence() -> Fence {
    Fence::new("tenure_fence")
}

/// What the functions have let through is taken as it is: the SDK's own comparison would hide what they lack.
fn let_through(row: FenceRow, grant: &Grant) -> FenceRow {
    FenceRow { epoch: grant.epoch, holder: grant.member.to_string(), ..row }
}

impl FenceStore for PythonSink {
    type Transaction = Connection;

    fn name(&self) -> &'static str {
        "psycopg"
    }

    fn takeover(&self) -> Takeover {
        Takeover::Bounded(PATIENCE)
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let (resource, holder) = (grant.resource.as_str(), grant.member.as_str());
        let register = fence().register(resource, Some(grant.epoch), holder, PATIENCE);
        let row = self.alone(grant, &register).await?;
        Ok(let_through(row.unwrap(), grant))
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        self.alone(grant, &fence().read(grant.resource.as_str())).await
    }

    async fn begin(&self, grant: &Grant) -> Result<(Connection, Option<FenceRow>), SinkError> {
        let mut connection = self.connection();
        connection.run(grant.epoch, sql::BEGIN, &[]).await?;
        let begin = fence().begin(grant.resource.as_str(), Some(grant.epoch));
        let row = connection.run(grant.epoch, &begin, &[]).await?;
        Ok((connection, row.map(|row| let_through(row, grant))))
    }

    async fn commit(
        &self,
        grant: &Grant,
        mut connection: Connection,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let end = PostgresSettings::default().end(row, next);
        connection.run(grant.epoch, &end, &[]).await?;
        connection.run(grant.epoch, "COMMIT", &[]).await.map_err(SinkError::in_doubt)?;
        self.idle.lock().unwrap().push(connection);
        Ok(())
    }
}

struct ByPsycopg {
    python: PathBuf,
    database: Database,
}

impl ByPsycopg {
    /// Over functions in which `missing` of [`COMPARISONS`] are not there.
    fn without(missing: &[usize]) -> Option<Arc<Self>> {
        let python = require(python::with_psycopg())?;
        let database = Database::new()?;
        let text = missing.iter().fold(sql::MIGRATE.to_owned(), |text, at| {
            let (comparison, nothing) = COMPARISONS[*at];
            assert!(text.contains(comparison), "{comparison}");
            text.replace(comparison, nothing)
        });
        database.server.sql(&database.name, &text);
        Some(Arc::new(Self { python, database }))
    }
}

impl Subject for ByPsycopg {
    type Sink = PythonSink;

    async fn connect(&self) -> Result<PythonSink, SinkError> {
        let url = self.database.server.url_of(&self.database.name, self.database.server.port());
        let sink = PythonSink { python: self.python.clone(), url, idle: Arc::default() };
        // Python takes its time to start.
        sink.alone(&conformance::grant("any", 0, Epoch::FIRST), "SELECT 1").await?;
        Ok(sink)
    }

    async fn write(
        &self,
        writer: &mut FenceWriter<PythonSink>,
        rows: Rows,
        pauses: &Pauses,
    ) -> Result<(), SinkError> {
        let mut tx = writer.begin().await?;
        let (epoch, part) = (rows.epoch.get().cast_signed(), i64::from(rows.partition) + 1);
        let values: Vec<_> = rows.offsets().map(|offset| [offset.signed(), epoch, part]).collect();
        // After it the server's own limit for idle transactions does not hold any more.
        if !values.is_empty() {
            tx.run(rows.epoch, "INSERT INTO bill VALUES (%s, %s, %s)", &values).await?;
        }
        pauses.here().await;
        tx.commit(rows.next).await
    }

    async fn read_back(&self, partition: u32) -> Result<Vec<Row>, BoxError> {
        read_back(&self.database, partition).await
    }

    fn beside(&self, sink: &PythonSink, grant: &Grant) -> Option<FenceWriter<PythonSink>> {
        Some(FenceWriter::beside(sink, grant))
    }

    async fn applied(
        &self,
        writer: &mut FenceWriter<PythonSink>,
    ) -> Result<Option<NextOffset>, SinkError> {
        Ok(Some(writer.begin().await?.applied().unwrap_or(NextOffset::ZERO)))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn functions_conform_by_psycopg() {
    let Some(subject) = ByPsycopg::without(&[]) else { return };
    // Each process takes its time to start.
    let handovers = options().handovers.div_ceil(5);
    let report =
        conformance::run(&subject, Options { handovers, registration_max: PATIENCE, ..options() })
            .await;
    tell(&report);
    assert_eq!(report.failed(), Vec::new());
}

/// A writer that ends in the middle leaves nothing, also when its process ends in good order and nobody kills it.
#[tokio::test(flavor = "multi_thread")]
async fn write_whose_process_ends_before_its_commit_leaves_nothing() {
    let Some(subject) = ByPsycopg::without(&[]) else { return };
    let sink = subject.connect().await.unwrap();
    let grant = conformance::grant("ann", 0, Epoch::FIRST);
    sink.raise(&grant).await.unwrap();
    let (mut open, _) = sink.begin(&grant).await.unwrap();
    open.run(grant.epoch, "INSERT INTO bill VALUES (%s, %s, %s)", &[[0, 1, 1]]).await.unwrap();
    let Connection { input, mut process, .. } = open;
    drop(input);
    assert!(process.wait().await.unwrap().success());
    assert_eq!(subject.read_back(0).await.unwrap(), Vec::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn functions_without_their_comparison_are_caught() {
    for missing in [&[0][..], &[0, 1]] {
        let Some(subject) = ByPsycopg::without(missing) else { return };
        let outcome = conformance::run_one(&subject, options(), Check::StaleWrite).await;
        tell(format_args!("without the comparisons {missing:?}: {outcome}"));
        assert!(matches!(outcome.verdict, Verdict::Failed(_)), "{outcome}");
    }
}
