//! What the coordinator learns of records. `contract/privacy.rs` has the failures of each language.

use std::sync::Arc;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::figures::tell;
use tenure_harness::pipeline::{Pipeline, get};
use tenure_harness::tier::seed;

use crate::embedded::{Embed, TIMEOUT, bills_pipeline, eventually, start};

/// Follows the summary of an error whose message stays in the service.
pub(crate) const HINT: &str = "(details in the log of ";

/// A word that only records contain.
pub(crate) fn new_marker() -> String {
    let seed = seed();
    tell(format_args!("TENURE_SEED={seed}"));
    format!("marker{seed:x}")
}

/// Searches the responses, the metrics, the log and a backup of the coordinator.
#[track_caller]
pub(crate) fn assert_unknown_to_the_coordinator(pipeline: &Pipeline, marker: &str) {
    let cluster = &pipeline.cluster;
    let described = cluster.describe(&pipeline.name).unwrap();
    let backup = cluster.folder().join(format!("{}.backup", pipeline.name));
    pipeline.printed(&format!("cluster backup {}", backup.display()));

    let metrics = get(&cluster.addresses()[0], "/metrics");
    assert!(metrics.contains(&pipeline.name), "{metrics}");

    let mut texts = vec![
        format!("{described:?}"),
        pipeline.why("@"),
        metrics,
        cluster.node(1).lines().join("\n"),
        String::from_utf8_lossy(&std::fs::read(&backup).unwrap()).into_owned(),
    ];
    std::fs::remove_file(backup).unwrap();
    for index in 0..described.partitions.len() {
        texts.push(pipeline.why(&format!("@ @/{index}")));
        texts.push(pipeline.printed(&format!("history @ @/{index} --output json")));
    }

    for text in texts {
        assert!(!text.contains(marker), "{text}");
    }
}

#[test]
fn skips_letters_and_panics_quote_no_record_to_the_coordinator() {
    async fn handle(cents: Message<i64>, tx: &mut Tx, marker: Arc<str>) -> Result<()> {
        assert!(*cents != 0, "no amount for {marker}");
        tx.execute("SELECT $1::text::int", &[&&*marker]).await.map(drop).map_err(reject)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let marker = new_marker();
    let producer: BaseProducer = pipeline.kafka.client_config().create().unwrap();
    let send = |kind: &str, value: &str| {
        let headers = OwnedHeaders::new().insert(Header { key: "type", value: Some(kind) });
        let record = BaseRecord::to(&pipeline.name).key(&marker).payload(value).headers(headers);
        producer.send(record).map_err(|(error, _)| error).unwrap();
        producer.flush(TIMEOUT).unwrap();
    };
    let shows_only = |summary: &str| {
        pipeline.why_shows(&format!("{summary} {HINT}"));
        assert_unknown_to_the_coordinator(&pipeline, &marker);
    };

    let topic = Topic::json(&pipeline.name).when_header("type", "order");
    let service = pipeline.service(&[]).with_state(Arc::<str>::from(&*marker));
    let _running = start(service.on(topic, handle));

    for _ in 0..5 {
        send(&marker, "1");
    }
    shows_only("the conditions do not hold");

    send("order", &format!("{marker:?}"));
    send("order", "1");
    let stored = format!("SELECT count(*) FROM tenure_dead_letter WHERE reason LIKE '%{marker}%'");
    pipeline.db.reaches(&stored, "2");

    for command in ["letters list @ --output json", "letters list @ --by-reason --output json"] {
        let listed = pipeline.printed(command);
        assert!(listed.contains("cannot decode JSON: invalid type"), "{listed}");
        assert!(listed.contains("DbError (22P02): invalid input syntax"), "{listed}");
        assert!(!listed.contains(&marker), "{listed}");
    }
    let searched = pipeline.printed(&format!("letters list @ --matching {marker} --output json"));
    assert!(!searched.contains("cannot decode"), "{searched}");

    let last_reason = format!("DbError (22P02): invalid input syntax {HINT}");
    eventually(|| pipeline.printed("describe @ --output json"), |text| text.contains(&last_reason));
    assert_unknown_to_the_coordinator(&pipeline, &marker);

    send("order", "0");
    shows_only("handler panicked");
}
