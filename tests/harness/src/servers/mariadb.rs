//! A throw-away MariaDB, or the MySQL whose programs are in the directory `TENURE_TEST_MYSQL`.

use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use tenure_sink_mysql::sqlx::mysql::{MySqlConnectOptions, MySqlRow, MySqlSslMode};
use tenure_sink_mysql::sqlx::{self, AssertSqlSafe, ConnectOptions, Connection, Row};

use super::guarded::{Guarded, User};
use super::{Certificates, Missing, PASSWORD, SERVICE, free_port, run_apart, unique_name};
use crate::wait::happens;

const PART: &str = "MariaDB";
/// Another process may take the port between the look and the start.
const START_ATTEMPTS: usize = 3;

/// A MariaDB server on a loopback port, with 300 connections and a superuser `root` without a password. Its commits are
/// durable as in production. Dropping it stops it and removes its data.
#[derive(Debug)]
pub struct MariaDb {
    /// `None` if another process runs it.
    server: Option<Guarded>,
    port: u16,
}

#[derive(Debug)]
struct Programs {
    server: PathBuf,
    install: PathBuf,
    is_mysql: bool,
}

impl MariaDb {
    /// The variable with the port of the server that test processes share.
    pub const SHARED_VARIABLE: &str = "TENURE_TEST_SHARED_MARIADB";

    /// Starts a server, in about two seconds.
    ///
    /// # Errors
    ///
    /// [`Missing`] where no `mariadbd` is found.
    ///
    /// # Panics
    ///
    /// When MariaDB is there and does not start.
    pub fn start() -> Result<Self, Missing> {
        Self::start_with(false)
    }

    /// Starts a server with TLS. The user [`SERVICE`] must use it, and [`Certificates::CLIENT`] must present a
    /// certificate. Neither has privileges.
    ///
    /// # Errors
    ///
    /// As [`MariaDb::start`].
    pub fn start_secured() -> Result<Self, Missing> {
        let server = Self::start_with(true)?;
        let users = format!(
            "CREATE USER {SERVICE} IDENTIFIED BY '{PASSWORD}' REQUIRE SSL; CREATE USER {} REQUIRE X509",
            Certificates::CLIENT
        );
        server.sql("mysql", &users);
        Ok(server)
    }

    fn start_with(has_tls: bool) -> Result<Self, Missing> {
        let programs = Programs::find().ok_or_else(|| {
            Missing::new(
                PART,
                "no mariadbd found; apt-get install mariadb-server, or run tests/run as root",
            )
        })?;
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            match Self::start_once(&programs, has_tls) {
                Ok(mariadb) => return Ok(mariadb),
                Err(log) => last_log = log,
            }
        }
        panic!("MariaDB did not start; the end of its log:\n{last_log}");
    }

    /// The server that `tests/run` has started for all tests, or else one for this test process. Tests keep apart by
    /// [`MariaDb::new_database`].
    ///
    /// # Errors
    ///
    /// As [`MariaDb::start`].
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Result<MariaDb, Missing>> = OnceLock::new();
        let attach = || match env::var(Self::SHARED_VARIABLE) {
            Ok(port) => {
                Ok(Self { server: None, port: port.parse().expect("the variable is a port") })
            }
            Err(_) => Self::start(),
        };
        SHARED.get_or_init(attach).as_ref().map_err(Clone::clone)
    }

    /// Path of one of the [`Certificates`] of a secured server.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.server.as_ref().expect("the test has started a server of its own").file(name)
    }

    /// Port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Makes an empty database and returns its name.
    #[must_use]
    pub fn new_database(&self) -> String {
        let name = unique_name("t");
        self.sql("mysql", &format!("CREATE DATABASE {name}"));
        name
    }

    /// Runs `statements` in a new session of `database`. Returns the rows as `mariadb --batch` prints them.
    ///
    /// # Panics
    ///
    /// When MariaDB refuses a statement.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        let rows = self.try_sql(database, statements);
        rows.unwrap_or_else(|error| panic!("MariaDB refused {statements:?}: {error}"))
    }

    pub(crate) fn try_sql(&self, database: &str, statements: &str) -> Result<String, sqlx::Error> {
        // Leaves the session's settings at the server's defaults.
        let options = MySqlConnectOptions::new()
            .host("127.0.0.1")
            .port(self.port)
            .username("root")
            .database(database)
            .ssl_mode(MySqlSslMode::Disabled)
            .pipes_as_concat(false)
            .no_engine_substitution(false)
            .timezone(None)
            .disable_statement_logging();
        let rows = run_apart(query(options, statements.to_owned()))?;

        let lines: Vec<String> = rows.iter().map(line_of).collect::<Result<_, _>>()?;
        Ok(lines.join("\n").trim_end().to_owned())
    }

    fn start_once(programs: &Programs, has_tls: bool) -> Result<Self, String> {
        let user = User::unprivileged();
        let folder =
            tempfile::Builder::new().prefix("tenure-mariadb-").tempdir().expect("a folder");
        if let Some(user) = user {
            chown(folder.path(), Some(user.uid), Some(user.gid)).expect("root may give a folder");
        }
        install(programs, folder.path(), user);
        let port = free_port();
        let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
        let mut command = vec![
            programs.server.to_string_lossy().into_owned(),
            "--no-defaults".into(),
            format!("--datadir={}", path("data")),
            // A server that starts deletes the temporary tables in this directory, also those of other servers.
            format!("--tmpdir={}", folder.path().display()),
            format!("--socket={}", path("socket")),
            format!("--pid-file={}", path("pid")),
            "--bind-address=127.0.0.1".into(),
            format!("--port={port}"),
            "--skip-name-resolve".into(),
            "--max-connections=300".into(),
            "--innodb-buffer-pool-size=64M".into(),
        ];
        // With more warnings, a paused client that is cut off fills the log.
        command.push(if programs.is_mysql { "--mysqlx=OFF" } else { "--log-warnings=1" }.into());
        if has_tls {
            Certificates::shared().write_to(folder.path());
            let files = [("ca", "ca.pem"), ("cert", "server.pem"), ("key", "server.key")];
            command.extend(files.map(|(option, file)| format!("--ssl-{option}={}", path(file))));
        }
        let server = Guarded::spawn(folder, user, "KILL", &command);
        let is_ready = || server.log().contains("ready for connections");
        happens(|| is_ready() || !server.is_running());
        if is_ready() && server.is_running() {
            Ok(Self { server: Some(server), port })
        } else {
            Err(server.log_tail())
        }
    }
}

