//! Release, acquire, and grants that their owners do not report.

use std::collections::BTreeSet;

use tenure_model::limits::{ERROR_TEXT_BYTES_MAX, REQUEST_PARTITIONS_MAX};
use tenure_model::{Epoch, GroupId, Home, MemberId, Partition};

use super::opinions::object;
use super::{Decided, Draft, Verdict, check_limit};
use crate::command::{
    AcknowledgeAcquired, Failure, GrantRef, OffsetCommit, Release, ReleasePartitions, ReleaseReason,
};
use crate::event::{Event, FreeCause};
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::{Group, Ownership, PartitionState, State};

impl State {
    /// Whether `member` holds `partition` now, revoking or not, at exactly `epoch`. This is the *verify* of an acquire.
    ///
    /// The epoch is compared, not only the owner: with A → B → A the first sleeper would pass. Group epoch and member
    /// epoch are deliberately not compared; that check fences honest members.
    ///
    /// # Errors
    ///
    /// [`Rejection::Fenced`] when a newer epoch exists, [`Rejection::NotOwned`] when it does not hold that grant,
    /// [`Rejection::UnknownGroup`] and [`Rejection::UnknownPartition`].
    pub fn check_owner(
        &self,
        group: &GroupId,
        member: &MemberId,
        partition: Partition,
        epoch: Epoch,
    ) -> Result<&PartitionState, Rejection> {
        check_owner(group, self.group(group)?, member, partition, epoch)
    }

    pub(super) fn release_partitions(&self, command: &ReleasePartitions) -> Decided {
        let mut draft = Draft::default();
        let (verdicts, _) =
            self.release(&command.group, &command.member, &command.partitions, &mut draft)?;
        let stops =
            command.partitions.iter().zip(&verdicts).any(|(release, verdict)| {
                verdict.is_ok() && release.reason == ReleaseReason::Shutdown
            });
        if stops && self.member(&command.group, &command.member).is_ok_and(|(_, m)| !m.draining) {
            draft.push(Event::MemberDrained {
                group: command.group.clone(),
                member: command.member.clone(),
                draining: true,
            });
            draft.replan(&command.group);
        }
        Ok((Reply::Verdicts(verdicts), draft.finish(self)))
    }

    /// Releases what `member` lists and holds; also says which partitions those were.
    pub(super) fn release(
        &self,
        id: &GroupId,
        member: &MemberId,
        releases: &[Release],
        draft: &mut Draft,
    ) -> Result<(Vec<Verdict>, BTreeSet<Partition>), Rejection> {
        let group = self.group(id)?;
        check_limit("partitions in one request", releases.len(), REQUEST_PARTITIONS_MAX)?;
        let mut released = BTreeSet::new();
        let verdicts = releases
            .iter()
            .map(|release| {
                let Release { partition, epoch, .. } = *release;
                let state = check_owner(id, group, member, partition, epoch)?;
                check_limit(
                    "bytes in the error",
                    release.failure.error.len(),
                    ERROR_TEXT_BYTES_MAX,
                )?;
                if !released.insert(partition) {
                    return Err(Rejection::NotOwned { partition, member: member.clone() });
                }
                if let Some(commit) = final_offset(group, state, release) {
                    draft.push(Event::OffsetCommitted {
                        group: id.clone(),
                        member: member.clone(),
                        commit,
                        rewind: None,
                    });
                }
                let grant = GrantRef { group: id.clone(), partition, epoch };
                let cause = FreeCause::Released(reason_that_counts(group, state, release.reason));
                let objection = release.objection.as_ref();
                let is_excused = objection
                    .is_some_and(|made| object((id, group), member, partition, made, draft));
                let failure = (counts_as_failed(release.reason, &state.ownership) && !is_excused)
                    .then(|| self.failure_of(id, release));
                self.record_release(&grant, release, draft);
                free(&grant, member, cause, failure, draft);
                if let Some(offset) = release.home_offset.filter(|_| self.keeps_home_offsets(id)) {
                    draft.push(Event::HomeOffsetStored { group: id.clone(), partition, offset });
                }
                if let Some(finished) =
                    release.finished.filter(|new| state.is_extended_by(epoch, *new))
                {
                    let group = id.clone();
                    draft.push(Event::FinishedRecordsStored { group, partition, epoch, finished });
                }
                Ok(())
            })
            .collect();
        Ok((verdicts, released))
    }

