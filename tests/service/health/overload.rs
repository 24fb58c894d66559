//! Groups that commit all the time, and still do not do their work.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::proxy::Proxy;

use super::*;
use crate::embedded::{Embed, bills_pipeline, start};

const EPOCHS: &str = "SELECT epoch FROM tenure_fence ORDER BY resource";

/// The reader's buffer is full, so it does not fetch. A proxy closes the connection to the coordinator every 2 s.
pub(super) fn behind_recycled_connections(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let proxy = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    let address = proxy.address().to_string();
    let variables = [
        ("TENURE_COORDINATORS", address.as_str()),
        ("TENURE_BATCH_RECORDS", "5"),
        ("TENURE_READ_AHEAD_RECORDS", "50"),
    ];
    let _worker = incident.start_and_settle(&variables);
    let (epochs, auditor) = (pipeline.db.sql(EPOCHS), incident.audit(pipeline.kafka.bootstrap()));

    let slow = Script::at(Stage::Handler).sleep(Duration::from_millis(200));
    incident.submit(&[0; 3_000], &slow);

    thread::scope(|scope| {
        let (_stop, stopped) = mpsc::channel::<()>();
        let (proxy, slow) = (&proxy, &slow);
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(2)) == Err(RecvTimeoutError::Timeout) {
                incident.submit(&[0; 40], slow);
                proxy.cut();
            }
        });

        let end = Instant::now() + Duration::from_secs(60);
        pipeline.why_shows("the lag grew by");
        auditor.until_lags_judged(10);
        thread::sleep(end.saturating_duration_since(Instant::now()));
        pipeline.why_shows("the lag grew by");
    });
    assert_eq!(pipeline.db.sql(EPOCHS), epochs);
}

async fn defer(_cents: Message<i64>, _tx: &mut Tx) -> Result<()> {
    Err(retry_after(Duration::from_secs(3_600)).context("the provider is down"))
}

pub(super) fn deferrals_and_a_pause(incident: &Incident) {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let _service = start(pipeline.service(&[]).on(&*pipeline.name, defer));
    let summary = || {
        pipeline
            .cluster
            .describe(&pipeline.name)
            .ok()
            .and_then(|group| group.summary)
            .unwrap_or_default()
    };
    let alerts = || incident.prometheus.alerts(&pipeline.name);

    pipeline.produce(0, &["1"; 150]);
    pipeline.why_shows("150 records in a row");
    let why = pipeline.why_shows("150 rows wait for a retry");
    assert!(why.contains("\n  - the last reason: the provider is down"), "{why}");
    eventually(alerts, |fired| fired.contains("TenureDeferralFlood"));

    // The rows of a paused partition are not overdue, although the group runs.
    pipeline.operate("pause @ @/0");
    let partitions = || pipeline.cluster.describe(&pipeline.name).unwrap().partitions;
    eventually(partitions, |all| all[0].member.is_empty());
    pipeline.db.sql("UPDATE tenure_deferred SET due_ms = 1");
    let rows =
        eventually(|| summary().deferred.unwrap_or_default(), |rows| rows.oldest_ms > 60_000);
    assert_eq!((rows.pending, rows.overdue), (150, 0));

    pipeline.operate("pause @");
    eventually(
        || summary().diagnosis.unwrap_or_default().problem,
        |problem| problem == "partition-paused",
    );
    assert!(!alerts().contains("TenureRowsOverdue"));
}
