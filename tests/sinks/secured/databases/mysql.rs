//! The MySQL sink on a secured MariaDB.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Certificates, MariaDb, Missing, PASSWORD, SERVICE, require};
use tenure_harness::wait::{TIMEOUT, assert_elapsed, happens};
use tenure_sdk::sink::{FencedSink, SinkError, StoredLeaderEpoch};
use tenure_sink_mysql::{Flavour, MysqlSettings, MysqlSink, sql, sqlx};

use super::{acquire, assert_check_passes, assert_named, at, grant};

const VERIFIED: &str = "ssl-mode=VERIFY_IDENTITY&ssl-ca=~/ca.pem";

fn shared() -> Option<&'static MariaDb> {
    static SHARED: OnceLock<Result<MariaDb, Missing>> = OnceLock::new();
    require(SHARED.get_or_init(MariaDb::start_secured).as_ref().map_err(Clone::clone))
}

fn install(server: &MariaDb, database: &str) {
    install_fence_alone(server, database);
    install_table(server, database, sql::MIGRATE_LEADER_EPOCH, "tenure_fence_leader_epoch");
}

fn install_fence_alone(server: &MariaDb, database: &str) {
    server.sql("mysql", &format!("CREATE DATABASE {database}"));
    install_table(server, database, sql::MIGRATE, "tenure_fence");
}

fn install_table(server: &MariaDb, database: &str, create: &str, table: &str) {
    let users = format!("{SERVICE}, {}", Certificates::CLIENT);
    server.sql(database, &format!("{create}; GRANT SELECT, INSERT, UPDATE ON {table} TO {users}"));
}

fn url(server: &MariaDb, port: u16, database: &str, parameters: &str) -> String {
    let parameters = parameters.replace("~/", &server.file(""));
    format!("mysql://{SERVICE}:{PASSWORD}@localhost:{port}/{database}?{parameters}")
}

