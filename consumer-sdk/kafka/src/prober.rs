//! Keeps the end offsets current, and checks that the silence of a partition means that it has no records.
//!
//! librdkafka keeps its last watermark while its buffers are full or fetches fail, and reports no empty fetch.
//! So this thread asks the leaders of all open partitions for their end offsets, on the look-up client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use tenure_model::{NextOffset, Partition, TopicName};

use crate::ends::{Ends, Reading, Unavailable};
use crate::lookup::Lookup;
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a partition must fail its probes. An ordinary leader election takes less.
const CONFIRMED_AFTER: Duration = Duration::from_secs(7);

type Readings = BTreeMap<Partition, Reading>;

/// The end offset of each partition, or why its leader gave none.
type Probes = BTreeMap<Partition, Result<i64, String>>;

/// The thread ends when this is dropped.
pub(crate) struct Prober {
    _alive: Sender<()>,
}

impl Prober {
    pub(crate) fn start(lookup: &Arc<Lookup>, shared: Arc<Shared>) -> std::io::Result<Self> {
        let ((alive, dropped), lookup) = (channel(), Arc::downgrade(lookup));
        std::thread::Builder::new()
            .name("tenure-kafka-ends".into())
            .spawn(move || run(&lookup, &shared.ends, &dropped))?;
        Ok(Self { _alive: alive })
    }
}

fn run(lookup: &Weak<Lookup>, ends: &Ends, dropped: &Receiver<()>) {
    let (mut before, mut suspects) = (Readings::new(), Suspects::default());
    while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let Some(lookup) = lookup.upgrade() else { return };
        let (readings, started) = (ends.readings(), Instant::now());

        let mut silent = readings.clone();
        silent.retain(|partition, reading| {
            reading.is_fetching && before.get(partition).is_none_or(|old| old.next == reading.next)
        });

        let probes = probe(&lookup, &readings);
        let found = probes.iter().filter_map(|(partition, probe)| {
            Some((*partition, NextOffset::from_signed(*probe.as_ref().ok()?).ok()?))
        });
        ends.confirm(found, Instant::now());
        ends.set_unavailable(suspects.update(&silent, probes, started, Instant::now()));
        before = readings;
    }
}

/// The partitions that failed their last probe.
#[derive(Default)]
struct Suspects(BTreeMap<Partition, Suspect>);

struct Suspect {
    next: NextOffset,
    since: Instant,
    reason: String,
    is_confirmed: bool,
}

impl Suspects {
    fn update(
        &mut self,
        silent: &Readings,
        mut probes: Probes,
        started: Instant,
        now: Instant,
    ) -> Unavailable {
        let mut earlier = std::mem::take(&mut self.0);
        for (partition, reading) in silent {
            let known = earlier.remove(partition).filter(|known| known.next == reading.next);
            let reason = match probes.remove(partition) {
                Some(probe) => problem(reading, probe),
                // A look-up that has failed is no evidence that the partition has recovered.
                None => known.as_ref().map(|known| known.reason.clone()),
            };
            let Some(reason) = reason else { continue };

            let since = known.as_ref().map_or(started, |known| known.since);
            let is_confirmed = known.is_some() && now - since >= CONFIRMED_AFTER;
            if is_confirmed && known.is_some_and(|known| !known.is_confirmed) {
                let (topic, partition) = (&reading.topic, partition.index);
                tracing::warn!(%topic, %partition, reason, "kafka cannot serve the partition");
            }
            self.0.insert(*partition, Suspect { next: reading.next, since, reason, is_confirmed });
        }

        let confirmed = self.0.iter().filter(|(_, suspect)| suspect.is_confirmed);
        confirmed.map(|(partition, it)| (*partition, (it.next, it.reason.clone()))).collect()
    }
}

fn problem(reading: &Reading, probe: Result<i64, String>) -> Option<String> {
    match probe {
        Err(reason) => Some(reason),
        Ok(..0) => Some("its leader does not report its end".to_owned()),
        Ok(end) if end > reading.next.signed() => {
            let error =
                reading.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            Some(format!(
                "it has records from offset {} on, but fetches return none{error}",
                reading.next
            ))
        }
        Ok(_) => None,
    }
}

