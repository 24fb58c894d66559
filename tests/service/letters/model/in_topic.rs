//! The same list describes the letters in a topic, where a change takes the oldest ones.

use std::time::UNIX_EPOCH;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure::NoTx;
use tenure_harness::pipeline::{Output, TIMEOUT};

use super::*;

const LETTER_PARTITION_COUNT: u32 = 3;

/// Writes a letter for each of `places`, one second apart from `first_s` on, each followed by one of another group.
fn send_letters(trial: &Trial<'_>, topic: &str, places: &[Place], first_s: u64) {
    let name = &trial.pipeline.name;
    let producer: BaseProducer = trial.pipeline.kafka.client_config().create().unwrap();

    for (time_s, place) in (first_s..).zip(places) {
        for group in [name, "other"] {
            let (id, reason) = (id(place), trial.model.reason(place));
            let headers = [
                ("tenure-id", &*id),
                ("tenure-group", group),
                ("tenure-topic", name),
                ("tenure-reason", &reason),
            ];
            let add =
                |all: OwnedHeaders, (key, value)| all.insert(Header { key, value: Some(value) });

            let letter = BaseRecord::<(), str>::to(topic)
                .partition((place.0 % LETTER_PARTITION_COUNT).try_into().unwrap())
                .timestamp((time_s * 1000).try_into().unwrap())
                .headers(headers.into_iter().fold(OwnedHeaders::new(), add));
            producer.send(letter.payload("1")).map_err(|(error, _)| error).unwrap();
        }
    }
    producer.flush(TIMEOUT).unwrap();
}

#[test]
fn cluster_agrees_with_a_sorted_list_on_a_topic() {
    let Some(pipeline) = pipeline(Database::new(Dialect::Postgres)) else { return };
    let letters = Output::new(pipeline.kafka, LETTER_PARTITION_COUNT.try_into().unwrap(), &[]);
    tell(format_args!("TENURE_SEED={}", seed()));
    let mut random = StdRng::seed_from_u64(seed());
    let mut trial =
        Trial { pipeline: &pipeline, route: Route::Cluster, model: Model::generate(&mut random) };

    // The partitions of the records take turns, and each keeps its order.
    let mut by_time = Vec::from_iter(trial.model.letters.iter().copied());
    by_time.sort_by_key(|(partition, offset)| (*offset, *partition));
    let first_s = UNIX_EPOCH.elapsed().unwrap().as_secs() - 3600;
    send_letters(&trial, &letters.topic, &by_time, first_s);

    let handled = Handled::default();
    let service = pipeline.service::<NoTx>(&[("TENURE_DEAD_LETTER_TOPIC", &letters.topic)]);
    let _running = start(service.with_state(handled.clone()).on(Topic::raw(&pipeline.name), note));
    eventually(|| pipeline.tenure("letters list @").status.success(), |is_served| *is_served);
    trial.check_groups();

    let mut taken_count = 0;
    while taken_count < by_time.len() {
        trial.check_list(&trial.model.selection(&mut random), random.random_range(1..450));

        let end = by_time.len().min(taken_count + random.random_range(0..400));
        let mut taken = by_time[taken_count..end].to_vec();
        let until = first_s + end as u64;
        let verb = *["retry", "discard"].choose(&mut random).unwrap();

        let printed = Route::Cluster
            .command(&pipeline, verb)
            .args(["--until", &format!("@{until}"), "-r", "test", "-o", "json"])
            .output()
            .unwrap();
        let result: Value =
            serde_json::from_slice(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
        let skipped_count = taken.iter().filter(|place| trial.model.reasons[place] == SKIP).count();
        assert_eq!(
            [&result["changed"], &result["skipped"]],
            [taken.len(), skipped_count],
            "{verb}"
        );

        taken.iter().for_each(|place| _ = trial.model.letters.remove(place));
        taken.retain(|_| verb == "retry");
        taken.sort_unstable();
        assert!(by_partition(&handled) == taken, "the calls of a {verb}");
        taken_count = end;
    }
    trial.check_list(&Selection::All, 50);
}
