//! What the raft leader proposes by itself: one command of each kind at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::command::MemberRef;
use tenure_core::{Command, State};
use tenure_model::limits::ENTRY_COMMANDS_MAX;
use tenure_model::{ClusterSettings, ClusterTime, Epoch, Tick};

use super::leases::Leases;
use super::static_members::{SUCCESSOR_MS, StaticMembers};
use super::unreported::UnreportedGrants;

/// How far the applied cluster time may be behind before an entry carries it on, in milliseconds.
pub const CARRY_ON_MS: u64 = 1_000;

/// Members or grants in one command.
const LINES_MAX: usize = ENTRY_COMMANDS_MAX;

/// Pause before something that was refused or lost is proposed again. On the node's own clock: cluster time stands still
/// while nothing is committed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Kinds of proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProposalKind {
    Found,
    MarkSilent,
    MarkHeard,
    Expire,
    Reserve,
    EndDue,
    RevokeUnreported,
    RecordObservations,
    RecordFindings,
}

/// A command that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub kind: ProposalKind,
    /// The members that it names, where the verdicts matter.
    pub members: Vec<MemberRef>,
    pub command: Command,
}

/// Which kinds are under way, or wait for another attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Pending(BTreeMap<ProposalKind, Option<Tick>>);

impl Pending {
    pub fn is_free(&self, kind: ProposalKind, now: Tick) -> bool {
        self.0.get(&kind).is_none_or(|retry_at| retry_at.is_some_and(|at| at <= now))
    }

    pub fn begin(&mut self, kind: ProposalKind) {
        self.0.insert(kind, None);
    }

    pub fn end(&mut self, kind: ProposalKind) {
        self.0.remove(&kind);
    }

    /// When something that was lost may be proposed again.
    pub fn next_retry(&self) -> Option<Tick> {
        self.0.values().flatten().min().copied()
    }

    /// It was lost, or refused as a whole.
    pub fn retry(&mut self, kind: ProposalKind, now: Tick) {
        self.0.insert(kind, Some(now.after(RETRY_PAUSE)));
    }
}

/// What a new cluster begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Foundation {
    pub settings: ClusterSettings,
    /// Epoch of its first grant.
    pub first_epoch: Epoch,
}

/// What proposals follow from, besides the state.
pub struct Due<'a> {
    pub leases: &'a Leases,
    pub static_members: &'a StaticMembers,
    pub unreported: &'a UnreportedGrants,
    pub foundation: Foundation,
}

impl Due<'_> {
    /// Everything that is due at `now`, whether it is under way or not.
    pub fn proposals(&self, state: &State, now: ClusterTime) -> Vec<Proposal> {
        let mut due = Vec::new();
        let is_awaited = |member: &MemberRef| self.static_members.awaited_by(member, now).is_some();
        let (mut awaited, mut expired): (Vec<_>, Vec<_>) =
            self.leases.due().into_iter().partition(is_awaited);
        let mut silent = self.leases.silences_to_log();
        let mut heard = self.leases.heard_to_log();
        let mut unreported = self.unreported.due(now);
        awaited.truncate(LINES_MAX);
        expired.truncate(LINES_MAX);
        silent.truncate(LINES_MAX);
        heard.truncate(LINES_MAX);
        unreported.truncate(LINES_MAX);
        let mut add = |is_due: bool, kind, members: Vec<MemberRef>, command| {
            if is_due {
                due.push(Proposal { kind, members, command });
            }
        };
        let is_late = now.since(state.time) >= CARRY_ON_MS;
        let has_ended = state.first_deadline().is_some_and(|first| first <= now);
        add(
            !state.is_founded,
            ProposalKind::Found,
            vec![],
            Command::FoundCluster {
                settings: self.foundation.settings,
                first_epoch: self.foundation.first_epoch,
            },
        );
        add(
            !expired.is_empty(),
            ProposalKind::Expire,
            expired.clone(),
            Command::ExpireMembers { members: expired },
        );
        add(
            !awaited.is_empty(),
            ProposalKind::Reserve,
            awaited.clone(),
            Command::ReserveMembers { members: awaited, returning_within_ms: SUCCESSOR_MS },
        );
        add(
            !silent.is_empty(),
            ProposalKind::MarkSilent,
            silent.iter().map(|silent| silent.member.clone()).collect(),
            Command::MarkMembersSilent { members: silent },
        );
        add(
            !heard.is_empty(),
            ProposalKind::MarkHeard,
            heard.clone(),
            Command::MarkMembersHeard { members: heard },
        );
        add(is_late || has_ended, ProposalKind::EndDue, vec![], Command::EndDue);
        add(
            !unreported.is_empty(),
            ProposalKind::RevokeUnreported,
            vec![],
            Command::RevokeUnreported { grants: unreported },
        );
        due
    }
}
