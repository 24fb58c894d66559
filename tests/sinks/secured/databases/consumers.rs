//! Consumers and commands on a secured PostgreSQL that fails over or is set up wrongly.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_harness::cluster::{Cluster, LONG_LEASE};
use tenure_harness::figures::tell;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{PASSWORD, PgBouncer, Postgres, SERVICE, require};
use tenure_harness::wait::{assert_elapsed, eventually, happens};
use tenure_sdk::consumer::Readiness;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned};
use tenure_sink_postgres::{PostgresSettings, PostgresSink, sql};
use tenure_sink_postgres_sqlx::{SqlxSink, classify, sqlx};
use tokio::runtime::Runtime;

use super::postgres::{new_database, shared};
use super::{assert_named, printed};

const INSERT: &str = "INSERT INTO bill SELECT $1, unnest($2::bigint[])";
const PARTITIONS: u32 = 4;

/// Within this time a fault is named, and work resumes after one.
const PROMISED: Duration = Duration::from_secs(15);

/// A coordinator with the default settings, and a topic.
struct Deployment {
    runtime: Runtime,
    cluster: Cluster,
    source: MemorySource,
}

impl Deployment {
    fn start() -> Self {
        let source = MemorySource::new();
        source.create_topic(&"orders".parse().unwrap(), PARTITIONS);
        Self { runtime: Runtime::new().unwrap(), cluster: Cluster::start_with(1, ""), source }
    }

    /// Appends one record to each partition.
    fn produce(&self) {
        for partition in 0..PARTITIONS {
            self.source.append(&"orders".parse().unwrap(), partition, "order").unwrap();
        }
    }

    fn connect(&self, url: &str) -> PostgresSink {
        self.runtime.block_on(PostgresSink::connect_url(url, PostgresSettings::default())).unwrap()
    }

    fn consume<S: FencedSink, F>(
        &self,
        group: &str,
        sink: S,
        handler: fn(Owned<S>) -> F,
    ) -> Readiness
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let _inside = self.runtime.enter();
        let (topics, source) = (vec!["orders".parse().unwrap()], Arc::new(self.source.reader()));
        let builder = Consumer::builder(
            group.parse().unwrap(),
            topics,
            source,
            self.cluster.addresses().to_vec(),
        );
        let consumer = builder.lease(LONG_LEASE).home(sink).build().unwrap();

        let readiness = consumer.readiness();
        self.runtime.spawn(consumer.run(handler));
        readiness
    }

    fn why(&self, group: &str) -> String {
        printed(&self.cluster.tenure(&["why", group]))
    }

    #[track_caller]
    fn assert_why_names(&self, group: &str, words: &str) {
        let started = Instant::now();
        eventually(|| self.why(group), |why| why.contains(words));
        assert_elapsed(words, started.elapsed(), PROMISED);
    }
}

async fn copy(owned: Owned<PostgresSink>) -> Result<(), BoxError> {
    let part = owned.grant().partition.index.get().cast_signed();
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        let ids: Vec<i64> = batch.iter().map(|record| record.offset.signed()).collect();
        writer.write((INSERT, &[&part, &ids]), batch.next()).await?;
    }
    Ok(())
}

async fn copy_with_sqlx(owned: Owned<SqlxSink>) -> Result<(), BoxError> {
    let part = owned.grant().partition.index.get().cast_signed();
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        let ids: Vec<i64> = batch.iter().map(|record| record.offset.signed()).collect();
        let mut tx = writer.begin().await?;
        tx.execute(sqlx::query(INSERT).bind(part).bind(ids)).await?;
        tx.commit(batch.next()).await?;
    }
    Ok(())
}

/// Whether the table has each of the first `records` records of all partitions once.
fn has_copied(server: &Postgres, database: &str, records: u32) -> bool {
    let counts = server.sql(database, "SELECT count(*), count(DISTINCT (part, id)) FROM bill");
    counts == format!("{0}|{0}", records * PARTITIONS)
}

#[test]
fn partitions_resume_after_the_address_led_to_a_standby_for_ten_seconds() {
    let Some(primary) = require(Postgres::start_secured()) else { return };
    let address = Proxy::to_port(primary.port());
    let Some(pooler) = require(PgBouncer::start(address.port())) else { return };
    let standby = primary.start_standby().unwrap();
    let groups = ["direct", "pooled", "sqlx"].map(|group| (group, new_database(&primary)));
    let url = |index: usize, port| primary.secured_url(&groups[index].1, port);

    let deployment = Deployment::start();
    let sqlx = deployment
        .runtime
        .block_on(SqlxSink::connect_url(&url(2, address.port()), PostgresSettings::default()));
    deployment.consume("direct", deployment.connect(&url(0, address.port())), copy);
    deployment.consume("pooled", deployment.connect(&url(1, pooler.port())), copy);
    deployment.consume("sqlx", sqlx.unwrap(), copy_with_sqlx);
    deployment.produce();
    for (group, database) in &groups {
        assert!(happens(|| has_copied(&primary, database, 1)), "{}", deployment.why(group));
    }

    address.redirect(standby.port());
    address.cut();
    deployment.produce();
    std::thread::sleep(Duration::from_secs(10));
    assert!(has_copied(&primary, &groups[0].1, 1), "the outage stops the copy");
    address.redirect(primary.port());

    let ended = Instant::now();
    for (group, database) in &groups {
        assert!(happens(|| has_copied(&primary, database, 2)), "{}", deployment.why(group));
    }
    assert_elapsed("the recovery", ended.elapsed(), PROMISED);
    tell(format_args!("all partitions resumed {:.1?} after the standby", ended.elapsed()));

    let at_standby = primary.secured_url("postgres", standby.port());
    let refused = PostgresSink::connect_url(&at_standby, PostgresSettings::default());
    assert_named(deployment.runtime.block_on(refused), "replica");
    deployment.connect(
        &at_standby.replace("/postgres?", &format!(",localhost:{}/postgres?", primary.port())),
    );
}

