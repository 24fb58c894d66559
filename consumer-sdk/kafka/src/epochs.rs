//! Leader epochs of the offsets that were read. An offset and its leader epoch identify a position in one log.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_model::{NextOffset, Partition};

/// Leader epochs remembered per partition. Older offsets have an unknown epoch.
const EPOCHS_MAX: usize = 1024;

/// The history of each partition since it was last opened. It outlives the close, which the final commit may follow.
#[derive(Default)]
pub(crate) struct Histories(Mutex<BTreeMap<Partition, History>>);

impl Histories {
    pub(crate) fn insert(&self, partition: Partition, history: History) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(partition, history);
    }

    pub(crate) fn get(&self, partition: Partition) -> Option<History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&partition).cloned()
    }
}

/// What one reader knows about the log it reads. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Next offsets whose preceding record has the leader epoch, in ascending order.
    spans: VecDeque<(RangeInclusive<i64>, i32)>,
    divergence: Option<NextOffset>,
}

impl History {
    /// Records that the record before offset `next` was written in `epoch`.
    pub(crate) fn record(&self, next: i64, epoch: Option<i32>) {
        let Some(epoch) = epoch else { return };
        let spans = &mut self.lock().spans;
        match spans.back_mut() {
            Some((span, _)) if next <= *span.end() => {}
            Some((span, last)) if *last == epoch => *span = *span.start()..=next,
            Some(_) | None => spans.push_back((next..=next, epoch)),
        }

        if spans.len() > EPOCHS_MAX {
            spans.pop_front();
        }
    }

    /// Returns the leader epoch of the record before `next`. It is unknown in a gap between two epochs.
    pub(crate) fn epoch_before(&self, next: NextOffset) -> Option<i32> {
        let state = self.lock();
        state.spans.iter().rfind(|(span, _)| span.contains(&next.signed())).map(|(_, epoch)| *epoch)
    }

    pub(crate) fn set_divergence(&self, offset: Option<NextOffset>) {
        self.lock().divergence = offset;
    }

    /// Returns the first offset at which the broker's log differs from the one that was read.
    pub(crate) fn divergence(&self) -> Option<NextOffset> {
        self.lock().divergence
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_is_never_guessed() {
        let history = History::default();
        for (next, epoch) in [(2, 0), (4, 0), (6, 3)] {
            history.record(next, Some(epoch));
        }

        let epochs: Vec<_> =
            (1..=7).map(|next| history.epoch_before(NextOffset::new(next).unwrap())).collect();
        assert_eq!(epochs, [None, Some(0), Some(0), Some(0), None, Some(3), None]);
    }
}
