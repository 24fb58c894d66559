//! Stores the faults and the progress that owners report, and retries failed partitions. See [`crate::fault`].

use std::collections::BTreeSet;

use tenure_model::{GroupId, Home, NextOffset};

use super::operator::{Wish, acted, check_operator};
use super::{Decided, Draft};
use crate::command::{Failure, GrantRef, Release, ReleaseReason, RetryPartitions};
use crate::event::{Event, OperatorAction};
use crate::fault::{Fault, LogPosition, Observation};
use crate::home_offset::HomeOffset;
use crate::intent::Scope;
use crate::rejection::Rejection;
use crate::reply::{PlannedMove, Reply};
use crate::state::{Ownership, PartitionState, State};

impl State {
    /// Whether the offsets that the owners in `group` commit in a sink are stored.
    pub(crate) fn keeps_home_offsets(&self, group: &GroupId) -> bool {
        self.groups.get(group).is_some_and(|group| group.settings.home != Home::Coordinator)
    }

    /// Whether recording an observation would change the state.
    #[must_use]
    pub fn is_changed_by(&self, grant: &GrantRef, observation: Observation) -> bool {
        !self.observe(grant, observation).is_empty()
    }

    pub(super) fn record_observations(&self, observations: &[(GrantRef, Observation)]) -> Decided {
        let mut seen = BTreeSet::new();
        let mut events = Vec::new();
        for (grant, observation) in observations {
            if seen.insert(grant) {
                events.extend(self.observe(grant, *observation));
            }
        }
        Ok((Reply::Done, events))
    }

    fn observe(&self, grant: &GrantRef, observation: Observation) -> Vec<Event> {
        if let Observation::LostAt(next_offset) = observation {
            return self.observe_loss(grant, next_offset).into_iter().collect();
        }
        if let Observation::LostWith { committed, finished } = observation {
            let offset = committed.and_then(|committed| self.observe_loss(grant, committed));
            return offset.into_iter().chain(self.observe_finished(grant, finished)).collect();
        }

        let mut events = Vec::new();
        let Some(state) = self.last_granted(grant) else { return events };
        let GrantRef { group, partition, epoch } = grant.clone();

        match observation {
            Observation::Diverged(divergence) if state.divergence.is_none() => {
                events.push(Event::PartitionStopped {
                    group: group.clone(),
                    partition,
                    divergence,
                });
                if let Ownership::Held { member, .. } = &state.ownership {
                    events.push(Event::PartitionRevoked {
                        group,
                        partition,
                        member: member.clone(),
                        epoch,
                    });
                }
            }
            // After the release, the position that it carried is the later one.
            Observation::Committed { next_offset, leader_epoch }
                if state.ownership.owner().is_some() =>
            {
                if state.recovers_at(next_offset) {
                    events.push(Event::PartitionProgressed { group: group.clone(), partition });
                }
                let position =
                    leader_epoch.map(|leader_epoch| LogPosition { next_offset, leader_epoch });
                if let Some(position) = position
                    && state.position.as_deref() != Some(&position)
                {
                    events.push(Event::PositionStored { group, partition, position });
                }
            }
            Observation::Diverged(_)
            | Observation::Committed { .. }
            | Observation::LostAt(_)
            | Observation::LostWith { .. } => {}
        }
        events
    }

    fn observe_loss(&self, grant: &GrantRef, next_offset: NextOffset) -> Option<Event> {
        let GrantRef { group, partition, epoch } = grant.clone();
        let found = self.groups.get(&group).filter(|group| group.halt.is_none())?;
        let is_wanted = self.keeps_home_offsets(&group)
            && found.partitions.get(&partition)?.lacks_home_offset_of(epoch);

        let offset = HomeOffset { next_offset, is_final: false };
        is_wanted.then_some(Event::HomeOffsetStored { group, partition, offset })
    }

    /// The partition of a grant, unless it has a later grant or its group is halted.
    fn last_granted(&self, grant: &GrantRef) -> Option<&PartitionState> {
        let group = self.groups.get(&grant.group).filter(|group| group.halt.is_none())?;
        group.partitions.get(&grant.partition).filter(|state| state.epoch == Some(grant.epoch))
    }

    /// Stores what a release reports about the log, whatever its reason.
    pub(super) fn record_release(&self, grant: &GrantRef, release: &Release, draft: &mut Draft) {
        let (group, partition) = (&grant.group, grant.partition);
        if let Some(position) = release.position {
            draft.push(Event::PositionStored { group: group.clone(), partition, position });
        }
        if let Some(Fault::LogDiverged(divergence)) = release.failure.fault {
            draft.push(Event::PartitionStopped { group: group.clone(), partition, divergence });
        }
    }

    /// The failure to store for a release. A release may have only a reason.
    pub(super) fn failure_of(&self, group: &GroupId, release: &Release) -> Failure {
        let unnamed = Fault::Handler { record: None };
        let implied = (release.reason == ReleaseReason::HandlerFailed).then_some(unnamed);

        // A lock has no records that could show progress. A topic with one partition and no ID looks like a lock.
        let may_be_lock = self.resource_name(group, release.partition).is_some();
        let is_stored = |fault: &Fault| !(may_be_lock && *fault == unnamed);

        let fault = release.failure.fault.or(implied).filter(is_stored);
        Failure { fault, ..release.failure.clone() }
    }

    /// Revokes parked grants and ends back-offs. It is recorded as the `resume` that the operator sent.
    pub(super) fn retry_partitions(&self, retry: &RetryPartitions) -> Decided {
        let RetryPartitions { operator, group: id, scope, grants } = retry;
        let (action, subject) = match scope {
            Scope::Group => (OperatorAction::ResumeGroup, String::new()),
            Scope::Topic(_) | Scope::Partition(_) => (OperatorAction::Resume, scope.to_string()),
        };
        let wish = Wish { action, group: Some(id), subject };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;

        let group = self.group(id)?;
        let (mut events, mut moves) = (Vec::new(), Vec::new());
        for (&partition, &epoch) in grants {
            let Some(state) = self.last_granted(&GrantRef { group: id.clone(), partition, epoch })
            else {
                continue;
            };
            events.push(match &state.ownership {
                Ownership::Held { member, .. } => Event::PartitionRevoked {
                    group: id.clone(),
                    partition,
                    member: member.clone(),
                    epoch,
                },
                Ownership::Free if state.is_backing_off() => {
                    Event::BackoffEnded { group: id.clone(), partition }
                }
                Ownership::Free | Ownership::Revoking { .. } => continue,
            });
            let (from, to) =
                (state.ownership.owner().cloned(), group.target.get(&partition).cloned());
            moves.push(PlannedMove { partition, from, to });
        }

        if events.is_empty() {
            let what = "the partitions are already being retried".to_owned();
            return Err(Rejection::NothingToDo { what });
        }
        Ok(acted(operator, wish, group.epoch, moves, events))
    }
}
