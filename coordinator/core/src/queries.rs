//! What the raft leader's driver and the gRPC layer ask. Level-triggered: the answer follows from the state alone, so
//! a new raft leader asks and knows what to do.

use tenure_model::limits::{EPOCH_FLOOR_STEP_MAX, EPOCH_SEEN_AHEAD_MAX};
use tenure_model::{Epoch, GroupEpoch, GroupId, Index, MemberId, NextOffset, Partition, TopicName};

use crate::command::MemberRef;
use crate::rejection::Rejection;
use crate::state::{Committed, Group, Member, PartitionState, State};

/// Everything that one member owns now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Index of the last entry that changed it; a member ignores any below the highest it has seen.
    pub version: Index,
    /// Sorted by partition.
    pub partitions: Vec<Assigned>,
    /// What it is to prepare for; sorted by partition.
    pub preparing: Vec<Preparing>,
}

/// A partition that a member is to get, as it may know of it before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preparing {
    pub partition: Partition,
    pub topic: TopicName,
    /// Who owns it now.
    pub owner: Option<MemberId>,
    pub home_initialised: bool,
    /// The offset that is committed now; the resume point will be there or further on.
    pub committed: Option<NextOffset>,
}

/// One grant, as its owner needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    pub partition: Partition,
    pub topic: TopicName,
    pub epoch: Epoch,
    /// The owner is to stop and release.
    pub revoking: bool,
    pub home_initialised: bool,
    /// The partition appeared after the group knew its topic: without an offset it starts at its earliest record.
    pub starts_at_earliest: bool,
    /// Index of the entry that last changed the ownership; names the handoff in both sides' logs.
    pub handoff: Index,
}

impl State {
    /// The group named `id`.
    ///
    /// # Errors
    ///
    /// [`Rejection::UnknownGroup`].
    pub fn group(&self, id: &GroupId) -> Result<&Group, Rejection> {
        let group = self.groups.get(id).map(AsRef::as_ref);
        group.ok_or_else(|| Rejection::UnknownGroup { group: id.clone() })
    }

    /// The live member `member` of `group`, with its group.
    ///
    /// # Errors
    ///
    /// [`Rejection::UnknownGroup`], [`Rejection::MemberGone`] for one that left, expired or is absent, else
    /// [`Rejection::UnknownMember`].
    pub fn member(&self, id: &GroupId, member: &MemberId) -> Result<(&Group, &Member), Rejection> {
        let group = self.group(id)?;
        let found = group.members.get(member);
        if let Some(found) = found.filter(|found| found.absence.is_none()) {
            return Ok((group, found));
        }
        Err(if found.is_some() || group.tombstones.contains(member) {
            Rejection::MemberGone { group: id.clone(), member: member.clone() }
        } else {
            Rejection::UnknownMember { group: id.clone(), member: member.clone() }
        })
    }

    /// Name of a partition's topic; empty once the group does not know it any more.
    #[must_use]
    pub fn topic_name(&self, group: &GroupId, partition: Partition) -> &str {
        let topic = self.groups.get(group).and_then(|group| group.topics.get(&partition.topic_id));
        topic.map_or("", |topic| topic.name.as_str())
    }

    /// Groups whose target is older than their group epoch, with that group epoch.
    pub fn groups_to_plan(&self) -> impl Iterator<Item = (&GroupId, GroupEpoch)> {
        self.groups
            .iter()
            .filter(|(_, group)| group.target_epoch < group.epoch)
            .map(|(id, group)| (id, group.epoch))
    }

    /// Live members.
    pub fn members(&self) -> impl Iterator<Item = (MemberRef, &Member)> {
        self.groups.iter().flat_map(|(id, group)| {
            let here = group.members.iter().filter(|(_, member)| member.absence.is_none());
            here.map(|(name, member)| {
                let named = MemberRef {
                    group: id.clone(),
                    member: name.clone(),
                    member_epoch: member.epoch,
                };
                (named, member)
            })
        })
    }

