//! What was: the past grants of each partition, and the newest changes of the whole cluster.
//!
//! Both are bounded, both are part of the state, so every replica remembers and forgets the same. Nothing decides by
//! them but the pause of a partition that ends its owners (`decide/quarantine.rs`), and [`crate::home_offset`].

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tenure_model::limits::{CHANGE_HISTORY_MAX, GRANT_HISTORY_MAX, GROUP_GRANT_HISTORY_MAX};
use tenure_model::{Epoch, GroupId, Index, MemberId, Partition, RequestId, Timestamp, TopicName};

use crate::event::{Event, FreeCause, OperatorAction};
use crate::finished::Finished;
use crate::opinion::Finding;
use crate::records::{LabelSetId, Records};
use crate::state::{Ownership, PartitionState, State};

/// When something happened, on both scales of a watcher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// Index of the entry.
    pub revision: Index,
    /// When that entry was proposed. Runs backwards only after a Raft leader with a wrong clock.
    pub time: Timestamp,
}

/// A point to look back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Past {
    /// After this entry.
    Revision(Index),
    /// After the last entry proposed at or before this time.
    Time(Timestamp),
}

/// A grant that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastGrant {
    pub epoch: Epoch,
    pub member: MemberId,
    pub granted: Moment,
    pub ended: Moment,
    pub cause: FreeCause,
    /// What the member has handled.
    pub records: Records,
    /// The member's labels.
    pub label_set: LabelSetId,
    /// Grants without records were dropped between this one and the next.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub precedes_gap: bool,
}

/// The grants of one partition that have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastGrants {
    /// Newest at the back; at most `GRANT_HISTORY_MAX`, fewer in large groups.
    pub grants: VecDeque<PastGrant>,
    /// End of the newest grant that is forgotten. What was before is not known.
    pub forgotten: Moment,
    /// Of the grants that finished records beyond their offset. From feature level 8.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub finished: BTreeMap<Epoch, Finished>,
}

/// A grant, ended or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub epoch: Epoch,
    pub member: MemberId,
    pub granted: Moment,
    /// When and why it ended.
    pub end: Option<(Moment, FreeCause)>,
    pub records: Records,
    /// Of a grant that has ended; the labels of an owner are with its membership.
    pub label_set: Option<LabelSetId>,
}

/// The past asked for is before what is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forgotten {
    /// What was before this moment is forgotten; what was at this revision is not.
    pub before: Moment,
}

/// The newest changes, whole revisions only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// Newest at the back; at most `CHANGE_HISTORY_MAX`.
    pub newest: VecDeque<Change>,
    /// Changes up to this revision are forgotten; of later ones, none is missing.
    pub compacted: Index,
}

/// One change that watchers are told. Named by its revision and its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub at: Moment,
    /// From 0 within the revision.
    pub position: u32,
    /// Nothing for what concerns the whole cluster.
    pub group: Option<GroupId>,
    /// Of a named resource, which may be forgotten before its changes are.
    pub topic: Option<TopicName>,
    pub kind: ChangeKind,
}

/// What changed. Watchers are told it, and the history keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    Granted { partition: Partition, member: MemberId, epoch: Epoch },
    Acquired { partition: Partition, member: MemberId, epoch: Epoch },
    Revoked { partition: Partition, member: MemberId, epoch: Epoch },
    Released { partition: Partition, member: MemberId, epoch: Epoch, cause: FreeCause },
    MemberJoined { member: MemberId },
    MemberLeft { member: MemberId },
    MemberExpired { member: MemberId },
    MemberDrained { member: MemberId, draining: bool },
    GroupRemoved,
    Operated { request: RequestId, action: OperatorAction },
    Judged { member: MemberId, finding: Box<Finding> },
}

/// A finding in the history of its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastFinding {
    pub at: Moment,
    pub member: MemberId,
    pub finding: Finding,
}

impl State {
    /// Past grants that each partition of the group may keep now. Falls as the group grows; a partition drops what
    /// is over at its next release.
    pub(crate) fn past_grants_max(&self, group: &GroupId) -> usize {
        let partitions = self.groups.get(group).map_or(0, |group| group.partitions.len());
        past_grants_max(partitions)
    }

    /// Remembers for watchers what `event` is about to change.
    pub(crate) fn record_change(&mut self, event: &Event) {
        // The same event also notes that a home was initialised, by an owner that acquired before.
        if let Event::PartitionAcquired { group, partition, .. } = event
            && !self.partition(group, *partition).is_ok_and(PartitionState::is_acquiring)
        {
            return;
        }
        let Some(kind) = event.as_change() else { return };
        let (at, group) = (self.moment(), event.group().cloned());
        let topic = group
            .as_ref()
            .zip(kind.grant())
            .and_then(|(group, (partition, _))| self.resource_name(group, partition).cloned());
        self.changes.record(at, group, topic, kind);
    }

