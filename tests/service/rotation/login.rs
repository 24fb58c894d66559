//! The credentials of a database change.

use std::sync::OnceLock;

use tenure_harness::pipeline::{Database, Dialect, Pipeline, Script, Worker, eventually};
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Certificates, Missing, Postgres, require, unique_name};

use super::{Driver, Mount, PARTITIONS, all_run, recovers, submit_to_all};

const FIRST: &str = "first p@ss:word";
/// As long as a token of RDS, and with its characters.
fn second() -> String {
    format!("db:5432/?Action=connect&X-Signature={}", "%2F".repeat(60))
}

/// A user with a password, on a pipeline's database behind a proxy.
struct DatabaseAccount {
    pipeline: Pipeline,
    proxy: Proxy,
    user: String,
}

impl DatabaseAccount {
    fn new(driver: Driver) -> Option<Self> {
        static SECURED: OnceLock<Result<Postgres, Missing>> = OnceLock::new();
        let database = if driver.dialect == Dialect::Postgres {
            let server = SECURED.get_or_init(Postgres::start_secured).as_ref();
            let server = require(server.map_err(Clone::clone))?;
            Database::connect(&server.url_of(&server.new_database(), server.port()))
        } else {
            Database::new(driver.dialect)?
        };

        let proxy = database.proxy().0;
        let pipeline = driver.pipeline_on(database, PARTITIONS)?;
        let account = Self { pipeline, proxy, user: unique_name("u") };
        account.create_user(&account.user, FIRST);
        Some(account)
    }

    fn is_postgres(&self) -> bool {
        self.pipeline.db.dialect == Dialect::Postgres
    }

    fn create_user(&self, user: &str, password: &str) {
        self.pipeline.db.sql(&if self.is_postgres() {
            format!("CREATE ROLE {user} SUPERUSER LOGIN PASSWORD '{password}'")
        } else {
            let database = &self.pipeline.db.name;
            format!(
                "CREATE USER {user} IDENTIFIED BY '{password}'; GRANT ALL ON {database}.* TO {user}"
            )
        });
    }

    /// Changes the password at the server, and closes all connections.
    fn set_password(&self, password: &str) {
        let verb = if self.is_postgres() { "PASSWORD" } else { "IDENTIFIED BY" };
        self.pipeline.db.sql(&format!("ALTER USER {} {verb} '{password}'", self.user));
        self.proxy.cut();
    }

    fn url(&self, credentials: &str, query: &str) -> String {
        let scheme = if self.is_postgres() { "postgres" } else { "mysql" };
        let (port, database) = (self.proxy.port(), &self.pipeline.db.name);
        format!("{scheme}://{credentials}@localhost:{port}/{database}{query}")
    }

    fn start(&self, driver: Driver, url: &str, variables: &[(&str, &str)]) -> Worker {
        let worker = driver.start(&self.pipeline, &[&[("DATABASE_URL", url)], variables].concat());
        all_run(&self.pipeline, &self.pipeline.db);
        worker
    }

    fn is_refused(&self, worker: &Worker) {
        submit_to_all(&self.pipeline, &Script::default());
        worker.prints("login failed");
    }
}

fn assert_no_password(worker: &Worker) {
    let log = worker.process.lines().join("\n");
    assert!(!log.contains("p@ss") && !log.contains("X-Signature"), "{log}");
}

/// The server changes first, as it does when the kubelet takes its time.
pub(super) fn password_file_is_read_again(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    let mount = Mount::new(&[("password", &format!("{FIRST}\n"))]);
    let url = account.url(&format!("{}:outdated", account.user), "");
    let worker =
        account.start(driver, &url, &[("DATABASE_PASSWORD_FILE", &mount.path("password"))]);

    account.set_password(&second());
    account.is_refused(&worker);
    mount.replace(&[("password", &second())]);

    recovers(&account.pipeline);
    assert_no_password(&worker);
}

