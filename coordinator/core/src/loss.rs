//! Members whose leases expired. A loss counts as a crash until the process joins again and so proves that it lived.
//!
//! | Loss      | Event                                      | Then                                                  |
//! |-----------|--------------------------------------------|-------------------------------------------------------|
//! | counts    | a join names it and has its secret         | withdrawn; a quarantine or search that needed it ends |
//! | withdrawn | the successor is lost soon after that join | the successor's loss includes its partitions          |
//!
//! The second row covers a process that stalls, loses its lease, rejoins and only then dies. A withdrawal revives no grant,
//! and leaves the marks of [`crate::continuity`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenure_model::{MemberId, Partition, SecretHash};

use crate::event::FreeCause;
use crate::history::PastGrant;
use crate::state::{Group, PartitionState};

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub secret: SecretHash,
    /// A membership that the same process lost shortly before.
    pub predecessor: Option<MemberId>,
    /// The membership that withdrew the loss.
    pub successor: Option<MemberId>,
    /// The partitions whose quarantine it started.
    pub quarantined: Vec<Partition>,
    /// Whether it started or advanced a [`crate::bisection`].
    pub has_moved_search: bool,
}

/// A process that is taken to have ended, by the names under which it may have owned a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended<'a> {
    pub(crate) member: &'a MemberId,
    pub(crate) predecessor: Option<&'a MemberId>,
}

impl Ended<'_> {
    /// Its last grant among those that have expired in a row.
    ///
    /// An owner that handed the partition on before it processed a record does not interrupt the row.
    pub(crate) fn grant_of<'s>(&self, state: &'s PartitionState) -> Option<&'s PastGrant> {
        let is_own = |name| name == self.member || Some(name) == self.predecessor;
        let has_expired = |grant: &&PastGrant| grant.cause == FreeCause::Expired;
        let is_empty_handoff = |grant: &PastGrant| {
            grant.cause.is_orderly() && grant.is_empty() && !state.has_finished_under(grant.epoch)
        };

        let row = state.recent_grants().take_while(|it| has_expired(it) || is_empty_handoff(it));
        row.filter(has_expired).find(|grant| is_own(&grant.member))
    }
}

impl Group {
    /// Whether the process of a lost member has joined again.
    #[must_use]
    pub fn has_survived(&self, member: &MemberId) -> bool {
        self.losses.get(member).is_some_and(|loss| loss.successor.is_some())
    }

    /// The last `count` grants that have ended, the newest first, if each of them was lost with another member.
    ///
    /// Grants of processes that survived are skipped.
    #[must_use]
    pub fn lost_owners<'s>(
        &self,
        state: &'s PartitionState,
        count: usize,
    ) -> Option<Vec<&'s PastGrant>> {
        let expired = state.recent_grants().take_while(|grant| grant.cause == FreeCause::Expired);
        let lost = expired.filter(|grant| !self.has_survived(&grant.member));
        let lost: Vec<&PastGrant> = lost.take(count).collect();
        let members: BTreeSet<&MemberId> = lost.iter().map(|grant| &grant.member).collect();
        (members.len() == count).then_some(lost)
    }

    /// The processes that left or are still lost, the last one first.
    pub(crate) fn ended_processes(&self) -> impl Iterator<Item = Ended<'_>> {
        let members = self.tombstones.iter().rev().filter(|member| !self.has_survived(member));
        members.map(|member| {
            let predecessor = self.losses.get(member).and_then(|loss| loss.predecessor.as_ref());
            Ended { member, predecessor }
        })
    }

    /// The lost membership that `member` withdrew.
    pub(crate) fn predecessor_of(&self, member: &MemberId) -> Option<&MemberId> {
        let mut losses = self.losses.iter();
        losses.find(|(_, loss)| loss.successor.as_ref() == Some(member)).map(|(name, _)| name)
    }
}

impl PartitionState {
    /// The grants that have ended, the newest first, as far back as none is missing.
    fn recent_grants(&self) -> impl Iterator<Item = &PastGrant> {
        let past = self.past.iter().flat_map(|past| past.grants.iter().rev());
        past.take_while(|grant| !grant.precedes_gap)
    }
}
