//! Dead letters in the web UI, with a service on PostgreSQL.

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Pipeline};

use super::ui::Ui;

const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

async fn bill(amount: Message<String>, tx: &mut Tx) -> Result<()> {
    let cents: i64 = amount.value().parse().map_err(|_| reject(amount.value().clone()))?;
    tx.execute("INSERT INTO bills VALUES ($1)", &[&cents]).await?;
    Ok(())
}

#[test]
fn skipped_record_is_retried_once_and_a_hostile_letter_stays_text() {
    let Some(browser) = Ui::start() else { return };
    let Some(pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else { return };
    let name = pipeline.name.as_str();
    pipeline.db.sql("CREATE TABLE bills (cents bigint CONSTRAINT odd CHECK (cents % 2 = 1))");
    let hostile = format!("\"{MARKUP}\u{202e}{}\"", "x".repeat(70_000));
    pipeline.produce(0, &[&hostile, "\"1\"", "\"2\"", "\"3\""]);

    let lookup =
        |key: &str| Some(pipeline.variables().into_iter().find(|(found, _)| *found == key)?.1);
    let mut settings = Settings::from_variables(name, lookup).unwrap();
    settings.report_records = true;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime
        .spawn(Service::<Tx>::new(settings).on(name, bill).run_until(std::future::pending::<()>()));
    pipeline.db.reaches(BILLS, "1");

    browser.open(&format!("http://{}/#{name}", pipeline.cluster.addresses()[0]));
    browser.click("main .diagnosis", "Skip…");
    browser.shows(".preview", "It is kept as a dead letter");
    browser.confirm("Skip", "even amount");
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
