//! What a group remembers of a process whose membership has ended. From feature level 8.
//!
//! | Event                                             | Result                                                         |
//! |---------------------------------------------------|----------------------------------------------------------------|
//! | a join names the membership, and has its secret   | the process keeps its age, its standing and its selection      |
//! | a member joins with the selection of a recent one | it is a restart, and adds no type                              |
//! | its lease has expired recently                    | it is *awaited*: it counts as settled, and its types wait      |

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterTime, MemberEpoch, MemberId, SecretHash};

use crate::event::MemberJoined;
use crate::event_types::SelectionId;
use crate::opinion::Verdict;
use crate::state::{Group, Member};

/// How long a departure is recent.
pub const RETURN_MS: u64 = 120_000;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub secret: SecretHash,
    pub first_epoch: MemberEpoch,
    pub is_settled: bool,
    pub verdict: Option<Verdict>,
    pub selection_id: Option<SelectionId>,
    /// It did not leave, so the process may still run.
    pub is_lost: bool,
    pub recent_until: ClusterTime,
}

impl Departure {
    fn new(member: &Member, is_lost: bool, now: ClusterTime) -> Self {
        Self {
            secret: member.secret,
            first_epoch: member.first_epoch(),
            is_settled: member.is_settled(),
            verdict: member.verdict().cloned(),
            selection_id: member.selection_id,
            is_lost,
            recent_until: now.after(RETURN_MS),
        }
    }
}

impl Group {
    /// The lost processes that may be about to rejoin.
    pub fn awaited(&self, now: ClusterTime) -> impl Iterator<Item = &Departure> {
        self.recent_departures(now).filter(|departure| departure.is_lost)
    }

    /// The processes that may be about to rejoin or to restart.
    pub fn recent_departures(&self, now: ClusterTime) -> impl Iterator<Item = &Departure> {
        self.departures.values().filter(move |departure| now < departure.recent_until)
    }

    /// Remembers a member that is about to be removed.
    pub(crate) fn note_departure(&mut self, name: &MemberId, is_lost: bool, now: ClusterTime) {
        self.departures.retain(|_, departure| departure.is_lost || now < departure.recent_until);

        let takes_part = |one: &&Member| one.standing.is_some() || one.selection_id.is_some();
        if let Some(member) = self.members.get(name).filter(takes_part) {
            self.departures.insert(name.clone(), Departure::new(member, is_lost, now));
        }
    }

    /// Gives `member` what its process had in its last membership.
    pub(crate) fn resume(&mut self, member: &mut Member, joined: &MemberJoined, now: ClusterTime) {
        let Some(name) = &joined.follows else { return };
        // A static member remains in the group while its place is kept.
        let absent = self.members.get(name).map(|earlier| Departure::new(earlier, true, now));
        let earlier = absent.or_else(|| self.departures.get(name).cloned());
        let Some(earlier) = earlier.filter(|earlier| earlier.secret == joined.secret) else {
            return;
        };
        self.departures.remove(name);

        // An outage of any duration has ended, and the others that it cut off reconnect at different times.
        for other in self.departures.values_mut().filter(|other| other.is_lost) {
            if earlier.recent_until.since(other.recent_until) < RETURN_MS {
                other.recent_until = now.after(RETURN_MS);
            }
        }

        let types = self.event_types.as_deref();
        let is_stored = |id: &SelectionId| types.is_some_and(|all| all.selections.contains_key(id));
        member.selection_id = earlier.selection_id.filter(is_stored);
        member.inherited_epoch = Some(earlier.first_epoch);
        if let Some(standing) = member.standing.as_mut().map(Arc::make_mut) {
            standing.is_new = !earlier.is_settled;
            standing.verdict = earlier.verdict;
        }
    }
}
