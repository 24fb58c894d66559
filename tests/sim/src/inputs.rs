//! Everything that the machines of both ends can be told in production, by name, and whether runs have told it.

use std::collections::BTreeMap;

use tenure_coordinator::leader::messages as leader;
use tenure_sdk::partition::{self, DeadLetter, End, HandlerEnd, PendingReset, StepError};
use tenure_sdk::session::machine::{self, Act};

/// Names the inputs of a machine. The match has no wildcard: an input that is new does not compile until it
/// has a name here, and a name is only worth something once a run has sent it ([`Inputs::missing`]).
macro_rules! inputs {
    ($all:ident, $name:ident, $input:ty { $($pattern:pat => $text:literal,)* }) => {
        const $all: &[&str] = &[$($text),*];

        const fn $name(input: &$input) -> &'static str {
            match input {
                $($pattern => $text,)*
            }
        }
    };
}

inputs!(OF_SESSION, name_of_session, machine::Input {
    machine::Input::Tick => "session: tick",
    machine::Input::Connected => "session: connected",
    machine::Input::ConnectFailed { .. } => "session: connect failed",
    machine::Input::Disconnected { .. } => "session: disconnected",
    machine::Input::Received(_) => "session: received",
    machine::Input::Act(Act::ReportTopics { .. } | Act::ReportMatches { .. }) => "session: report topics",
    machine::Input::Act(Act::Subscribe { .. }) => "session: subscribe",
    machine::Input::Act(Act::Acquired { .. }) => "session: acquired",
    machine::Input::Act(Act::Prepared { .. }) => "session: prepared",
    machine::Input::Act(Act::Phase { .. }) => "session: phase",
    machine::Input::Act(Act::Progress { .. }) => "session: progress",
    machine::Input::Act(Act::Release { .. }) => "session: release",
    machine::Input::Act(Act::Leave { .. } | Act::Stopping) => "session: leave",
    machine::Input::Act(Act::Status { .. }) => "session: status",
    machine::Input::Act(Act::SetupError { .. }) => "session: setup error",
    machine::Input::Act(Act::Work(_) | Act::Handlers(_) | Act::WaitingForTurn(_)) => "session: work report",
    machine::Input::Act(Act::RefusedWrite { .. }) => "session: refused write",
});

inputs!(OF_PARTITION, name_of_partition, partition::Input {
    partition::Input::Tick => "partition: tick",
    partition::Input::End(End::Revoked { .. }) => "partition: revoked",
    partition::Input::End(End::Shutdown { .. }) => "partition: shutdown",
    partition::Input::End(End::Lost { .. }) => "partition: lost",
    partition::Input::Registered => "partition: registered",
    partition::Input::Verified { reset: None } => "partition: verified",
    partition::Input::Verified { reset: Some(PendingReset { found: None, .. }) } => "partition: reset begins",
    partition::Input::Verified { reset: Some(PendingReset { found: Some(_), .. }) } => "partition: reset goes on",
    partition::Input::FenceHolds => "partition: fence holds",
    partition::Input::ResetNoted => "partition: reset noted",
    partition::Input::OffsetRead(Some(_)) => "partition: offset read",
    partition::Input::OffsetRead(None) => "partition: no offset",
    partition::Input::StartFound(_) => "partition: start found",
    partition::Input::OffsetSet(_) => "partition: offset set",
    partition::Input::Resolved => "partition: resolved",
    partition::Input::Opened => "partition: opened",
    partition::Input::Progress { .. } => "partition: progress",
    partition::Input::HandlerEnded { how: HandlerEnd::Outage { .. }, .. } => "partition: outage",
    partition::Input::HandlerEnded { how: HandlerEnd::Returned, .. } => "partition: returned",
    partition::Input::HandlerEnded { how: HandlerEnd::Failed { .. }, .. } => "partition: failed",
    partition::Input::HandlerEnded { how: HandlerEnd::Paused { .. }, .. } => "partition: paused",
    partition::Input::HandlerEnded { how: HandlerEnd::Lost { .. }, .. } => "partition: refused",
    partition::Input::Settled => "partition: settled",
    partition::Input::DeadLetter(DeadLetter::Put { error: None, .. }) => "partition: letter taken",
    partition::Input::DeadLetter(DeadLetter::Put { error: Some(_), .. }) => "partition: letter failed",
    partition::Input::DeadLetter(DeadLetter::NotFirst) => "partition: letter not first",
    partition::Input::DeadLetter(DeadLetter::NoRecord) => "partition: no letter",
    partition::Input::Failed(StepError::Transient { .. }) => "partition: step transient",
    partition::Input::Failed(StepError::Unknown { .. }) => "partition: step unknown",
    partition::Input::Failed(StepError::Waiting { .. }) => "partition: step waiting",
    partition::Input::Failed(StepError::Frozen { .. }) => "partition: step frozen",
    partition::Input::Failed(StepError::Diverged { .. }) => "partition: step diverged",
    partition::Input::Failed(StepError::Lost { .. }) => "partition: step lost",
});

inputs!(OF_LEADER, name_of_leader, leader::Input {
    leader::Input::Applied { .. } => "leader: applied",
    leader::Input::Restored => "leader: restored",
    leader::Input::SessionOpened { .. } => "leader: session opened",
    leader::Input::SessionClosed { by_peer: false, .. } => "leader: session closed",
    leader::Input::SessionClosed { by_peer: true, .. } => "leader: session closed by its peer",
    leader::Input::Heartbeat(_) => "leader: heartbeat",
    leader::Input::ConfirmationAllowed => "leader: confirmation allowed",
    leader::Input::LeadershipConfirmed { succeeded: true } => "leader: confirmed",
    leader::Input::LeadershipConfirmed { succeeded: false } => "leader: not confirmed",
    leader::Input::ProposalEnded { .. } => "leader: proposal ended",
    leader::Input::PlanEnded { .. } => "leader: plan ended",
    leader::Input::EndsReported { .. } => "leader: ends reported",
    leader::Input::PlaceClaimed(_) => "leader: place claimed",
});

/// How often each input was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inputs(BTreeMap<&'static str, u64>);

impl Inputs {
    pub(super) fn count_session(&mut self, input: &machine::Input) {
        *self.0.entry(name_of_session(input)).or_default() += 1;
    }

    pub(super) fn count_partition(&mut self, input: &partition::Input) {
        *self.0.entry(name_of_partition(input)).or_default() += 1;
    }

    pub(super) fn count_leader(&mut self, input: &leader::Input) {
        *self.0.entry(name_of_leader(input)).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// Inputs that no run has sent.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let all = OF_SESSION.iter().chain(OF_PARTITION).chain(OF_LEADER).copied();
        all.filter(|name| !self.0.contains_key(name)).collect()
    }
}