/// A file stands in for the service that issues tokens.
pub(super) fn token_comes_from_a_command_that_may_fail(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    let issuer = Mount::new(&[("token", FIRST)]);
    let command = format!("sleep 0.2 && cat '{}'", issuer.path("token"));
    let variables = [("DATABASE_PASSWORD_COMMAND", &*command)];
    let worker = account.start(driver, &account.url(&account.user, ""), &variables);

    issuer.replace(&[]);
    account.proxy.cut();
    recovers(&account.pipeline);

    account.set_password(&second());
    account.is_refused(&worker);
    issuer.replace(&[("token", &second())]);

    recovers(&account.pipeline);
    assert_no_password(&worker);
}

/// Vault's database engine issues a new user for each lease, and revokes the last one.
pub(super) fn user_name_changes_with_the_password(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    let mount = Mount::new(&[("username", &account.user), ("password", FIRST)]);
    let (user_file, password_file) = (mount.path("username"), mount.path("password"));
    let variables =
        [("DATABASE_USER_FILE", &*user_file), ("DATABASE_PASSWORD_FILE", &password_file)];
    let _worker = account.start(driver, &account.url("unused", ""), &variables);

    let next_user = unique_name("u");
    account.create_user(&next_user, &second());
    mount.replace(&[("username", &next_user), ("password", &second())]);
    account.set_password("revoked");

    recovers(&account.pipeline);
}

pub(super) fn fixed_password_that_is_refused_ends_readiness(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    account.set_password("fixed");
    let worker = account.start(driver, &account.url(&format!("{}:fixed", account.user), ""), &[]);

    // No record arrives, so only the idle check notices it.
    account.set_password(FIRST);
    worker.prints("a restart is needed");
    let response = eventually(|| worker.get("/ready"), |response| response.contains(" 503 "));
    assert!(response.contains("being refused"), "{response}");
    assert!(worker.get("/live").contains(" 200 "));
    let is_unready =
        |line: &str| line.starts_with("tenure_consumer_ready{") && line.ends_with(" 0");
    eventually(|| worker.get("/metrics"), |metrics| metrics.lines().any(is_unready));

    account.set_password("fixed");
    recovers(&account.pipeline);
    eventually(|| worker.get("/ready"), |response| response.contains(" 200 "));
}

pub(super) fn passfile_is_read_again(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    account.set_password("one");
    let mount = Mount::new(&[("pgpass", "*:*:*:*:one\n")]);
    let worker = account.start(
        driver,
        &account.url(&account.user, ""),
        &[("PGPASSFILE", &mount.path("pgpass"))],
    );

    account.set_password("two");
    account.is_refused(&worker);
    mount.replace(&[("pgpass", "*:*:*:*:two\n")]);

    recovers(&account.pipeline);
}

/// The trust store is wrong for a while, and then the client's certificate has expired.
pub(super) fn certificates_are_read_again(driver: Driver) {
    let Some(account) = DatabaseAccount::new(driver) else { return };
    let certificates = Certificates::shared();
    account.pipeline.db.sql(&format!(
        "GRANT ALL ON SCHEMA public TO {0}; GRANT ALL ON handled, handled_id_seq TO {0}",
        Certificates::CLIENT
    ));
    let valid = [("ca.crt", "ca.pem"), ("tls.crt", "client.pem"), ("tls.key", "client.key")]
        .map(|(name, file)| (name, certificates.pem(file)));
    let mount = Mount::new(&valid);
    let [ca, chain, key] = valid.map(|(name, _)| mount.path(name));
    let query = format!("?sslmode=verify-full&sslrootcert={ca}&sslcert={chain}&sslkey={key}");
    let worker = account.start(driver, &account.url(Certificates::CLIENT, &query), &[]);

    mount.replace(&[("ca.crt", certificates.pem("other-ca.pem")), valid[1], valid[2]]);
    account.proxy.cut();
    account.is_refused(&worker);
    mount.replace(&valid);
    recovers(&account.pipeline);

    let (chain, key) = certificates.client_until(std::time::UNIX_EPOCH + super::RECOVERY_MAX);
    mount.replace(&[valid[0], ("tls.crt", &chain), ("tls.key", &key)]);
    account.proxy.cut();
    submit_to_all(&account.pipeline, &Script::default());
    account.pipeline.why_shows("sink");
    mount.replace(&valid);
    recovers(&account.pipeline);
}
