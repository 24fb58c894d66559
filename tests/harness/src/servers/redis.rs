//! A throw-away Redis.

use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

use super::guarded::{Guarded, User};
use super::{Certificates, Missing, free_port};
use crate::wait::happens;

const PART: &str = "Redis";
/// Another process may take the port between the look and the start.
const START_ATTEMPTS: usize = 3;

/// A Redis server on a loopback port, with an append-only file that is synced each second: synced with each command, a busy
/// disk would stop it for seconds. Dropping it stops it and removes its data.
#[derive(Debug)]
pub struct Redis {
    server: Guarded,
    port: u16,
}

impl Redis {
    /// Starts a server, at once.
    ///
    /// # Errors
    ///
    /// [`Missing`] where no `redis-server` is found.
    ///
    /// # Panics
    ///
    /// When Redis is there and does not start.
    pub fn start() -> Result<Self, Missing> {
        Self::start_with(&[])
    }

    /// Starts a server with a second port, which requires TLS and a client certificate. Returns that port too.
    ///
    /// # Errors
    ///
    /// As [`Redis::start`].
    pub fn start_secured() -> Result<(Self, u16), Missing> {
        let port = free_port();
        let options = format!(
            "--tls-port {port} --tls-ca-cert-file ca.pem --tls-cert-file server.pem --tls-key-file server.key"
        );
        Ok((Self::start_with(&options.split(' ').collect::<Vec<_>>())?, port))
    }

    /// Starts a replica of a server and waits until it has everything. `port` is that server's, or a proxy's in
    /// between.
    ///
    /// # Errors
    ///
    /// As [`Redis::start`].
    ///
    /// # Panics
    ///
    /// When the replica does not catch up.
    pub fn start_replica(port: u16) -> Result<Self, Missing> {
        let replica = Self::start_with(&["--replicaof", "127.0.0.1", &port.to_string()])?;
        let linked = || replica.call(&["INFO", "replication"]).contains("master_link_status:up");
        assert!(happens(linked), "the replica does not catch up");
        Ok(replica)
    }

    fn start_with(more: &[&str]) -> Result<Self, Missing> {
        let server = find("redis-server").ok_or_else(|| {
            Missing::new(
                PART,
                "no redis-server found; apt-get install redis-server, or run tests/run as root",
            )
        })?;
        let mut last_log = String::new();
        for _ in 0..START_ATTEMPTS {
            match Self::start_once(&server, more) {
                Ok(redis) => return Ok(redis),
                Err(log) => last_log = log,
            }
        }
        panic!("Redis did not start; the end of its log:\n{last_log}");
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

    /// Runs one command on a new connection. Returns the values of the response, or its error, one per line.
    ///
    /// # Panics
    ///
    /// When the server does not respond.
    pub fn call(&self, arguments: &[&str]) -> String {
        let mut request = vec![format!("*{}\r\n", arguments.len())];
        request.extend(arguments.iter().map(|text| format!("${}\r\n{text}\r\n", text.len())));

        let response = TcpStream::connect(("127.0.0.1", self.port)).and_then(|mut stream| {
            stream.write_all(request.concat().as_bytes())?;
            read_value(&mut BufReader::new(stream))
        });
        response.unwrap_or_else(|error| panic!("{arguments:?}: {error}")).trim_end().to_owned()
    }

    fn start_once(server: &Path, more: &[&str]) -> Result<Self, String> {
        let user = User::unprivileged();
        let folder = tempfile::Builder::new().prefix("tenure-redis-").tempdir().expect("a folder");
        if let Some(user) = user {
            chown(folder.path(), Some(user.uid), Some(user.gid)).expect("root may give a folder");
        }
        Certificates::shared().write_to(folder.path());
        let port = free_port().to_string();
        let data = folder.path().to_string_lossy().into_owned();
        let server = server.to_string_lossy().into_owned();
        let fixed = [
            &*server,
            "--bind",
            "127.0.0.1",
            "--port",
            &port,
            "--dir",
            &data,
            "--save",
            "",
            "--appendonly",
            "yes",
            "--appendfsync",
            "everysec",
            "--maxmemory-policy",
            "noeviction",
            // A replica is served at once instead of in five seconds.
            "--repl-diskless-sync-delay",
            "0",
        ];
        let command: Vec<String> =
            fixed.iter().chain(more).map(|argument| (*argument).to_owned()).collect();
        let server = Guarded::spawn(folder, user, "KILL", &command);
        let is_ready = || server.log().contains("Ready to accept connections");
        happens(|| is_ready() || !server.is_running());
        if is_ready() && server.is_running() {
            let port = port.parse().expect("it was a number");
            Ok(Self { server, port })
        } else {
            Err(server.log_tail())
        }
    }
}

/// Reads a value of the protocol RESP2.
fn read_value(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    from.read_line(&mut line)?;
    let (kind, rest) = line.trim_end().split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;

    match (kind, rest.parse::<usize>()) {
        ("*", Ok(count)) => {
            let values: io::Result<Vec<_>> = (0..count).map(|_| read_value(from)).collect();
            Ok(values?.join("\n"))
        }
        ("$", Ok(length)) => {
            let mut bytes = vec![0; length + "\r\n".len()];
            from.read_exact(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes[..length]).into_owned())
        }
        // A length of -1 stands for nil.
        ("*" | "$", Err(_)) => Ok(String::new()),
        _ => Ok(rest.to_owned()),
    }
}

fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).map(|folder| folder.join(name)).find(|program| program.is_file())
}
