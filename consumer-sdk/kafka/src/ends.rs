//! Where open partitions end and what hinders them, for whoever asks without waiting.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use tenure_model::{NextOffset, Partition, TopicName};
use tenure_sdk::source::Hindrance;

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

#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// Written by the thread that owns the client, about once a second and not by each record.
    readings: RwLock<BTreeMap<Partition, Reading>>,
    /// Written by the prober.
    unavailable: RwLock<Unavailable>,
}

impl Ends {
    /// Takes over what is known of all open partitions.
    pub(crate) fn replace(&self, known: BTreeMap<Partition, Reading>) {
        *self.readings.write().unwrap_or_else(PoisonError::into_inner) = known;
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

    pub(crate) fn of(&self, partition: Partition) -> Option<NextOffset> {
        self.readings.read().unwrap_or_else(PoisonError::into_inner).get(&partition)?.end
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
