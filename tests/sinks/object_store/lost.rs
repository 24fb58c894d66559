//! Answers that are lost between the store and the writer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_harness::wait::TIMEOUT;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::sink::conformance::{Pauses, Row, Rows, grant};
use tenure_sdk::sink::{FencedSink, FencedWriter, SinkError, Verified};
use tenure_sink_object_store::object_store::ObjectStore;
use tenure_sink_object_store::{ObjectStoreSettings, ObjectStoreSink, ObjectStoreWriter, Swing};

use crate::object_store::kit::{read_rows, write_rows};
use crate::object_store::s3::{Puts, S3Server};

struct S3Owner {
    server: S3Server,
    store: Arc<dyn ObjectStore>,
    sink: ObjectStoreSink,
    writer: ObjectStoreWriter,
}

impl S3Owner {
    async fn new(timeout: Duration) -> Self {
        let server = S3Server::start(Puts::Atomic).await;
        let store = server.client(timeout);
        let settings = ObjectStoreSettings::default();
        let sink = ObjectStoreSink::new(Arc::clone(&store), Swing::Update, settings).unwrap();
        let mut writer = sink.register(&grant("ann", 0, Epoch::FIRST)).await.unwrap().writer;
        let verified = Verified::without_coordinator(false);
        assert_eq!(writer.resume(&verified).await.unwrap(), None);
        writer.initialise(NextOffset::ZERO).await.unwrap();
        Self { server, store, sink, writer }
    }

    async fn write(&mut self, first: u64) -> Result<(), SinkError> {
        let (first, next) = (offset(first), offset(first + 1));
        let rows = Rows { partition: 0, epoch: Epoch::FIRST, first, next };
        write_rows(&mut self.writer, rows, &Pauses::none()).await
    }

    async fn assert_rows(&self, count: u64) {
        let resource = grant("ann", 0, Epoch::FIRST).resource;
        let found = read_rows(self.store.as_ref(), &self.sink, resource.as_str()).await.unwrap();
        let expected: Vec<Row> =
            (0..count).map(|at| Row { offset: offset(at), epoch: Epoch::FIRST }).collect();
        assert_eq!(found, expected);
    }
}

fn offset(value: u64) -> NextOffset {
    NextOffset::new(value).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_repetition_of_a_put_that_landed_counts_as_landed() {
    let mut owner = S3Owner::new(TIMEOUT).await;
    for first in 0..5 {
        owner.server.faults.answers_lost.store(1, Ordering::SeqCst);
        owner.write(first).await.unwrap();
        assert_eq!(owner.server.faults.answers_lost.load(Ordering::SeqCst), 0, "nothing was lost");
    }
    owner.assert_rows(5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn put_that_is_on_its_way_cannot_land_after_it_was_given_up() {
    let mut owner = S3Owner::new(Duration::from_secs(3)).await;
    owner.write(0).await.unwrap();
    owner.server.faults.hold.store(true, Ordering::SeqCst);
    let given_up = owner.write(1).await;
    assert!(matches!(given_up, Err(SinkError::Transient { .. })), "{given_up:?}");
    owner.assert_rows(1).await;

    owner.server.faults.release.notify_one();
    owner.server.faults.released.notified().await;
    owner.assert_rows(1).await;
    owner.write(1).await.unwrap();
    owner.write(2).await.unwrap();
    owner.assert_rows(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_bucket_is_named_instead_of_a_lost_race() {
    let server = S3Server::start(Puts::Atomic).await;
    let store = server.client_of_missing_bucket(TIMEOUT);
    let sink = ObjectStoreSink::new(store, Swing::Update, ObjectStoreSettings::default()).unwrap();

    let refused = sink.register(&grant("ann", 0, Epoch::FIRST)).await.map(drop);

    let Err(SinkError::Misconfigured(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains("the bucket does not exist"), "{why}");
}
