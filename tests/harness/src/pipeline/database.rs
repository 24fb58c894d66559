//! An empty database of any dialect.

use rusqlite::types::Value;
use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::{TIMEOUT, eventually};
use crate::cluster::block_on;
use crate::proxy::Proxy;
use crate::servers::{MariaDb, Postgres, require, unique_name};

/// A kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MariaDB.
    Mysql,
    /// SQLite.
    Sqlite,
}

/// A database for one test.
pub struct Database {
    /// Its kind.
    pub dialect: Dialect,
    /// Its name on the server, or its path.
    pub name: String,
    /// `DATABASE_URL`, for a superuser.
    pub url: String,
    session: Session,
}

enum Session {
    /// The port and one connection, so that a test can keep a transaction open.
    Postgres(u16, Client),
    Mysql(&'static MariaDb),
    Sqlite {
        _directory: TempDir,
    },
}

impl Database {
    /// `None` if the server is missing and the test is skipped.
    #[must_use]
    pub fn new(dialect: Dialect) -> Option<Self> {
        match dialect {
            Dialect::Postgres => Self::postgres(""),
            Dialect::Mysql => {
                let server = require(MariaDb::shared())?;
                let name = server.new_database();
                let url = format!("mysql://root@127.0.0.1:{}/{name}", server.port());
                Some(Self { dialect, name, url, session: Session::Mysql(server) })
            }
            Dialect::Sqlite => {
                let directory = TempDir::new().expect("a temporary directory");
                let name = directory.path().join("test.db").display().to_string();
                let url = format!("sqlite:{name}");
                Some(Self {
                    dialect,
                    name,
                    url,
                    session: Session::Sqlite { _directory: directory },
                })
            }
        }
    }

    /// A PostgreSQL database with `options` of `CREATE DATABASE`.
    #[must_use]
    pub fn postgres(options: &str) -> Option<Self> {
        let (server, name) = (require(Postgres::shared())?, unique_name("t"));
        server.sql("postgres", &format!("CREATE DATABASE {name} {options}"));
        Some(Self::connect(&server.url_of(&name, server.port())))
    }

    /// An existing PostgreSQL database that needs no password.
    #[must_use]
    pub fn connect(url: &str) -> Self {
        let config: Config = url.parse().expect("the URL is valid");
        let client = block_on(async {
            let (client, connection) = config.connect(NoTls).await.expect("PostgreSQL accepts");
            tokio::spawn(connection);
            client
        });
        Self {
            dialect: Dialect::Postgres,
            name: config.get_dbname().expect("the URL names a database").to_owned(),
            url: url.to_owned(),
            session: Session::Postgres(config.get_ports()[0], client),
        }
    }

    /// Starts a proxy to the server, and returns it with the URL that leads through it.
    #[must_use]
    pub fn proxy(&self) -> (Proxy, String) {
        let port = match self.session {
            Session::Postgres(port, _) => port,
            Session::Mysql(server) => server.port(),
            Session::Sqlite { .. } => panic!("SQLite has no server"),
        };
        let proxy = Proxy::to_port(port);
        let url = self.url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port()));
        (proxy, url)
    }

    /// Runs statements, and returns the rows separated by spaces and their columns by `|`.
    #[track_caller]
    pub fn sql(&self, text: &str) -> String {
        self.rows(text).join(" ")
    }

    /// Runs statements, and returns the rows with `|` between their columns.
    #[track_caller]
    pub fn rows(&self, text: &str) -> Vec<String> {
        let rows = match &self.session {
            Session::Postgres(_, client) => {
                postgres_rows(client, text).map_err(|error| format!("{error:?}"))
            }
            Session::Mysql(server) => {
                Ok(server.sql(&self.name, text).lines().map(|row| row.replace('\t', "|")).collect())
            }
            Session::Sqlite { .. } => {
                sqlite_rows(&self.name, text).map_err(|error| error.to_string())
            }
        };
        rows.unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    /// Waits until `query` returns `expected`.
    #[track_caller]
    pub fn reaches(&self, query: &str, expected: &str) {
        eventually(|| self.sql(query), |found| found == expected);
    }
}

fn postgres_rows(client: &Client, text: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let mut rows = Vec::new();
    for message in block_on(client.simple_query(text))? {
        if let SimpleQueryMessage::Row(row) = message {
            let columns = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL"));
            rows.push(Vec::from_iter(columns).join("|"));
        }
    }
    Ok(rows)
}

fn sqlite_rows(path: &str, text: &str) -> rusqlite::Result<Vec<String>> {
    let connection = rusqlite::Connection::open(path)?;
    connection.busy_timeout(TIMEOUT)?;

    let mut rows = Vec::new();
    for statement in text.split(';') {
        let mut statement = connection.prepare(statement)?;
        let count = statement.column_count();
        let columns = |row: &rusqlite::Row<'_>| {
            (0..count).map(|at| row.get(at).map(sqlite_text)).collect::<Result<Vec<_>, _>>()
        };
        for row in statement.query_map([], columns)? {
            rows.push(row?.join("|"));
        }
    }
    Ok(rows)
}

fn sqlite_text(value: Value) -> String {
    match value {
        Value::Null => "NULL".into(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => number.to_string(),
        Value::Text(text) => text,
        Value::Blob(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
    }
}
