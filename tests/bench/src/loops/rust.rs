//! The Rust program, which runs in a child process until it is killed.

mod counting;
mod drivers;
mod keys;
mod postgres;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use rdkafka::config::FromClientConfig;
use rdkafka::consumer::Consumer;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use rustix::time::{ClockId, clock_gettime};

use super::case::{Calls, Driver};
use super::orders::Order;
use super::topic::now_us;
use super::worker::Job;
use crate::BenchError;

/// The most records of a poll, as in a service.
const BATCH_RECORDS: usize = 500;

static CALLS: AtomicUsize = AtomicUsize::new(0);
static DELAYS_US: Mutex<Vec<i64>> = Mutex::new(Vec::new());

#[tokio::main]
pub(super) async fn run(address: &str) -> Result<(), BenchError> {
    let mut harness = BufReader::new(TcpStream::connect(address)?);
    let mut line = String::new();
    harness.read_line(&mut line)?;
    let job: &'static Job = Box::leak(serde_json::from_str(&line)?);
    std::thread::spawn(|| respond(harness));

    if let Some(keys) = job.setup.keys {
        return keys::run(job, keys).await;
    }
    match job.setup.driver {
        None => counting::run(job).await,
        Some(Driver::Postgres) => postgres::run(job).await,
        Some(driver) => drivers::run(job, driver).await,
    }
}

fn respond(harness: BufReader<TcpStream>) -> std::io::Result<()> {
    let mut output = harness.get_ref().try_clone()?;
    output.write_all(b"\n")?;

    for request in harness.lines() {
        let response = if request? == "usage" {
            let cpu = clock_gettime(ClockId::ProcessCPUTime);
            format!("{} {}{:09} 0", CALLS.load(Ordering::Relaxed), cpu.tv_sec, cpu.tv_nsec)
        } else {
            let mut delays = DELAYS_US.lock().unwrap_or_else(PoisonError::into_inner);
            Vec::from_iter(delays.drain(..).map(|delay| delay.to_string())).join(" ")
        };
        output.write_all(format!("{response}\n").as_bytes())?;
    }
    Ok(())
}

fn count(records: usize) {
    CALLS.fetch_add(records, Ordering::Relaxed);
}

fn time(order: &Order) {
    let delay_us = now_us() - order.sent;
    DELAYS_US.lock().unwrap_or_else(PoisonError::into_inner).push(delay_us);
    count(1);
}

/// The consumer of the loop `index`. A database is new, so it has no offsets to seek to.
fn consumer<C: Consumer + FromClientConfig>(job: &Job, index: u16) -> Result<C, BenchError> {
    let stores_offsets = job.setup.driver.is_some() && job.setup.calls == Calls::Single;
    let consumer: C = ClientConfig::new()
        .set("bootstrap.servers", &job.bootstrap)
        .set("group.id", &job.group)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", (!stores_offsets).to_string())
        // With the defaults, the loop would use more memory, and idle for a second whenever its queue is full.
        .set("queued.min.messages", "50000")
        .set("fetch.queue.backoff.ms", "10")
        .create()?;

    if job.loops == 1 {
        consumer.subscribe(&[&job.topic])?;
        return Ok(consumer);
    }

    // Several members would rebalance during the sample.
    let mut partitions = TopicPartitionList::new();
    for partition in (index..job.setup.partitions).step_by(job.loops.into()) {
        partitions.add_partition_offset(&job.topic, partition.into(), Offset::Offset(0))?;
    }
    consumer.assign(&partitions)?;
    Ok(consumer)
}
