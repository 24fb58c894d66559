//! Shared transactions, through the writers that a `Consumer` hands out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tenure::postgres::{Combiner, CombinerSettings, Part, PostgresSettings, PostgresSink};
use tenure::sdk::grant::{Grant, Resource};
use tenure::sdk::model::{Epoch, NextOffset};
use tenure::sdk::sink::{BoxError, ErrorClass, FenceWriter, FencedSink, FencedWriter, Verified};
use tenure_sink_postgres::{PgTransaction, sql};

use crate::embedded::{BILLS, RUNTIME, TIMEOUT, bills_database};

const INSERT: &str = "INSERT INTO bills VALUES (1)";
const OFFSETS: &str = "SELECT next_offset FROM tenure_fence ORDER BY resource";
const TRANSACTIONS: &str = "SELECT count(DISTINCT xmin::text) FROM bills";

/// A script, and the number of times that it was started.
type Data = (&'static str, Arc<AtomicUsize>);
type Sink = Combiner<PostgresSink, Data>;

/// The class of a write's error, and how often the handler ran for it.
type Outcome = (Option<ErrorClass>, usize);

fn handle<'a>(
    tx: &'a mut PgTransaction,
    parts: &'a [&'a Data],
) -> BoxFuture<'a, Result<(), BoxError>> {
    Box::pin(async move {
        for (script, runs) in parts {
            runs.fetch_add(1, Ordering::SeqCst);
            tx.client().batch_execute(script).await?;
        }
        Ok(())
    })
}

fn grant(index: usize, epoch: u64) -> Grant {
    Grant::external(Resource::named(&format!("p/{index:03}")).unwrap(), Epoch::new(epoch).unwrap())
}

struct Partitions {
    sink: Sink,
    grants: Vec<Grant>,
    writers: Vec<FenceWriter<Sink>>,
}

impl Partitions {
    fn new(url: &str, count: usize, records_max: usize) -> Self {
        Self::with(PostgresSettings::default(), url, count, records_max)
    }

    fn with(postgres: PostgresSettings, url: &str, count: usize, records_max: usize) -> Self {
        let mut settings = CombinerSettings::default();
        (settings.wait, settings.records_max) = (Duration::from_secs(1), records_max);

        RUNTIME.block_on(async {
            let sink = PostgresSink::connect_url(url, postgres).await.unwrap();
            sink.migrate().await.unwrap();
            let sink = Combiner::new(sink, settings, handle).unwrap();

            let grants = Vec::from_iter((0..count).map(|index| grant(index, 1)));
            let writers = join_all(grants.iter().map(|grant| acquire(&sink, grant))).await;
            Self { sink, grants, writers }
        })
    }

