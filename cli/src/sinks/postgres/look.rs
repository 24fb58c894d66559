//! What the server says of itself.

use tenure_sink_postgres::read_only::HONOR_READ_ONLY;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::{Report, ask};

const SERVER: &str = "\
SELECT current_setting('server_version'), pg_is_in_recovery(),
       current_setting('default_transaction_read_only') = 'on',
       current_setting('default_transaction_isolation'),
       current_setting('fsync') = 'on',
       current_setting('synchronous_commit'),
       current_setting('synchronous_standby_names') <> '',
       (SELECT count(*) FROM pg_stat_replication)";

pub(super) async fn server(
    report: &mut Report,
    client: &Client,
) -> Result<(), tokio_postgres::Error> {
    let Some(row) = ask(client, SERVER, &[]).await? else { return Ok(()) };
    let version: String = row.try_get(0)?;
    let (replica, read_only): (bool, bool) = (row.try_get(1)?, row.try_get(2)?);
    let isolation: String = row.try_get(3)?;
    let (fsync, synchronous_commit): (bool, String) = (row.try_get(4)?, row.try_get(5)?);
    let (synchronous, replicas): (bool, i64) = (row.try_get(6)?, row.try_get(7)?);

    report.ok("connection", format!("PostgreSQL {version}"));
    report.hold(
        "primary",
        !replica,
        if replica { "a replica" } else { "yes" },
        "connect to the primary",
    );
    if read_only && !replica && is_locked(client).await? {
        let next = "partitions wait while it is: reset it, or connect to the database that replaces this one";
        report.fail(
            "writable",
            "default_transaction_read_only is on for the server or the database",
            next,
        );
    } else if read_only {
        let next = "the sink's transactions request READ WRITE regardless; check why it was set";
        report.warn("writable", "default_transaction_read_only is on", next);
    } else {
        report.ok("writable", "yes");
    }
    report.ok("isolation", format!("default {isolation}; the sink sets read committed itself"));
    if fsync {
        report.ok("durable", durable(&synchronous_commit));
    } else {
        let next =
            "a power cut may lose a registration and let an old owner in again: switch fsync on";
        report.warn("durable", "fsync is off", next);
    }
    if replicas > 0 && !synchronous {
        let next = "one that is promoted while behind has the old epochs: replicate synchronously";
        report.warn("replicas", format!("{replicas}, none synchronous"), next);
    } else if synchronous && ["off", "local"].contains(&synchronous_commit.as_str()) {
        let next = "a failover can lose recent writes, whose records are then processed again: set it to on";
        report.warn(
            "replicas",
            format!("not awaited: synchronous_commit is {synchronous_commit}"),
            next,
        );
    } else if synchronous && replicas == 0 {
        report.warn(
            "replicas",
            "no synchronous standby is connected",
            "commits wait for one: start it",
        );
    } else {
        let kind = if synchronous { "synchronous replication" } else { "none that is connected" };
        report.ok("replicas", kind);
    }
    Ok(())
}

/// Whether the transactions of a sink would be read-only.
async fn is_locked(client: &Client) -> Result<bool, tokio_postgres::Error> {
    let script =
        format!("BEGIN READ WRITE; {HONOR_READ_ONLY}; SHOW transaction_read_only; ROLLBACK");
    let is_on = |message: &SimpleQueryMessage| matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some("on"));
    Ok(client.simple_query(&script).await?.iter().any(is_on))
}

fn durable(synchronous_commit: &str) -> String {
    match synchronous_commit {
        "off" => "synchronous_commit is off; the sink makes registrations durable itself".into(),
        other => format!("synchronous_commit is {other}"),
    }
}