#[test]
fn consumer_is_not_ready_and_why_names_the_fix_until_the_database_is_set_up() {
    let Some(server) = shared() else { return };
    let database = new_database(server);
    server.sql(&database, "DROP TABLE tenure_fence CASCADE");
    let deployment = Deployment::start();
    let sink = deployment.connect(&server.secured_url(&database, server.port()));
    let readiness = deployment.consume("billing", sink, copy);
    deployment.produce();

    deployment.assert_why_names("billing", "the fence is not installed");
    assert!(!readiness.is_ready());

    server.sql(&database, &format!("{} GRANT SELECT ON tenure_fence TO {SERVICE}", sql::MIGRATE));
    deployment.assert_why_names("billing", "grant SELECT, INSERT and UPDATE");
    assert!(!readiness.is_ready());

    server.sql(&database, &format!("GRANT INSERT, UPDATE ON tenure_fence TO {SERVICE}"));
    assert!(happens(|| has_copied(server, &database, 1)), "{}", deployment.why("billing"));
    assert!(happens(|| readiness.is_ready()));
}

#[test]
fn why_names_a_changed_password_and_an_untrusted_certificate() {
    let Some(server) = shared() else { return };
    let database = new_database(server);
    server.sql(
        &database,
        &format!("CREATE ROLE rotated LOGIN PASSWORD '{PASSWORD}' IN ROLE {SERVICE}"),
    );
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::copy(server.file("ca.pem"), &ca).unwrap();
    let address = Proxy::to_port(server.port());
    let url = format!(
        "{}&user=rotated&sslrootcert={}",
        server.secured_url(&database, address.port()),
        ca.path().display()
    );
    let deployment = Deployment::start();
    let sink = deployment.connect(&url);

    server.sql(&database, "ALTER ROLE rotated PASSWORD 'changed'");
    address.cut();
    let readiness = deployment.consume("billing", sink, copy);
    deployment.assert_why_names("billing", "check the user name and the password");

    std::fs::copy(server.file("other-ca.pem"), &ca).unwrap();
    deployment.assert_why_names("billing", "sslrootcert");
    assert!(!readiness.is_ready());
}

#[test]
fn fence_changes_nothing_unless_it_reaches_the_database_of_the_group() {
    let Some(server) = shared() else { return };
    let [database, staging, empty] =
        [new_database(server), new_database(server), server.new_database()];
    let url = |database| server.secured_url(database, server.port());
    let deployment = Deployment::start();
    deployment.consume("billing", deployment.connect(&url(&database)), copy);
    deployment.produce();
    assert!(happens(|| has_copied(server, &database, 1)));

    let fence = |url: &str, flag| {
        deployment.cluster.tenure(&[
            "fence",
            "billing",
            "--reason",
            "test",
            flag,
            "--sink",
            &format!("postgres={url}"),
        ])
    };
    for (url, words) in [
        (url(&database).replace(PASSWORD, "wrong"), "password authentication failed"),
        (url(&empty), "the fence is not installed"),
        (url(&staging), "--allow-empty-sink"),
    ] {
        for flag in ["--dry-run", "--wait"] {
            let output = fence(&url, flag);
            assert!(
                output.status.code() == Some(1) && printed(&output).contains(words),
                "{output:?}"
            );
        }
    }
    assert_eq!(deployment.cluster.describe("billing").unwrap().summary.unwrap().fence, None);

    let confirmed = fence(&url(&staging), "--allow-empty-sink");
    assert!(confirmed.status.success(), "{confirmed:?}");
}

/// Ignores an outage on the driver's own connection, and takes the next batch.
async fn copy_carelessly(owned: Owned<SqlxSink>) -> Result<(), BoxError> {
    let part = owned.grant().partition.index.get().cast_signed();
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits { records: 1, ..Limits::DEFAULT }).await {
        let ids: Vec<i64> = batch.iter().map(|record| record.offset.signed()).collect();
        let mut tx = writer.begin().await?;
        let insert = sqlx::query(INSERT).bind(part).bind(ids);
        if insert.execute(tx.connection()).await.map_err(classify).is_ok() {
            tx.commit(batch.next()).await?;
        }
    }
    Ok(())
}

#[test]
fn batch_is_not_lost_when_the_handler_ignores_a_classified_driver_error() {
    let Some(server) = shared() else { return };
    let database = new_database(server);
    server.sql(
        &database,
        "CREATE SEQUENCE inserts;
         CREATE FUNCTION fail_once() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
             IF nextval('inserts') = 1 THEN RAISE lock_not_available; END IF; RETURN NULL; END $$;
         CREATE TRIGGER fail_once BEFORE INSERT ON bill EXECUTE FUNCTION fail_once()",
    );
    let deployment = Deployment::start();
    deployment.produce();
    deployment.produce();

    let url = server.secured_url(&database, server.port());
    let sink =
        deployment.runtime.block_on(SqlxSink::connect_url(&url, PostgresSettings::default()));
    deployment.consume("billing", sink.unwrap(), copy_carelessly);

    let rows = || server.sql(&database, "SELECT count(*) FROM bill");
    assert!(happens(|| has_copied(server, &database, 2)), "{} rows", rows());
}
