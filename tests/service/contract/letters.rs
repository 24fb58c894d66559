//! An operator handles letters without the database's password.

use serde_json::{Value, json};
use tenure_harness::pipeline::Stage::{Decoder, Handler};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Pipeline, Script};

const HANDLED: &str = "SELECT record_offset FROM handled ORDER BY 1";
const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter ORDER BY 1";

pub(super) fn operator_skips_lists_retries_and_discards_through_the_cluster(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    for reason in ["Überweisung fehlt", "Überweisung fehlt", "sample order"] {
        pipeline.submit(0, &Script::at(Handler).reject(reason));
    }
    pipeline.submit(0, &Script::default());
    pipeline.flush();
    let _worker = driver.start(&pipeline, &[("TENURE_LEASE_TTL", "15s")]);
    pipeline.db.reaches(HANDLED, "3");

    pipeline.submit(0, &Script::at(Decoder).fail("the decoder must not run"));
    pipeline.submit(0, &Script::default());
    pipeline.flush();
    let skip = pipeline.printed("offsets skip @ @/0 --at 4 --reason poison --timeout-ms 60000");
    assert!(skip.contains("is kept"), "{skip}");
    pipeline.db.reaches(HANDLED, "3 5");

    let skipped = check_lists(&pipeline);
    // In place of a fix, the stored scripts become one that succeeds.
    let fixed = json!(Script::default()).to_string().replacen('{', r#"{"id":99,"#, 1);
    pipeline.db.sql(&format!("UPDATE tenure_dead_letter SET record_value = '{fixed}'"));

    assert_eq!(letters(&pipeline, "discard @ --all --dry-run -r test")["changed"], 3);
    assert_eq!(letters(&pipeline, "discard @ --matching SAMPLE -r test")["changed"], 1);
    let retried = letters(&pipeline, "retry @ --all -r test");
    assert!(retried["changed"] == 2 && retried["skipped"] == 1, "{retried}");
    pipeline.db.reaches(HANDLED, "0 1 3 5");
    assert_eq!(pipeline.db.sql(LETTERS), "4");

    letters(&pipeline, &format!("retry @ --id={skipped} -r test"));
    pipeline.db.reaches(HANDLED, "0 1 3 4 5");
    assert_eq!(pipeline.db.sql(LETTERS), "");
    assert_eq!(letters(&pipeline, "list @ --deferred")["total"], 0);
}

/// Returns the ID of the skipped record.
fn check_lists(pipeline: &Pipeline) -> String {
    assert_eq!(letters(pipeline, "list @ --by-reason")["reasons"][0]["count"], 2);
    assert_eq!(letters(pipeline, "list @ --partition @/0 --matching überWEISUNG")["total"], 2);
    assert_eq!(letters(pipeline, "list @ --matching %');--")["total"], 0);

    let first = letters(pipeline, "list @ --limit 3");
    let last =
        letters(pipeline, &format!("list @ --page={}", first["next_page"].as_str().unwrap()));
    let skipped = &last["letters"][0];
    assert!(last["total"] == 4 && last["next_page"].is_null(), "{last}");
    assert!(skipped["skipped"] == true && skipped["reason"] == "skipped by test: poison", "{last}");
    skipped["id"].as_str().unwrap().to_owned()
}

#[track_caller]
fn letters(pipeline: &Pipeline, command: &str) -> Value {
    serde_json::from_str(&pipeline.printed(&format!("letters {command} -o json"))).unwrap()
}
