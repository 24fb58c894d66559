//! What the PostgreSQL sink does on a real server.

use std::time::{Duration, Instant};

use tenure_harness::figures::tell;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Postgres, require};
use tenure_harness::wait::{assert_elapsed, eventually_async, until_some};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FencedSink, FencedWriter, Resolved, SinkError, Verified, conformance};
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresWriter, sql};

/// A database of the test's own.
pub(crate) struct Database {
    pub(crate) server: &'static Postgres,
    pub(crate) name: String,
}

impl Database {
    pub(crate) fn new() -> Option<Self> {
        let server = require(Postgres::shared())?;
        let name = server.new_database();
        server.sql(
            &name,
            "CREATE TABLE bill (id bigint NOT NULL, epoch bigint, amount int CHECK (amount > 0))",
        );
        Some(Self { server, name })
    }

    pub(crate) async fn sink(&self, settings: PostgresSettings) -> PostgresSink {
        self.sink_through(self.server.port(), settings).await
    }

    async fn sink_through(&self, port: u16, settings: PostgresSettings) -> PostgresSink {
        let connect = |settings| {
            PostgresSink::connect(self.server.url_of(&self.name, port).parse().unwrap(), settings)
        };
        // The short timeouts of a test do not apply to its set-up.
        let patient = PostgresSettings { table: settings.table.clone(), ..Default::default() };
        connect(patient).await.unwrap().migrate().await.unwrap();
        connect(settings).await.unwrap()
    }

    pub(crate) fn bills(&self) -> Vec<u64> {
        let rows = self.server.sql(&self.name, "SELECT id FROM bill ORDER BY id");
        rows.lines().filter(|line| !line.is_empty()).map(|line| line.parse().unwrap()).collect()
    }
}

pub(crate) fn grant(member: &str, epoch: u64) -> Grant {
    conformance::grant(member, 0, Epoch::new(epoch).unwrap())
}

pub(crate) fn at(offset: u64) -> NextOffset {
    NextOffset::new(offset).unwrap()
}

pub(crate) async fn owner(sink: &PostgresSink, grant: &Grant) -> (PostgresWriter, NextOffset) {
    let mut writer = sink.register(grant).await.unwrap().writer;
    let verified = Verified::without_coordinator(false);
    let next = match writer.resume(&verified).await.unwrap() {
        Some(next) => next,
        None => writer.initialise(NextOffset::ZERO).await.unwrap(),
    };
    (writer, next)
}

pub(crate) async fn write(writer: &mut PostgresWriter, id: u64) -> Result<(), SinkError> {
    let tx = writer.begin().await?;
    tx.execute("INSERT INTO bill VALUES ($1, 0, 1)", &[&id.cast_signed()]).await?;
    tx.commit(at(id + 1)).await
}

#[tokio::test]
async fn data_and_offset_move_together_and_outlive_the_process() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut writer, start) = owner(&sink, &grant("ann", 1)).await;
    assert_eq!(start, at(0));
    write(&mut writer, 0).await.unwrap();
    write(&mut writer, 1).await.unwrap();
    let given_up = writer.begin().await.unwrap();
    given_up.execute("INSERT INTO bill VALUES (2, 0, 1)", &[]).await.unwrap();
    given_up.roll_back();
    drop((writer, sink));
    let sink = database.sink(PostgresSettings::default()).await;
    let (_, resumed) = owner(&sink, &grant("bob", 2)).await;
    assert_eq!((resumed, database.bills()), (at(2), vec![0, 1]));
}

#[tokio::test]
async fn without_fencing_the_old_owner_does_the_damage() {
    let Some(database) = Database::new() else { return };
    let settings = PostgresSettings { dangerously_without_fencing: true, ..Default::default() };
    let sink = database.sink(settings).await;
    let (mut old, _) = owner(&sink, &grant("ann", 1)).await;
    let (mut new, _) = owner(&sink, &grant("bob", 2)).await;
    write(&mut new, 0).await.unwrap();
    assert_eq!(new.begin().await.unwrap().applied(), None);
    write(&mut old, 0).await.unwrap();
    assert_eq!(database.bills(), vec![0, 0]);
}

#[tokio::test]
async fn refused_data_leaves_data_and_offset_as_they_were() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    for (statement, rejected) in [
        ("INSERT INTO bill VALUES (0, 0, -1)", true),
        ("INSERT INTO bill VALUES (99999999999999999999, 0, 1)", true),
        ("INSERT INTO nowhere VALUES (0)", false),
    ] {
        let tx = writer.begin().await.unwrap();
        tx.execute("INSERT INTO bill VALUES (0, 0, 1)", &[]).await.unwrap();
        let refused = tx.execute(statement, &[]).await.unwrap_err();
        assert_eq!(matches!(refused, SinkError::Rejected(_)), rejected, "{statement}: {refused}");
        assert_eq!(matches!(refused, SinkError::Misconfigured(_)), !rejected, "{refused}");
        // A COMMIT of a transaction that has failed is answered with success: it must not be sent.
        tx.commit(at(1)).await.unwrap_err();
    }
    assert_eq!(database.bills(), Vec::<u64>::new());
    write(&mut writer, 0).await.unwrap();
}