    /// Grants of a named resource, oldest first: also those of before it was forgotten, as far as the newest changes tell
    /// of them.
    #[must_use]
    pub fn resource_grants(&self, group: &GroupId, partition: Partition) -> Vec<Grant> {
        let known = self.partition(group, partition).into_iter().flat_map(PartitionState::grants);
        let mut grants: BTreeMap<Epoch, Grant> = known.map(|grant| (grant.epoch, grant)).collect();
        let of_group =
            self.changes.newest.iter().filter(|change| change.group.as_ref() == Some(group));
        for change in of_group {
            match &change.kind {
                ChangeKind::Granted { partition: of, member, epoch } if *of == partition => {
                    grants.entry(*epoch).or_insert_with(|| Grant {
                        epoch: *epoch,
                        member: member.clone(),
                        granted: change.at,
                        end: None,
                        records: Records::default(),
                        label_set: None,
                    });
                }
                ChangeKind::Released { partition: of, epoch, cause, .. } if *of == partition => {
                    if let Some(grant) = grants.get_mut(epoch) {
                        grant.end = Some((change.at, *cause));
                    }
                }
                ChangeKind::Granted { .. }
                | ChangeKind::Acquired { .. }
                | ChangeKind::Revoked { .. }
                | ChangeKind::Released { .. }
                | ChangeKind::MemberJoined { .. }
                | ChangeKind::MemberLeft { .. }
                | ChangeKind::MemberExpired { .. }
                | ChangeKind::MemberDrained { .. }
                | ChangeKind::GroupRemoved
                | ChangeKind::Judged { .. }
                | ChangeKind::Operated { .. } => {}
            }
        }
        grants.into_values().collect()
    }

    /// Where the entry that is applied now stands.
    pub(crate) const fn moment(&self) -> Moment {
        Moment { revision: self.applied, time: self.now }
    }
}

pub(crate) fn past_grants_max(partition_count: usize) -> usize {
    (GROUP_GRANT_HISTORY_MAX / partition_count.max(1)).clamp(1, GRANT_HISTORY_MAX)
}

impl PartitionState {
    /// Moves the grant that ends now to the past.
    pub(crate) fn end_grant(
        &mut self,
        (ended, cause): (Moment, FreeCause),
        label_set: LabelSetId,
        past_max: usize,
    ) {
        let Some(grant) = self.last_grant() else { return };
        let records = self.take_records();
        let past = self.past.get_or_insert_default();
        while past.grants.len() >= past_max
            && let Some(oldest) = past.grants.pop_front()
        {
            let next = past.grants.front().map_or(grant.granted, |next| next.granted);
            past.forgotten = if oldest.precedes_gap { next } else { oldest.ended };
        }
        if past.grants.len() == past.grants.capacity() {
            // Doubling would cost more than the grants themselves where there are few of them.
            past.grants.reserve_exact(if past.grants.is_empty() { 1 } else { 4 });
        }
        let Grant { epoch, member, granted, .. } = grant;
        past.grants.push_back(PastGrant {
            epoch,
            member,
            granted,
            ended,
            cause,
            records,
            label_set,
            precedes_gap: false,
        });
    }

    /// Makes room in a full history at the expense of the oldest grant that processed no records.
    pub(crate) fn drop_empty_grant(&mut self, past_max: usize) {
        let Some(PastGrants { grants, finished, .. }) = self.past.as_deref_mut() else { return };
        let is_empty = |grant: &PastGrant| grant.is_empty() && !finished.contains_key(&grant.epoch);
        if grants.len() < past_max || grants.iter().all(is_empty) {
            return;
        }

        // The first grant has no predecessor to mark the gap, and quarantine counts the expired ones at the end.
        let expired = grants.iter().rev().take_while(|grant| grant.cause == FreeCause::Expired);
        let mut candidates = 1..grants.len() - expired.count().min(past_max / 2);
        if let Some(index) = candidates.find(|index| is_empty(&grants[*index])) {
            grants.remove(index);
            grants[index - 1].precedes_gap = true;
        }
    }

    /// The grants, oldest first; the last one may go on.
    pub fn grants(&self) -> impl Iterator<Item = Grant> {
        let past = self.past.iter().flat_map(|past| &past.grants).map(PastGrant::to_grant);
        past.chain(self.last_grant())
    }

    /// What was before this moment is forgotten.
    #[must_use]
    pub fn forgotten(&self) -> Moment {
        self.past.as_ref().map_or_else(Moment::default, |past| past.forgotten)
    }