async fn query(options: MySqlConnectOptions, statements: String) -> sqlx::Result<Vec<MySqlRow>> {
    let mut connection = options.connect().await?;
    let rows = sqlx::raw_sql(AssertSqlSafe(statements)).fetch_all(&mut connection).await?;
    connection.close().await?;
    Ok(rows)
}

fn line_of(row: &MySqlRow) -> sqlx::Result<String> {
    let mut columns = Vec::new();
    for at in 0..row.len() {
        // The server sends the results of an unprepared statement as text.
        let value: Option<&[u8]> = row.try_get_unchecked(at)?;
        let text = String::from_utf8_lossy(value.unwrap_or(b"NULL")).replace('\\', r"\\");
        columns.push(text.replace('\0', r"\0").replace('\t', r"\t").replace('\n', r"\n"));
    }
    Ok(columns.join("\t"))
}

fn install(programs: &Programs, folder: &Path, user: Option<User>) {
    let mut install = Command::new(&programs.install);
    install.arg("--no-defaults").env("TMPDIR", folder);
    if programs.is_mysql {
        // Its own root may connect only through the socket.
        let script = folder.join("init.sql");
        let root = "CREATE USER root;\nGRANT ALL ON *.* TO root WITH GRANT OPTION;\n";
        fs::write(&script, root).expect("the directory is writable");
        install.arg("--initialize-insecure").arg(format!("--init-file={}", script.display()));
    } else {
        install.args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
    }
    install.arg(format!("--datadir={}", folder.join("data").display())).current_dir(folder);
    if let Some(user) = user {
        user.apply(&mut install);
    }
    let output = install.output().expect("mariadb-install-db starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "mariadb-install-db: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

impl Programs {
    fn find() -> Option<Self> {
        if let Some(named) = env::var_os("TENURE_TEST_MYSQL").map(PathBuf::from) {
            let server = named.join("mysqld");
            return Some(Self { install: server.clone(), server, is_mysql: true });
        }

        let path = env::var_os("PATH").unwrap_or_default();
        let folders: Vec<PathBuf> =
            env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]).collect();
        let find = |name: &str| {
            folders.iter().map(|folder| folder.join(name)).find(|program| program.is_file())
        };
        Some(Self {
            server: find("mariadbd")?,
            install: find("mariadb-install-db")?,
            is_mysql: false,
        })
    }
}
