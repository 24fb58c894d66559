//! Requests that arrive during the next transaction, and owners without records.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rdkafka::producer::BaseRecord;
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_sink_kafka::{KafkaSink, KafkaTx, Step};

use super::topic::{SinkTopic, acquire, numbers, offset, owner, write};

fn proxied(name: &str) -> Option<(SinkTopic, KafkaProxy)> {
    let target = SinkTopic::new(name)?;
    let proxy = KafkaProxy::start(Kafka::shared().unwrap());
    Some((SinkTopic { bootstrap: proxy.bootstrap(), ..target }, proxy))
}

/// Sends a record and waits until the log ends at `end`. Transaction markers count.
async fn append(target: &SinkTopic, tx: &mut KafkaTx<'_>, payload: &str, end: i64) {
    use rdkafka::consumer::{BaseConsumer, Consumer};

    tx.send(BaseRecord::to(&target.topic).key("").payload(payload)).await.unwrap();

    let mut config = Kafka::shared().unwrap().client_config();
    let client: BaseConsumer = config.set("isolation.level", "read_uncommitted").create().unwrap();
    let has_arrived =
        || client.fetch_watermarks(&target.topic, 0, TIMEOUT).is_ok_and(|(_, high)| high >= end);
    assert!(happens(has_arrived));
}

fn assert_committed(target: &SinkTopic, count: u64) {
    happens(|| target.committed().len() as u64 >= count);
    assert_eq!(target.committed(), numbers(0..count));
}

#[tokio::test]
async fn late_commit_does_not_commit_the_next_transaction() {
    let Some((target, proxy)) = proxied("late_commit") else { return };
    let (mut writer, _) = acquire(&target.sink(), &owner(1)).await.unwrap();
    proxy.delay_next(KafkaProxy::END_TXN);
    write(&target, &mut writer, 0, 1).await.unwrap();

    let mut tx = writer.begin().await.unwrap();
    append(&target, &mut tx, "rolled back", 3).await;
    proxy.deliver_delayed();
    tx.roll_back();

    write(&target, &mut writer, 1, 2).await.unwrap();
    assert_committed(&target, 2);
}

#[tokio::test]
async fn late_abort_does_not_abort_the_next_transaction() {
    let Some((target, proxy)) = proxied("late_abort") else { return };
    let (mut writer, _) = acquire(&target.sink(), &owner(1)).await.unwrap();
    append(&target, &mut writer.begin().await.unwrap(), "rolled back", 1).await;
    proxy.delay_next(KafkaProxy::END_TXN);

    let mut tx = writer.begin().await.unwrap();
    append(&target, &mut tx, "0", 3).await;
    assert!(happens(|| proxy.has_delayed()));
    proxy.deliver_delayed();
    tx.commit(offset(1)).await.unwrap();

    assert_committed(&target, 1);
}

#[tokio::test]
async fn producer_is_replaced_only_after_a_lost_request() {
    let Some((target, proxy)) = proxied("replaced") else { return };
    let producers = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&producers);
    let sink = KafkaSink::with_hook(target.settings(), move |step, _| {
        counted.fetch_add(usize::from(step == Step::Initialise), Ordering::SeqCst);
    });
    let (mut writer, _) = acquire(&sink.unwrap(), &owner(1)).await.unwrap();

    for first in 0..5 {
        writer.begin().await.unwrap().roll_back();
        write(&target, &mut writer, first, first + 1).await.unwrap();
    }
    assert_eq!(producers.load(Ordering::SeqCst), 1);

    proxy.delay_next(KafkaProxy::TXN_OFFSET_COMMIT);
    write(&target, &mut writer, 5, 6).await.unwrap();
    write(&target, &mut writer, 6, 7).await.unwrap();
    assert_eq!(producers.load(Ordering::SeqCst), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_writer_commits_again_without_disturbing_an_empty_transaction() {
    let Some((target, proxy)) = proxied("idle") else { return };
    let sink = target.sink().keep_alive_interval(Duration::from_secs(1));
    let (mut writer, _) = acquire(&sink, &owner(1)).await.unwrap();

    let mut tx = writer.begin().await.unwrap();
    proxy.delay_next(KafkaProxy::TXN_OFFSET_COMMIT);
    assert!(happens(|| proxy.has_delayed()), "the idle writer commits nothing");

    append(&target, &mut tx, "0", 1).await;
    tx.commit(offset(1)).await.unwrap();
    assert_committed(&target, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full tier"]
async fn idle_writer_keeps_its_offset_beyond_the_retention() {
    // The shortest offset retention is a minute.
    let expiry = "offsets.retention.minutes=1\noffsets.retention.check.interval.ms=1000\n\
        transactional.id.expiration.ms=60000\ntransaction.remove.expired.transaction.cleanup.interval.ms=1000\n";
    let Some(kafka) = require(Kafka::start_with(expiry)) else { return };
    kafka.warm_up_transactions();

    let mut owners = Vec::new();
    for (interval_s, expected_offset) in [(10, 2), (3600, 0)] {
        let target = SinkTopic {
            bootstrap: kafka.bootstrap().to_owned(),
            topic: kafka.new_topic("quiet", 1),
        };
        let sink = target.sink().keep_alive_interval(Duration::from_secs(interval_s));
        let (mut writer, _) = acquire(&sink, &owner(1)).await.unwrap();
        write(&target, &mut writer, 0, 2).await.unwrap();
        owners.push((sink, writer, expected_offset));
    }
    tokio::time::sleep(Duration::from_secs(75)).await;

    for (sink, _writer, expected_offset) in owners {
        assert_eq!(acquire(&sink, &owner(2)).await.unwrap().1, expected_offset);
    }
}
