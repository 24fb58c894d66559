//! Whatever a handler sends, its row and its offset commit together, and only when Tenure commits.
//!
//! The cases run through a combiner, as a role that owns nothing.

use std::sync::Arc;
use std::time::Duration;

use tenure::postgres::tokio_postgres::Client;
use tenure::sdk::grant::{Grant, Resource};
use tenure::sdk::model::{Epoch, NextOffset};
use tenure::sdk::sink::{
    BoxError, CallLimits, FenceWriter, FencedSink, FencedWriter, SinkError, Verified, describe,
};
use tenure_harness::pipeline::Database;
use tenure_harness::servers::{PgBouncer, SERVICE, require, unique_name};
use tenure_sink_postgres::{
    Combiner, CombinerSettings, Part, PgTransaction, PostgresSettings, PostgresSink, PostgresUrl,
    sql,
};

use self::Step::{Caught, Elsewhere, Sql};
use crate::contract::queued::with_trusted_superuser;
use crate::embedded::RUNTIME;

const FENCE_0_1_5: &str = include_str!("../compat/releases/0ab0012/fences/postgres.txt");

#[derive(Clone, Copy, Debug)]
enum Step {
    Sql(&'static str),
    /// The handler ignores its error.
    Caught(&'static str),
    /// An administrator runs it during the call.
    Elsewhere(&'static str),
}

const INSERT: Step = Sql("INSERT INTO bills VALUES (1)");
const COMMIT: Step = Sql("COMMIT");
const IMMEDIATE: Step = Sql("SET CONSTRAINTS ALL IMMEDIATE");
const SAVEPOINT: Step = Sql("SAVEPOINT draft");
const UNDO: Step = Sql("ROLLBACK TO draft");
const RELEASE: Step = Sql("RELEASE draft");
const INDEX: Step = Elsewhere("CREATE INDEX CONCURRENTLY ON prices (cents)");
const TAKE_OVER: &str = "SELECT tenure_fence_take('case', 'successor', '50 ms')";

const REFUSED: Option<&str> = Some("must not send COMMIT");
const ENDED: Option<&str> = Some("34000");

/// What the handler does after its insert, and a part of the error with which the attempt must fail.
type Case = (&'static [Step], Option<&'static str>);

const WITH_ANY_GUARD: &[Case] = &[
    (&[], None),
    (&[Sql("RESET ALL")], None),
    (&[Sql("DEALLOCATE ALL")], None),
    (&[IMMEDIATE, IMMEDIATE, Sql("SET CONSTRAINTS ALL DEFERRED")], None),
    (&[Sql("DO 'BEGIN SET CONSTRAINTS ALL IMMEDIATE; SET CONSTRAINTS ALL DEFERRED; END'")], None),
    (&[SAVEPOINT, IMMEDIATE, RELEASE], None),
    (&[Sql("SET TRANSACTION READ ONLY"), IMMEDIATE], None),
    (&[Sql("SET ROLE pg_read_all_settings; SET search_path = ''")], None),
    (&[Sql("INSERT INTO items VALUES (NULL)")], None),
    (&[Sql("INSERT INTO items VALUES (7)")], Some("foreign key")),
    (&[COMMIT], REFUSED),
    (&[Sql("COMMIT AND CHAIN")], REFUSED),
    (&[IMMEDIATE, COMMIT], REFUSED),
    (&[Sql("RESET ALL; SET ROLE pg_read_all_settings"), Sql("END")], REFUSED),
    (&[Sql("SELECT act_as_replica()"), COMMIT], REFUSED),
    (&[SAVEPOINT, COMMIT], REFUSED),
    (&[SAVEPOINT, IMMEDIATE, UNDO, COMMIT], REFUSED),
    (&[SAVEPOINT, IMMEDIATE, RELEASE, COMMIT], REFUSED),
    (&[Caught("COMMIT"), Sql("BEGIN"), INSERT], ENDED),
    (&[Sql("ROLLBACK")], ENDED),
    (&[Sql("ROLLBACK AND CHAIN"), INSERT], ENDED),
    (&[Elsewhere(TAKE_OVER)], Some("fenced")),
];

const WITH_THE_TRIGGER: &[Case] = &[
    (&[INDEX], None),
    (&[SAVEPOINT, IMMEDIATE, UNDO, INDEX], None),
    (&[Sql("CLOSE ALL")], None),
    (&[Sql("CLOSE ALL"), COMMIT], REFUSED),
];

type Script = (&'static [Step], Arc<Client>);
type Home = Combiner<PostgresSink, Script>;

async fn handle(tx: &PgTransaction, (steps, administrator): &Script) -> Result<(), BoxError> {
    for step in [INSERT].iter().chain(*steps) {
        match step {
            Sql(text) => tx.client().batch_execute(text).await?,
            Caught(text) => drop(tx.client().batch_execute(text).await),
            Elsewhere(text) => administrator.batch_execute(text).await?,
        }
    }
    Ok(())
}

struct Fixture {
    db: Database,
    home: Home,
    administrator: Arc<Client>,
    is_own: bool,
}

impl Fixture {
    fn direct(fence: &str) -> Option<Self> {
        let db = Database::postgres("")?;
        let role = unique_name("role");
        db.sql(&format!("CREATE ROLE {role} LOGIN"));
        let url = db.url.replace("tenure@", &format!("{role}@"));
        Some(Self::new(db, &fence.replace("@role", &role), &role, &url))
    }

    fn new(db: Database, fence: &str, role: &str, url: &str) -> Self {
        db.sql(&format!(
            "{fence}; RESET ALL; CREATE TABLE bills (cents int); CREATE TABLE prices (cents int PRIMARY KEY);
             CREATE TABLE items (cents int REFERENCES prices INITIALLY DEFERRED); {}
             CREATE FUNCTION act_as_replica() RETURNS text SECURITY DEFINER LANGUAGE sql
                 AS $$ SELECT set_config('session_replication_role', 'replica', true) $$;
             REVOKE ALL ON SCHEMA public FROM PUBLIC; GRANT USAGE ON SCHEMA public TO {role};
             GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO {role}; GRANT pg_read_all_settings TO {role}",
            sql::guard("tenure_fence", "items")
        ));

        RUNTIME.block_on(async {
            let administrator = db.url.parse::<PostgresUrl>().unwrap().connect().await.unwrap();
            administrator.batch_execute("SET lock_timeout = '10s'").await.unwrap();
            let sink = PostgresSink::connect_url(url, PostgresSettings::default()).await.unwrap();
            let home = Home::new(sink, CombinerSettings::default(), |tx, all| {
                Box::pin(handle(tx, all[0]))
            });
            Self { db, home: home.unwrap(), administrator: Arc::new(administrator), is_own: true }
        })
    }

    fn acquire(&self) -> FenceWriter<Home> {
        self.db.sql("DELETE FROM tenure_fence; DELETE FROM bills");
        let grant = Grant::external(Resource::named("case").unwrap(), Epoch::FIRST);

        RUNTIME.block_on(async {
            let mut writer = self.home.register(&grant).await.unwrap().writer;
            self.home.stored_leader_epoch(&grant).await.unwrap();
            writer.resume(&Verified::without_coordinator(false)).await.unwrap();
            writer.initialise(NextOffset::ZERO).await.unwrap();
            writer
        })
    }

    fn write(
        &self,
        writer: &mut FenceWriter<Home>,
        steps: &'static [Step],
        next: u64,
    ) -> Result<(), SinkError> {
        let limits = CallLimits { deadline: Duration::from_secs(300), limits_pauses: false };
        let mut part = Part::new((steps, Arc::clone(&self.administrator)), 1).own(self.is_own);
        part.call = Some(limits);
        RUNTIME.block_on(writer.write(part, NextOffset::new(next).unwrap()))
    }

    fn check_with(&self, mut writer: FenceWriter<Home>, (steps, expected): Case) {
        let error = self.write(&mut writer, steps, 1).err().map(|error| describe(&error));

        let stored =
            self.db.sql("SELECT (SELECT count(*) FROM bills), next_offset FROM tenure_fence");
        assert_eq!(stored, if expected.is_some() { "0|0" } else { "1|1" }, "{steps:?}: {error:?}");
        match (&error, expected) {
            (Some(error), Some(part)) => assert!(error.contains(part), "{steps:?}: {error}"),
            _ => assert_eq!(error.as_deref(), expected, "{steps:?}"),
        }
    }

    fn check(&self, cases: &[Case]) {
        for case in cases {
            self.check_with(self.acquire(), *case);
        }
    }

    fn check_stale_epoch(&self) {
        let writer = self.acquire();
        self.db.sql(TAKE_OVER);
        self.check_with(writer, (&[], Some("fenced")));
    }

    fn check_all(&self) {
        self.check(WITH_ANY_GUARD);
        self.check(WITH_THE_TRIGGER);
        self.check_stale_epoch();
    }
}

#[test]
fn guard_holds_for_a_message_and_for_a_batch() {
    let Some(mut fixture) = Fixture::direct(sql::MIGRATE) else { return };
    fixture.db.sql("REVOKE ALL ON FUNCTION tenure_fence_forbid_commit FROM PUBLIC");
    fixture.check_all();

    fixture.is_own = false;
    fixture.check_all();
}

#[test]
fn guard_holds_behind_a_pooler() {
    let Some(server) = with_trusted_superuser() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let name = server.new_database();
    let db = Database::connect(&server.url_of(&name, server.port()));

    Fixture::new(db, sql::MIGRATE, SERVICE, &server.secured_url(&name, pooler.port())).check_all();
}

#[test]
fn guard_holds_after_an_upgrade_during_a_call() {
    let Some(fixture) = Fixture::direct(FENCE_0_1_5) else { return };
    let migrate = sql::Fence::new("tenure_fence").migrate();

    let call = Database::connect(&fixture.db.url);
    call.sql("BEGIN; UPDATE tenure_fence SET sequence = sequence");
    fixture.db.sql(&migrate);
    call.sql("COMMIT");
    fixture.check(WITH_ANY_GUARD);
    fixture.check_stale_epoch();

    fixture.db.sql(&migrate);
    fixture.check(WITH_THE_TRIGGER);

    // Neither a call without the guard nor a tool that copies rows fires the trigger.
    fixture.db.sql("SELECT tenure_fence_write('case', 1, 5)");
    fixture.db.sql("UPDATE tenure_fence SET resource = resource, sequence = sequence + 1");
}

#[test]
fn commit_is_refused_where_the_trigger_does_not_fire() {
    let as_replica =
        format!("{}; ALTER ROLE @role SET session_replication_role = replica", sql::MIGRATE);
    for (fence, change) in [
        (sql::MIGRATE, "ALTER TABLE tenure_fence DISABLE TRIGGER ALL"),
        (sql::MIGRATE, "DROP TRIGGER IF EXISTS tenure_commit_guard ON tenure_fence"),
        (&as_replica, "SELECT 1"),
    ] {
        let Some(mut fixture) = Fixture::direct(fence) else { return };
        for is_own in [true, false] {
            fixture.is_own = is_own;
            let writer = fixture.acquire();
            fixture.db.sql(change);

            fixture.check_with(writer, (&[COMMIT], REFUSED));
            fixture.check(&[(&[], None)]);
        }
    }
}

#[test]
fn leader_epoch_is_stored_again_only_after_another_kind_of_write_or_an_error() {
    let Some(mut fixture) = Fixture::direct(sql::MIGRATE) else { return };
    let mut writer = fixture.acquire();
    let writes: [(bool, &[Step], &str); 6] = [
        (true, &[], "-1"),
        (true, &[], ""),
        (false, &[], "3"),
        (true, &[], "-1"),
        (true, &[COMMIT], ""),
        (true, &[], "-1"),
    ];

    for (next, (is_own, steps, expected)) in (1..).zip(writes) {
        fixture.db.sql("DELETE FROM tenure_fence_leader_epoch");
        fixture.is_own = is_own;
        assert_eq!(fixture.write(&mut writer, steps, next).is_ok(), steps.is_empty());
        assert_eq!(fixture.db.sql("SELECT next_offset FROM tenure_fence_leader_epoch"), expected);
    }
}
