//! A throw-away PostgreSQL.

mod failover;

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio_postgres::{NoTls, SimpleQueryMessage};

pub use self::failover::Frozen;
use super::guarded::{Guarded, User};
use super::{Certificates, Missing, PASSWORD, SERVICE, free_port, run_apart, unique_name};
use crate::wait::happens;

const PART: &str = "PostgreSQL";
const NOT_OWN: &str = "the test has started a server of its own";
/// Another process may take the port between the look and the start.
const START_ATTEMPTS: usize = 3;
/// What a primary and a standby log when they have started.
const READY: &str = "database system is ready to accept";

/// [`PASSWORD`] with 16 SCRAM iterations. The default of 4096 dominates the CPU time of an unoptimized client.
pub(super) const SCRAM_SECRET: &str = "SCRAM-SHA-256$16:dGVudXJlLXRlc3Qtc2FsdA==$Tz1fBqoHYwnig+kB7+k0TPhf2sijSun2gSvLAgRo0x0=:QsOMT6Zv/pQh5IxolzHCtrLyjWl/CMkfmPXFC045jCw=";

/// A PostgreSQL server on a loopback port, with 200 connections and a superuser `tenure` without a
/// password. Its commits are durable as in production. Dropping it stops it and removes its data.
#[derive(Debug)]
pub struct Postgres {
    /// `None` if another process runs it.
    server: Option<Guarded>,
    programs: PathBuf,
    port: u16,
}

impl Postgres {
    /// The variable with the port of the server that test processes share.
    pub const SHARED_VARIABLE: &str = "TENURE_TEST_SHARED_POSTGRES";

    /// The variable with the path of a [`Postgres::template`].
    pub const TEMPLATE_VARIABLE: &str = "TENURE_TEST_POSTGRES_TEMPLATE";

    /// Runs `initdb`. Servers copy the result instead of running it again if [`Postgres::TEMPLATE_VARIABLE`] is set.
    ///
    /// # Errors
    ///
    /// As [`Postgres::start`].
    pub fn template() -> Result<TempDir, Missing> {
        let user = User::unprivileged();
        let directory = new_directory(user);
        initdb(&programs()?, directory.path(), user);
        Ok(directory)
    }

    /// Starts a server, in about a second.
    ///
    /// # Errors
    ///
    /// [`Missing`] where no `initdb` is found.
    ///
    /// # Panics
    ///
    /// When PostgreSQL is there and does not start.
    pub fn start() -> Result<Self, Missing> {
        Self::start_from(&init)
    }

    /// Starts a server that requires TLS of all but the superuser. The role [`SERVICE`] authenticates with SCRAM, and
    /// [`Certificates::CLIENT`] with its certificate. Neither has privileges.
    ///
    /// # Errors
    ///
    /// As [`Postgres::start`].
    pub fn start_secured() -> Result<Self, Missing> {
        let server = Self::start_from(&init_secured)?;
        let roles = format!(
            "CREATE ROLE {SERVICE} LOGIN PASSWORD '{SCRAM_SECRET}'; CREATE ROLE {} LOGIN",
            Certificates::CLIENT
        );
        server.sql("postgres", &roles);
        Ok(server)
    }

    /// Starts a streaming standby of this server.
    ///
    /// # Errors
    ///
    /// As [`Postgres::start`].
    pub fn start_standby(&self) -> Result<Self, Missing> {
        Self::start_from(&|programs, directory, user| {
            let mut backup = Command::new(programs.join("pg_basebackup"));
            backup.args(["-R", "-N", "-c", "fast", "-D", "data", "-d", &self.url()]);
            if let Some(user) = user {
                user.apply(&mut backup);
            }
            let output = backup.current_dir(directory).env("HOME", directory).output();
            let output = output.expect("pg_basebackup starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        })
    }

    /// Stops the server without a checkpoint, starts it again and waits for its recovery.
    pub fn restart(&mut self) {
        let starts = self.own().log().matches(READY).count();
        let pid = Pid::from_raw(self.pid().cast_signed()).expect("a process id is positive");
        kill_process(pid, Signal::QUIT).expect("the server runs");
        assert!(happens(|| !self.own().is_running()), "PostgreSQL did not stop");

        self.server.as_mut().expect(NOT_OWN).restart();
        let is_ready = || self.own().log().matches(READY).count() > starts;
        assert!(happens(is_ready), "{}", self.own().log_tail());
    }

    fn start_from(create: &impl Fn(&Path, &Path, Option<User>)) -> Result<Self, Missing> {
        let programs = programs()?;
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            match Self::start_once(&programs, create) {
                Ok(postgres) => return Ok(postgres),
                Err(log) => last_log = log,
            }
        }
        panic!("PostgreSQL did not start; the end of its log:\n{last_log}");
    }

    /// The server that `tests/run` has started for all tests, or else one for this test process. Tests keep apart by
    /// [`Postgres::new_database`].
    ///
    /// # Errors
    ///
    /// As [`Postgres::start`].
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Result<Postgres, Missing>> = OnceLock::new();
        let attach = || match env::var(Self::SHARED_VARIABLE) {
            Ok(port) => {
                let port = port.parse().expect("the variable is a port");
                Ok(Self { server: None, programs: programs()?, port })
            }
            Err(_) => Self::start(),
        };
        SHARED.get_or_init(attach).as_ref().map_err(Clone::clone)
    }

    /// URL of the database `postgres`.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of("postgres", self.port)
    }

