//! Uses the items for deferring and publishing, with their released types. None of this runs.

use std::collections::BTreeMap;
use std::fmt::Debug;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sdk::grant::{Grant, Resource};
use tenure::sdk::model::Epoch;
use tenure::sdk::sink::SinkError;
use tenure::sdk::source::Record;
use tenure::testing::{Drill, Report};
use tenure::{DeferredRecord, Login, Publish, Secret};

fn service() -> Result<Service<Tx>> {
    let created = Topic::json("orders").when_header("type", b"created").when_field("a.b", "1");
    Ok(Service::from_env("shop")?.publishes("one").publishes(String::new()).on(created, handle))
}

async fn handle(message: Message<i64>, tx: &mut Tx) -> Result<()> {
    let _: (u32, Epoch) = (message.attempt(), message.epoch());
    let _: (&Resource, &Grant) = (message.resource(), message.grant());
    message.after_commit(async { Ok(()) });

    let (): () = tx.queue("SELECT $1", &[&*message]).await?;
    let (): () = tx.queue_or_reject("SELECT $1", &[&*message]).await?;
    Err(skip())
}

async fn publish(tx: &mut impl Publish) -> Result<(), SinkError> {
    let (): () = tx.publish("topic", [1], "unsized").await?;
    let (): () = tx.publish("topic", String::new(), &BTreeMap::from([(1, 2.0)])).await?;

    let record =
        OutputRecord::new("topic").key("key").value([1]).header("name", "value").json(&1)?;
    let _: (String, &dyn Debug, bool) = (record.to_sql("shop"), &record, record == record.clone());
    let _: (&String, [&Option<Vec<u8>>; 2]) = (&record.topic, [&record.key, &record.value]);
    let _: &Vec<(String, Option<Vec<u8>>)> = &record.headers;
    tx.publish_record(record).await
}

async fn drill(service: Service<Tx>) -> Result<()> {
    let drill = Drill::new("postgres://").expect_published("topic", "records");
    let report: Report = drill.expect_deferred(1_usize).retry_deferred().run(service).await?;

    let _: Vec<OutputRecord> = report.published;
    let deferred: DeferredRecord = report.deferred[0].clone();
    let _: (Record, String, u32) = (deferred.record, deferred.reason, deferred.attempts);
    Ok(())
}

fn settings(mut all: Settings) {
    let _: (bool, u32) = (all.report_reasons, all.attempts_max);
    all.database_login = Login::default().user(Secret::file("a")).password(Secret::command("b"));
}