#[tokio::test]
async fn constraint_that_fails_at_commit_is_certain_and_not_in_doubt() {
    let Some(database) = Database::new() else { return };
    database.server.sql(
        &database.name,
        "CREATE TABLE parent (id bigint PRIMARY KEY);
         CREATE TABLE child (id bigint REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
    );
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let tx = writer.begin().await.unwrap();
    tx.execute("INSERT INTO child VALUES (7)", &[]).await.unwrap();
    let refused = tx.commit(at(1)).await.unwrap_err();
    assert!(matches!(refused, SinkError::Rejected(_)), "{refused}");
    write(&mut writer, 0).await.unwrap();
}

#[tokio::test]
async fn transaction_that_ended_from_inside_moves_no_offset() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let tx = writer.begin().await.unwrap();
    tx.client().batch_execute("ROLLBACK").await.unwrap();
    let refused = tx.commit(at(1)).await.unwrap_err();
    assert!(matches!(refused, SinkError::Misconfigured(_)), "{refused}");
    let (_, resumed) = owner(&sink, &grant("bob", 2)).await;
    assert_eq!(resumed, at(0));
}

#[tokio::test]
async fn lost_answer_to_commit_is_found_out_by_the_commit_itself() {
    let Some(database) = Database::new() else { return };
    let proxy = Proxy::to_port(database.server.port());
    let settings =
        PostgresSettings { statement_timeout: Duration::from_secs(3), ..Default::default() };
    let sink = database.sink_through(proxy.port(), settings).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    proxy.hold_answers_after(b"COMMIT\0");
    write(&mut writer, 0).await.unwrap();
    assert!(proxy.answer_kept(Duration::ZERO), "the answer was held");
    assert_eq!(database.bills(), vec![0]);
    write(&mut writer, 1).await.unwrap();
    assert_eq!(database.bills(), vec![0, 1]);
}

#[tokio::test]
async fn commit_that_cannot_be_looked_up_is_unknown_until_resolved() {
    let Some(database) = Database::new() else { return };
    let proxy = Proxy::to_port(database.server.port());
    let settings = PostgresSettings {
        statement_timeout: Duration::from_secs(3),
        connect_timeout: Duration::from_secs(3),
        ..Default::default()
    };
    let sink = database.sink_through(proxy.port(), settings).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let tx = writer.begin().await.unwrap();
    tx.execute("INSERT INTO bill VALUES (0, 0, 1)", &[]).await.unwrap();
    proxy.hold_answers_after(b"COMMIT\0");
    let commit = tx.commit(at(1));
    let blind = async {
        until_some("the commit", async || proxy.answer_kept(Duration::ZERO).then_some(())).await;
        proxy.hold(tenure_harness::proxy::Direction::ToClient);
    };
    let (answer, ()) = tokio::join!(commit, blind);
    assert!(matches!(answer, Err(SinkError::Unknown(_))), "{answer:?}");
    assert!(matches!(writer.begin().await, Err(SinkError::Unknown(_))));
    proxy.release();
    let resolved = writer.resolve().await.unwrap();
    assert_eq!((resolved, database.bills()), (Resolved::Applied(at(1)), vec![0]));
    write(&mut writer, 1).await.unwrap();
}

#[tokio::test]
async fn paused_holder_delays_the_next_owner_at_most_as_declared() {
    let Some(database) = Database::new() else { return };
    let settings = PostgresSettings {
        idle_in_transaction_timeout: Duration::from_millis(500),
        ..Default::default()
    };
    let sink = database.sink(settings).await;
    let (mut old, _) = owner(&sink, &grant("ann", 1)).await;
    let paused = old.begin().await.unwrap();
    paused.execute("INSERT INTO bill VALUES (0, 0, 1)", &[]).await.unwrap();
    let started = Instant::now();
    sink.register(&grant("bob", 2)).await.unwrap();
    let waited = started.elapsed();
    tell(format_args!("registration behind a paused holder: {} ms", waited.as_millis()));
    assert_elapsed("the registration", waited, Duration::from_millis(1_000));
    let refused = paused.commit(at(1)).await.unwrap_err();
    assert!(matches!(refused, SinkError::Fenced { .. }), "{refused}");
    assert!(matches!(write(&mut old, 0).await, Err(SinkError::Fenced { .. })));
    assert_eq!(database.bills(), Vec::<u64>::new());
}

