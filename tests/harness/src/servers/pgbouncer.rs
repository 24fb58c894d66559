//! A temporary PgBouncer.

use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::{env, fs};

use super::guarded::{Guarded, User};
use super::postgres::SCRAM_SECRET;
use super::{Certificates, Missing, SERVICE, free_port};
use crate::wait::happens;

const PART: &str = "PgBouncer";

/// PgBouncer in transaction mode on a loopback port. It requires TLS and SCRAM, and admits [`SERVICE`].
///
/// It hands out its few server connections in turn, so consecutive transactions of a client use different ones.
#[derive(Debug)]
pub struct PgBouncer {
    server: Guarded,
    port: u16,
}

impl PgBouncer {
    /// Starts a pooler for the secured PostgreSQL server at `server_port`.
    ///
    /// # Errors
    ///
    /// [`Missing`] where no `pgbouncer` is found or in the fast tier.
    pub fn start(server_port: u16) -> Result<Self, Missing> {
        Self::start_with(server_port, configure)
    }

    /// Starts a pooler without TLS or passwords, for the superuser of an ordinary server.
    ///
    /// # Errors
    ///
    /// As [`PgBouncer::start`].
    pub fn start_plain(server_port: u16) -> Result<Self, Missing> {
        Self::start_with(server_port, configure_plain)
    }

    fn start_with(server_port: u16, configure: fn(&Path, u16, u16)) -> Result<Self, Missing> {
        let program = find_program().ok_or_else(|| {
            Missing::new(
                PART,
                "no pgbouncer found; apt-get install pgbouncer, or run tests/run as root",
            )
        })?;

        let user = User::unprivileged();
        let directory =
            tempfile::Builder::new().prefix("tenure-pgbouncer-").tempdir().expect("a directory");
        if let Some(user) = user {
            chown(directory.path(), Some(user.uid), Some(user.gid))
                .expect("root may change owners");
        }
        let port = free_port();
        configure(directory.path(), port, server_port);

        let command = [program.to_string_lossy().into_owned(), "pgbouncer.ini".into()];
        let server = Guarded::spawn(directory, user, "KILL", &command);
        let is_ready = || server.log().contains("process up");
        happens(|| is_ready() || !server.is_running());
        assert!(is_ready(), "PgBouncer did not start:\n{}", server.log_tail());
        Ok(Self { server, port })
    }

    /// Port on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The last lines of its log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.server.log_tail()
    }
}

impl Drop for PgBouncer {
    #[allow(clippy::print_stderr, reason = "the output of a failed test")]
    fn drop(&mut self) {
        if std::thread::panicking() && !self.server.is_running() {
            eprintln!(
                "PgBouncer has exited, as 1.18 to 1.20 can at a cancel request:\n{}",
                self.log_tail()
            );
        }
    }
}

fn configure_plain(directory: &Path, port: u16, server_port: u16) {
    let settings = format!(
        "[databases]
* = host=127.0.0.1 port={server_port} user=tenure

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
pool_mode = transaction
server_round_robin = 1
server_login_retry = 1
ignore_startup_parameters = extra_float_digits
auth_type = any
"
    );
    std::fs::write(directory.join("pgbouncer.ini"), settings).expect("the directory is writable");
}

fn configure(directory: &Path, port: u16, server_port: u16) {
    let settings = format!(
        "[databases]
* = host=127.0.0.1 port={server_port}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
pool_mode = transaction
default_pool_size = 6
server_round_robin = 1
server_login_retry = 1
ignore_startup_parameters = extra_float_digits
auth_type = scram-sha-256
auth_file = users
client_tls_sslmode = require
client_tls_cert_file = server.pem
client_tls_key_file = server.key
server_tls_sslmode = verify-ca
server_tls_ca_file = ca.pem
"
    );
    let users = format!("\"{SERVICE}\" \"{SCRAM_SECRET}\"\n");

    Certificates::shared().write_to(directory);
    for (name, text) in [("pgbouncer.ini", settings), ("users", users)] {
        fs::write(directory.join(name), text).expect("the directory is writable");
    }
}

fn find_program() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    directories.map(|directory| directory.join("pgbouncer")).find(|program| program.is_file())
}
