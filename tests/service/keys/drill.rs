//! A drill runs keys concurrently, so it finds a row that they share without a lock.

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::testing::{Drill, Report};

use crate::embedded::{BILLS, RUNTIME, bills_database};

/// Adds an amount to the only row, which it reads with the query `read`.
async fn add(cents: Message<i64>, tx: &mut Tx, read: &'static str) -> Result<()> {
    let total: i64 = tx.query(read, &[]).await?[0].get(0);
    tokio::time::sleep(Duration::from_millis(200)).await;

    tx.execute("UPDATE bills SET cents = $1", &[&(total + *cents)]).await?;
    Ok(())
}

/// `None` if the test is skipped.
fn drill(read: &'static str) -> Option<Result<Report>> {
    let db = bills_database()?;
    db.sql("INSERT INTO bills VALUES (0)");

    let service = Service::new(Settings::new("billing").unwrap()).with_state(read);
    let service = service.on(Topic::json("orders").parallel_keys(4), add);
    let drill = Drill::new(&db.url)
        .send("orders", "a", "1")
        .send("orders", "b", "2")
        .send("orders", "a", "4");
    Some(RUNTIME.block_on(drill.expect(BILLS, "7").run(service)))
}

#[test]
fn drill_finds_the_lost_update_of_keys_that_share_a_row() {
    let Some(result) = drill("SELECT cents FROM bills") else { return };

    let report = result.unwrap_err().to_string();
    assert!(report.contains("expected \"7\""), "{report}");
}

#[test]
fn drill_passes_keys_that_lock_their_shared_row() {
    let Some(result) = drill("SELECT cents FROM bills FOR UPDATE") else { return };

    assert_eq!(result.unwrap().committed, 3);
}
