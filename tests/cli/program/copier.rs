//! Consumers that copy a Kafka topic into a SQLite table without a unique key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use tenure_harness::wait::{TIMEOUT, eventually, until};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{GroupId, TopicName};
use tenure_sdk::consumer::{ConsumerBuilder, ConsumerError, Readiness, Stopped};
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Consumer, Limits, Owned, Stopper};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::{Dev, LEASE, said};

/// A group that has the name of its topic.
pub(super) struct Copier {
    runtime: Runtime,
    pub(super) dev: Dev,
    pub(super) topic: String,
    pub(super) settings: KafkaSettings,
    pub(super) hang: Arc<Hang>,
    sink: SqliteSink,
    directory: TempDir,
}

/// Makes handlers hang between taking a batch and writing it.
#[derive(Default)]
pub(super) struct Hang {
    pub(super) is_enabled: AtomicBool,
    pub(super) handler_count: AtomicUsize,
}

pub(super) struct Instance {
    pub(super) readiness: Readiness,
    stopper: Stopper,
    run: JoinHandle<Result<Stopped, ConsumerError>>,
}

impl Copier {
    pub(super) fn new(bootstrap: &str, topic: String) -> Self {
        let (runtime, directory) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let sink = runtime.block_on(async {
            let sink =
                SqliteSink::open(directory.path().join("copy.db"), SqliteSettings::default())
                    .await
                    .unwrap();
            sink.migrate().await.unwrap();
            sink.with_connection(|connection| {
                connection.execute_batch("CREATE TABLE copy (value INTEGER)")
            })
            .await
            .unwrap();
            sink
        });
        let settings = KafkaSettings::new(bootstrap);
        Self { runtime, dev: Dev::start(), topic, settings, hang: Arc::default(), sink, directory }
    }

    pub(super) fn home_url(&self) -> String {
        format!("sqlite:{}", self.directory.path().join("copy.db").display())
    }

    pub(super) fn builder(&self) -> ConsumerBuilder<SqliteSink> {
        let (group, topic) =
            (GroupId::new(&self.topic).unwrap(), TopicName::new(&self.topic).unwrap());
        let source = Arc::new(KafkaSource::new(self.settings.clone()).unwrap());
        Consumer::builder(group, vec![topic], source, vec![self.dev.address.clone()])
            .home(self.sink.clone())
            .lease(LEASE)
    }

    pub(super) fn start(&self, builder: ConsumerBuilder<SqliteSink>) -> Instance {
        let (consumer, hang) = (builder.build().unwrap(), Arc::clone(&self.hang));
        let (readiness, stopper) = (consumer.readiness(), consumer.stopper());
        let run = self.runtime.spawn(consumer.run(move |owned| copy(owned, Arc::clone(&hang))));
        Instance { readiness, stopper, run }
    }

    /// Stops the instances and waits until the group is empty.
    pub(super) fn stop<const N: usize>(&self, instances: [Instance; N]) {
        let is_hung = self.hang.is_enabled.load(Ordering::SeqCst);
        for instance in &instances {
            instance.stopper.stop(if is_hung { Duration::from_secs(2) } else { TIMEOUT });
        }
        for instance in instances {
            self.runtime.block_on(instance.run).unwrap().unwrap();
        }
        until("empty group", || self.dev.json(&["groups"])["groups"][0]["members"] == 0);
    }

    /// The copied values, in ascending order.
    pub(super) fn values(&self) -> Vec<u32> {
        let connection = rusqlite::Connection::open(self.directory.path().join("copy.db")).unwrap();
        let mut query = connection.prepare("SELECT value FROM copy ORDER BY value").unwrap();
        query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }

    /// Waits until `tenure why` prints `text`, and returns its output.
    pub(super) fn wait_for_why(&self, text: &str) -> String {
        eventually(|| said(&self.dev.run(&["why", &self.topic])), |why| why.contains(text))
    }
}

async fn copy(owned: Owned<SqliteSink>, hang: Arc<Hang>) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        if hang.is_enabled.load(Ordering::SeqCst) {
            hang.handler_count.fetch_add(1, Ordering::SeqCst);
            std::future::pending::<()>().await;
        }

        let mut tx = writer.begin().await?;
        for record in &batch {
            let value: u32 = str::from_utf8(record.value.as_deref().unwrap())?.parse()?;
            tx.execute("INSERT INTO copy VALUES (?1)", (value,)).await?;
        }
        tx.commit(batch.next()).await?;
    }
    Ok(())
}