async fn connect(url: &str) -> Result<MysqlSink, SinkError> {
    MysqlSink::connect_url(url, MysqlSettings::default()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_works_over_tls_with_minimal_grants() {
    let Some(server) = shared() else { return };
    install(server, "minimal");
    let by_password = url(server, server.port(), "minimal", VERIFIED);
    let by_certificate = url(
        server,
        server.port(),
        "minimal",
        "ssl-ca=~/ca.pem&ssl-cert=~/client.pem&ssl-key=~/client.key",
    )
    .replace(&format!("{SERVICE}:{PASSWORD}"), Certificates::CLIENT);

    for (epoch, url) in [(1, by_password), (2, by_certificate)] {
        let (sink, grant) = (connect(&url).await.unwrap(), grant(0, epoch));
        sink.migrate().await.unwrap();
        acquire(&sink, &grant).await.begin().await.unwrap().commit(at(epoch)).await.unwrap();

        assert_eq!(sink.stored_leader_epoch(&grant).await.unwrap(), StoredLeaderEpoch::Absent);
        assert!(!format!("{sink:?}").contains(PASSWORD));
        assert_check_passes(&url);
    }
    assert_eq!(server.sql("minimal", "SELECT count(*) FROM tenure_fence"), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn user_that_may_not_create_the_table_of_leader_epochs_is_refused() {
    let Some(server) = shared() else { return };
    install_fence_alone(server, "outdated");
    let sink = connect(&url(server, server.port(), "outdated", VERIFIED)).await.unwrap();

    assert_named(sink.migrate().await, "`tenure sink sql mysql`");
    assert_named(sink.check_access(&grant(0, 1)).await, "`tenure sink sql mysql`");

    install_table(server, "outdated", sql::MIGRATE_LEADER_EPOCH, "tenure_fence_leader_epoch");
    sink.migrate().await.unwrap();
    sink.check_access(&grant(0, 1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_connection_reads_the_ca_file_again() {
    let Some(server) = shared() else { return };
    install(server, "replaced");
    let file = tempfile::NamedTempFile::new().unwrap();
    let trust = |name| std::fs::copy(server.file(name), &file).unwrap();

    trust("ca.pem");
    let parameters = format!("ssl-ca={}", file.path().display());
    let sink = connect(&url(server, server.port(), "replaced", &parameters)).await.unwrap();

    // The pool must open a connection once all of its others are taken.
    trust("other-ca.pem");
    let mut taken = Vec::new();
    let error = loop {
        match sink.acquire().await {
            Ok(connection) => taken.push(connection),
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");

    trust("ca.pem");
    sink.acquire().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_wrong_setting_is_refused_and_named() {
    let Some(server) = shared() else { return };
    install(server, "wrong");
    let url = |parameters| url(server, server.port(), "wrong", parameters);

    for (url, words) in [
        (url("ssl-ca=~/other-ca.pem"), "UnknownIssuer"),
        (url("ssl-ca=~/missing.pem"), "missing.pem"),
        (url(VERIFIED).replace("localhost", "127.0.0.1"), "not valid for name"),
        (url(VERIFIED).replace(PASSWORD, "wrong"), "the password"),
        (url("ssl-mode=DISABLED"), "ssl-mode"),
        (url("sslMode=VERIFY_IDENTITY"), "replace sslMode"),
    ] {
        assert_named(connect(&url).await, words);
    }

    server.sql("wrong", &format!("REVOKE INSERT ON tenure_fence FROM {SERVICE}"));
    let sink = connect(&url(VERIFIED)).await.unwrap();
    assert_named(sink.check_access(&grant(0, 1)).await, "grant SELECT, INSERT and UPDATE");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_to_a_demoted_primary_are_replaced() {
    let Some(promoted) = shared() else { return };
    let demoted = MariaDb::start_secured().unwrap();
    install(promoted, "failover");
    install(&demoted, "failover");
    let address = Proxy::to_port(demoted.port());
    let url = url(promoted, address.port(), "failover", VERIFIED);
    let as_root = url.replace(&format!("{SERVICE}:{PASSWORD}"), "root");
    let settings = || MysqlSettings { connections_max: 1, ..Default::default() };
    let service = MysqlSink::connect_url(&url, settings()).await.unwrap();
    let root = MysqlSink::connect_url(&as_root, settings()).await.unwrap();

    demoted.sql("mysql", "SET GLOBAL read_only = 1");
    address.redirect(promoted.port());

    for (partition, sink) in [(0, service), (1, root)] {
        let refused = sink.register(&grant(partition, 1)).await;
        assert!(matches!(refused, Err(SinkError::Transient { .. })), "{refused:?}");
        acquire(&sink, &grant(partition, 1)).await;
    }
    let fences = |server: &MariaDb| server.sql("failover", "SELECT count(*) FROM tenure_fence");
    assert_eq!([fences(&demoted), fences(promoted)], ["0", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_statement_of_an_earlier_owner_does_not_delay_the_next() {
    let Some(server) = shared() else { return };
    install(server, "blocked");
    let settings = MysqlSettings {
        flavour: Flavour::MySql,
        statement_timeout: 2 * TIMEOUT,
        ..Default::default()
    };
    let sink = MysqlSink::connect_url(&url(server, server.port(), "blocked", VERIFIED), settings)
        .await
        .unwrap();
    let mut earlier = acquire(&sink, &grant(0, 1)).await;
    let blocked = tokio::spawn(async move {
        let mut tx = earlier.begin().await?;
        tx.execute(sqlx::query("SELECT SLEEP(150)")).await?;
        tx.commit(at(1)).await
    });
    let sleeping = "SELECT count(*) FROM information_schema.processlist WHERE state = 'User sleep'";
    assert!(happens(|| server.sql("mysql", sleeping) == "1"));

    let started = Instant::now();
    sink.register(&grant(0, 2)).await.unwrap();
    // The sink declares 3 s.
    assert_elapsed("the registration", started.elapsed(), Duration::from_secs(6));
    blocked.await.unwrap().unwrap_err();
}