    /// URL of `database` through `port`, for a proxy in between.
    #[must_use]
    pub fn url_of(&self, database: &str, port: u16) -> String {
        format!("postgres://tenure@127.0.0.1:{port}/{database}")
    }

    /// URL with which [`SERVICE`] reaches `database` of a secured server through `port`, with `verify-full`.
    #[must_use]
    pub fn secured_url(&self, database: &str, port: u16) -> String {
        let tls = format!("sslmode=verify-full&sslrootcert={}", self.file("ca.pem"));
        format!("postgres://{SERVICE}:{PASSWORD}@localhost:{port}/{database}?{tls}")
    }

    /// Path of one of the [`Certificates`] of a secured server.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.own().file(name)
    }

    /// Port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Process id of the server's first process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.own().pid()
    }

    /// Makes an empty database and returns its name.
    #[must_use]
    pub fn new_database(&self) -> String {
        let name = unique_name("t");
        self.sql("postgres", &format!("CREATE DATABASE {name}"));
        name
    }

    /// Runs `statements` in a new session of `database`. Returns the rows, one per line, with `|` between the columns and
    /// nothing for NULL.
    ///
    /// # Panics
    ///
    /// When PostgreSQL refuses a statement.
    #[track_caller]
    pub fn sql(&self, database: &str, statements: &str) -> String {
        match run_apart(query(&self.url_of(database, self.port), statements)) {
            Ok(rows) => rows.join("\n").trim_end().to_owned(),
            Err(error) => panic!("PostgreSQL refused {statements:?}: {error:?}"),
        }
    }

    /// `psql` for `database`, which prints rows as [`Postgres::sql`] answers them.
    #[must_use]
    pub fn psql(&self, database: &str) -> Command {
        let mut psql = Command::new(self.programs.join("psql"));
        psql.args(["-X", "-q", "-A", "-t", "-d"]).arg(self.url_of(database, self.port));
        psql
    }

    /// Restores the output of `pg_dump` with `options` into the database at `target_url`.
    ///
    /// # Panics
    ///
    /// When either program fails.
    pub fn copy(&self, database: &str, options: &[&str], target_url: &str) {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let mut dump = Command::new(self.programs.join("pg_dump"));
        dump.args(options).arg("-f").arg(file.path()).arg(self.url_of(database, self.port));
        let mut restore = Command::new(self.programs.join("psql"));
        restore.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-d", target_url, "-f"]).arg(file.path());

        for mut command in [dump, restore] {
            let output = command.output().expect("PostgreSQL has the program");
            assert!(output.status.success(), "{output:?}");
        }
    }

    fn own(&self) -> &Guarded {
        self.server.as_ref().expect(NOT_OWN)
    }

    fn start_once(
        programs: &Path,
        create: &impl Fn(&Path, &Path, Option<User>),
    ) -> Result<Self, String> {
        let user = User::unprivileged();
        let folder = new_directory(user);
        create(programs, folder.path(), user);
        let port = free_port();
        let command = [
            programs.join("postgres").to_string_lossy().into_owned(),
            "-D".into(),
            folder.path().join("data").to_string_lossy().into_owned(),
            "-k".into(),
            folder.path().to_string_lossy().into_owned(),
            "-c".into(),
            "listen_addresses=127.0.0.1".into(),
            "-c".into(),
            format!("port={port}"),
            "-c".into(),
            "track_commit_timestamp=on".into(),
        ];
        // SIGQUIT: PostgreSQL ends at once without waiting for clients.
        let server = Guarded::spawn(folder, user, "QUIT", &command);
        let is_ready = || server.log().contains(READY);
        happens(|| is_ready() || !server.is_running());
        if is_ready() && server.is_running() {
            Ok(Self { server: Some(server), programs: programs.to_owned(), port })
        } else {
            Err(server.log_tail())
        }
    }
}

