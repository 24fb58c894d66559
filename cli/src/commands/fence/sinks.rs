//! Sinks that this process registers at, by their names in the group's settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_proto::v1;
use tenure_sdk::sink::{RegisterOnly, SinkError};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

use super::FenceArgs;
use crate::error::Failure;
use crate::input::address::Ways;

#[cfg(feature = "sink-mysql")]
use tenure_sink_mysql::{MysqlSettings, MysqlSink, sqlx::mysql::MySqlConnectOptions};

/// How the addresses are given.
const SINKS: Ways =
    Ways { argument: "--sink", file: "--sink-file", variable: "TENURE_FENCE_SINKS" };

/// Where a sink is.
pub(super) enum Address {
    Postgres(Box<tokio_postgres::Config>),
    Sqlite(PathBuf),
    #[cfg(feature = "sink-mysql")]
    Mysql(Box<MySqlConnectOptions>),
}

/// Addresses by the name of the sink.
pub(super) type Addresses = BTreeMap<String, Address>;

/// Reads the addresses, if there are any. There has to be one for each sink of the group, and for no other.
pub(super) fn addresses(
    args: &FenceArgs,
    group: &v1::DescribeGroupResponse,
) -> Result<Option<Addresses>, Failure> {
    let Some(text) = SINKS.find(args.sink.as_ref(), args.sink_file.as_deref())? else {
        return Ok(None);
    };
    let mut found = Addresses::new();
    for word in text.expose().split_whitespace() {
        // What is no pair may be a password.
        let Some((name, url)) = word.split_once('=').filter(|(name, _)| !name.contains(':')) else {
            return Err(Failure::usage("--sink: give NAME=URL, with a space before the next one"));
        };
        let address =
            read(url).map_err(|problem| Failure::usage(format!("--sink {name}: {problem}")))?;
        found.insert(name.to_owned(), address);
    }
    let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
    let named = settings.map(|settings| &settings.sinks[..]).unwrap_or_default();
    let named: Vec<&str> = named.iter().map(|sink| sink.name.as_str()).collect();
    if found.len() == named.len() && named.iter().all(|name| found.contains_key(*name)) {
        return Ok(Some(found));
    }
    let group = &args.group;
    if named.is_empty() {
        return Err(Failure::usage(format!("--sink: {group} names no sink: leave it out")));
    }
    let named = named.join(", ");
    Err(Failure::usage(format!("--sink: the sinks of {group} are {named}: give each of them")))
}

/// Reads one address. Whoever gave a wrong one is told before any consumer is stopped.
fn read(url: &str) -> Result<Address, String> {
    match url.split_once(':').map_or("", |(scheme, _)| scheme) {
        "postgres" | "postgresql" => {
            let config = url.parse().map_err(|error: tokio_postgres::Error| error.to_string())?;
            Ok(Address::Postgres(Box::new(config)))
        }
        "sqlite" => {
            let path = Path::new(url.trim_start_matches("sqlite:").trim_start_matches("//"));
            if !path.is_file() {
                return Err(format!("there is no file {}", path.display()));
            }
            Ok(Address::Sqlite(path.to_owned()))
        }
        #[cfg(feature = "sink-mysql")]
        "mysql" | "mariadb" => {
            let options = url.parse::<MySqlConnectOptions>().map_err(|error| error.to_string())?;
            Ok(Address::Mysql(Box::new(options)))
        }
        _ => Err(
            "give postgres://…, sqlite:PATH, or mysql://… to a program that is built with `--features sink-mysql`; for \
             another sink start a consumer of the group, which does no more than to register"
                .to_owned(),
        ),
    }
}

/// Connects to one sink.
pub(super) async fn open(
    name: &str,
    address: &Address,
    table: &str,
) -> Result<Arc<dyn RegisterOnly>, Failure> {
    let failed = |error: SinkError| {
        Failure::unknown(format!(
            "sink {name}: {error}\nnext: the fence keeps new owners from writing, but former ones may wake up: \
             put this right and repeat the command"
        ))
    };
    let (name, table) = (name.to_owned(), table.to_owned());
    Ok(match address {
        Address::Postgres(config) => {
            let settings = PostgresSettings { name, table, ..Default::default() };
            Arc::new(PostgresSink::connect((**config).clone(), settings).await.map_err(failed)?)
        }
        Address::Sqlite(path) => {
            let settings = SqliteSettings { name, table, ..Default::default() };
            Arc::new(SqliteSink::open(path, settings).await.map_err(failed)?)
        }
        #[cfg(feature = "sink-mysql")]
        Address::Mysql(options) => {
            let settings = MysqlSettings { name, table, ..Default::default() };
            Arc::new(MysqlSink::connect((**options).clone(), settings).await.map_err(failed)?)
        }
    })
}