/// Sends one request to each leader, because one that fails would fail a common request.
fn probe(lookup: &Lookup, readings: &Readings) -> Probes {
    let topics: BTreeSet<&TopicName> = readings.values().map(|reading| &reading.topic).collect();
    let leaders: BTreeMap<_, _> =
        topics.into_iter().map(|topic| (topic, leaders(lookup, topic))).collect();

    let (mut probes, mut by_leader) = (Probes::new(), BTreeMap::<i32, Vec<_>>::new());
    for (partition, reading) in readings {
        // The topic checker reports brokers that do not respond, and deleted topics.
        match leaders[&reading.topic].get(&index(*partition)) {
            None => {}
            Some(..0) => drop(probes.insert(*partition, Err("it has no leader".to_owned()))),
            Some(leader) => {
                by_leader.entry(*leader).or_default().push((*partition, &reading.topic))
            }
        }
    }

    for (leader, partitions) in by_leader {
        let failed =
            |error| format!("its leader, broker {leader}, does not report its end: {error}");
        let ends = end_offsets(lookup, &partitions);
        for (partition, topic) in partitions {
            let end = match &ends {
                Ok(ends) => ends.get(&(topic.to_string(), index(partition))).cloned(),
                Err(error) => Some(Err(error.clone())),
            };
            probes.extend(end.map(|end| (partition, end.map_err(failed))));
        }
    }
    probes
}

/// The leader of each partition; negative without one.
fn leaders(lookup: &Lookup, topic: &TopicName) -> BTreeMap<i32, i32> {
    let metadata = lookup.client().get().fetch_metadata(Some(topic.as_str()), TIMEOUT);
    let partitions =
        metadata.iter().flat_map(|metadata| metadata.topics()).flat_map(|topic| topic.partitions());
    partitions.map(|partition| (partition.id(), partition.leader())).collect()
}

fn end_offsets(
    lookup: &Lookup,
    partitions: &[(Partition, &TopicName)],
) -> KafkaResult<BTreeMap<(String, i32), KafkaResult<i64>>> {
    let mut list = TopicPartitionList::with_capacity(partitions.len());
    for (partition, topic) in partitions {
        list.add_partition(topic.as_str(), index(*partition)).set_offset(Offset::End)?;
    }

    let mut ends = BTreeMap::new();
    for found in lookup.client().get().offsets_for_times(list, TIMEOUT)?.elements() {
        let end = found.error().map(|()| found.offset().to_raw().unwrap_or(-1));
        ends.insert((found.topic().to_owned(), found.partition()), end);
    }
    Ok(ends)
}

fn index(partition: Partition) -> i32 {
    i32::try_from(partition.index.get()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use tenure_model::{PartitionIndex, TopicId};

    use super::*;

    /// Whether the partition is unavailable after each round, in which its reader is at an offset and its probe has a result.
    fn verdicts<const N: usize>(rounds: [(u64, Option<Result<i64, ()>>); N]) -> [bool; N] {
        let partition =
            Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
        let (mut suspects, mut now) = (Suspects::default(), Instant::now());
        rounds.map(|(next, end)| {
            now += INTERVAL;
            let (topic, next) = ("orders".parse().unwrap(), NextOffset::new(next).unwrap());
            let reading =
                Reading { topic, next, end: None, high: None, is_fetching: true, error: None };
            let probes = end.map(|end| (partition, end.map_err(|()| String::new())));
            let probes = probes.into_iter().collect();
            !suspects.update(&[(partition, reading)].into(), probes, now, now).is_empty()
        })
    }

    const FAILED: (u64, Option<Result<i64, ()>>) = (5, Some(Err(())));

    #[test]
    fn only_a_lasting_failure_at_one_offset_makes_a_partition_unavailable() {
        let end = |end| Some(Ok(end));
        assert_eq!(verdicts([FAILED, FAILED, FAILED, (5, end(5))]), [false, false, true, false]);
        assert_eq!(verdicts([(5, end(9)); 3]), [false, false, true]);
        assert_eq!(verdicts([(5, end(-1)); 3]), [false, false, true]);
        assert_eq!(verdicts([(5, end(9)), (6, end(9)), (7, end(9))]), [false; 3]);
        assert_eq!(verdicts([(5, end(5)); 3]), [false; 3]);
    }

    #[test]
    fn round_without_a_probe_neither_raises_nor_clears_a_suspicion() {
        assert_eq!(verdicts([(5, None); 3]), [false; 3]);
        assert_eq!(verdicts([FAILED, (5, None), FAILED, (5, None)]), [false, false, true, true]);
    }
}