    /// Writes one script per partition, concurrently.
    fn write(&mut self, scripts: &[&'static str], next: u64) -> Vec<Outcome> {
        let writes = self.writers.iter_mut().zip(scripts).map(async |(writer, script)| {
            let runs = Arc::new(AtomicUsize::new(0));
            let part = Part::new((*script, Arc::clone(&runs)), 1);
            let result = writer.write(part, NextOffset::new(next).unwrap()).await;
            (result.err().map(|error| error.class()), runs.load(Ordering::SeqCst))
        });
        RUNTIME.block_on(join_all(writes))
    }
}

async fn acquire(sink: &Sink, grant: &Grant) -> FenceWriter<Sink> {
    let mut writer = sink.register(grant).await.unwrap().writer;
    assert_eq!(writer.resume(&Verified::without_coordinator(false)).await.unwrap(), None);
    writer.initialise(NextOffset::ZERO).await.unwrap();
    writer
}

#[test]
fn hundred_partitions_write_a_guarded_table_in_two_transactions() {
    let Some(db) = bills_database() else { return };
    let mut partitions = Partitions::new(&db.url, 100, 500);
    db.sql(&sql::guard("tenure_fence", "bills"));
    assert_eq!(db.sql("SELECT count(DISTINCT xmin::text) < 50 FROM tenure_fence"), "t");

    assert_eq!(partitions.write(&[INSERT; 100], 7), [(None, 1); 100]);
    assert_eq!(db.sql("SELECT count(*) FROM bills GROUP BY xmin::text ORDER BY 1"), "36 64");
    assert_eq!(db.sql(OFFSETS), ["7"; 100].join(" "));
}

#[test]
fn fenced_partition_is_refused_at_every_position_of_a_shared_transaction() {
    for fenced in 0..3 {
        let Some(db) = bills_database() else { return };
        let mut partitions = Partitions::new(&db.url, 3, 3);
        RUNTIME.block_on(partitions.sink.driver().register(&grant(fenced, 2))).unwrap();

        let (mut outcomes, mut offsets) = ([(None, 1); 3], ["1"; 3]);
        (outcomes[fenced], offsets[fenced]) = ((Some(ErrorClass::Fenced), 0), "0");
        assert_eq!(partitions.write(&[INSERT; 3], 1), outcomes);
        assert_eq!((db.sql(BILLS), db.sql(OFFSETS)), ("1 1".into(), offsets.join(" ")));
    }
}

#[test]
fn partition_whose_last_commit_was_lost_by_the_database_does_not_skip_it() {
    let Some(db) = bills_database() else { return };
    let mut partitions = Partitions::new(&db.url, 2, 2);
    partitions.write(&[INSERT; 2], 1);
    db.sql(
        "UPDATE tenure_fence SET next_offset = 0, sequence = sequence - 1 WHERE resource = 'p/001'",
    );

    assert_eq!(partitions.write(&[INSERT; 2], 2), [(None, 1), (Some(ErrorClass::Transient), 0)]);
    assert_eq!(db.sql(OFFSETS), "2 0");
}

#[test]
fn failing_partition_costs_its_neighbours_one_retry() {
    for (script, class) in [("SELECT 1 / 0", ErrorClass::Data), ("COMMIT", ErrorClass::Transient)] {
        let Some(db) = bills_database() else { return };
        let mut partitions = Partitions::new(&db.url, 3, 3);

        let outcomes = partitions.write(&[INSERT, INSERT, script], 1);

        assert_eq!(outcomes, [(None, 2), (None, 2), (Some(class), 2)], "{script}");
        assert_eq!(db.sql(BILLS), "1 1", "{script}");
    }
}

#[test]
fn slow_partition_repeats_no_write() {
    let Some(db) = bills_database() else { return };
    let mut partitions = Partitions::new(&db.url, 3, 3);

    assert_eq!(partitions.write(&[INSERT, INSERT, "SELECT pg_sleep(2.5)"], 1), [(None, 1); 3]);
}

#[test]
fn statement_timeout_in_a_shared_transaction_is_not_taken_for_a_conflict() {
    let Some(db) = bills_database() else { return };
    let statement_timeout = Duration::from_millis(1500);
    let postgres = PostgresSettings { statement_timeout, ..PostgresSettings::default() };
    let mut partitions = Partitions::with(postgres, &db.url, 3, 3);

    let outcomes = partitions.write(&[INSERT, INSERT, "SELECT pg_sleep(60)"], 1);
    assert_eq!(outcomes[..2], [(None, 2); 2]);
    assert_eq!((outcomes[2].0, db.sql(BILLS)), (Some(ErrorClass::Transient), "1 1".into()));
}

#[test]
fn partition_whose_lease_ends_during_a_shared_transaction_commits_nothing() {
    let Some(db) = bills_database() else { return };
    let mut partitions = Partitions::new(&db.url, 2, 2);
    let lease = partitions.grants[1].lease.clone();
    db.sql("BEGIN; LOCK bills");

    std::thread::scope(|scope| {
        let write = scope.spawn(|| partitions.write(&[INSERT; 2], 1));
        db.reaches(
            "SELECT count(*) > 0 FROM pg_locks WHERE relation = 'bills'::regclass AND NOT granted",
            "t",
        );
        lease.stop();
        db.sql("COMMIT");
        assert_eq!(write.join().unwrap()[1].0, Some(ErrorClass::Fenced));
    });
    assert_eq!((db.sql(BILLS), db.sql(OFFSETS)), ("1".into(), "1 0".into()));
}

#[test]
fn lost_commit_response_is_resolved_for_every_partition() {
    let Some(db) = bills_database() else { return };
    let (proxy, url) = db.proxy();
    let mut partitions = Partitions::new(&url, 3, 3);
    proxy.hold_answers_after(b"CLOSE tenure_transaction");

    std::thread::scope(|scope| {
        let write = scope.spawn(|| partitions.write(&[INSERT; 3], 1));
        assert!(proxy.answer_kept(TIMEOUT));
        proxy.cut();
        proxy.release();
        assert_eq!(write.join().unwrap(), [(None, 1); 3]);
    });
    assert_eq!((db.sql(BILLS), db.sql(TRANSACTIONS)), ("1 1 1".into(), "1".into()));
    assert_eq!(partitions.write(&[INSERT; 3], 2), [(None, 1); 3]);
}

#[test]
fn parallel_transactions_that_deadlock_are_repeated_in_turn() {
    let Some(db) = bills_database() else { return };
    let mut partitions = Partitions::new(&db.url, 2, 1);
    db.sql("CREATE TABLE a (); CREATE TABLE b ()");
    db.sql("SELECT pg_advisory_lock(1)");

    let gated = [
        "LOCK a; SELECT pg_advisory_xact_lock_shared(1); LOCK b",
        "LOCK b; SELECT pg_advisory_xact_lock_shared(1); LOCK a",
    ];
    let outcomes = std::thread::scope(|scope| {
        let write = scope.spawn(|| partitions.write(&gated, 1));
        db.reaches(
            "SELECT count(*) FROM pg_stat_activity \
             WHERE datname = current_database() AND wait_event = 'advisory'",
            "2",
        );
        db.sql("SELECT pg_advisory_unlock_all()");
        write.join().unwrap()
    });
    assert!(outcomes.iter().all(|(class, _)| class.is_none()), "{outcomes:?}");
    assert_ne!(outcomes, [(None, 1); 2]);

    let slow = ["LOCK a; SELECT pg_sleep(0.3); LOCK b", "LOCK b; SELECT pg_sleep(0.3); LOCK a"];
    assert_eq!(partitions.write(&slow, 2), [(None, 1); 2]);
}