    /// The grant that covers a point in the past; nothing where nobody owned the partition.
    ///
    /// # Errors
    ///
    /// [`Forgotten`] before what is remembered.
    pub fn grant_at(&self, past: Past) -> Result<Option<Grant>, Forgotten> {
        let before = self.forgotten();
        let found = self.grants().filter(|grant| past.reaches(grant.granted)).last();
        match found {
            Some(Grant { epoch, end: Some((ended, _)), .. }) if past.reaches(ended) => {
                match self.gap_after(epoch) {
                    Some(before) if !past.reaches(before) => Err(Forgotten { before }),
                    Some(_) | None => Ok(None),
                }
            }
            None if !past.reaches(before) => Err(Forgotten { before }),
            found => Ok(found),
        }
    }

    /// The end of the gap in the history after a grant, if there is one.
    fn gap_after(&self, epoch: Epoch) -> Option<Moment> {
        let grant = self.past.as_ref()?.grants.iter().find(|grant| grant.epoch == epoch)?;
        let next = self.grants().find(|next| next.epoch > epoch)?;
        grant.precedes_gap.then_some(next.granted)
    }

    fn last_grant(&self) -> Option<Grant> {
        match &self.ownership {
            Ownership::Free => None,
            Ownership::Held { member, .. } | Ownership::Revoking { member } => Some(Grant {
                epoch: self.epoch?,
                member: member.clone(),
                granted: self.granted,
                end: None,
                records: self.records,
                label_set: None,
            }),
        }
    }
}

impl PastGrant {
    /// Whether its owner is known not to have moved the offset.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.first == self.records.next
    }

    fn to_grant(&self) -> Grant {
        Grant {
            epoch: self.epoch,
            member: self.member.clone(),
            granted: self.granted,
            end: Some((self.ended, self.cause)),
            records: self.records,
            label_set: Some(self.label_set),
        }
    }
}

impl Grant {
    /// Whether it had begun and had not ended by then.
    #[must_use]
    pub fn covers(&self, past: Past) -> bool {
        past.reaches(self.granted) && !self.end.is_some_and(|(ended, _)| past.reaches(ended))
    }
}

impl Past {
    /// Whether what happened at `moment` had happened by then.
    #[must_use]
    pub fn reaches(self, moment: Moment) -> bool {
        match self {
            Self::Revision(revision) => moment.revision <= revision,
            Self::Time(time) => moment.time <= time,
        }
    }
}

impl ChangeKind {
    /// The partition and the epoch of the grant that it is about.
    #[must_use]
    pub const fn grant(&self) -> Option<(Partition, Epoch)> {
        match self {
            Self::Granted { partition, epoch, .. }
            | Self::Acquired { partition, epoch, .. }
            | Self::Revoked { partition, epoch, .. }
            | Self::Released { partition, epoch, .. } => Some((*partition, *epoch)),
            Self::MemberJoined { .. }
            | Self::MemberLeft { .. }
            | Self::MemberExpired { .. }
            | Self::MemberDrained { .. }
            | Self::GroupRemoved
            | Self::Judged { .. }
            | Self::Operated { .. } => None,
        }
    }
}

impl Changes {
    /// The changes of `from` and later revisions, in order.
    ///
    /// # Errors
    ///
    /// [`Forgotten`] when some of them may be missing.
    pub fn since(&self, from: Index) -> Result<impl Iterator<Item = &Change>, Forgotten> {
        if from <= self.compacted {
            let before = Moment { revision: self.compacted, time: Timestamp::default() };
            return Err(Forgotten { before });
        }
        let start = self.newest.partition_point(|change| change.at.revision < from);
        Ok(self.newest.range(start..))
    }

    /// Remembers a change. Forgets whole revisions, so that none is ever told in part.
    pub(crate) fn record(
        &mut self,
        at: Moment,
        group: Option<GroupId>,
        topic: Option<TopicName>,
        kind: ChangeKind,
    ) {
        // The rest of a revision that has more changes than are remembered.
        if at.revision <= self.compacted {
            return;
        }
        let position = match self.newest.back() {
            Some(last) if last.at.revision == at.revision => last.position + 1,
            Some(_) | None => 0,
        };
        self.newest.push_back(Change { at, position, group, topic, kind });
        if self.newest.len() > CHANGE_HISTORY_MAX
            && let Some(oldest) = self.newest.front()
        {
            self.compacted = oldest.at.revision;
            while self.newest.front().is_some_and(|oldest| oldest.at.revision <= self.compacted) {
                self.newest.pop_front();
            }
        }
    }

    pub(crate) fn check(&self, applied: Index) -> Result<(), String> {
        if self.newest.len() > CHANGE_HISTORY_MAX {
            return Err("too many changes".to_owned());
        }
        let mut last = (self.compacted, 0);
        for change in &self.newest {
            let (revision, position) = (change.at.revision, change.position);
            let follows = if revision == last.0 {
                revision > self.compacted && position == last.1 + 1
            } else {
                revision > last.0 && position == 0
            };
            if !follows || revision > applied {
                return Err(format!("change {position} of {revision} is out of order"));
            }
            last = (revision, position);
        }
        Ok(())
    }
}
