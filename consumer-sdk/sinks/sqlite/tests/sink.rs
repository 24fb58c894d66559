//! The sink on a real file.

#![allow(clippy::unwrap_used, reason = "helpers of tests are not seen as tests")]
#![allow(clippy::wildcard_enum_match_arm, reason = "any other error fails the test")]

use std::path::Path;
use std::time::Duration;

use tenure_model::{Epoch, NextOffset, Tick};
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::{BootClock, Lease, LeaseCheck};
use tenure_sdk::sink::{FencedSink, FencedWriter, Resolved, SinkError, Verified, conformance};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink, SqliteWriter};

fn grant(member: &str, epoch: u64) -> Grant {
    conformance::grant(member, 0, Epoch::new(epoch).unwrap())
}

fn at(offset: u64) -> NextOffset {
    NextOffset::new(offset).unwrap()
}

async fn open(path: &Path, settings: SqliteSettings) -> SqliteSink {
    let sink = SqliteSink::open(path.join("data.db"), settings).await.unwrap();
    sink.migrate().await.unwrap();
    sink.migrate().await.unwrap();
    sink.with_connection(|connection| {
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS bill (id INTEGER, epoch INTEGER, amount INTEGER CHECK (amount > 0))",
        )
    })
    .await
    .unwrap();
    sink
}

async fn owner(sink: &SqliteSink, grant: &Grant) -> (SqliteWriter, NextOffset) {
    let mut writer = sink.register(grant).await.unwrap().writer;
    let verified = Verified::without_coordinator(false);
    let next = match writer.resume(&verified).await.unwrap() {
        Some(next) => next,
        None => writer.initialise(NextOffset::ZERO).await.unwrap(),
    };
    (writer, next)
}

async fn write(writer: &mut SqliteWriter, id: u64) -> Result<(), SinkError> {
    let mut tx = writer.begin().await?;
    tx.execute("INSERT INTO bill VALUES (?1, 0, 1)", [id.cast_signed()]).await?;
    tx.commit(at(id + 1)).await
}

