//! A service of two consumers that writes rows and offsets to SQLite, and remembers under which epochs.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_model::{LeaseSettings, Partition, TopicName};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FencedSink as _, SinkError};
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned, Stopper};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

use super::TTL;

const PARTITIONS: u32 = 4;
const RECORDS: u32 = 40;
const TABLE: &str = "CREATE TABLE record (partition INTEGER, record_offset INTEGER, PRIMARY KEY (partition, record_offset))";

type Grants = Arc<Mutex<Vec<Grant>>>;

pub(crate) struct Service {
    source: MemorySource,
    topic: TopicName,
    sink: SqliteSink,
    /// Every grant that ran, in order.
    grants: Grants,
    stoppers: Vec<Stopper>,
    addresses: Vec<String>,
    appended: u32,
    /// Grants that ran before the cluster was lost.
    known: usize,
}

impl Service {
    pub(crate) fn start(cluster: &Cluster, folder: &Path) -> Self {
        let topic = TopicName::new("orders").unwrap();
        let source = MemorySource::new();
        source.create_topic(&topic, PARTITIONS);
        let sink = block_on(async {
            let file = folder.join("rows.db");
            let sink = SqliteSink::open(file, SqliteSettings::default()).await.unwrap();
            sink.migrate().await.unwrap();
            sink.with_connection(|connection| connection.execute_batch(TABLE)).await.unwrap();
            sink
        });
        let (grants, addresses) = (Grants::default(), cluster.addresses().to_vec());
        let (stoppers, appended, known) = (vec![], 0, 0);
        let mut service =
            Self { source, topic, sink, grants, stoppers, addresses, appended, known };
        for _ in 0..2 {
            service.add_member();
        }
        service.work();
        service
    }

    fn add_member(&mut self) {
        let source = Arc::new(self.source.reader());
        let group = "billing".parse().unwrap();
        let consumer =
            Consumer::builder(group, vec![self.topic.clone()], source, self.addresses.clone())
                .lease(LeaseSettings::for_ttl(u64::try_from(TTL.as_millis()).unwrap()))
                .home(self.sink.clone())
                .build()
                .unwrap();
        self.stoppers.push(consumer.stopper());
        let grants = Arc::clone(&self.grants);
        let run = consumer.run(move |owned: Owned<SqliteSink>| {
            let grants = Arc::clone(&grants);
            async move {
                grants.lock().unwrap().push(owned.grant().clone());
                let partition = owned.grant().partition.index.get();
                let (mut input, mut out) = owned.split();
                while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
                    let mut tx = out.begin().await?;
                    for record in &batch {
                        let row = (partition, record.offset.get().cast_signed());
                        tx.execute("INSERT INTO record VALUES (?1, ?2)", row).await?;
                    }
                    tx.commit(batch.next()).await?;
                }
                Ok(())
            }
        });
        block_on(async { drop(tokio::spawn(run)) });
    }

    /// Appends records to all partitions, and waits until each has its row.
    pub(crate) fn work(&mut self) {
        for number in 0..RECORDS {
            self.source.append(&self.topic, number % PARTITIONS, number.to_string()).unwrap();
        }
        self.appended += RECORDS;
        let all = || self.row_count() == self.appended;
        assert!(happens(all), "{} of {} rows", self.row_count(), self.appended);
    }

    fn row_count(&self) -> u32 {
        let count = self.sink.with_connection(|connection| {
            connection.query_row("SELECT count(*) FROM record", [], |row| row.get(0))
        });
        block_on(count).unwrap()
    }

    /// One member leaves, and another comes: grants that an earlier backup does not know.
    pub(crate) fn move_partitions(&mut self) {
        let before = self.grants.lock().unwrap().len();
        self.stoppers.remove(0).stop(TIMEOUT);
        self.add_member();
        assert!(happens(|| self.grants.lock().unwrap().len() > before + 1));
        self.work();
    }

    /// No node runs any more: whatever is granted from here on is the restored cluster's.
    pub(crate) fn note_loss(&mut self) {
        self.known = self.grants.lock().unwrap().len();
    }

    pub(crate) fn wait_until_all_run_again(&mut self) {
        let all = || {
            let grants = self.grants.lock().unwrap();
            let again: BTreeSet<Partition> =
                grants[self.known..].iter().map(|grant| grant.partition).collect();
            again.len() == PARTITIONS as usize
        };
        assert!(happens(all), "{:?}", self.epochs());
        self.work();
    }

    fn epochs(&self) -> Vec<u64> {
        self.grants.lock().unwrap().iter().map(|grant| grant.epoch.get()).collect()
    }

    pub(crate) fn assert_no_epoch_twice_and_no_row_lost(&self) {
        let epochs = self.epochs();
        let different: BTreeSet<u64> = epochs.iter().copied().collect();
        assert_eq!(different.len(), epochs.len(), "{epochs:?}");
        let highest_before = epochs[..self.known].iter().max();
        assert!(epochs[self.known..].iter().min() > highest_before, "{epochs:?}");
        assert_eq!(self.row_count(), self.appended);
    }

    /// A process that slept all the time and knows nothing.
    pub(crate) fn assert_former_owner_is_refused(&self) {
        let former = self.grants.lock().unwrap()[0].clone();
        let refused = block_on(self.sink.register(&former)).map(drop);
        assert!(matches!(refused, Err(SinkError::Fenced { .. })), "{refused:?}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for stopper in &self.stoppers {
            stopper.stop(Duration::from_secs(1));
        }
    }
}
