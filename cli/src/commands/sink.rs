//! `tenure sink`: schemas, checks and published files.

#[cfg(feature = "sink-object-store")]
mod files;
mod schema;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use self::schema::SinkSchemaArgs;
use crate::error::Failure;
use crate::input::address::{Address, Ways};
use crate::input::time::milliseconds_in;
use crate::render::Output;
use crate::sinks::check::check;

/// Print a sink's schema, check a sink or list its files.
#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    /// Print the SQL that creates Tenure's tables and the guard.
    #[command(after_help = "Examples:\n  tenure sink sql postgres --guard invoices")]
    Sql(SinkSchemaArgs),
    /// Check the configuration of a sink and test that it refuses a stale owner.
    #[command(after_help = "\
URLs:
  postgres://USER:PASSWORD@HOST:PORT/DATABASE
  mysql://USER:PASSWORD@HOST:PORT/DATABASE  also mariadb://
  sqlite:PATH
  redis://USER:PASSWORD@HOST:PORT    rediss:// for TLS
  kafka://HOST:PORT,HOST:PORT/TOPIC  the input topic; no record is written
  s3://BUCKET/PREFIX                 uses the AWS_* environment variables
  file:DIRECTORY                     an object store in a local directory

TLS parameters:
  postgres  ?sslmode=verify-full&sslrootcert=FILE&sslcert=FILE&sslkey=FILE
  mysql     ?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE&ssl-cert=FILE&ssl-key=FILE
  rediss    ?ssl_ca_certs=FILE&ssl_certfile=FILE&ssl_keyfile=FILE

The check writes only under the name tenure-check/… and deletes that afterwards. It exits with 1 if a check \
fails, and with 0 if there are only warnings.

Examples:
  tenure sink check --url-file database.url")]
    Check(SinkCheckArgs),
    /// List the published files of a partition in an object store.
    #[command(after_help = "\
Readers should use this list. A listing of the bucket also contains abandoned files and files of stale owners.

Examples:
  tenure sink files s3://exports/billing billing/AAAAAAAAAAAAAAAAAAAAAQ/0")]
    Files(SinkFilesArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SinkCheckArgs {
    /// URL of the sink, in a form listed below. Default: TENURE_SINK_URL. Use --url-file or the variable to hide a
    /// password from `ps`.
    #[arg(conflicts_with = "url_file")]
    pub(crate) url: Option<Address>,
    /// File that holds the URL on one line.
    #[arg(long, value_name = "FILE")]
    pub(crate) url_file: Option<PathBuf>,
    /// Kafka client properties for TLS and SASL, in the format of librdkafka or the Java client.
    #[arg(long, value_name = "FILE")]
    pub(crate) kafka_config: Option<PathBuf>,
    /// Name of the fence table; with Redis, last part of the fence key.
    #[arg(long, default_value = "tenure_fence")]
    pub(crate) table: String,
    /// Output format.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Timeout, in milliseconds or with a unit such as 5s.
    #[arg(long, default_value_t = 30_000, value_parser = milliseconds_in(1..=3_600_000))]
    pub(crate) timeout_ms: u64,
}

#[derive(Debug, Args)]
pub(crate) struct SinkFilesArgs {
    /// s3://BUCKET/PREFIX or file:DIRECTORY.
    pub(crate) url: String,
    /// GROUP/TOPIC-ID/PARTITION.
    pub(crate) resource: String,
    /// Omit files that end at or before this offset.
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    pub(crate) from: u64,
    /// Output format.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Timeout, in milliseconds or with a unit such as 5s.
    #[arg(long, default_value_t = 30_000, value_parser = milliseconds_in(1..=3_600_000))]
    pub(crate) timeout_ms: u64,
}

/// How the URL is given.
const URL: Ways = Ways { argument: "URL", file: "--url-file", variable: "TENURE_SINK_URL" };

/// Runs one of the commands.
pub(crate) async fn run(command: &SinkCommand) -> Result<(), Failure> {
    match command {
        SinkCommand::Sql(args) => schema::print(args),
        SinkCommand::Check(args) => check_url(args).await,
        #[cfg(feature = "sink-object-store")]
        SinkCommand::Files(args) => files::files(args).await,
        #[cfg(not(feature = "sink-object-store"))]
        SinkCommand::Files(_) => {
            Err(crate::sinks::without_driver("object stores", "sink-object-store"))
        }
    }
}

async fn check_url(args: &SinkCheckArgs) -> Result<(), Failure> {
    let SinkCheckArgs { url, url_file, kafka_config, table, output, timeout_ms } = args;
    let url = URL.find(url.as_ref(), url_file.as_deref())?.ok_or_else(|| {
        Failure::usage(format!(
            "name the sink by {}, {} FILE or {}",
            URL.argument, URL.file, URL.variable
        ))
    })?;
    check(url.expose(), table, kafka_config.as_deref(), *output, *timeout_ms).await
}
