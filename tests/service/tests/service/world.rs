//! A topic, a group of the same name and a database for one test.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure::postgres::Tx;
use tenure::postgres::tokio_postgres::{self, Client, NoTls, SimpleQueryMessage};
use tenure::prelude::*;
use tenure_harness::cluster::Cluster;
use tenure_harness::servers::{Kafka, Postgres, require};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
pub(crate) const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS bills (cents bigint)";
pub(crate) const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Stores an amount, and then rejects a negative one.
pub(crate) async fn bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    if *cents < 0 { Err(reject("negative amount")) } else { Ok(()) }
}

pub(crate) struct Database {
    pub(crate) server: &'static Postgres,
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) client: Client,
}

impl Database {
    pub(crate) fn new() -> Option<Self> {
        let server = require(Postgres::shared())?;
        let name = server.new_database();
        let url = server.url_of(&name, server.port());

        let (client, connection) = RUNTIME.block_on(tokio_postgres::connect(&url, NoTls)).unwrap();
        RUNTIME.spawn(connection);
        RUNTIME.block_on(client.batch_execute(SCHEMA)).unwrap();
        Some(Self { server, name, url, client })
    }

    /// Returns the rows separated by spaces, and their columns by `|`.
    pub(crate) fn sql(&self, text: &str) -> String {
        let mut rows = Vec::new();
        for message in RUNTIME.block_on(self.client.simple_query(text)).unwrap() {
            if let SimpleQueryMessage::Row(row) = message {
                let columns = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL"));
                rows.push(Vec::from_iter(columns).join("|"));
            }
        }
        rows.join(" ")
    }

    #[track_caller]
    pub(crate) fn reaches(&self, query: &str, expected: &str) {
        eventually(|| self.sql(query), |found| found == expected);
    }
}

pub(crate) struct World {
    pub(crate) name: String,
    pub(crate) db: Database,
    pub(crate) kafka: &'static Kafka,
    pub(crate) cluster: Arc<Cluster>,
    producer: BaseProducer,
}

impl World {
    pub(crate) fn new(partition_count: u16) -> Option<Self> {
        static CLUSTER: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        let (kafka, db) = (require(Kafka::shared())?, Database::new()?);
        let name = kafka.new_topic("orders", partition_count);
        let producer = kafka.client_config().set("enable.idempotence", "true").create().unwrap();

        let mut shared = CLUSTER.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = shared.upgrade().unwrap_or_else(|| Arc::new(Cluster::start(1)));
        *shared = Arc::downgrade(&cluster);
        Some(Self { name, db, kafka, cluster, producer })
    }

    pub(crate) fn variables(&self) -> [(&str, String); 3] {
        [
            ("DATABASE_URL", self.db.url.clone()),
            ("KAFKA_BOOTSTRAP", self.kafka.bootstrap().to_owned()),
            ("TENURE_COORDINATORS", self.cluster.addresses().join(",")),
        ]
    }

    pub(crate) fn service<X: tenure::Transaction>(&self, overrides: &[(&str, &str)]) -> Service<X> {
        let lookup = |name: &str| {
            let overrides = overrides.iter().map(|(name, value)| (*name, (*value).to_owned()));
            Some(overrides.chain(self.variables()).find(|(found, _)| *found == name)?.1)
        };
        Service::new(Settings::from_variables(&self.name, lookup).unwrap())
    }

    pub(crate) fn send(&self, partition: i32, key: &str, value: Option<&str>) {
        let headers =
            OwnedHeaders::new().insert(Header { key: "traceparent", value: Some(TRACEPARENT) });
        let mut record = BaseRecord::to(&self.name).partition(partition).key(key).headers(headers);
        record.payload = value;
        self.producer.send(record).map_err(|(error, _)| error).unwrap();
    }

    pub(crate) fn flush(&self) {
        self.producer.flush(TIMEOUT).unwrap();
    }

    pub(crate) fn produce(&self, partition: i32, values: &[&str]) {
        for value in values {
            self.send(partition, "key", Some(value));
        }
        self.flush();
    }

    /// Runs a command in which `@` stands for the group and the topic.
    pub(crate) fn operate(&self, command: &str) {
        let command = format!("{} --reason test", command.replace('@', &self.name));
        let output = self.cluster.tenure(&Vec::from_iter(command.split(' ')));
        assert!(output.status.success(), "{command}: {output:?}");
    }

    #[track_caller]
    pub(crate) fn why_shows(&self, text: &str) -> String {
        let why = || {
            std::thread::sleep(Duration::from_millis(400));
            String::from_utf8(self.cluster.tenure(&["why", &self.name]).stdout).unwrap()
        };
        eventually(why, |why| why.contains(text))
    }
}

/// A service that stops when this is dropped.
pub(crate) struct Running(oneshot::Sender<()>, JoinHandle<Result<()>>);

pub(crate) fn start<X: tenure::Transaction, S: Clone + Send + Sync + 'static>(
    service: Service<X, S>,
) -> Running {
    let (stop, stopped) = oneshot::channel();
    Running(stop, RUNTIME.spawn(service.run_until(async { drop(stopped.await) })))
}

impl Running {
    pub(crate) fn stop(self) {
        drop(self.0);
        RUNTIME.block_on(self.1).unwrap().unwrap();
    }

    pub(crate) fn error(self) -> String {
        let ended = RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, self.1).await });
        format!("{:#}", ended.unwrap().unwrap().unwrap_err())
    }
}

#[track_caller]
pub(crate) fn eventually<T: std::fmt::Debug>(
    read: impl Fn() -> T,
    holds: impl Fn(&T) -> bool,
) -> T {
    let started = Instant::now();
    loop {
        let found = read();
        if holds(&found) {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "still {found:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The whole response, or nothing if no server listens.
pub(crate) fn get(address: &str, path: &str) -> String {
    let Ok(mut stream) = TcpStream::connect(address) else { return String::new() };
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}
