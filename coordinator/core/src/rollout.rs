//! Which members are *new*, and can therefore halt a rollout. The others are *settled*.
//!
//! | Event                                                    | Result                                          |
//! |----------------------------------------------------------|-------------------------------------------------|
//! | a member joins a settled one, outside of an acceptance   | it is new                                       |
//! | a process rejoins                                        | it is what it was; see [`crate::departure`]     |
//! | the Raft leader finds it settled                         | it is settled                                   |
//! | an operator accepts the release                          | all new members are settled, without a verdict  |

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterTime, MemberEpoch, MemberId};

use crate::event::OperatorAction;
use crate::state::{Group, Member};

/// The longest duration of an [`Acceptance`].
const ACCEPTANCE_MS: u64 = 1_800_000;

/// The period in which the further members of an accepted release join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    pub until: ClusterTime,
    /// It also ends once no member up to this one remains, or the last later one leaves.
    pub last_settled: MemberEpoch,
}

/// An operator's decision against a protection of rollouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Override {
    AcceptRelease,
    ForgetTypes,
}

impl Override {
    /// Its name in the history and in the audit log.
    #[must_use]
    pub const fn action(self) -> OperatorAction {
        match self {
            Self::AcceptRelease => OperatorAction::AcceptRelease,
            Self::ForgetTypes => OperatorAction::ForgetTypes,
        }
    }
}

impl Member {
    /// See the module.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.is_new)
    }

    /// The epoch of its process's first membership.
    #[must_use]
    pub fn first_epoch(&self) -> MemberEpoch {
        self.inherited_epoch.unwrap_or(self.epoch)
    }

    /// Whether its process started later. It may then run a later release.
    #[must_use]
    pub fn is_younger_than(&self, other: &Self) -> bool {
        self.first_epoch() > other.first_epoch()
    }

    /// A member that takes no part in second opinions is neither new nor settled.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.standing.as_ref().is_some_and(|standing| !standing.is_new)
    }
}

impl Group {
    /// Whether a member that joins at `now` is new.
    pub(crate) fn admits_as_new(&self, now: ClusterTime) -> bool {
        let oldest = self.settled_epochs().min();
        let acceptance = self.acceptance.filter(|acceptance| now < acceptance.until);
        oldest > acceptance.map(|acceptance| acceptance.last_settled)
    }

    pub(crate) fn accept_release(&mut self, now: ClusterTime) {
        // The rollout has already ended, and the next must be judged.
        if !self.members.values().any(Member::is_new) {
            return;
        }

        let last_settled = self.settled_epochs().max();
        let until = now.after(ACCEPTANCE_MS);
        self.acceptance = last_settled.map(|last_settled| Acceptance { until, last_settled });

        let standings = self.members.values_mut().filter_map(|member| member.standing.as_mut());
        for standing in standings.filter(|standing| standing.is_new).map(Arc::make_mut) {
            standing.is_new = false;
            standing.verdict = None;
        }
        for departure in self.departures.values_mut().filter(|departure| !departure.is_settled) {
            departure.is_settled = true;
            departure.verdict = None;
        }
    }

    /// Ends an acceptance whose last member is about to be removed, so that a release after its rollback is judged.
    pub(crate) fn end_acceptance_with(&mut self, name: &MemberId) {
        self.acceptance.take_if(|acceptance| {
            let accepted =
                self.members.iter().filter(|(_, one)| one.first_epoch() > acceptance.last_settled);
            accepted.map(|(other, _)| other).eq([name])
        });
    }

    fn settled_epochs(&self) -> impl Iterator<Item = MemberEpoch> {
        self.members.values().filter(|member| member.is_settled()).map(Member::first_epoch)
    }
}
