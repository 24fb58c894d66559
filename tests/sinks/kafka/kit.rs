//! The conformance kit.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use rdkafka::producer::BaseRecord;
use tenure_harness::figures::tell;
use tenure_harness::tier;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::conformance::{
    self, Check, FailingSubject, Options, Outage, Pauses, Row, Rows, Subject, Verdict,
};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings, KafkaWriter};

use crate::kafka::topic::SinkTopic;

/// Rows are `PARTITION OFFSET EPOCH` in one topic.
struct Topic {
    target: SinkTopic,
    settings: KafkaSinkSettings,
    /// Where rows are sent. Only partition 0 exists.
    partition: AtomicI32,
}

impl Topic {
    fn new(target: SinkTopic, settings: KafkaSinkSettings) -> Self {
        Self { target, settings, partition: AtomicI32::new(0) }
    }

    fn record<'a>(&'a self, payload: &'a str) -> BaseRecord<'a, str, str> {
        BaseRecord::to(&self.target.topic)
            .key("")
            .payload(payload)
            .partition(self.partition.load(Ordering::SeqCst))
    }

    /// Commits even if `record` is not accepted.
    async fn write_one(
        writer: &mut KafkaWriter,
        record: BaseRecord<'_, str, str>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let mut tx = writer.begin().await?;
        drop(tx.send(record).await);
        tx.commit(next).await
    }
}

impl Subject for Topic {
    type Sink = KafkaSink;

    async fn connect(&self) -> Result<KafkaSink, SinkError> {
        KafkaSink::new(self.settings.clone())
    }

    async fn write(
        &self,
        writer: &mut KafkaWriter,
        rows: Rows,
        pauses: &Pauses,
    ) -> Result<(), SinkError> {
        let mut tx = writer.begin().await?;
        for offset in rows.offsets() {
            let payload = format!("{} {offset} {}", rows.partition, rows.epoch.get());
            tx.send(self.record(&payload)).await?;
            pauses.here().await;
        }
        tx.commit(rows.next).await
    }

    async fn read_back(&self, partition: u32) -> Result<Vec<Row>, BoxError> {
        let mut rows = Vec::new();
        for text in self.target.read().await {
            let fields: Vec<u64> = text.split(' ').map(str::parse).collect::<Result<_, _>>()?;
            let [at, offset, epoch] = fields[..] else {
                return Err("a row has three fields".into());
            };
            if at == u64::from(partition) {
                rows.push(Row { offset: NextOffset::new(offset)?, epoch: Epoch::new(epoch)? });
            }
        }
        rows.sort_by_key(|row| row.offset);
        Ok(rows)
    }

    fn beside(&self, _sink: &KafkaSink, _grant: &Grant) -> Option<KafkaWriter> {
        None
    }
}

impl FailingSubject for Topic {
    async fn set_outage(&self, outage: Outage, is_active: bool) -> Result<bool, BoxError> {
        // Other tests share the broker, so it stays available.
        let is_supported = outage == Outage::Misconfigured;
        self.partition.store(i32::from(is_supported && is_active), Ordering::SeqCst);
        Ok(is_supported)
    }

    async fn write_invalid(
        &self,
        writer: &mut KafkaWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        let far_in_the_future = self.record("invalid").timestamp(1 << 50);
        Some(Self::write_one(writer, far_in_the_future, rows.next).await)
    }

    async fn write_ignoring_errors(
        &self,
        writer: &mut KafkaWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        Some(Self::write_one(writer, self.record("unwritten"), rows.next).await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_conforms_under_failures() {
    let Some(target) = SinkTopic::new("failures") else { return };
    let settings = target.settings();
    let report = conformance::run_failures(&Topic::new(target, settings)).await;
    tell(&report);
    assert!(report.failed().is_empty(), "{report}");
}

fn options() -> Options {
    // Each hand-over makes a producer: fewer than a tenth of them where not all are asked for.
    let handovers = match tier::Tier::current() {
        tier::Tier::Fast | tier::Tier::Ci => 30,
        tier::Tier::Full => 1_000,
    };
    Options {
        handovers,
        handover_interval_max: Duration::from_millis(1_200),
        // Each owner that initialises late shuts the true one out for one write: 15 % in a usual run.
        transient_percent_max: 35,
        ..Options::with_seed(tier::seed())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_conforms() {
    let Some(target) = SinkTopic::new("conforms") else { return };
    let settings = target.settings();
    let report = conformance::run(&Arc::new(Topic::new(target, settings)), options()).await;
    tell(&report);
    assert_eq!(report.failed(), Vec::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn kit_catches_kafka_without_a_look_after_the_initialisation() {
    for check in [Check::StaleWrite, Check::LateRegistration, Check::Retire, Check::Restart] {
        let Some(target) = SinkTopic::new("unfenced") else { return };
        let settings = KafkaSinkSettings { dangerously_without_fencing: true, ..target.settings() };
        let subject = Arc::new(Topic::new(target, settings));
        let outcome = conformance::run_one(&subject, options(), check).await;
        tell(&outcome);
        assert!(matches!(outcome.verdict, Verdict::Failed(_)), "{outcome}");
    }
}
