//! A fence that a release wrote still refuses earlier epochs, and yields its offset to the next owner.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};
use rusqlite::types::ValueRef;
use tempfile::TempDir;
use tenure_harness::servers::{Kafka, MariaDb, Postgres, Redis, require};
use tenure_harness::wait::{TIMEOUT, eventually};

use crate::release::{CURRENT, LAST, RELEASES, Release, read_tree, succeed, write_tree};

const SINKS: [&str; 8] =
    ["sqlite", "object-store", "postgres", "postgres-sqlx", "http", "mysql", "redis", "kafka"];

/// The transactional ID of the Kafka sink, and the group that stores its fence.
const GROUP: &str = "tenure/orders/7";

/// All tests use one transactional ID at the shared broker.
static KAFKA: std::sync::Mutex<()> = std::sync::Mutex::new(());

#[test]
fn recorded_fences_refuse_earlier_epochs_and_keep_their_offsets() {
    let _exclusive = KAFKA.lock();
    for (sink, release) in combinations() {
        let Some(store) = Store::empty(sink) else { continue };
        store.load(&release.recorded(&format!("fences/{sink}.txt"), || record(sink, release)));

        store.expect(CURRENT, sink, ["6", "99"], "fenced");
        store.expect(CURRENT, sink, ["8", "50"], "resumed at 42");
        store.expect(CURRENT, sink, ["9", "60"], "resumed at 50");
    }
}

#[test]
fn sinks_of_the_last_release_and_current_ones_take_turns_at_one_fence() {
    let Some(()) = LAST.require_source() else { return };
    let _exclusive = KAFKA.lock();
    for sink in SINKS {
        for (first, second) in [(CURRENT, LAST), (LAST, CURRENT)] {
            let Some(store) = Store::empty(sink) else { continue };

            store.expect(first, sink, ["1", "10"], "resumed at 0");
            store.expect(second, sink, ["2", "20"], "resumed at 10");
            store.expect(first, sink, ["1", "99"], "fenced");
            store.expect(first, sink, ["3", "30"], "resumed at 20");
        }
    }
}

fn combinations() -> impl Iterator<Item = (&'static str, Release)> {
    SINKS.into_iter().flat_map(|sink| RELEASES.map(|release| (sink, release)))
}

fn record(sink: &str, release: Release) -> String {
    let store = Store::empty(sink).unwrap();
    store.expect(release, sink, ["5", "10"], "resumed at 0");
    store.expect(release, sink, ["7", "42"], "resumed at 10");
    store.dump()
}

