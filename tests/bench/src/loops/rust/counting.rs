//! The Rust programs without a database.

use std::borrow::Cow;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use rdkafka::Message as _;
use rdkafka::consumer::BaseConsumer;
use tenure::{Message, NoTx, Service, Topic};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::{Consumer, Limits, Owned};

use super::{BATCH_RECORDS, consumer, count, time};
use crate::BenchError;
use crate::loops::case::{Calls, Decoder, Interface, Load, Program};
use crate::loops::orders::{Order, PROTOBUF_PREFIX};
use crate::loops::worker::Job;

const POLL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(job: &'static Job) -> Result<(), BenchError> {
    if job.program != Program::Tenure {
        return tokio::task::spawn_blocking(|| poll_loop(job)).await?;
    }
    if job.setup.interface == Interface::Consumer {
        return consume(job).await;
    }

    let service = Service::from_env(&job.group)?;
    let json = || Topic::<Order>::json(&job.topic);
    let service = if matches!(job.setup.load, Load::Trickle(_)) {
        service.on(json(), time_one)
    } else if job.setup.has_conditions {
        let topics = job.types.iter().map(|kind| json().when_field("type", kind));
        topics.fold(service, |service, topic| service.on(topic, count_one))
    } else if job.setup.decoder == Decoder::Raw {
        counting(service, Topic::raw(&job.topic), job)
    } else if job.setup.decoder == Decoder::Protobuf {
        let decode = |message: Message| async move { Ok(protobuf(message.payload())?) };
        counting(service, Topic::decoded(&job.topic, decode), job)
    } else {
        counting(service, json(), job)
    };
    Ok(service.run().await?)
}

fn counting<T: Send + Sync + 'static>(
    service: Service<NoTx>,
    topic: Topic<T>,
    job: &Job,
) -> Service<NoTx> {
    if job.setup.calls == Calls::Batch {
        service.on_batch(topic, count_all)
    } else {
        service.on(topic, count_one)
    }
}

async fn count_one<T>(_order: Message<T>, _: &mut NoTx) -> tenure::Result<()> {
    count(1);
    Ok(())
}

async fn count_all<T>(orders: Vec<Message<T>>, _: &mut NoTx) -> tenure::Result<()> {
    count(orders.len());
    Ok(())
}

async fn time_one(order: Message<Order>, _: &mut NoTx) -> tenure::Result<()> {
    time(order.value());
    Ok(())
}

fn protobuf(payload: Option<&[u8]>) -> Result<Order, prost::DecodeError> {
    Order::decode(&payload.unwrap_or_default()[PROTOBUF_PREFIX.len()..])
}

async fn consume(job: &'static Job) -> Result<(), BenchError> {
    // The loop reads no headers either.
    let settings = KafkaSettings { headers: false, ..KafkaSettings::new(job.bootstrap.as_str()) };
    let source = Arc::new(KafkaSource::new(settings)?);
    let coordinators = Vec::from_iter(job.coordinators.split(',').map(str::to_owned));

    let builder =
        Consumer::builder(job.group.parse()?, vec![job.topic.parse()?], source, coordinators);
    builder.build()?.run(move |owned| read(owned, job.setup.calls)).await?;
    Ok(())
}

async fn read(owned: Owned<CoordinatorOffsets>, calls: Calls) -> Result<(), BenchError> {
    let (mut input, mut offsets) = owned.split();
    if calls == Calls::Batch {
        while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
            count(batch.len());
            offsets.done_before(batch.next());
        }
    } else {
        while let Some(record) = input.next_record().await {
            count(1);
            offsets.done(&record);
        }
    }
    Ok(())
}

/// What a loop decodes to find out whether it handles an order.
#[derive(serde::Deserialize)]
struct Envelope<'a> {
    #[serde(rename = "type", borrow)]
    kind: Cow<'a, str>,
}

fn poll_loop(job: &Job) -> Result<(), BenchError> {
    let consumer: BaseConsumer = consumer(job, 0)?;
    let mut batch = Vec::new();
    loop {
        let timeout = if batch.is_empty() { POLL_TIMEOUT } else { Duration::ZERO };
        let message = consumer.poll(timeout).transpose()?;
        if message.is_none() || batch.len() == BATCH_RECORDS {
            count(black_box(&batch).len());
            batch.clear();
        }

        let Some(payload) = message.as_ref().and_then(|message| message.payload()) else {
            continue;
        };
        if job.setup.has_conditions {
            let Envelope { kind } = serde_json::from_slice(payload)?;
            if !job.types.iter().any(|handled| *handled == kind) {
                continue;
            }
        }
        if job.setup.decoder == Decoder::Raw {
            count(1);
            continue;
        }

        let order = if job.setup.decoder == Decoder::Protobuf {
            protobuf(Some(payload))?
        } else {
            serde_json::from_slice(payload)?
        };
        if job.setup.calls == Calls::Batch {
            batch.push(order);
        } else if matches!(job.setup.load, Load::Trickle(_)) {
            time(&order);
        } else {
            black_box(order);
            count(1);
        }
    }
}