    /// What `member` owns now.
    ///
    /// # Errors
    ///
    /// As [`State::member`].
    pub fn assignment(&self, id: &GroupId, member: &MemberId) -> Result<Assignment, Rejection> {
        let (group, record) = self.member(id, member)?;
        let partitions = record
            .owned
            .iter()
            .filter_map(|partition| {
                let state = group.partitions.get(partition)?;
                let topic = group.topics.get(&partition.topic_id)?;
                Some(Assigned {
                    partition: *partition,
                    topic: topic.name.clone(),
                    epoch: state.epoch?,
                    revoking: state.ownership.is_revoking(),
                    home_initialised: state.home_initialised,
                    starts_at_earliest: group.starts_at_earliest(*partition),
                    handoff: state.changed_at,
                })
            })
            .collect();
        let preparing = group.derived.preparing.get(member).into_iter().flatten();
        let preparing = preparing
            .filter_map(|partition| {
                let state = group.partitions.get(partition)?;
                Some(Preparing {
                    partition: *partition,
                    topic: group.topics.get(&partition.topic_id)?.name.clone(),
                    owner: state.ownership.owner().cloned(),
                    home_initialised: state.home_initialised,
                    committed: state.committed.as_ref().map(|committed| committed.next_offset),
                })
            })
            .collect();
        Ok(Assignment { version: record.assignment_version, partitions, preparing })
    }

    /// The offset committed for `partition`; nothing when there is none yet.
    ///
    /// # Errors
    ///
    /// [`Rejection::UnknownGroup`] and [`Rejection::UnknownPartition`]: neither is "no offset".
    pub fn committed(
        &self,
        id: &GroupId,
        partition: Partition,
    ) -> Result<Option<&Committed>, Rejection> {
        self.partition(id, partition).map(|state| state.committed.as_ref())
    }

    /// The highest epoch that a resource named and that this cluster has not given, with where that was: the cluster has
    /// lost history.
    #[must_use]
    pub fn epoch_regression(&self) -> Option<(&GroupId, Partition, Epoch)> {
        let failed = self.groups.iter().flat_map(|(id, group)| {
            let waiting = group.deadlines.iter().filter_map(|(deadline, _)| deadline.partition());
            waiting.filter_map(move |partition| {
                Some((id, partition, group.partitions.get(&partition)?))
            })
        });
        let seen = failed.filter_map(|(id, partition, state)| {
            Some((id, partition, self.epoch_not_given(state)?))
        });
        seen.max_by_key(|(_, _, epoch)| *epoch)
    }

    /// Refuses a floor that gives up more epochs than can have been given: a few calls would use all of them up.
    ///
    /// # Errors
    ///
    /// [`Rejection::Invalid`] with the highest floor that is taken.
    pub fn check_floor(&self, floor: Epoch) -> Result<(), Rejection> {
        let by_clock = Epoch::first_at(self.now).get();
        let seen = self.epoch_regression().map_or(0, |(_, _, seen)| seen.get());
        let seen = seen.min(by_clock.saturating_add(EPOCH_SEEN_AHEAD_MAX));
        let known = self.epoch_counter.max(by_clock).max(seen);
        let highest = known.saturating_add(EPOCH_FLOOR_STEP_MAX);
        if floor.get() <= highest {
            return Ok(());
        }
        Err(Rejection::Invalid {
            what: format!(
                "floor is {floor}, and epochs up to {known} can have been given by now or were reported by a sink: \
                 give at most {highest}"
            ),
        })
    }

    /// The epoch that a resource of this partition named, if this cluster has not given it yet.
    #[must_use]
    pub fn epoch_not_given(&self, state: &PartitionState) -> Option<Epoch> {
        let seen = state.failed_acquires.as_ref()?.last.seen_epoch?;
        (seen.get() > self.epoch_counter).then_some(seen)
    }
}
