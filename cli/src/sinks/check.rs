//! `tenure sink check`: runs the checks of one sink within a timeout.

use std::path::Path;
use std::time::Duration;

use super::report::Report;
use super::url::SinkUrl;
use super::{kafka, postgres, sqlite};
use crate::error::Failure;
use crate::render::Output;

/// Checks one sink and prints what was found.
pub(crate) async fn check(
    url: &str,
    table: &str,
    kafka_config: Option<&Path>,
    output: Output,
    timeout_ms: u64,
) -> Result<(), Failure> {
    let url = SinkUrl::parse(url)?;
    url.check_table(table)?;
    if kafka_config.is_some() && !matches!(url, SinkUrl::Kafka(_)) {
        return Err(Failure::usage("--kafka-config applies to kafka:// URLs only"));
    }

    let mut report = Report::new(url.kind());
    let limit = Duration::from_millis(timeout_ms);
    let work = Box::pin(perform(&mut report, url, table, kafka_config));
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result?,
        Err(_elapsed) => {
            report.fail(
                "time",
                format!("not done within {timeout_ms} ms"),
                format!(
                    "raise --timeout-ms; objects named {}/… may remain and can be deleted",
                    super::trial::PREFIX
                ),
            );
        }
    }
    report.print(output)
}

async fn perform(
    report: &mut Report,
    url: SinkUrl,
    table: &str,
    kafka_config: Option<&Path>,
) -> Result<(), Failure> {
    match url {
        SinkUrl::Postgres(url) => postgres::check(report, &url, table).await,
        SinkUrl::Sqlite(path) => sqlite::check(report, &path, table).await,
        SinkUrl::Kafka(url) => kafka::check(report, &url, kafka_config).await?,
        #[cfg(feature = "sink-mysql")]
        SinkUrl::Mysql(options) => super::mysql::check(report, *options, table).await,
        #[cfg(feature = "sink-redis")]
        SinkUrl::Redis(client) => super::redis::check(report, &client, table).await,
        #[cfg(feature = "sink-object-store")]
        SinkUrl::ObjectStore(url) => super::store::check(report, &url).await?,
    }
    Ok(())
}
