//! A throw-away MariaDB, or the MySQL whose programs are in the directory `TENURE_TEST_MYSQL`.

use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use super::guarded::{Guarded, User};
use super::{Certificates, Missing, PASSWORD, SERVICE, free_port, unique_name};
use crate::wait::happens;

const PART: &str = "MariaDB";
/// Another process may take the port between the look and the start.
const START_ATTEMPTS: usize = 3;

/// A MariaDB server on a loopback port, with 300 connections and a superuser `root` without a password. Its commits are
/// durable as in production. Dropping it stops it and removes its data.
#[derive(Debug)]
pub struct MariaDb {
    server: Guarded,
    programs: Programs,
    port: u16,
}

#[derive(Clone, Debug)]
struct Programs {
    server: PathBuf,
    install: PathBuf,
    client: PathBuf,
    is_mysql: bool,
}

impl MariaDb {
    /// Starts a server, in about two seconds.
    ///
    /// # Errors
    ///
    /// [`Missing`] where no `mariadbd` is found or in the fast tier.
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

    /// The one server of this test process, started by the first caller. Tests keep apart by
    /// [`MariaDb::new_database`].
    ///
    /// # Errors
    ///
    /// As [`MariaDb::start`].
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Result<MariaDb, Missing>> = OnceLock::new();
        SHARED.get_or_init(Self::start).as_ref().map_err(Clone::clone)
    }

    /// Path of one of the [`Certificates`] of a secured server.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.server.file(name)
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

    /// Runs `statements` in `database` by the client and returns the rows, one a line, columns separated by tabs.
    ///
    /// # Panics
    ///
    /// When MariaDB refuses a statement.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        let rows = self.try_sql(database, statements);
        rows.unwrap_or_else(|error| panic!("MariaDB refused {statements:?}: {error}"))
    }

    pub(crate) fn try_sql(&self, database: &str, statements: &str) -> Result<String, String> {
        let output = Command::new(&self.programs.client)
            .args(["--no-defaults", "--batch", "--skip-column-names", "--user=root"])
            // Otherwise the client takes its character set from the locale.
            .arg("--default-character-set=utf8mb4")
            .args(["--host=127.0.0.1", "--protocol=tcp", &format!("--port={}", self.port)])
            .arg(format!("--execute={statements}"))
            .arg(database)
            .output()
            .expect("the client starts");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(String::from_utf8(output.stdout).expect("the client prints UTF-8").trim_end().to_owned())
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
            Ok(Self { server, programs: programs.clone(), port })
        } else {
            Err(server.log_tail())
        }
    }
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
            let (server, client) = (named.join("mysqld"), named.join("mysql"));
            return Some(Self { install: server.clone(), server, client, is_mysql: true });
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
            client: find("mariadb")?,
            is_mysql: false,
        })
    }
}
