//! What a request may read and change.

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;

use super::{add_letters, reject_two};
use crate::embedded::{BILLS, Embed, bill, bills_pipeline, start};

const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter ORDER BY 1";

#[track_caller]
fn is_refused(pipeline: &Pipeline, command: &str, text: &str) {
    let output = pipeline.tenure(command);
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(text),
        "{output:?}"
    );
}

#[test]
fn repeated_request_leaves_newer_letters_and_other_groups() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let _running = reject_two(&pipeline, &[]);
    add_letters(&pipeline, 1_200);
    let foreign = pipeline.db.sql(
        "UPDATE tenure_dead_letter SET group_name = 'other' WHERE record_offset = 0 RETURNING id",
    );

    let discard = "letters discard @ --all --request-id once -r test";
    assert!(pipeline.printed(discard).contains("1201 dead letters"));
    pipeline.produce(0, &["-4"]);
    pipeline.db.reaches(LETTERS, "0 3");

    assert!(pipeline.printed(discard).contains(": 0 dead letters"));
    is_refused(&pipeline, &discard.replace("discard", "retry"), "was used for another request");
    is_refused(&pipeline, &format!("letters discard @ --id={foreign} -r test"), "no such record");
    assert_eq!(pipeline.db.sql(LETTERS), "0 3");
}

#[test]
fn confirmation_discards_the_letters_of_its_dry_run_or_none() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let _running = reject_two(&pipeline, &[]);
    let confirmation = || {
        let preview = pipeline.printed("letters discard @ --all -r test --dry-run");
        let (_, token) = preview.trim_end().rsplit_once("--confirm ").unwrap();
        format!("letters discard @ --all -r test --confirm {token}")
    };

    let outdated = confirmation();
    pipeline.db.sql("DELETE FROM tenure_dead_letter WHERE record_offset = 0");
    is_refused(&pipeline, &outdated, "STALE_TARGET");

    let discard = confirmation();
    pipeline.produce(0, &["-4"]);
    pipeline.db.reaches(LETTERS, "1 3");
    is_refused(&pipeline, &discard.replace("discard", "retry"), "STALE_TARGET");

    for count in [": 1 dead letter", ": 0 dead letters"] {
        assert!(pipeline.printed(&format!("{discard} --request-id once")).contains(count));
    }
    assert_eq!(pipeline.db.sql(LETTERS), "3");
}

#[test]
fn records_and_reasons_leave_the_service_only_as_it_allows() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let member =
        |variable: (&str, &str)| start(pipeline.service(&[variable]).on(&*pipeline.name, bill));
    let by_default = reject_two(&pipeline, &[]);
    let id = pipeline.db.sql(
        "UPDATE tenure_dead_letter SET reason = repeat('r', 249) || 'secret', \
         record_value = convert_to(chr(27) || '[2Jsecret' || repeat('v', 99990), 'UTF8') WHERE record_offset = 0 RETURNING id",
    );
    let show = || pipeline.printed(&format!("letters show @ {id}"));

    let shown = show();
    assert!(shown.contains(&"r".repeat(249)) && shown.contains("reason is cut"), "{shown}");
    assert!(!shown.contains("secret") && !shown.contains("traceparent"), "{shown}");
    assert!(pipeline.printed("letters list @ --matching secret").starts_with("no dead letter"));
    by_default.stop();
    is_refused(&pipeline, "letters list @", "no member");

    let open = member(("TENURE_REPORT_RECORDS", "on"));
    pipeline.produce(0, &["4"]);
    pipeline.db.reaches(BILLS, "3 4");
    let shown = show();
    for part in ["rsecret", r"\u{1b}[2Jsecret", "traceparent", "cut to 65536 of 100000 bytes"] {
        assert!(shown.contains(part), "{part}");
    }
    open.stop();

    let _discreet = member(("TENURE_REPORT_REASONS", "off"));
    pipeline.produce(0, &["5"]);
    pipeline.db.reaches(BILLS, "3 4 5");
    assert!(!pipeline.printed("letters list @").contains("negative"));
    for command in
        ["list @ --by-reason", "list @ --matching n", "retry @ --matching n --dry-run -r test"]
    {
        is_refused(&pipeline, &format!("letters {command}"), "TENURE_REPORT_REASONS");
    }
}

#[test]
fn reasons_are_listed_matched_and_grouped_without_the_secrets_of_urls() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let _running = reject_two(&pipeline, &[]);
    add_letters(&pipeline, 2_100);
    pipeline.db.sql(
        "UPDATE tenure_dead_letter SET reason = 'https://ann:secret@h/' || record_offset || '?key=secret is gone' \
         WHERE reason = 'old'",
    );

    let groups = pipeline.printed("letters list @ --by-reason");
    assert!(groups.contains("2100") && groups.contains("https://***@h/#?*** is gone"), "{groups}");
    assert!(pipeline.printed("letters list @ --matching secret").starts_with("no dead letter"));

    let list = "letters list @ --matching GONE --limit 1";
    let first = pipeline.printed(list);
    assert!(first.contains("***@h/1001?***") && first.contains("1 of 2100"), "{first}");
    let page = first.split_whitespace().find(|word| word.starts_with("--page")).unwrap();
    assert!(pipeline.printed(&format!("{list} {page}")).contains("***@h/1002?***"));

    assert!(
        pipeline.printed("letters discard @ --matching gone -r test").contains("2100 dead letters")
    );
    assert_eq!(pipeline.db.sql(LETTERS), "0 1");
}

#[test]
fn retry_leaves_a_letter_that_the_group_will_read_again() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    let _running = reject_two(&pipeline, &[]);
    pipeline.operate("pause @");
    pipeline.why_shows("it is paused");
    pipeline.db.sql("UPDATE tenure_fence SET next_offset = 1");

    let printed = pipeline.printed("letters retry @ --all -r test");

    assert!(
        printed.contains("for a retry: 1 ") && printed.contains("left in place: 1 "),
        "{printed}"
    );
    assert_eq!(pipeline.db.sql(LETTERS), "1");
}

#[test]
fn deferred_records_are_made_due_or_discarded() {
    async fn defer_once(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        if *cents < 3 && cents.attempt() == 1 {
            return Err(retry_after(Duration::from_secs(3600)));
        }
        bill(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1", "2", "3"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, defer_once));
    pipeline.db.reaches(BILLS, "3");

    let id = pipeline.db.sql("SELECT min(id) FROM tenure_deferred");
    pipeline.operate(&format!("letters discard @ --deferred --id={id}"));
    pipeline.operate("letters retry @ --deferred --all");

    pipeline.db.reaches(BILLS, "2 3");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM tenure_deferred"), "0");
}
