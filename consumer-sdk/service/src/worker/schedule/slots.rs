//! Divides the steps or the calls that a handler may run at once among the partitions of the process.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// With fewer slots, a reserve would take a third or more from a partition with a backlog.
const RESERVE_FROM: usize = 4;

pub(crate) struct Slots {
    pub(crate) count: usize,
    /// The most that one of several partitions may hold.
    partition_max: usize,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    partitions: BTreeMap<u64, Partition>,
    last_number: u64,
}

struct Partition {
    held: usize,
    /// The number of its request, while it has a record that is ready.
    request: Option<u64>,
    turn: Arc<Notify>,
}

/// One partition's use of the slots, until it is dropped.
pub(super) struct Share<'a> {
    slots: &'a Slots,
    number: u64,
}

/// The right to one step or call, until it is dropped.
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    number: u64,
}

impl Slots {
    pub(crate) fn of_calls(count: usize) -> Self {
        Self { count, partition_max: count, table: Mutex::default() }
    }

    /// Steps have no deadline, so a partition whose steps hang leaves a quarter to the others.
    pub(crate) fn of_steps(count: usize) -> Self {
        Self { partition_max: count - count / 4, ..Self::of_calls(count) }
    }

    /// Adds a partition, which is notified through `turn` when its request can succeed.
    pub(super) fn share(&self, turn: &Arc<Notify>) -> Share<'_> {
        let mut table = self.table.lock();
        table.last_number += 1;

        let number = table.last_number;
        table
            .partitions
            .insert(number, Partition { held: 0, request: None, turn: Arc::clone(turn) });
        Share { slots: self, number }
    }

    /// Applies a change for the partition `number`, and wakes the one whose turn it is afterwards.
    fn change<R>(&self, number: u64, change: impl FnOnce(&mut Table) -> R) -> R {
        let mut table = self.table.lock();
        let result = change(&mut table);

        // A partition asks again after each of its own changes.
        if let Some(next) = table.next(self).filter(|next| *next != number) {
            table.partitions[&next].turn.notify_one();
        }
        result
    }
}

impl Table {
    /// The partition that gets the next of `slots`: one that holds the fewest, and then the one that asked first.
    fn next(&self, slots: &Slots) -> Option<u64> {
        let free = slots.count.checked_sub(self.partitions.values().map(|each| each.held).sum())?;
        let asking = self
            .partitions
            .iter()
            .filter_map(|(number, each)| Some((each.held, each.request?, *number)));
        let (held, _, number) = asking.min().filter(|_| free > 0)?;

        // A partition whose calls all hang leaves the last slot to those that are idle now.
        let is_last = free == 1 && slots.count >= RESERVE_FROM;
        let is_reserved =
            is_last && held > 0 && self.partitions.values().any(|each| each.held == 0);
        let has_its_part = held >= slots.partition_max && self.partitions.len() > 1;
        (!is_reserved && !has_its_part).then_some(number)
    }
}

impl<'a> Share<'a> {
    /// Takes a slot, or else leaves a request for one.
    pub(super) fn take(&self) -> Option<Slot<'a>> {
        let Self { slots, number } = *self;
        slots.change(number, |table| {
            table.last_number += 1;
            table.partitions.get_mut(&number)?.request.get_or_insert(table.last_number);
            table.next(slots).filter(|next| *next == number)?;

            let partition = table.partitions.get_mut(&number)?;
            partition.held += 1;
            partition.request = None;
            Some(Slot { slots, number })
        })
    }

    /// Withdraws that request.
    pub(super) fn withdraw(&self) {
        self.slots.change(self.number, |table| {
            table.partitions.entry(self.number).and_modify(|partition| partition.request = None);
        });
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.slots.change(self.number, |table| table.partitions.remove(&self.number));
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.slots.change(self.number, |table| {
            table.partitions.entry(self.number).and_modify(|partition| partition.held -= 1);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn take_all<'a>(share: &Share<'a>) -> Vec<Slot<'a>> {
        std::iter::from_fn(|| share.take()).collect()
    }

    #[test]
    fn busy_partition_leaves_one_slot_to_an_idle_one() {
        let slots = Slots::of_calls(4);
        let busy = slots.share(&Arc::default());
        assert_eq!(take_all(&busy).len(), 4);

        let idle = slots.share(&Arc::default());
        let held = [&busy, &idle].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [3, 1]);
    }

    #[test]
    fn busy_partition_gets_all_of_a_few_slots() {
        let slots = Slots::of_calls(2);
        let [busy, _idle] = [(); 2].map(|()| slots.share(&Arc::default()));
        assert_eq!(take_all(&busy).len(), 2);
    }

    #[test]
    fn steps_of_one_partition_leave_a_quarter_to_the_others() {
        let slots = Slots::of_steps(8);
        let shares = [(); 2].map(|()| slots.share(&Arc::default()));
        assert_eq!(shares.each_ref().map(take_all).each_ref().map(Vec::len), [6, 2]);
    }

    #[test]
    fn free_slot_goes_to_the_partition_with_the_fewest() {
        let slots = Slots::of_calls(4);
        let turn = Arc::default();
        let first = slots.share(&Arc::default());
        let mut held = take_all(&first);
        let second = slots.share(&turn);
        assert!(second.take().is_none());

        held.pop();
        assert!(first.take().is_none());
        assert!(turn.notified().now_or_never().is_some());
        assert!(second.take().is_some());
    }
}
