//! A topic, a group, a database and workers for one test of a service.
//!
//! All pipelines of a test process share one Kafka broker, one node and one server of each database.

mod audit;
mod database;
pub mod driver;
mod members;
mod output;
mod script;
mod worker;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

pub use self::database::{Database, Dialect};
pub use self::members::{LONG_LEASE, LONG_PAUSES};
pub use self::output::Output;
pub use self::script::{Outcome, Script, Stage};
pub use self::worker::Worker;
use crate::cluster::{Cluster, SHORT_LENGTHS};
use crate::servers::{Kafka, kafka, require};
use crate::truth::{Auditor, Subject};
pub use crate::wait::{TIMEOUT, eventually};

/// The `traceparent` header of every record.
pub const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";

/// Tests kill many members at a time, and none may use up the early replacements of another.
const NO_REPLACEMENT_LIMIT: &str = "fence_grace_most = 1000\n";

/// The servers of one test.
pub struct Pipeline {
    /// Reads the first `db`, so a test that fails over removes it. It ends before the servers do.
    pub auditor: Option<Auditor>,
    /// The name of the group and of its first topic.
    pub name: String,
    /// All topics of the group.
    pub topics: Vec<String>,
    /// Has the table `handled`, into which [`Worker`]s write.
    pub db: Database,
    /// The dead-letter topic of workers without a database, which write to `db` without a fence.
    pub letters: Option<Output>,
    /// The shared broker.
    pub kafka: &'static Kafka,
    /// The shared node.
    pub cluster: Arc<Cluster>,
    producer: BaseProducer,
    script_count: AtomicU64,
}

impl Pipeline {
    /// Creates the topic. `None` if Kafka is missing and the test is skipped.
    #[must_use]
    pub fn new(db: Database, partition_count: u16) -> Option<Self> {
        Some(Self::on(require(Kafka::shared())?, db, partition_count))
    }

    /// Creates the topic on another broker than the shared one.
    #[must_use]
    pub fn on(kafka: &'static Kafka, db: Database, partition_count: u16) -> Self {
        static CLUSTER: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        let name = kafka.new_topic("orders", partition_count);
        let producer = kafka.client_config().set("enable.idempotence", "true").create();
        db.sql(&audit::schema(db.dialect));

        let mut shared = CLUSTER.lock().unwrap_or_else(PoisonError::into_inner);
        let settings = format!("{SHORT_LENGTHS}{NO_REPLACEMENT_LIMIT}");
        let cluster =
            shared.upgrade().unwrap_or_else(|| Arc::new(Cluster::start_with(1, &settings)));
        *shared = Arc::downgrade(&cluster);

        let (topics, producer) = (vec![name.clone()], producer.expect("the settings are valid"));
        let subject = Subject::new(&cluster, kafka, &topics, Some(&db.url));
        Self {
            auditor: Some(subject.audit()),
            name,
            topics,
            db,
            letters: None,
            kafka,
            cluster,
            producer,
            script_count: AtomicU64::new(0),
        }
    }

    /// Prepares for services without a database.
    #[must_use]
    pub fn with_letter_topic(mut self) -> Self {
        // It would compare the group with the fences of the database.
        self.auditor = None;
        self.letters = Some(Output::new(self.kafka, 2, &[]));
        self
    }

    /// Creates another topic for the workers that start afterwards.
    pub fn add_topic(&mut self, partition_count: u16) -> String {
        let topic = self.kafka.new_topic("other", partition_count);
        self.topics.push(topic.clone());
        topic
    }

    /// The environment of a service.
    #[must_use]
    pub fn variables(&self) -> [(&str, String); 3] {
        [
            ("DATABASE_URL", self.db.url.clone()),
            ("KAFKA_BOOTSTRAP", self.kafka.bootstrap().to_owned()),
            ("TENURE_COORDINATORS", self.cluster.addresses().join(",")),
        ]
    }

    /// Queues a record for the first topic.
    pub fn send(&self, partition: i32, key: &str, value: Option<&str>) {
        let headers =
            OwnedHeaders::new().insert(Header { key: "traceparent", value: Some(TRACEPARENT) });
        let mut record = BaseRecord::to(&self.name).partition(partition).key(key).headers(headers);
        record.payload = value;
        self.producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }

    /// Waits until Kafka has all queued records.
    pub fn flush(&self) {
        self.producer.flush(TIMEOUT).expect("Kafka takes the records");
    }

    /// Appends records with one key to the first topic.
    pub fn produce(&self, partition: i32, values: &[&str]) {
        for value in values {
            self.send(partition, "key", Some(value));
        }
        self.flush();
    }