    pub(super) fn acknowledge_acquired(&self, command: &AcknowledgeAcquired) -> Decided {
        let AcknowledgeAcquired { group, member, partition, epoch, home_initialised, resume } =
            command;
        let state = self.check_owner(group, member, *partition, *epoch)?;
        if state.only_registers() {
            let what = format!("{partition} is paused: register the epoch and release it");
            return Err(Rejection::Invalid { what });
        }
        let acquires = match &state.ownership {
            Ownership::Held { acquired, .. } => !acquired,
            Ownership::Revoking { .. } | Ownership::Free => false,
        };
        let mut draft = Draft::default();
        let begins = resume.is_some() && state.records.first.is_none();
        if acquires || begins || (*home_initialised && !state.home_initialised) {
            draft.push(Event::PartitionAcquired {
                group: group.clone(),
                partition: *partition,
                member: member.clone(),
                epoch: *epoch,
                home_initialised: *home_initialised,
                resume: resume.filter(|_| begins),
            });
        }
        Ok((Reply::Done, draft.finish(self)))
    }

    /// Asks the owners to release, whatever the takeover: they are heard, so they answer.
    pub(super) fn revoke_unreported(&self, grants: &[GrantRef]) -> (Reply, Vec<Event>) {
        let mut draft = Draft::default();
        let mut taken = BTreeSet::new();
        let verdicts = grants
            .iter()
            .map(|grant| {
                let state = self.partition(&grant.group, grant.partition)?;
                let owner = match &state.ownership {
                    Ownership::Held { member, acquired: true } => Some(member),
                    Ownership::Held { acquired: false, .. }
                    | Ownership::Revoking { .. }
                    | Ownership::Free => None,
                };
                match owner.filter(|_| state.epoch == Some(grant.epoch)) {
                    Some(member) if taken.insert(grant) => {
                        let failure = Failure::of("held, but not reported by its owner");
                        revoke_and_back_off(grant, member, failure, &mut draft);
                        Ok(())
                    }
                    Some(_) | None => Err(Rejection::NothingToDo {
                        what: format!(
                            "partition {} does not run under {}",
                            grant.partition, grant.epoch
                        ),
                    }),
                }
            })
            .collect();
        (Reply::Verdicts(verdicts), draft.finish(self))
    }

    /// One partition of one group.
    ///
    /// # Errors
    ///
    /// [`Rejection::UnknownGroup`] and [`Rejection::UnknownPartition`].
    pub fn partition(
        &self,
        id: &GroupId,
        partition: Partition,
    ) -> Result<&PartitionState, Rejection> {
        find_partition(id, self.group(id)?, partition)
    }
}

impl Group {
    /// Whether every live member that could own `partition` failed to.
    pub(crate) fn all_failed(&self, partition: Partition) -> bool {
        let Some(state) = self.partitions.get(&partition) else { return false };
        let Some(topic) = self.topics.get(&partition.topic_id) else { return false };
        state.failed_acquires.as_ref().is_some_and(|failed_acquires| {
            self.members
                .iter()
                .filter(|(_, member)| member.absence.is_none() && member.subscribes_to(&topic.name))
                .all(|(id, _)| failed_acquires.members.contains(id))
        })
    }
}

pub(super) fn find_partition<'a>(
    id: &GroupId,
    group: &'a Group,
    partition: Partition,
) -> Result<&'a PartitionState, Rejection> {
    group
        .partitions
        .get(&partition)
        .ok_or_else(|| Rejection::UnknownPartition { group: id.clone(), partition })
}

