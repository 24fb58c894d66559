//! Consumers that copy a topic to a table, one group per error policy.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure::postgres::Tx;
use tenure::{Message, Service, Settings, Topic};
use tenure_harness::cluster::LONG_LEASE;
use tenure_harness::tier::Tier;
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_sdk::consumer::{Counters, Then};
use tenure_sdk::sink::{BoxError, FencedSink, SinkError};
use tenure_sdk::{Backoff, Batch, Consumer, ConsumerBuilder, ErrorPolicy, Limits, Owned};
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresWriter};
use tokio_postgres::types::ToSql;

/// Without a unique key, so that duplicates show.
pub(crate) const CREATE: &str =
    "CREATE TABLE copies (policy text, part bigint, at bigint, value text)";

const INSERT: &str = "INSERT INTO copies (policy, part, at, value) \
    SELECT $1::text, $2::bigint, * FROM unnest($3::bigint[], $4::text[])";

/// The last step of the error policy. Each has a handler in a different style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    /// Writes with `writer.write`, unless it is slow.
    Fail,
    /// Ignores outages and takes the next batch.
    Park,
    /// Turns errors into strings.
    DeadLetter,
    /// Wraps errors in `anyhow`.
    DeadLetterAtHome,
    /// A `Service` with its defaults, which shares transactions.
    Service,
}

impl Policy {
    pub(crate) const ALL: [Self; 5] =
        [Self::Fail, Self::Park, Self::DeadLetter, Self::DeadLetterAtHome, Self::Service];

    pub(crate) fn group(self, topic: &str) -> String {
        format!("{topic}-{self:?}")
    }

    fn apply(self, builder: ConsumerBuilder<PostgresSink>) -> ConsumerBuilder<PostgresSink> {
        let retry = ErrorPolicy::retry(1, Backoff::default());
        match self {
            Self::Fail | Self::Service => builder,
            Self::Park => builder.on_error(retry.then(Then::Park)),
            Self::DeadLetter => {
                builder.on_error(retry.then(Then::dead_letter(|_letter| async { Ok(()) })))
            }
            Self::DeadLetterAtHome => builder
                .on_error(retry.then(Then::DeadLetterAtHome))
                .dead_letters_at_home(|letter, writer| {
                    async move { Ok(writer.begin().await?.commit(letter.record.next()).await?) }
                        .boxed()
                }),
        }
    }
}

/// What the workers of one test share.
pub(crate) struct Workers {
    pub(crate) bootstrap: String,
    pub(crate) topic: String,
    pub(crate) database_url: String,
    pub(crate) coordinators: Vec<String>,
    /// Time that a handler spends on each record, inside the transaction.
    pub(crate) work: Duration,
}

impl Workers {
    /// Starts one worker, which ends with the runtime. A `Service` has no counters.
    pub(crate) async fn start(&self, policy: Policy) -> Option<Arc<Counters>> {
        let sink = PostgresSink::connect(self.database_url.parse().unwrap(), sink_settings())
            .await
            .unwrap();
        if policy == Policy::Service {
            drop(tokio::spawn(self.service(sink).run_until(std::future::pending())));
            return None;
        }

        sink.migrate().await.unwrap();
        let source = Arc::new(KafkaSource::new(KafkaSettings::new(&self.bootstrap)).unwrap());

        let (group, topic) =
            (policy.group(&self.topic).parse().unwrap(), self.topic.parse().unwrap());
        let builder =
            configure(Consumer::builder(group, vec![topic], source, self.coordinators.clone()));

        let consumer = policy.apply(builder.home(sink)).build().unwrap();
        let (counters, work) = (consumer.counters(), self.work);
        drop(tokio::spawn(consumer.run(move |owned| copy(owned, policy, work))));
        Some(counters)
    }

    fn service(&self, sink: PostgresSink) -> Service<Tx, Duration> {
        // The other groups may have stored their offsets already.
        let variable = |name: &str| (name == "TENURE_RESET_POLICY").then(|| "earliest".to_owned());
        let group = Policy::Service.group(&self.topic);
        let mut settings = Settings::from_variables(&group, variable).unwrap();
        settings.kafka = KafkaSettings::new(&self.bootstrap);
        settings.coordinators = self.coordinators.clone();

        let service = Service::new(settings).sink(sink).configure(configure).with_state(self.work);
        service.on_batch(Topic::raw(&self.topic), copy_batch)
    }
}

fn configure<S: FencedSink>(builder: ConsumerBuilder<S>) -> ConsumerBuilder<S> {
    if Tier::current() == Tier::Full { builder } else { builder.lease(LONG_LEASE) }
}

async fn copy_batch(batch: Vec<Message>, tx: &mut Tx, work: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(work * u32::try_from(batch.len())?).await;

    for message in batch {
        let partition = i64::from(message.record().partition.index.get());
        let offsets = [message.record().offset.signed()];
        let values = [std::str::from_utf8(message.payload().unwrap())?];
        tx.execute(INSERT, &[&"Service", &partition, &&offsets[..], &&values[..]]).await?;
    }
    Ok(())
}

pub(crate) fn sink_settings() -> PostgresSettings {
    if Tier::current() == Tier::Full {
        return PostgresSettings::default();
    }

    // The statement timeout remains, because it detects a black hole.
    let patience = Duration::from_secs(30);
    PostgresSettings {
        // A write in doubt waits for it three times.
        connect_timeout: patience / 2,
        idle_in_transaction_timeout: patience,
        ..PostgresSettings::default()
    }
}

async fn copy(owned: Owned<PostgresSink>, policy: Policy, work: Duration) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        let Err(error) = write(&mut writer, &batch, policy, work).await else { continue };
        match policy {
            Policy::Park if error.class().is_outage() => {}
            Policy::Fail | Policy::Park | Policy::Service => return Err(error.into()),
            Policy::DeadLetter => return Err(error.to_string().into()),
            Policy::DeadLetterAtHome => return Err(anyhow::Error::from(error).into()),
        }
    }
    Ok(())
}

async fn write(
    writer: &mut PostgresWriter,
    batch: &Batch,
    policy: Policy,
    work: Duration,
) -> Result<(), SinkError> {
    let name = format!("{policy:?}");
    let partition = i64::from(batch.records()[0].partition.index.get());
    let (mut offsets, mut values) = (Vec::new(), Vec::new());
    for record in batch {
        offsets.push(record.offset.signed());
        values.push(std::str::from_utf8(record.value.as_deref().unwrap()).unwrap());
    }
    let parameters: [&(dyn ToSql + Sync); 4] = [&name, &partition, &offsets, &values];

    if policy == Policy::Fail && work.is_zero() {
        return writer.write((INSERT, &parameters), batch.next()).await;
    }
    let transaction = writer.begin().await?;
    tokio::time::sleep(work * u32::try_from(batch.len()).unwrap()).await;
    transaction.execute(INSERT, &parameters).await?;
    transaction.commit(batch.next()).await
}