    /// Queues a script for the first topic.
    pub fn submit(&self, partition: i32, script: &Script) {
        self.submit_to(&self.name, partition, script);
    }

    /// Queues a script.
    pub fn submit_to(&self, topic: &str, partition: i32, script: &Script) {
        self.submit_with(&self.producer, topic, partition, script);
    }

    /// Appends scripts to the first topic, as one batch for each partition, so that a running worker has a backlog.
    pub fn submit_together(&self, scripts: &[(i32, Script)]) {
        self.flush();

        let mut config = self.kafka.client_config();
        config.set("enable.idempotence", "true").set("linger.ms", "100");
        let producer: BaseProducer = config.create().expect("the settings are valid");
        for (partition, script) in scripts {
            self.submit_with(&producer, &self.name, *partition, script);
        }
        producer.flush(TIMEOUT).expect("Kafka takes the records");
    }

    /// Appends scripts to the first topic in one Kafka transaction.
    pub fn submit_in_transaction(&self, scripts: &[(i32, Script)]) {
        let producer = self.kafka.client_config().set("transactional.id", &self.name).create();
        let producer: BaseProducer = producer.expect("the settings are valid");
        producer.init_transactions(TIMEOUT).expect("Kafka supports transactions");

        producer.begin_transaction().expect("a transaction begins");
        for (partition, script) in scripts {
            self.submit_with(&producer, &self.name, *partition, script);
        }
        producer.commit_transaction(TIMEOUT).expect("the transaction commits");
    }

    /// Deletes all records of a partition of the first topic, as retention would.
    pub fn expire(&self, partition: i32) {
        let mut ends = TopicPartitionList::new();
        ends.add_partition_offset(&self.name, partition, Offset::End).expect("the offset is valid");

        let admin: AdminClient<_> =
            self.kafka.client_config().create().expect("the settings are valid");
        let deleted = kafka::block_on(admin.delete_records(&ends, &AdminOptions::new()));
        deleted.expect("Kafka responds").elements()[0].error().expect("Kafka deletes the records");
    }

    /// Runs a command of `tenure` in which `@` stands for the group and the first topic.
    #[must_use]
    pub fn tenure(&self, command: &str) -> process::Output {
        self.cluster.tenure(&Vec::from_iter(command.replace('@', &self.name).split(' ')))
    }

    /// Runs a command that changes something and must succeed.
    #[track_caller]
    pub fn operate(&self, command: &str) {
        let output = self.tenure(&format!("{command} --reason test"));
        assert!(output.status.success(), "{command}: {output:?}");
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn printed(&self, command: &str) -> String {
        let output = self.tenure(command);
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// As [`Pipeline::printed`], for a subcommand of `tenure letters` with `DATABASE_URL`.
    #[track_caller]
    pub fn letters_in_database(&self, command: &str) -> String {
        let mut program = process::Command::new(crate::process::tenure_bin());
        program.arg("letters").args(command.replace('@', &self.name).split(' '));

        let output = program.envs(self.variables()).output().expect("the program starts");
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until `tenure why` prints a diagnosis with `text` for the group, and returns its output.
    #[track_caller]
    pub fn why_shows(&self, text: &str) -> String {
        self.why_of_shows("@", text)
    }

    /// As [`Pipeline::why_shows`], with other arguments of the command, such as `@ @/0`.
    #[track_caller]
    pub fn why_of_shows(&self, arguments: &str, text: &str) -> String {
        let group = arguments.split(' ').next().unwrap_or_default().replace('@', &self.name);
        eventually(|| self.cluster.diagnoses(&group), |all| all.contains(text));

        // A more severe problem can still hide it.
        eventually(|| self.why(arguments), |why| why.contains(text))
    }

    /// The output of `tenure why` with these arguments.
    #[must_use]
    pub fn why(&self, arguments: &str) -> String {
        String::from_utf8_lossy(&self.tenure(&format!("why {arguments}")).stdout).into_owned()
    }

    fn submit_with(&self, producer: &BaseProducer, topic: &str, partition: i32, script: &Script) {
        let value = script.to_json(self.script_count.fetch_add(1, Ordering::Relaxed));
        let mut record = BaseRecord::to(topic).partition(partition).payload(value.as_bytes());
        record.key = script.key.as_deref();
        kafka::send_with_key::<str>(producer, record);
    }
}

/// The whole response to an HTTP request. Empty if no server listens.
#[must_use]
pub fn get(address: &str, path: &str) -> String {
    let request = || {
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response).map(|_| response)
    };
    request().unwrap_or_default()
}
