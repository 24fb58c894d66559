//! Reads the description of a service and its task, as `Plan.java` writes it.

use std::time::Duration;

use anyhow::{Result, bail};
use tenure::testing::Drill;
use tenure_host::log::{self, Level};
use tenure_host::{Host, Plan, Store, Task};

use crate::wire::Reader;
use crate::{record, settings};

/// In the order of SLF4J's levels.
pub(crate) const LEVELS: [Level; 4] = [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG];

/// `pool` identifies the `DataSource`, and is 0 without one.
pub(crate) fn start(pool: u64, input: &mut Reader<'_>) -> Result<Host> {
    // First, because reading the settings warns of ignored Kafka properties.
    log::set_level(LEVELS[input.optional().unwrap_or(0_usize)]);

    let settings = settings::read(input)?;
    let store = if pool == 0 { Store::Coordinator } else { Store::PostgresPool };
    let mut plan = Plan::new(settings, store, input.list(Reader::text));
    plan.leave_when_stalled();
    plan.share_pool(pool);

    input.list(|input| add_topic(&mut plan, input));
    input.list(|input| plan.add_output(input.text()));
    let limits =
        input.list(|input| (input.optional().unwrap_or(u16::MAX), input.list(Reader::text)));
    for (count, topics) in limits {
        plan.limit_calls(count, &topics)?;
    }

    let task = read_task(input)?;
    if matches!(task, Task::Run) {
        read_waits(&mut plan, input);
    }
    Ok(plan.start(task)?)
}

fn read_waits(plan: &mut Plan, input: &mut Reader<'_>) {
    if input.flag() {
        plan.wait_for_servers();
    }
    if input.flag() {
        plan.wait_for_topics(input.list(Reader::text));
    }
}

fn add_topic(plan: &mut Plan, input: &mut Reader<'_>) {
    let name = input.text();
    let headers = input.list(|input| (input.text(), input.text().into_bytes()));
    let fields = input.list(Reader::pair);

    let takes_batches = input.flag();
    let shares = input.optional::<u8>().map(|shares| shares == 1);
    plan.add_topic(name, headers, fields, takes_batches, shares, input.optional());
    if let Some(count) = input.optional() {
        plan.set_parallel_keys(count);
    }
    if let Some(deadline_ms) = input.optional() {
        plan.set_deadline(Duration::from_millis(deadline_ms));
    }
    if input.flag() {
        plan.accept_tombstones();
    }
}

fn read_task(input: &mut Reader<'_>) -> Result<Task> {
    Ok(match input.text().as_str() {
        "run" => Task::Run,
        "list letters" => Task::ListLetters(input.optional().unwrap_or(0)),
        "retry letter" => Task::RetryLetter(input.text()),
        "retry letters" => Task::RetryLetters,
        "drill" => Task::Drill(read_drill(input)),
        other => bail!("unknown task {other:?}"),
    })
}

fn read_drill(input: &mut Reader<'_>) -> Drill {
    // The lanes connect, so the drill needs no URL.
    let mut drill = Drill::new("");
    for record in input.list(record::read_output) {
        drill = drill.send_raw(&record.topic, record.key.as_deref(), record.value.as_deref());
        for (name, value) in record.headers {
            drill = drill.header(&name, value.unwrap_or_default());
        }
    }

    for (query, rows) in input.list(Reader::pair) {
        drill = drill.expect(query, rows);
    }
    for (topic, records) in input.list(Reader::pair) {
        drill = drill.expect_published(topic, records);
    }
    if let Some(count) = input.optional() {
        drill = drill.expect_deferred(count);
    }
    if input.flag() { drill.retry_deferred() } else { drill }
}
