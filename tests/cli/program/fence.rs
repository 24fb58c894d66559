//! `tenure fence`: while it holds, no consumer changes a row, whatever it was about to do when it fell asleep.
//!
//! Each database gets a group that writes to it continuously, and a consumer that falls asleep: with one partition in the
//! middle of a transaction, with others before it has registered.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;
use tenure_harness::cluster::LONG_LEASE;
use tenure_harness::servers::{MariaDb, Postgres, require};
use tenure_harness::wait::{TIMEOUT, eventually, until};
use tenure_model::{GroupId, LeaseSettings, MemberId, NextOffset, Takeover, TopicName};
use tenure_sdk::consumer::AcquireStep;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::LeaseCheck;
use tenure_sdk::sink::{BoxError, FencedSink, FencedWriter, SinkError, Verified};
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned, Stopper};
use tenure_sink_mysql::sqlx::{self, mysql::MySqlConnectOptions};
use tenure_sink_mysql::{MysqlSettings, MysqlSink};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};
use tokio::runtime::Runtime;

use super::{Dev, said};

const PARTITIONS: u32 = 4;

/// How long nothing may change while a fence holds.
const LOOKED_AT: Duration = Duration::from_secs(3);

const SHORT: Limits = Limits { records: 20, bytes: usize::MAX, wait: Duration::from_millis(20) };

/// A sink with the table `bill`.
trait Bills: FencedSink + Clone {
    /// Writes under a grant that is not registered here again.
    fn late(&self, grant: &Grant) -> Self::Writer;