/// The fencing check: member and partition epoch, nothing else. See [`State::check_owner`].
pub(super) fn check_owner<'a>(
    id: &GroupId,
    group: &'a Group,
    member: &MemberId,
    partition: Partition,
    epoch: Epoch,
) -> Result<&'a PartitionState, Rejection> {
    let state = find_partition(id, group, partition)?;
    match state.epoch {
        Some(current) if current == epoch && state.ownership.owner() == Some(member) => Ok(state),
        Some(current) if current > epoch => {
            Err(Rejection::Fenced { partition, given: epoch, current })
        }
        Some(_) | None => Err(Rejection::NotOwned { partition, member: member.clone() }),
    }
}

/// The offset that a release leaves behind, if it is ahead of the committed one.
fn final_offset(group: &Group, state: &PartitionState, release: &Release) -> Option<OffsetCommit> {
    let next_offset = release.next_offset.filter(|_| group.settings.home == Home::Coordinator)?;
    let committed = state.committed.as_ref();
    if committed.is_some_and(|committed| committed.next_offset >= next_offset) {
        return None;
    }
    let newest = committed
        .filter(|committed| committed.epoch == release.epoch)
        .map_or(0, |committed| committed.sequence.0);
    Some(OffsetCommit {
        partition: release.partition,
        epoch: release.epoch,
        sequence: tenure_model::CommitSequence(newest.saturating_add(1)),
        next_offset,
        metadata: committed.map_or_else(Vec::new, |committed| committed.metadata.clone()),
        leader_epoch: None,
    })
}

/// A fence counts as registered only by a grant that was made since it holds, and that was never read under: whoever owned
/// the partition before may have left writes under way.
fn reason_that_counts(
    group: &Group,
    state: &PartitionState,
    reason: ReleaseReason,
) -> ReleaseReason {
    let is_new = (group.is_fenced() || state.only_registers()) && state.is_acquiring();
    if reason == ReleaseReason::Registered && !is_new { ReleaseReason::Revoked } else { reason }
}

/// Whether a release says that this member cannot serve the partition. One that was being revoked goes elsewhere
/// anyway, so it does not count.
const fn counts_as_failed(reason: ReleaseReason, ownership: &Ownership) -> bool {
    match (reason, ownership) {
        (ReleaseReason::AcquireFailed | ReleaseReason::HandlerFailed, Ownership::Held { .. })
        | (ReleaseReason::Fenced, Ownership::Held { acquired: false, .. }) => true,
        (
            ReleaseReason::AcquireFailed
            | ReleaseReason::HandlerFailed
            | ReleaseReason::Fenced
            | ReleaseReason::Revoked
            | ReleaseReason::Registered
            | ReleaseReason::Shutdown
            | ReleaseReason::LeaseLost,
            Ownership::Held { .. } | Ownership::Revoking { .. } | Ownership::Free,
        ) => false,
    }
}

/// Asks the owner to stop. Once the partition is free, nobody gets it before the back-off has ended.
pub(crate) fn revoke_and_back_off(
    grant: &GrantRef,
    member: &MemberId,
    failure: Failure,
    draft: &mut Draft,
) {
    let GrantRef { group, partition, epoch } = grant.clone();
    draft.replan(&group);
    draft.push(Event::PartitionRevoked {
        group: group.clone(),
        partition,
        member: member.clone(),
        epoch,
    });
    draft.push(Event::PartitionBackedOff { group, partition, member: member.clone(), failure });
}

/// Frees one grant. After a failure the partition backs off, and planning avoids the member.
pub(crate) fn free(
    grant: &GrantRef,
    member: &MemberId,
    cause: FreeCause,
    failure: Option<Failure>,
    draft: &mut Draft,
) {
    let GrantRef { group, partition, epoch } = grant.clone();
    draft.push(Event::PartitionReleased {
        group: group.clone(),
        partition,
        member: member.clone(),
        epoch,
        cause,
    });
    if let Some(failure) = failure {
        draft.replan(&group);
        draft.push(Event::PartitionBackedOff { group, partition, member: member.clone(), failure });
    }
}
