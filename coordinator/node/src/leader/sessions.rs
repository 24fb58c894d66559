//! Open sessions, and what their heartbeats say.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::command::MemberRef;
use tenure_core::fault::Observation;
use tenure_core::queries::Assignment;
use tenure_model::{ClusterTime, Epoch, Index, NextOffset, Partition, Tick};
use tenure_proto::v1;

use super::handler_times::HandlerReport;
use super::leases::LeaseId;
use super::member_status::{Held, MemberStatus, Phase};

/// Tells the sessions of one node apart; a later one is higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// A heartbeat, as its session received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub session: SessionId,
    pub receipt: Tick,
    pub sequence: u64,
    pub report: Report,
    /// The member understands an answer without a list.
    pub takes_as_held: bool,
    /// Why the member cannot use its source or a sink. Empty: no known problem.
    pub setup_error: String,
    pub checkpoints: Vec<Checkpoint>,
    pub work: Option<Arc<v1::WorkReport>>,
    /// `None` if unchanged.
    pub handlers: Option<Arc<HandlerReport>>,
    /// The revision of the event types that the member observes.
    pub types_revision: u64,
}

/// An offset that a member committed in a sink under a grant.
pub type Checkpoint = (Partition, Epoch, Observation);

/// What a heartbeat says is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// One by one.
    List(Vec<Held>),
    /// All of the list of this version that went down the stream, running; positions in the list's order.
    AsListed { version: Index, positions: Vec<u64>, lags: Vec<u64>, uncommitted: Vec<u64> },
}

/// What a heartbeat named, as far as its answer depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named {
    /// Exactly the list of this version, by a member that then needs no list in the answer.
    AsListed(Index),
    /// Some list: that in the member's status.
    Other,
    /// A list that was not the newest any more: there is nothing to compare.
    Outdated,
}

/// The newest list of grants that went down a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SentList {
    version: Index,
    /// Nothing where a grant is revoked: what remains of its drain is said in every answer.
    grants: Option<Vec<(Partition, Epoch)>>,
}

impl SentList {
    fn is_held(&self, held: &[Held]) -> bool {
        let held = held.iter().map(|held| (held.partition, held.epoch));
        self.grants.as_ref().is_some_and(|grants| held.eq(grants.iter().copied()))
    }
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub member: MemberRef,
    pub lease: LeaseId,
    /// It was told that it has joined.
    pub is_joined: bool,
    sent: SentList,
}

impl Session {
    pub fn new(member: MemberRef, lease: LeaseId) -> Self {
        Self { member, lease, is_joined: false, sent: SentList::default() }
    }

    /// Version of the newest list that went down the stream.
    pub const fn sent_version(&self) -> Index {
        self.sent.version
    }

    /// A whole list goes down the stream.
    pub fn send_list(&mut self, assignment: &Assignment) {
        let is_revoking = assignment.partitions.iter().any(|assigned| assigned.revoking);
        let grants = assignment.partitions.iter();
        let grants = grants.map(|assigned| (assigned.partition, assigned.epoch));
        let grants = (!is_revoking).then(|| grants.collect());
        self.sent = SentList { version: assignment.version, grants };
    }

    /// Compares a heartbeat with the list that went down last, and takes it over as the status of the member. That stays
    /// as it is where the heartbeat speaks of another list.
    pub fn read(&self, report: Report, takes_as_held: bool, status: &mut MemberStatus) -> Named {
        match report {
            Report::List(held) => {
                status.held = held.into();
                status.has_reported = true;
                let is_newest = takes_as_held && self.sent.is_held(&status.held);
                if is_newest { Named::AsListed(self.sent.version) } else { Named::Other }
            }
            Report::AsListed { version, positions, lags, uncommitted } => match &self.sent.grants {
                Some(grants) if self.sent.version == version && grants.len() == positions.len() => {
                    status.has_reported = true;
                    if Arc::get_mut(&mut status.held).is_none() {
                        // Somebody still looks at the last ones.
                        status.held = Arc::default();
                    }
                    let held = Arc::make_mut(&mut status.held);
                    held.clear();
                    held.extend(running(grants, &positions, &lags, &uncommitted));
                    Named::AsListed(version)
                }
                Some(_) | None => Named::Outdated,
            },
        }
    }
}

fn running<'a>(
    grants: &'a [(Partition, Epoch)],
    positions: &'a [u64],
    lags: &'a [u64],
    uncommitted: &'a [u64],
) -> impl Iterator<Item = Held> + 'a {
    let lags = lags.iter().copied().chain(std::iter::repeat(0));
    let distances = lags.zip(uncommitted.iter().copied().chain(std::iter::repeat(0)));
    let listed = grants.iter().zip(positions).zip(distances);
    listed.map(|(((partition, epoch), position), (lag, uncommitted))| Held {
        partition: *partition,
        epoch: *epoch,
        phase: Phase::Running,
        position: *position,
        phase_ms: 0,
        error: String::new(),
        // A grant that has stalled is reported one by one.
        still_ms: 0,
        end_offset: lag.checked_sub(1).map(|lag| position.saturating_add(lag)),
        fault: None,
        hindrance: None,
        failed_runs: 0,
        window: None,
        committed: uncommitted
            .checked_sub(1)
            .and_then(|count| NextOffset::new(position.checked_sub(count)?).ok()),
    })
}

/// Grants that a member's last heartbeat names.
pub fn named_grants(status: &MemberStatus) -> BTreeSet<(Partition, Epoch)> {
    status.held.iter().map(|held| (held.partition, held.epoch)).collect()
}

/// Open sessions by their ids, and by their members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    ids: BTreeMap<MemberRef, SessionId>,
    sessions: BTreeMap<SessionId, Session>,
}

impl Sessions {
    pub fn id(&self, member: &MemberRef) -> Option<SessionId> {
        self.ids.get(member).copied()
    }

    pub fn get(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    pub fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.get_mut(&id)
    }

    /// Puts in the session of a member that has none.
    pub fn insert(&mut self, id: SessionId, session: Session) {
        self.ids.insert(session.member.clone(), id);
        self.sessions.insert(id, session);
    }

    pub fn remove(&mut self, id: SessionId) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.ids.remove(&session.member);
        Some(session)
    }
}

/// What a member waits to hear, once leadership was confirmed after its last message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The session is new: `Joined`.
    pub is_join: bool,
    /// The newest heartbeat: its sequence, and what it named.
    pub heartbeat: Option<(u64, Named)>,
    /// When its last message was received.
    pub heard: ClusterTime,
}

/// Sessions whose members wait, each with the newest of what it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitingSessions(BTreeMap<SessionId, Waiting>);

impl WaitingSessions {
    pub fn add(&mut self, session: SessionId, new: Waiting) {
        let slot = self.0.entry(session).or_insert(new);
        let newest = [slot.heartbeat, new.heartbeat].into_iter().flatten();
        *slot = Waiting {
            is_join: slot.is_join || new.is_join,
            heartbeat: newest.max_by_key(|(sequence, _)| *sequence),
            heard: slot.heard.max(new.heard),
        };
    }

    pub fn remove(&mut self, session: SessionId) -> Option<Waiting> {
        self.0.remove(&session)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl IntoIterator for WaitingSessions {
    type Item = (SessionId, Waiting);
    type IntoIter = std::collections::btree_map::IntoIter<SessionId, Waiting>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