async fn bills(sink: &SqliteSink) -> Vec<i64> {
    sink.with_connection(|connection| {
        let mut statement = connection.prepare("SELECT id FROM bill ORDER BY id")?;
        statement.query_map([], |row| row.get(0))?.collect()
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn data_and_offset_move_together_and_outlive_the_process() {
    let folder = tempfile::tempdir().unwrap();
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let (mut writer, start) = owner(&sink, &grant("ann", 1)).await;
    assert_eq!(start, at(0));
    write(&mut writer, 0).await.unwrap();
    write(&mut writer, 1).await.unwrap();
    let mut given_up = writer.begin().await.unwrap();
    given_up.execute("INSERT INTO bill VALUES (2, 0, 1)", []).await.unwrap();
    given_up.roll_back();
    drop((writer, sink));
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let (_, resumed) = owner(&sink, &grant("bob", 2)).await;
    assert_eq!((resumed, bills(&sink).await), (at(2), vec![0, 1]));
}

#[tokio::test]
async fn missing_fence_table_is_named_with_the_next_step() {
    let folder = tempfile::tempdir().unwrap();
    let sink = SqliteSink::open(folder.path().join("data.db"), SqliteSettings::default()).await;
    let unmigrated = sink.unwrap().register(&grant("ann", 1)).await.unwrap_err();
    assert!(matches!(unmigrated, SinkError::Misconfigured(_)), "{unmigrated}");
    assert!(unmigrated.to_string().contains("call migrate()"), "{unmigrated}");
}

#[tokio::test]
async fn without_fencing_the_old_owner_does_the_damage() {
    let folder = tempfile::tempdir().unwrap();
    let settings = SqliteSettings { dangerously_without_fencing: true, ..Default::default() };
    let sink = open(folder.path(), settings).await;
    let (mut old, _) = owner(&sink, &grant("ann", 1)).await;
    let (mut new, _) = owner(&sink, &grant("bob", 2)).await;
    write(&mut new, 0).await.unwrap();
    assert_eq!(new.begin().await.unwrap().applied(), None);
    write(&mut old, 0).await.unwrap();
    assert_eq!(bills(&sink).await, vec![0, 0]);
}

#[tokio::test]
async fn refused_data_leaves_data_and_offset_as_they_were() {
    let folder = tempfile::tempdir().unwrap();
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let mut tx = writer.begin().await.unwrap();
    tx.execute("INSERT INTO bill VALUES (0, 0, 1)", []).await.unwrap();
    let refused = tx.execute("INSERT INTO bill VALUES (1, 0, -1)", []).await.unwrap_err();
    assert!(matches!(refused, SinkError::Rejected(_)), "{refused}");
    let missing = tx.execute("INSERT INTO nowhere VALUES (1)", []).await.unwrap_err();
    assert!(matches!(missing, SinkError::Misconfigured(_)), "{missing}");
    drop(tx);
    assert_eq!(bills(&sink).await, Vec::<i64>::new());
    write(&mut writer, 0).await.unwrap();
}

#[tokio::test]
async fn transaction_that_ended_from_inside_takes_nothing_more() {
    let folder = tempfile::tempdir().unwrap();
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let mut tx = writer.begin().await.unwrap();
    tx.run(|connection| connection.execute_batch("ROLLBACK")).await.unwrap_err();
    let refused = tx.execute("INSERT INTO bill VALUES (0, 0, 1)", []).await.unwrap_err();
    assert!(matches!(refused, SinkError::Misconfigured(_)), "{refused}");
    drop(tx);
    assert_eq!(bills(&sink).await, Vec::<i64>::new());
}

#[tokio::test]
async fn frozen_writer_keeps_the_lock_until_it_ends() {
    let folder = tempfile::tempdir().unwrap();
    let settings =
        SqliteSettings { busy_timeout: Duration::from_millis(200), ..Default::default() };
    let frozen = open(folder.path(), settings.clone()).await;
    let other = open(folder.path(), settings).await;
    let (mut old, _) = owner(&frozen, &grant("ann", 1)).await;
    let tx = old.begin().await.unwrap();
    let waited = other.register(&grant("bob", 2)).await.unwrap_err();
    assert!(matches!(waited, SinkError::Transient { .. }), "{waited}");
    drop(tx);
    other.register(&grant("bob", 2)).await.unwrap();
    write(&mut old, 0).await.unwrap_err();
}

#[tokio::test]
async fn old_owner_without_a_lease_check_is_left_to_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let mut ann = grant("ann", 1);
    ann.lease = Lease::new(std::sync::Arc::new(BootClock), Tick(1), LeaseCheck::Off);
    let (mut writer, _) = owner(&sink, &ann).await;
    write(&mut writer, 0).await.unwrap();
    sink.register(&grant("bob", 2)).await.unwrap();
    let refused = write(&mut writer, 1).await.unwrap_err();
    assert!(matches!(refused, SinkError::Fenced { .. }), "{refused}");
}

#[tokio::test]
async fn cancelled_commit_blocks_the_writer_until_it_is_resolved() {
    let folder = tempfile::tempdir().unwrap();
    let sink = open(folder.path(), SqliteSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let (mut unknown, mut id) = (0, 0_u64);
    while unknown < 20 {
        let mut tx = writer.begin().await.unwrap();
        tx.execute("INSERT INTO bill VALUES (?1, 0, 1)", [id.cast_signed()]).await.unwrap();
        // Polled a few times and dropped: the work goes on without anybody who waits for the answer.
        let polls = unknown % 3 + 1;
        let commit = Box::pin(tx.commit(at(id + 1)));
        let finished = poll_some(commit, polls).await;
        let stands = match (finished, writer.begin().await.map(drop)) {
            (true, _) => at(id + 1),
            (false, Ok(())) => match writer.resolve().await.unwrap() {
                Resolved::Applied(next) | Resolved::NotApplied(next) => next,
            },
            (false, Err(SinkError::Unknown(_))) => match writer.resolve().await.unwrap() {
                Resolved::Applied(next) | Resolved::NotApplied(next) => next,
            },
            (false, Err(other)) => panic!("{other}"),
        };
        unknown += 1;
        let expected: Vec<i64> = (0..stands.get().cast_signed()).collect();
        assert_eq!(bills(&sink).await, expected);
        id = stands.get();
    }
}

/// Polls a future at most `polls` times; whether it finished.
async fn poll_some(
    mut future: std::pin::Pin<Box<impl Future<Output = Result<(), SinkError>>>>,
    polls: u32,
) -> bool {
    let mut left = polls;
    std::future::poll_fn(|context| {
        left -= 1;
        match future.as_mut().poll(context) {
            std::task::Poll::Ready(result) => {
                result.unwrap();
                std::task::Poll::Ready(true)
            }
            std::task::Poll::Pending if left == 0 => std::task::Poll::Ready(false),
            std::task::Poll::Pending => std::task::Poll::Pending,
        }
    })
    .await
}

/// A new file gets its journal while others open it too, as when all processes of a service start at once.
#[tokio::test(flavor = "multi_thread")]
async fn new_file_may_be_opened_by_many_at_once() {
    for _ in 0..20 {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new.db");
        let openings = (0..8).map(|_| {
            let path = path.clone();
            tokio::spawn(async move {
                let sink = SqliteSink::open(path, SqliteSettings::default()).await?;
                sink.migrate().await
            })
        });
        for opened in openings.collect::<Vec<_>>() {
            opened.await.unwrap().unwrap();
        }
    }
}

#[tokio::test]
async fn mistakes_of_a_handler_are_not_blamed_on_the_record_and_move_no_offset() {
    let directory = tempfile::tempdir().unwrap();
    let sink = open(directory.path(), SqliteSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;

    let commit = "INSERT INTO bill VALUES (0, 0, 1); COMMIT";
    let committed =
        writer.begin().await.unwrap().run(|connection| connection.execute_batch(commit)).await;
    assert!(matches!(committed, Err(SinkError::Misconfigured(_))), "{committed:?}");
    assert_eq!(bills(&sink).await, Vec::<i64>::new());

    let renamed = writer.begin().await.unwrap().execute("UPDATE bill SET id = renamed", []).await;
    assert!(matches!(renamed, Err(SinkError::Misconfigured(_))), "{renamed:?}");

    let mut tx = writer.begin().await.unwrap();
    tx.run(|connection| {
        connection.execute_batch("INSERT INTO bill VALUES (0, 0, 1); ROLLBACK; BEGIN")
    })
    .await
    .unwrap();
    let restarted = tx.commit(at(1)).await;
    assert!(matches!(restarted, Err(SinkError::Misconfigured(_))), "{restarted:?}");
    assert_eq!(owner(&sink, &grant("bob", 2)).await.1, at(0));
}

#[tokio::test]
async fn file_without_leader_epochs_is_refused_until_it_is_migrated() {
    let directory = tempfile::tempdir().unwrap();
    let sink = open(directory.path(), SqliteSettings::default()).await;
    sink.with_connection(|file| file.execute_batch("DROP TABLE tenure_fence_leader_epoch"))
        .await
        .unwrap();

    let error = sink.check_access(&grant("ann", 1)).await.unwrap_err();
    assert!(error.to_string().contains("`tenure sink sql sqlite`"), "{error}");

    sink.migrate().await.unwrap();
    sink.check_access(&grant("ann", 1)).await.unwrap();
}
