//! What the coordinator learns of errors that quote their records.

use tenure_harness::pipeline::Stage::{Before, Decoder, Handler};
use tenure_harness::pipeline::driver::{Driver, STEPS};
use tenure_harness::pipeline::{Script, eventually};

use crate::privacy::{HINT, assert_unknown_to_the_coordinator, new_marker};

const SCHEMA: &str = "CREATE TABLE cards (number text PRIMARY KEY); \
    CREATE TABLE charges (card text REFERENCES cards DEFERRABLE INITIALLY DEFERRED)";

pub(super) fn no_failure_quotes_its_record_to_the_coordinator(driver: Driver) {
    let marker = new_marker();
    let cases = cases(&marker);
    let Some(mut pipeline) = driver.pipeline(u16::try_from(cases.len() + 1).unwrap()) else {
        return;
    };
    pipeline.auditor = None;
    pipeline.db.sql(SCHEMA);

    // Depending on the worker's decoder, this record fails or becomes a letter.
    pipeline.send(0, &marker, Some(&format!(r#"{{"id": "{marker}"}}"#)));
    for (partition, (script, _)) in (1..).zip(&cases) {
        pipeline.submit(partition, &script.clone().key(&marker));
    }
    pipeline.flush();
    let worker = driver.start(&pipeline, &[STEPS]);

    for (partition, (_, summary)) in (1..).zip(&cases) {
        eventually(
            || pipeline.why(&format!("@ @/{partition}")),
            |why| why.contains(summary) && why.contains(HINT),
        );
    }
    assert_unknown_to_the_coordinator(&pipeline, &marker);
    let letters = pipeline.printed("letters list @ --output json");
    assert!(!letters.contains(&marker), "{letters}");

    let logged = worker.process.lines().join("\n");
    assert!(logged.contains(&format!("https://hooks.example/{marker}")), "{logged}");

    // A release stores its failure in the replicated state.
    worker.stop();
    assert_unknown_to_the_coordinator(&pipeline, &marker);
}

/// Each script with a part of what `tenure why` must still show.
fn cases(marker: &str) -> Vec<(Script, &'static str)> {
    let call = format!("status 503 from https://hooks.example/{marker}");
    let mut cases = Vec::new();
    for stage in [Decoder, Before, Handler] {
        cases.extend([
            (Script::at(stage).fail(&call), "status 503"),
            (Script::at(stage).sql(&format!("SELECT '{marker}'::int")), "invalid input syntax"),
            (Script::at(stage).sql(&format!("SELECT 1 AS one {marker}")), "syntax error"),
        ]);
    }

    let insert = |rows: String| Script::at(Handler).sql(&format!("INSERT INTO {rows}"));
    cases.extend([
        (insert(format!("cards VALUES ('{marker}'), ('{marker}')")), "cards_pkey"),
        (insert(format!("charges VALUES ('{marker}')")), "charges_card_fkey"),
    ]);
    cases
}
