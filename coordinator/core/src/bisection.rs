//! The search for the partition that crashes its owners, among several that the same lost members all owned.
//!
//! Some suspects are *on trial*: they are granted as usual. The others are *withheld*: nobody is granted them.
//!
//! | event                                              | then                                                          |
//! |----------------------------------------------------|---------------------------------------------------------------|
//! | the owners outlive the trial                       | its partitions are cleared; all other suspects go on trial    |
//! | an owner is lost                                   | the next part of the suspects goes on trial                   |
//! | an owner is lost with one suspect, after a success | that one is quarantined; all other suspects go on trial       |
//! | no suspect is left, or nothing happens for long    | the search ends                                               |
//!
//! A part is a half. After both halves have crashed, it is a quarter, and so on.
//! Members that crash whatever they own pass no trial, so no partition is blamed for them.

use std::collections::BTreeSet;
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterTime, Partition};

use crate::state::Group;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bisection {
    pub on_trial: BTreeSet<Partition>,
    pub withheld: BTreeSet<Partition>,
    /// Lost owners since the last trial that cleared or blamed a partition.
    pub crash_count: u32,
    /// Whether members have outlived a trial.
    pub has_passed: bool,
    /// How long a trial's grants must last.
    pub trial_ms: u64,
    /// When the current trial began.
    pub since: ClusterTime,
}

impl Bisection {
    /// The search before the first loss is counted: all suspects are on trial.
    pub(crate) const fn new(
        suspects: BTreeSet<Partition>,
        trial_ms: u64,
        now: ClusterTime,
    ) -> Self {
        Self {
            on_trial: suspects,
            withheld: BTreeSet::new(),
            crash_count: 0,
            has_passed: false,
            trial_ms,
            since: now,
        }
    }

    /// Puts the next part of the suspects on trial, after an owner was lost.
    pub(crate) fn after_crash(&self, group: &Group, now: ClusterTime) -> Self {
        let suspects: BTreeSet<Partition> = self.on_trial.union(&self.withheld).copied().collect();
        let crash_count = self.crash_count.saturating_add(1);
        let size = trial_size(suspects.len(), crash_count);

        let after_trial = self.on_trial.last().map_or(Bound::Unbounded, Bound::Excluded);
        let in_turn = suspects.range((after_trial, Bound::Unbounded)).chain(&suspects);
        let (units, mut on_trial) = (group.units(), BTreeSet::new());
        for partition in in_turn {
            if on_trial.len() >= size {
                break;
            }
            on_trial.extend(units.unit(*partition).iter().filter(|part| suspects.contains(part)));
        }

        let withheld = suspects.difference(&on_trial).copied().collect();
        Self { on_trial, withheld, crash_count, since: now, ..*self }
    }

    /// Drops the partitions on trial, which are cleared or blamed. `None` if no suspect is left.
    pub(crate) fn after_verdict(&self, now: ClusterTime) -> Option<Self> {
        let next =
            Self { has_passed: true, ..Self::new(self.withheld.clone(), self.trial_ms, now) };
        (!next.on_trial.is_empty()).then_some(next)
    }
}

/// The larger half, then the smaller half, then quarters.
fn trial_size(suspect_count: usize, crash_count: u32) -> usize {
    let part_count = 1_usize.checked_shl(crash_count.div_ceil(2)).unwrap_or(usize::MAX);
    let is_first = crash_count % 2 == 1;
    let size =
        if is_first { suspect_count.div_ceil(part_count) } else { suspect_count / part_count };
    size.max(1)
}

impl Group {
    /// Whether `partition` waits while other suspects are on trial. A fence reaches it all the same.
    #[must_use]
    pub fn is_withheld(&self, partition: Partition) -> bool {
        self.bisection.as_ref().is_some_and(|bisection| bisection.withheld.contains(&partition))
            && !self.is_fenced()
    }
}