#[tokio::test]
async fn registration_brings_the_resume_point_and_sees_a_commit_that_it_waited_for() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut old, _) = owner(&sink, &grant("ann", 1)).await;
    let open = old.begin().await.unwrap();
    open.execute("INSERT INTO bill VALUES (0, 0, 1)", &[]).await.unwrap();
    let (new_sink, new) = (sink.clone(), grant("bob", 2));
    let registering = tokio::spawn(async move { new_sink.register(&new).await.unwrap().writer });
    // It waits for the lock of the open transaction.
    let waits = "SELECT count(*) FROM pg_stat_activity \
                 WHERE datname = current_database() AND wait_event_type = 'Lock'";
    eventually_async(async || database.server.sql(&database.name, waits), |count| count == "1")
        .await;
    open.commit(at(1)).await.unwrap();
    let mut writer = registering.await.unwrap();
    // Nothing is left to be read.
    database.server.sql(&database.name, "ALTER TABLE tenure_fence RENAME TO gone");
    let resumed = writer.resume(&Verified::without_coordinator(true)).await.unwrap();
    assert_eq!(resumed, Some(at(1)));
}

#[tokio::test]
async fn guard_refuses_writers_outside_the_sdk_and_lets_the_sdk_through() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    database.server.sql(&database.name, &sql::guard("tenure_fence", "bill"));
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    write(&mut writer, 0).await.unwrap();
    let client = sink.pool().get().await.unwrap();
    let code = |error: tokio_postgres::Error| error.code().unwrap().code().to_owned();
    let insert = "INSERT INTO bill VALUES (1, 0, 1)";
    assert_eq!(code(client.batch_execute(insert).await.unwrap_err()), "TN001");
    let resource = grant("ann", 1).resource;
    let stale = format!(
        "SELECT set_config('tenure.resource', '{resource}', true), set_config('tenure.epoch', '9', true); {insert}"
    );
    assert_eq!(code(client.batch_execute(&stale).await.unwrap_err()), "TN002");
    assert_eq!(database.bills(), vec![0]);
}

#[tokio::test]
async fn server_that_is_not_there_is_transient_and_a_missing_table_is_not() {
    let Some(database) = Database::new() else { return };
    let port = tenure_harness::servers::free_port();
    let config = database.server.url_of(&database.name, port).parse().unwrap();
    let absent = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap_err();
    assert!(matches!(absent, SinkError::Transient { .. }), "{absent}");
    let config = database.server.url_of(&database.name, database.server.port()).parse().unwrap();
    let sink = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap();
    let unmigrated = sink.register(&grant("ann", 1)).await.unwrap_err();
    assert!(matches!(unmigrated, SinkError::Misconfigured(_)), "{unmigrated}");
}

const BILLS: &str = "INSERT INTO bill SELECT id, 0, 1 FROM unnest($1::bigint[]) AS id";

