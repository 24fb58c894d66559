//! Stored letters as operators see and change them.

mod faults;
mod in_topic;
mod model;
mod order;
mod requests;
mod routes;

use std::process::Command;
use std::sync::{Arc, Mutex};

use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::tenure_bin;
use tenure_proto::v1::StoredLetters;

use crate::embedded::{BILLS, Embed, Running, bill, bills_pipeline, eventually, get, start};

/// Letters of a previous topic ID need no records in Kafka.
const OLD_TOPIC_ID: &str = "AAAAAAAAAAAAAAAAAAAABw";

/// The partition and the offset of each call of [`note`].
type Handled = Arc<Mutex<Vec<(u32, u64)>>>;

/// How `tenure letters` reaches the tables.
#[derive(Clone, Copy, Debug)]
enum Route {
    Cluster,
    Database,
}

impl Route {
    fn command(self, pipeline: &Pipeline, verb: &str) -> Command {
        let mut command = Command::new(tenure_bin());
        command.args(["letters", verb, &pipeline.name]);
        match self {
            Self::Cluster => {
                command.args(["--coordinators", &pipeline.cluster.addresses().join(",")])
            }
            Self::Database => command.args(["--database", &pipeline.db.url]),
        };
        command
    }
}

async fn note<X>(message: Message, _: &mut X, handled: Handled) -> Result<()> {
    let record = message.record();
    handled.lock().unwrap().push((record.partition.index.get(), record.offset.get()));
    Ok(())
}

/// Waits until a member serves letters, and until no owner would handle a retried one.
fn pause(pipeline: &Pipeline) {
    eventually(|| pipeline.tenure("letters list @").status.success(), |is_served| *is_served);
    pipeline.operate("pause @ --timeout-ms 60s");

    let partitions = || pipeline.cluster.group(&pipeline.name).partitions;
    eventually(partitions, |all| all.iter().all(|info| info.member.is_empty()));
}

/// Starts a service that rejects the records at offsets 0 and 1.
fn reject_two(pipeline: &Pipeline, variables: &[(&str, &str)]) -> Running {
    pipeline.produce(0, &["-1", "-2", "3"]);
    let running = start(pipeline.service(variables).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "3");
    running
}

/// Adds letters of a previous topic ID, with the values from 1,001 on.
fn add_letters(pipeline: &Pipeline, count: u32) {
    add_letters_at(pipeline, 1_001, 1_001 + count);
}

/// The same for the offsets and values from `first` to before `end`.
fn add_letters_at(pipeline: &Pipeline, first: u32, end: u32) {
    let name = &pipeline.name;
    pipeline.db.sql(&format!(
        "INSERT INTO tenure_dead_letter (group_name, id, topic, partition_index, record_offset, record_value, headers, reason) \
         SELECT '{name}', '{OLD_TOPIC_ID}/0/' || n, '{name}', 0, n, convert_to(n::text, 'UTF8'), '[]', 'old' \
         FROM generate_series({first}, {end} - 1) AS n"
    ));
}

fn stored(pipeline: &Pipeline) -> Option<StoredLetters> {
    pipeline.cluster.describe(&pipeline.name).ok()?.summary?.stored_letters
}

#[track_caller]
pub(crate) fn metric_reaches(pipeline: &Pipeline, metric: &str, value: u64) {
    let series = format!("tenure_group_{metric}{{group=\"{}\"}} {value}\n", pipeline.name);
    eventually(|| get(&pipeline.cluster.addresses()[0], "/metrics"), |page| page.contains(&series));
}

#[test]
fn count_outlasts_a_deployment_and_ends_with_the_letters() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let first = reject_two(&pipeline, &[]);
    pipeline.why_shows("2 dead letters wait");

    first.stop();
    eventually(|| stored(&pipeline).unwrap().age_ms, |age_ms| *age_ms > 1_000);
    let why = pipeline.why_shows("has no members");
    assert!(why.contains("dead letters in the database: 2, counted"), "{why}");

    let _second = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.why_shows("2 dead letters wait");
    for (metric, value) in [("stored_letters", 2), ("dead_letters", 0), ("healthy", 1)] {
        metric_reaches(&pipeline, metric, value);
    }

    let page = get(&pipeline.cluster.addresses()[0], "/metrics");
    assert!(page.contains("tenure_group_stored_letters_age_seconds{"), "{page}");

    pipeline.letters_in_database("discard @ --all -r test");
    metric_reaches(&pipeline, "stored_letters", 0);
    eventually(|| pipeline.why("@"), |why| why.contains("nothing is wrong"));
}

/// An unoptimized member needs most of its time limit to read a million reasons.
mod alone {
    use super::*;

    #[test]
    #[ignore = "full tier"]
    fn count_of_a_million_letters_stops_early() {
        let Some(pipeline) = bills_pipeline(1) else { return };
        let _running = reject_two(&pipeline, &[]);

        add_letters(&pipeline, 1_000_000);

        pipeline.why_shows("more than 10000 dead letters wait");
        assert!(pipeline.printed("letters list @ --by-reason").contains("1000000"));
    }
}