    /// Writes one row and moves the offset, with a pause before the commit.
    fn bill(
        writer: &mut Self::Writer,
        next: NextOffset,
        pause: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;
}

macro_rules! bills {
    ($sink:ty, |$tx:ident, $row:ident| $insert:expr) => {
        impl Bills for $sink {
            fn late(&self, grant: &Grant) -> Self::Writer {
                self.writer(grant)
            }

            async fn bill(
                writer: &mut Self::Writer,
                next: NextOffset,
                pause: impl Future<Output = ()> + Send,
            ) -> Result<(), SinkError> {
                let $row = next.signed();
                #[allow(unused_mut, reason = "not all databases need it")]
                let mut $tx = writer.begin().await?;
                $insert.await?;
                pause.await;
                $tx.commit(next).await
            }
        }
    };
}

bills!(PostgresSink, |tx, row| tx.execute("INSERT INTO bill VALUES ($1)", &[&row]));
bills!(MysqlSink, |tx, row| tx.execute(sqlx::query("INSERT INTO bill VALUES (?)").bind(row)));
bills!(SqliteSink, |tx, row| tx.execute("INSERT INTO bill VALUES (?1)", [row]));

/// Connects to a database by its address. Each process has connections of its own.
type Connect<S> = fn(String) -> BoxFuture<'static, S>;

/// One group, and the database that it writes to.
struct BillingGroup<S> {
    dev: Dev,
    runtime: Runtime,
    source: MemorySource,
    address: String,
    connect: Connect<S>,
    sink: S,
    /// Of the rows in the database.
    count: Box<dyn Fn() -> u64>,
    is_fed: Arc<AtomicBool>,
}

impl<S> Drop for BillingGroup<S> {
    fn drop(&mut self) {
        self.is_fed.store(false, Ordering::SeqCst);
    }
}

impl<S: Bills> BillingGroup<S> {
    fn new(address: String, connect: Connect<S>, count: impl Fn() -> u64 + 'static) -> Self {
        let runtime = Runtime::new().unwrap();
        let sink = runtime.block_on(connect(address.clone()));
        let (source, topic) = (MemorySource::new(), TopicName::new("orders").unwrap());
        source.create_topic(&topic, PARTITIONS);
        let is_fed = Arc::new(AtomicBool::new(true));
        let (goes_on, feed) = (Arc::clone(&is_fed), source.reader());
        std::thread::spawn(move || {
            while goes_on.load(Ordering::SeqCst) {
                for index in 0..PARTITIONS {
                    feed.append(&topic, index, "x").unwrap();
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        let (dev, count) = (Dev::start(), Box::new(count));
        Self { dev, runtime, source, address, connect, sink, count, is_fed }
    }

    /// A consumer that writes what comes, and notes its grants. One that `sleeps` stops before it registers, with all
    /// partitions but the first.
    fn start(
        &self,
        name: &str,
        runtime: &Runtime,
        sleeps: bool,
    ) -> (Stopper, Arc<Mutex<Vec<Grant>>>) {
        let grants = Arc::new(Mutex::new(Vec::new()));
        let noted: Arc<Mutex<Vec<Grant>>> = Arc::clone(&grants);
        let sink = runtime.block_on((self.connect)(self.address.clone()));
        let _guard = runtime.enter();
        let consumer = Consumer::builder(
            GroupId::new("billing").unwrap(),
            vec![TopicName::new("orders").unwrap()],
            Arc::new(self.source.reader()),
            vec![self.dev.address.clone()],
        )
        .home(sink)
        .takeover(Takeover::Fence)
        .member(MemberId::new(name).unwrap())
        .lease(LeaseSettings { heartbeat_interval_ms: 2_000, ..LONG_LEASE })
        .lease_check(LeaseCheck::Off)
        .on_acquire_step(move |step, grant| {
            let is_new = step == AcquireStep::Register;
            let mut noted = noted.lock().unwrap();
            if is_new {
                noted.push(grant.clone());
            }
            let first = noted.first().map(|first| first.partition);
            drop(noted);
            async move {
                if sleeps && is_new && Some(grant.partition) != first {
                    std::future::pending::<()>().await;
                }
            }
        })
        .build()
        .unwrap();
        let stopper = consumer.stopper();
        drop(runtime.spawn(consumer.run(write_on::<S>)));
        (stopper, grants)
    }

    fn partitions(&self) -> Vec<Value> {
        let partitions = self.dev.json(&["partitions", "billing"])["partitions"].clone();
        partitions.as_array().unwrap().clone()
    }

    fn states(&self) -> Vec<Value> {
        self.partitions().iter().map(|found| found["state"].clone()).collect()
    }

    fn runs(&self) -> bool {
        let states = self.states();
        states.len() == PARTITIONS as usize && states.iter().all(|state| state == "held")
    }

    /// Tries to write as the owner of a grant that was, after a registration if it never came to that.
    fn write_late(&self, grant: &Grant, registers: bool) -> Result<(), SinkError> {
        self.runtime.block_on(async {
            let mut writer = self.sink.late(grant);
            if registers {
                writer = self.sink.register(grant).await?.writer;
                if writer.resume(&Verified::without_coordinator(false)).await?.is_none() {
                    writer.initialise(NextOffset::ZERO).await?;
                }
            }
            let next = NextOffset::new(1_000_000).unwrap();
            S::bill(&mut writer, next, std::future::ready(())).await
        })
    }
}

async fn write_on<S: Bills>(owned: Owned<S>) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&SHORT).await {
        S::bill(&mut writer, batch.next(), std::future::ready(())).await?;
    }
    Ok(())
}

const REASON: [&str; 2] = ["--reason", "new column"];

/// The whole story in one database. `sleeps_in_transaction`: a sleeper there holds up the next owner for a while only.
fn check<S: Bills>(group: &BillingGroup<S>, sleeps_in_transaction: bool) {
    let BillingGroup { dev, runtime, sink, address, count, .. } = group;
    let fence = |more: &[&str]| dev.run(&[&["fence", "billing"], &REASON[..], more].concat());
    let (keeper, _) = group.start("keeper", runtime, false);
    until("rows", || count() > 20);
    let asleep = Runtime::new().unwrap();
    let (_, grants) = group.start("sleeper", &asleep, true);
    let has_one = |state: &str| {
        let is_it = |found: &Value| found["member"] == "sleeper" && found["state"] == state;
        group.partitions().iter().any(is_it)
    };
    until("a partition that the sleeper writes to, and one it sleeps with", || {
        has_one("held") && has_one("acquiring")
    });
    let grants: Vec<Grant> = grants.lock().unwrap().clone();

    // It stands still with all that it has, and its connections stay open.
    let (woken, wakes) = tokio::sync::oneshot::channel::<()>();
    let transaction = sleeps_in_transaction.then(|| {
        let (mut writer, is_open) = (sink.late(&grants[0]), Arc::new(AtomicBool::new(false)));
        let opened = Arc::clone(&is_open);
        let write = runtime.spawn(async move {
            let next = NextOffset::new(1_000_000).unwrap();
            let pause = async move {
                opened.store(true, Ordering::SeqCst);
                let _woken = wakes.await;
            };
            S::bill(&mut writer, next, pause).await
        });
        until("an open transaction", || is_open.load(Ordering::SeqCst));
        write
    });
    asleep.shutdown_background();

    fence(&[]);
    dev.evict("billing", "sleeper");
    let done = fence(&["--wait"]);
    assert_eq!(done.status.code(), Some(0), "{}", said(&done));
    assert!(said(&done).contains("billing is fenced"), "{}", said(&done));
    let before = count();
    let _woken = woken.send(());
    if let Some(write) = transaction {
        let late = runtime.block_on(write).unwrap();
        assert!(late.is_err(), "the transaction went through");
    }
    for grant in &grants {
        let late = group.write_late(grant, grant.partition != grants[0].partition);
        assert!(matches!(late, Err(SinkError::Fenced { .. })), "{grant:?}: {late:?}");
    }
    // Whoever joins now gets nothing to read either.
    let (newcomer, _) = group.start("newcomer", runtime, false);
    std::thread::sleep(LOOKED_AT);
    assert_eq!(count(), before, "rows that came after the fence");
    assert!(group.states().iter().all(|state| state == "fenced"), "{:?}", group.states());
    let groups = dev.json(&["groups"])["groups"][0].clone();
    assert_eq!(
        (&groups["fence"]["actor"], &groups["fence"]["missing"]),
        (&"ann".into(), &0.into())
    );
    assert_eq!(groups["unowned"], 0);
    let why = said(&dev.run(&["why", "billing", "orders/0"]));
    assert!(why.contains("the group is fenced by ann (new column)"), "{why}");
    assert!(why.contains("next: `tenure unfence billing --reason TEXT`"), "{why}");
    assert_eq!(fence(&[]).status.code(), Some(0), "it may be repeated");

    dev.json(&[&["unfence", "billing"], &REASON[..]].concat());
    until("all partitions again", || group.runs() && count() > before + 20);

    // Without a member, the program registers itself.
    let last: Vec<Grant> = {
        let (member, grants) = group.start("last", runtime, false);
        until("a grant of the last one", || !grants.lock().unwrap().is_empty());
        for member in [keeper, newcomer, member] {
            member.stop(TIMEOUT);
        }
        until("no members", || dev.group("billing").members.is_empty());
        grants.lock().unwrap().clone()
    };
    let alone = fence(&["--wait"]);
    assert_eq!(alone.status.code(), Some(3), "{}", said(&alone));
    assert!(said(&alone).contains("repeat the command with --sink"), "{}", said(&alone));
    let name = FencedSink::name(sink);
    let wrong = fence(&["--sink", &format!("other={address}")]);
    assert_eq!(wrong.status.code(), Some(2), "{}", said(&wrong));
    let done = fence(&["--wait", "--sink", &format!("{name}={address}")]);
    assert_eq!(done.status.code(), Some(0), "{}", said(&done));
    // The sinks may be those of a backup by now: whoever names them has it done again.
    let epoch = || dev.json(&["partitions", "billing"])["partitions"][0]["epoch"].as_u64().unwrap();
    let first = epoch();
    let again = fence(&["--wait", "--sink", &format!("{name}={address}")]);
    assert_eq!(again.status.code(), Some(0), "{}", said(&again));
    assert!(epoch() > first, "registered anew");
    let before = count();
    for grant in &last {
        let late = group.write_late(grant, false);
        assert!(matches!(late, Err(SinkError::Fenced { .. })), "{grant:?}: {late:?}");
    }
    assert_eq!((count(), &dev.json(&["groups"])["groups"][0]["members"]), (before, &0.into()));
}

#[test]
fn fence_keeps_sleepers_out_of_postgresql_until_it_is_lifted() {
    let Some(postgres) = require(Postgres::shared()) else { return };
    let database = postgres.new_database();
    postgres.sql(&database, "CREATE TABLE bill (id bigint)");
    let address = postgres.url_of(&database, postgres.port());
    let connect: Connect<PostgresSink> = |address| {
        async move {
            let config = address.parse().unwrap();
            let sink = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap();
            sink.migrate().await.unwrap();
            sink
        }
        .boxed()
    };
    let count = move || postgres.sql(&database, "SELECT count(*) FROM bill").parse().unwrap();
    check(&BillingGroup::new(address, connect, count), true);
}

#[test]
fn fence_keeps_sleepers_out_of_mariadb_until_it_is_lifted() {
    let Some(server) = require(MariaDb::shared()) else { return };
    let database = server.new_database();
    server.sql(&database, "CREATE TABLE bill (id BIGINT) ENGINE = InnoDB");
    let address = format!("mysql://root@127.0.0.1:{}/{database}", server.port());
    let connect: Connect<MysqlSink> = |address| {
        async move {
            let options: MySqlConnectOptions = address.parse().unwrap();
            let sink = MysqlSink::connect(options, MysqlSettings::default()).await.unwrap();
            sink.migrate().await.unwrap();
            sink
        }
        .boxed()
    };
    let count = move || server.sql(&database, "SELECT count(*) FROM bill").parse().unwrap();
    check(&BillingGroup::new(address, connect, count), true);
}

/// A group that writes to a file of SQLite in this folder.
fn group_with_a_file(folder: &tempfile::TempDir) -> BillingGroup<SqliteSink> {
    let path = folder.path().join("data.db");
    let bills = rusqlite::Connection::open(&path).unwrap();
    bills.busy_timeout(TIMEOUT).unwrap();
    bills.execute_batch("CREATE TABLE bill (id INTEGER)").unwrap();
    let connect: Connect<SqliteSink> = |address| {
        async move {
            let path = address.trim_start_matches("sqlite:");
            let sink = SqliteSink::open(path, SqliteSettings::default()).await.unwrap();
            sink.migrate().await.unwrap();
            sink
        }
        .boxed()
    };
    let count = move || {
        let count = bills.query_row("SELECT count(*) FROM bill", [], |row| row.get::<_, i64>(0));
        count.unwrap().cast_unsigned()
    };
    BillingGroup::new(format!("sqlite:{}", path.display()), connect, count)
}

#[test]
fn fence_keeps_sleepers_out_of_sqlite_until_it_is_lifted() {
    let folder = tempfile::tempdir().unwrap();
    check(&group_with_a_file(&folder), false);
}

#[test]
fn sink_that_cannot_be_reached_is_named_and_without_a_fence_the_sleeper_gets_in() {
    let folder = tempfile::tempdir().unwrap();
    let group = group_with_a_file(&folder);
    let BillingGroup { dev, runtime, count, .. } = &group;
    let asleep = Runtime::new().unwrap();
    let (_, grants) = group.start("sleeper", &asleep, true);
    until("grants of the sleeper", || grants.lock().unwrap().len() == PARTITIONS as usize);
    asleep.shutdown_background();

    // Nobody owns what is paused, and nobody has registered that.
    dev.json(&[&["pause", "billing"], &REASON[..]].concat());
    dev.evict("billing", "sleeper");
    until("paused partitions", || group.states().iter().all(|state| state == "paused"));
    let (before, late) = (count(), grants.lock().unwrap()[1].clone());
    let got_in = group.write_late(&late, true);
    assert!(got_in.is_ok() && count() == before + 1, "{got_in:?}");
    let _keeper = group.start("keeper", runtime, false);
    until("a member", || dev.group("billing").members.len() == 1);

    // A writer that stands still keeps the lock of the whole file.
    let frozen = rusqlite::Connection::open(folder.path().join("data.db")).unwrap();
    frozen.busy_timeout(TIMEOUT).unwrap();
    frozen.execute_batch("BEGIN IMMEDIATE").unwrap();
    let fence = |more: &str| dev.run(&[&["fence", "billing", more], &REASON[..]].concat());
    let left = eventually(|| fence("--wait=2s"), |left| said(left).contains("sink sqlite"));
    assert_eq!(left.status.code(), Some(3), "{}", said(&left));
    let missing = "4 of 4 partitions of billing are not fenced yet";
    assert!(said(&left).contains(missing), "{}", said(&left));
    frozen.execute_batch("ROLLBACK").unwrap();
    let done = fence("--wait");
    assert_eq!(done.status.code(), Some(0), "{}", said(&done));
    let late = group.write_late(&late, true);
    assert!(matches!(late, Err(SinkError::Fenced { .. })), "{late:?}");
}