#[tokio::test]
async fn write_in_one_trip_is_fenced_and_moves_the_offset() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut old, _) = owner(&sink, &grant("ann", 1)).await;
    old.write((BILLS, &[&vec![0_i64, 1]]), at(2)).await.unwrap();
    old.write((BILLS, &[&vec![2_i64]]), at(3)).await.unwrap();
    let negative = "INSERT INTO bill SELECT id, 0, -1 FROM unnest($1::bigint[]) AS id";
    let refused = old.write((negative, &[&vec![3_i64]]), at(4)).await.unwrap_err();
    assert!(matches!(refused, SinkError::Rejected(_)), "{refused}");
    let (mut new, resumed) = owner(&sink, &grant("bob", 2)).await;
    assert_eq!(resumed, at(3));
    let stale = old.write((BILLS, &[&vec![3_i64]]), at(4)).await.unwrap_err();
    assert!(matches!(stale, SinkError::Fenced { seen: Some(seen), .. } if seen.get() == 2));
    new.write((BILLS, &[&vec![3_i64]]), at(4)).await.unwrap();
    let beside = sink.writer(&grant("bob", 2)).write((BILLS, &[&vec![4_i64]]), at(5)).await;
    assert!(matches!(beside, Err(SinkError::Misconfigured(_))), "{beside:?}");
    assert_eq!(database.bills(), [0, 1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_in_one_trip_that_arrives_after_it_was_given_up_is_in_once_or_never() {
    const ROUNDS: u64 = 3;

    let Some(database) = Database::new() else { return };
    let proxy = Proxy::to_port(database.server.port());
    let settings = PostgresSettings {
        statement_timeout: Duration::from_secs(3),
        connect_timeout: Duration::from_secs(3),
        // The one that knows the statement already, so that nothing has to be asked before the write.
        connections_max: 1,
        ..Default::default()
    };
    let sink = database.sink_through(proxy.port(), settings).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let mut applied = 0;
    for id in (0..2 * ROUNDS).step_by(2) {
        writer.write((BILLS, &[&vec![id.cast_signed()]]), at(id + 1)).await.unwrap();
        let id = id + 1;
        proxy.hold(tenure_harness::proxy::Direction::ToServer);
        let bill = vec![id.cast_signed()];
        let unknown = writer.write((BILLS, &[&bill]), at(id + 1)).await.unwrap_err();
        assert!(matches!(unknown, SinkError::Unknown(_)), "{unknown}");
        // The write goes on towards the server while the question about it is asked.
        proxy.release();
        let resolved = loop {
            match writer.resolve().await {
                Err(SinkError::Unknown(_)) => {}
                resolved => break resolved.unwrap(),
            }
        };
        match resolved {
            Resolved::Applied(_) => applied += 1,
            Resolved::NotApplied(_) => {
                writer.write((BILLS, &[&bill]), at(id + 1)).await.unwrap();
            }
        }
    }
    tell(format_args!("{applied} of {ROUNDS} held writes were in"));
    assert_eq!(database.bills(), (0..2 * ROUNDS).collect::<Vec<_>>());
}

#[tokio::test]
async fn commit_that_nobody_waited_for_leaves_a_writer_that_goes_on() {
    let Some(database) = Database::new() else { return };
    let proxy = Proxy::to_port(database.server.port());
    let sink = database.sink_through(proxy.port(), PostgresSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    writer.write((BILLS, &[&vec![0_i64]]), at(1)).await.unwrap();
    let tx = writer.begin().await.unwrap();
    tx.execute("INSERT INTO bill VALUES (1, 0, 1)", &[]).await.unwrap();
    proxy.hold_answers_after(b"COMMIT\0");
    tokio::select! {
        answer = tx.commit(at(2)) => panic!("no answer can come: {answer:?}"),
        () = until_some("the commit", async || proxy.answer_kept(Duration::ZERO).then_some(())) => {}
    }
    assert_eq!(writer.resolve().await.unwrap(), Resolved::Applied(at(2)));
    writer.write((BILLS, &[&vec![2_i64]]), at(3)).await.unwrap();
    assert_eq!(database.bills(), [0, 1, 2]);
}

/// As where a handler writes in its own transaction and calls a service that has its fence in the same database.
#[tokio::test]
async fn fences_of_two_tables_do_not_wait_for_each_other() {
    let Some(database) = Database::new() else { return };
    let one = database.sink(PostgresSettings::default()).await;
    let other = PostgresSettings { table: "other_fence".into(), ..PostgresSettings::default() };
    let other = database.sink(other).await;
    let (mut first, _) = owner(&one, &grant("ann", 1)).await;
    let (mut second, _) = owner(&other, &grant("ann", 1)).await;
    let open = first.begin().await.unwrap();
    open.execute("INSERT INTO bill VALUES (0, 0, 1)", &[]).await.unwrap();
    write(&mut second, 1).await.unwrap();
    open.commit(at(1)).await.unwrap();
    assert_eq!(database.bills(), [0, 1]);
}

/// Processes of a service start together.
#[tokio::test(flavor = "multi_thread")]
async fn many_may_migrate_at_once_and_a_role_without_rights_is_told_who_must() {
    let Some(database) = Database::new() else { return };
    let connect = async |user: &str| {
        let url = database.server.url_of(&database.name, database.server.port());
        let config = url.replace("tenure@", &format!("{user}@")).parse().unwrap();
        PostgresSink::connect(config, PostgresSettings::default()).await.unwrap()
    };
    let role = tenure_harness::servers::unique_name("service");
    database.server.sql(&database.name, &format!("CREATE ROLE {role} LOGIN"));
    let ordinary = connect(&role).await;
    let refused = ordinary.migrate().await.unwrap_err();
    assert!(refused.to_string().contains("have an administrator run"), "{refused}");
    let early = ordinary.register(&grant("ann", 1)).await.unwrap_err();
    assert!(early.to_string().contains("call migrate()"), "{early}");
    let mut migrations = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let sink = connect("tenure").await;
        migrations.spawn(async move { sink.migrate().await });
    }
    while let Some(migrated) = migrations.join_next().await {
        migrated.unwrap().unwrap();
    }
    let grants = format!(
        "GRANT SELECT, INSERT, UPDATE ON tenure_fence TO {role}; GRANT ALL ON bill TO {role}"
    );
    database.server.sql(&database.name, &grants);
    // What is there already takes no right.
    ordinary.migrate().await.unwrap();
    let (mut old, _) = owner(&ordinary, &grant("ann", 1)).await;
    let paused = old.begin().await.unwrap();
    let started = Instant::now();
    owner(&ordinary, &grant("bob", 2)).await;
    assert_elapsed("the takeover", started.elapsed(), Duration::from_millis(1_500));
    paused.commit(at(1)).await.unwrap_err();
}