/// Where a sink keeps its fences. The string is a database or a topic.
pub(crate) enum Store {
    Sqlite(TempDir),
    Objects(TempDir),
    Postgres(&'static Postgres, String),
    Mysql(&'static MariaDb, String),
    Redis(Redis),
    Kafka(&'static Kafka, String),
}

impl Store {
    pub(crate) fn empty(sink: &str) -> Option<Self> {
        match sink {
            "sqlite" => Some(Self::Sqlite(TempDir::new().unwrap())),
            "object-store" => Some(Self::Objects(TempDir::new().unwrap())),
            "redis" => require(Redis::start()).map(Self::Redis),
            "mysql" => {
                require(MariaDb::shared()).map(|server| Self::Mysql(server, server.new_database()))
            }
            "kafka" => {
                let broker = require(Kafka::shared())?;
                broker.warm_up_transactions();
                Some(Self::Kafka(broker, broker.new_topic("fences", 1)))
            }
            _ => require(Postgres::shared())
                .map(|server| Self::Postgres(server, server.new_database())),
        }
    }

    fn expect(&self, release: Release, sink: &str, [epoch, next]: [&str; 2], outcome: &str) {
        let found = release.service(&["fence", sink, &self.address(), epoch, next]);
        assert_eq!(found, outcome, "{sink} of {release:?} at epoch {epoch}");
    }

    pub(crate) fn address(&self) -> String {
        match self {
            Self::Sqlite(directory) => directory.path().join("sink.db").display().to_string(),
            Self::Objects(directory) => directory.path().display().to_string(),
            Self::Postgres(server, database) => server.url_of(database, server.port()),
            Self::Mysql(server, database) => {
                format!("mysql://root@127.0.0.1:{}/{database}", server.port())
            }
            Self::Redis(server) => format!("redis://127.0.0.1:{}", server.port()),
            Self::Kafka(broker, topic) => format!("{}/{topic}", broker.bootstrap()),
        }
    }

    /// `DATABASE_URL`.
    pub(crate) fn url(&self) -> String {
        let scheme = if matches!(self, Self::Sqlite(_)) { "sqlite:" } else { "" };
        format!("{scheme}{}", self.address())
    }

    /// The values of a query that returns one column.
    pub(crate) fn column(&self, query: &str) -> Vec<String> {
        let rows = match self {
            Self::Sqlite(_) => return sqlite_column(&self.address(), query),
            Self::Postgres(server, database) => server.sql(database, query),
            Self::Mysql(server, database) => server.sql(database, query),
            Self::Objects(_) | Self::Redis(_) | Self::Kafka(..) => panic!("not a SQL database"),
        };
        rows.lines().map(str::to_owned).collect()
    }

    pub(crate) fn dump(&self) -> String {
        match self {
            Self::Sqlite(_) => succeed(Command::new("sqlite3").args([&self.address(), ".dump"])),
            Self::Objects(directory) => {
                let files = read_tree(directory.path()).into_iter();
                let files = files.map(|(path, bytes)| (path, String::from_utf8(bytes).unwrap()));
                serde_json::to_string_pretty(&files.collect::<BTreeMap<_, _>>()).unwrap()
            }
            Self::Postgres(..) => {
                let options = ["--inserts", "--no-owner", &self.address()];
                statements(&succeed(Command::new("pg_dump").args(options)))
            }
            Self::Mysql(server, database) => {
                let port = format!("--port={}", server.port());
                let options =
                    ["--no-defaults", "--compact", "--hex-blob", "-uroot", "-h127.0.0.1", &port];
                statements(&succeed(Command::new("mariadb-dump").args(options).arg(database)))
            }
            Self::Redis(server) => {
                let key = server.call(&["KEYS", "*"]);
                format!("HSET {key} {}", server.call(&["HGETALL", &key]).replace('\n', " "))
            }
            Self::Kafka(broker, topic) => CommittedFence { broker, group: GROUP, topic }.dump(),
        }
    }

    pub(crate) fn load(&self, dump: &str) {
        match self {
            Self::Sqlite(_) => {
                rusqlite::Connection::open(self.address()).unwrap().execute_batch(dump).unwrap();
            }
            Self::Objects(directory) => {
                let files: BTreeMap<PathBuf, String> = serde_json::from_str(dump).unwrap();
                write_tree(directory.path(), files);
            }
            // A dump empties the session's `search_path`.
            Self::Postgres(server, database) => {
                drop(server.sql(database, &format!("{dump}\nRESET ALL")))
            }
            Self::Mysql(server, database) => drop(server.sql(database, dump)),
            Self::Redis(server) => drop(server.call(&dump.split_whitespace().collect::<Vec<_>>())),
            Self::Kafka(broker, topic) => CommittedFence { broker, group: GROUP, topic }.load(dump),
        }
    }
}

/// A fence in Kafka: the offset that a group has committed for a topic's first partition.
pub(crate) struct CommittedFence<'a> {
    pub(crate) broker: &'a Kafka,
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
}

impl CommittedFence<'_> {
    /// `OFFSET METADATA`.
    pub(crate) fn dump(&self) -> String {
        let mut list = TopicPartitionList::new();
        list.add_partition(self.topic, 0);
        let list = self.client().committed_offsets(list, TIMEOUT).unwrap();
        let committed = list.find_partition(self.topic, 0).unwrap();
        format!("{} {}", committed.offset().to_raw().unwrap(), committed.metadata())
    }

    pub(crate) fn load(&self, dump: &str) {
        let (offset, metadata) = dump.trim().split_once(' ').unwrap();
        let mut list = TopicPartitionList::new();
        let mut committed = list.add_partition(self.topic, 0);
        committed.set_offset(Offset::Offset(offset.parse().unwrap())).unwrap();
        committed.set_metadata(metadata);

        let client = self.client();
        eventually(|| client.commit(&list, CommitMode::Sync).err(), Option::is_none);
    }

    fn client(&self) -> BaseConsumer {
        self.broker.client_config().set("group.id", self.group).create().unwrap()
    }
}

fn sqlite_column(path: &str, query: &str) -> Vec<String> {
    let connection = rusqlite::Connection::open(path).unwrap();
    connection.busy_timeout(TIMEOUT).unwrap();

    let text = |row: &rusqlite::Row<'_>| match row.get_ref(0)? {
        ValueRef::Integer(number) => Ok(number.to_string()),
        ValueRef::Null | ValueRef::Real(_) | ValueRef::Text(_) | ValueRef::Blob(_) => row.get(0),
    };
    let mut statement = connection.prepare(query).unwrap();
    statement.query_map([], text).unwrap().map(Result::unwrap).collect()
}

/// A SQL dump without comments and client commands.
fn statements(dump: &str) -> String {
    let lines = dump.lines().filter(|line| !line.is_empty() && !line.starts_with(['-', '\\', '/']));
    lines.collect::<Vec<_>>().join("\n")
}