async fn query(url: &str, statements: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    // The connection ends once the client is dropped.
    let query = async move { client.simple_query(statements).await };
    let (messages, _closed) = tokio::join!(query, connection);

    let mut rows = Vec::new();
    for message in messages? {
        if let SimpleQueryMessage::Row(row) = message {
            let columns = (0..row.len()).map(|at| row.get(at).unwrap_or_default());
            rows.push(Vec::from_iter(columns).join("|"));
        }
    }
    Ok(rows)
}

fn new_directory(user: Option<User>) -> TempDir {
    let directory = TempDir::with_prefix("tenure-pg-").expect("a temporary directory");
    if let Some(user) = user {
        chown(directory.path(), Some(user.uid), Some(user.gid)).expect("root may change the owner");
    }
    directory
}

fn init(programs: &Path, directory: &Path, user: Option<User>) {
    let Some(template) = env::var_os(Postgres::TEMPLATE_VARIABLE) else {
        return initdb(programs, directory, user);
    };

    let data = Path::new(&template).join("data");
    let copied = Command::new("cp").arg("-a").arg(&data).arg(directory).status();
    assert!(copied.expect("cp starts").success(), "cannot copy {}", data.display());
}

fn initdb(programs: &Path, folder: &Path, user: Option<User>) {
    let mut initdb = Command::new(programs.join("initdb"));
    // -N skips fsync while the cluster is made, not for its later commits.
    initdb.args(["-U", "tenure", "-A", "trust", "-E", "UTF8", "--no-locale", "-N", "-D"]);
    initdb.arg(folder.join("data")).current_dir(folder);
    if let Some(user) = user {
        user.apply(&mut initdb);
    }
    let output = initdb.output().expect("initdb starts");
    assert!(output.status.success(), "initdb: {}", String::from_utf8_lossy(&output.stderr));

    // On the command line, it would override `ALTER SYSTEM`.
    let settings = File::options().append(true).open(folder.join("data/postgresql.conf"));
    writeln!(settings.expect("initdb wrote it"), "max_connections = 200").expect("it is writable");
}

fn init_secured(programs: &Path, directory: &Path, user: Option<User>) {
    init(programs, directory, user);
    Certificates::shared().write_to(directory);

    let at = directory.display();
    // PostgreSQL 13 stores MD5 hashes by default, which SCRAM cannot use.
    let tls = format!(
        "ssl = on\nssl_ca_file = '{at}/ca.pem'\nssl_cert_file = '{at}/server.pem'\nssl_key_file = '{at}/server.key'\n\
         password_encryption = 'scram-sha-256'\n"
    );
    let access = format!(
        "host all,replication tenure 127.0.0.1/32 trust\n\
         hostssl all {} 127.0.0.1/32 cert\n\
         hostssl all all 127.0.0.1/32 scram-sha-256\n",
        Certificates::CLIENT
    );
    for (name, text) in [("data/postgresql.auto.conf", tls), ("data/pg_hba.conf", access)] {
        fs::write(directory.join(name), text).expect("the data directory is writable");
    }
}

fn programs() -> Result<PathBuf, Missing> {
    let why = "no initdb found; apt-get install postgresql, or run tests/run as root";
    find_programs().ok_or_else(|| Missing::new(PART, why))
}

/// Folder with initdb, postgres and psql: `TENURE_TEST_POSTGRES`, else Debian's newest version, else what is in `PATH`.
fn find_programs() -> Option<PathBuf> {
    if let Some(named) = env::var_os("TENURE_TEST_POSTGRES") {
        return Some(named.into());
    }

    let version =
        |folder: &PathBuf| -> Option<u32> { folder.parent()?.file_name()?.to_str()?.parse().ok() };
    let mut debian: Vec<PathBuf> = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path().join("bin")))
        .collect();
    debian.sort_by_key(|folder| std::cmp::Reverse(version(folder)));
    let path = env::var_os("PATH").unwrap_or_default();
    debian.into_iter().chain(env::split_paths(&path)).find(|folder| {
        ["initdb", "postgres", "psql"].iter().all(|name| folder.join(name).is_file())
    })
}
