//! Where open partitions end and what hinders them, for whoever asks without waiting.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant};

use tenure_model::{NextOffset, Partition, TopicName};
use tenure_sdk::source::Hindrance;

/// An end that neither a fetch nor a probe has confirmed for this long is unknown. It spans three rounds of probes.
const END_AGE_MAX: Duration = Duration::from_secs(12);

/// What the reader of one partition knows.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub(crate) topic: TopicName,
    /// The record to fetch next.
    pub(crate) next: NextOffset,
    /// One past the last record that can be read.
    pub(crate) end: Option<NextOffset>,
    /// The high watermark of the last fetch.
    pub(crate) high: Option<NextOffset>,
    pub(crate) is_fetching: bool,
    /// The last error of a fetch at `next`.
    pub(crate) error: Option<String>,
}

/// Why Kafka cannot serve a partition from an offset on.
pub(crate) type Unavailable = BTreeMap<Partition, (NextOffset, String)>;

/// The evidence for a partition's end. librdkafka repeats the watermark of its last fetch, however old that is.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    /// When a fetch changed the watermark, or a probe succeeded.
    confirmed_at: Instant,
    probed: Option<NextOffset>,
}

#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// Written by the thread that owns the client, about once a second and not by each record.
    readings: RwLock<BTreeMap<Partition, Reading>>,
    /// Written by the prober.
    unavailable: RwLock<Unavailable>,
    /// Locked after `readings`.
    evidence: RwLock<BTreeMap<Partition, Evidence>>,
}

impl Ends {
    /// Takes over what is known of all open partitions.
    pub(crate) fn replace(&self, known: BTreeMap<Partition, Reading>, now: Instant) {
        let mut readings = self.readings.write().unwrap_or_else(PoisonError::into_inner);
        let mut evidence = self.evidence.write().unwrap_or_else(PoisonError::into_inner);

        evidence.retain(|partition, _| known.contains_key(partition));
        for (partition, reading) in &known {
            if reading.high.is_some()
                && reading.high != readings.get(partition).and_then(|old| old.high)
            {
                let fetched = Evidence { confirmed_at: now, probed: None };
                evidence.entry(*partition).or_insert(fetched).confirmed_at = now;
            }
        }
        *readings = known;
    }

    /// Takes the ends that the partitions' leaders have reported.
    pub(crate) fn confirm(
        &self,
        ends: impl Iterator<Item = (Partition, NextOffset)>,
        now: Instant,
    ) {
        let confirmed =
            |(partition, end)| (partition, Evidence { confirmed_at: now, probed: Some(end) });
        self.evidence.write().unwrap_or_else(PoisonError::into_inner).extend(ends.map(confirmed));
    }

    pub(crate) fn set_unavailable(&self, unavailable: Unavailable) {
        *self.unavailable.write().unwrap_or_else(PoisonError::into_inner) = unavailable;
    }

    pub(crate) fn forget(&self, partition: Partition) {
        self.readings.write().unwrap_or_else(PoisonError::into_inner).remove(&partition);
    }

    pub(crate) fn readings(&self) -> BTreeMap<Partition, Reading> {
        self.readings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The newest end from a fetch or a probe; `None` if that is old.
    pub(crate) fn of(&self, partition: Partition, now: Instant) -> Option<NextOffset> {
        let fetched =
            self.readings.read().unwrap_or_else(PoisonError::into_inner).get(&partition)?.end;
        let evidence =
            *self.evidence.read().unwrap_or_else(PoisonError::into_inner).get(&partition)?;
        fetched.max(evidence.probed).filter(|_| now - evidence.confirmed_at < END_AGE_MAX)
    }

    pub(crate) fn hindrance(&self, partition: Partition) -> Option<Hindrance> {
        let readings = self.readings.read().unwrap_or_else(PoisonError::into_inner);
        let reading = readings.get(&partition)?;

        let unavailable = self.unavailable.read().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, reason)) = unavailable.get(&partition).filter(|(at, _)| *at == reading.next)
        {
            return Some(Hindrance::Unavailable { reason: reason.clone() });
        }
        let (from, end) = (reading.end?, reading.high?);
        (from < end).then_some(Hindrance::OpenTransaction { from, end })
    }
}

#[cfg(test)]
mod tests {
    use tenure_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn end_is_the_newest_of_fetches_and_probes_and_unknown_when_both_are_old() {
        let partition =
            Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
        let (ends, start) = (Ends::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let offset = |offset| NextOffset::new(offset).unwrap();
        let end = |seconds| ends.of(partition, at(seconds)).map(NextOffset::get);
        let watch = |watermark, seconds| {
            let (topic, end) = ("orders".parse().unwrap(), Some(offset(watermark)));
            let reading =
                Reading { topic, next: offset(0), end, high: end, is_fetching: false, error: None };
            ends.replace([(partition, reading)].into(), at(seconds));
        };

        watch(10, 0);
        watch(10, 11);
        assert_eq!((end(11), end(12)), (Some(10), None));

        ends.confirm([(partition, offset(30))].into_iter(), at(13));
        watch(20, 14);
        assert_eq!(end(14), Some(30));

        watch(40, 15);
        assert_eq!((end(26), end(27)), (Some(40), None));
    }
}
