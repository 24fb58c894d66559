//! Dead letters in the web UI, with a service on PostgreSQL.

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Pipeline};

use super::ui::Ui;

const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

async fn bill(amount: Message<String>, tx: &mut Tx) -> Result<()> {
    if amount.value() == "hangs" {
        std::future::pending::<()>().await;
    }

    let cents: i64 = amount.value().parse().map_err(|_| reject(amount.value().clone()))?;
    tx.execute("INSERT INTO bills VALUES ($1)", &[&cents]).await?;
    Ok(())
}

/// Runs a service that rejects what is no amount, with that text as the reason. It never finishes the text `hangs`.
fn start_billing(pipeline: &Pipeline) -> tokio::runtime::Runtime {
    let name = pipeline.name.as_str();
    let lookup =
        |key: &str| Some(pipeline.variables().into_iter().find(|(found, _)| *found == key)?.1);
    let mut settings = Settings::from_variables(name, lookup).unwrap();
    settings.report_records = true;

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime
        .spawn(Service::<Tx>::new(settings).on(name, bill).run_until(std::future::pending::<()>()));
    runtime
}

#[test]
fn discard_keeps_its_reason_and_names_it() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else { return };
    pipeline.db.sql("CREATE TABLE bills (cents bigint)");
    pipeline.produce(0, &["\"void\"", "\"void\"", "\"void\"", "\"late\"", "\"1\""]);
    let _runtime = start_billing(&pipeline);
    pipeline.db.reaches(BILLS, "1");

    browser.open(&format!("http://{}/#{}", pipeline.cluster.addresses()[0], pipeline.name));
    browser.click("#letters", "Show letters");
    browser.shows("#letter-list h3", "4 letters of all reasons");
    assert!(!browser.text().contains(" stored, counted"), "the card has one total");
    browser.value("document.querySelector('#letters tbody button').click()");
    browser.shows("#letter-list h3", "3 letters with the reason");

    browser.show(390, 900, "light");
    let buttons = "[...document.querySelectorAll('#letter-list td button')]";
    let are_on_screen = "every(one => one.getBoundingClientRect().right <= innerWidth)";
    assert_eq!(browser.value(&format!("{buttons}.{are_on_screen}")), true);

    browser.click("#letter-list tbody", "Discard…");
    browser.confirm_with_result("Discard", "test", "Applied to 1 letter");
    browser.shows("#letter-list h3", "2 letters with the reason");
    browser.click("#letter-list .bar", "Discard…");
    browser.shows("#action h2", "void");
    browser.confirm_with_result("Discard", "test", "Applied to 2 letters");

    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "3");
    browser.shows("#events", "Discard letters  by web-ui: test");
    browser.click("#letters", "All reasons");
    browser.shows("#letter-list h3", "1 letter of all reasons");
}

#[test]
fn retry_ends_with_the_letters_that_have_failed_again() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else { return };
    pipeline.db.sql("CREATE TABLE bills (cents bigint)");
    pipeline.produce(0, &["\"void\"", "\"late\"", "\"1\""]);
    let _runtime = start_billing(&pipeline);
    pipeline.db.reaches(BILLS, "1");

    browser.open(&format!("http://{}/#{}", pipeline.cluster.addresses()[0], pipeline.name));
    browser.click("#letters", "Show letters");
    browser.click("#letter-list .bar", "Retry…");
    browser.confirm_with_result("Retry", "test", "2 letters failed again");
    browser.shows("#letter-list h3", "2 letters of all reasons");

    pipeline.produce(0, &["\"lost\""]);
    browser.shows("#letters", "The letters have changed since");
}

#[test]
fn hanging_record_is_skipped_with_a_copy() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else { return };
    let name = pipeline.name.as_str();
    pipeline.db.sql("CREATE TABLE bills (cents bigint)");
    pipeline.produce(0, &["\"1\"", "\"hangs\"", "\"3\""]);
    let _runtime = start_billing(&pipeline);
    pipeline.why_shows(&format!("tenure offsets skip {name} {name}/0 --at 1"));

    browser.open(&format!("http://{}/#{name}", pipeline.cluster.addresses()[0]));
    browser.click("main .diagnosis", "Skip…");
    browser.shows("#action h2", &format!("Skip offset 1 of {name}/0"));
    browser.shows(".preview", "It is kept as a dead letter");
    browser.confirm_with_result("Skip", "it hangs", "The record is kept as a dead letter");

    pipeline.db.reaches(BILLS, "1 3");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "1");
}

#[test]
fn skipped_record_is_retried_once_and_a_hostile_letter_stays_text() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else { return };
    let name = pipeline.name.as_str();
    pipeline.db.sql("CREATE TABLE bills (cents bigint CONSTRAINT odd CHECK (cents % 2 = 1))");
    let hostile = format!("\"{MARKUP}\u{202e}{}\"", "x".repeat(70_000));
    pipeline.produce(0, &[&hostile, "\"1\"", "\"2\"", "\"3\""]);

    let _runtime = start_billing(&pipeline);
    pipeline.db.reaches(BILLS, "1");

    browser.open(&format!("http://{}/#{name}", pipeline.cluster.addresses()[0]));
    browser.click("main .diagnosis", "Skip…");
    browser.shows(".preview", "It is kept as a dead letter");
    browser.confirm_with_result("Skip", "even amount", "The record is kept as a dead letter");
    pipeline.db.reaches(BILLS, "1 3");

    browser.shows("#letters", "2 stored");
    browser.click("#title", "Undo reset…");
    browser.shows(".preview", "retry it under Dead letters instead");
    browser.click("#action", "Cancel");

    browser.click("#letters", "Show letters");
    browser.click("#letter-list", &format!("{name}/0@0"));
    browser.shows("#letter", &format!("\"{MARKUP}\\u{{202e}}x"));
    browser.shows("#letter", "Cut to 65,536 of");
    browser.has(0, "#letters img");
    browser.check_layouts("letters");

    browser.click("#letter-list .bar", "Discard…");
    browser.shows(".preview", "Leaves 1 skipped record");
    browser.confirm("Discard", "not an amount");
    browser.has(1, "#letter-list tbody tr");
    browser.shows("#letter-list", "skipped by web-ui: even amount");

    pipeline.db.sql("ALTER TABLE bills DROP CONSTRAINT odd");
    browser.act("#letter-list tbody", "Retry");
    browser.shows("#letters", "No letters");
    pipeline.db.reaches("SELECT count(*) FROM tenure_deferred", "0");
    assert_eq!(pipeline.db.sql(BILLS), "1 2 3");
}
