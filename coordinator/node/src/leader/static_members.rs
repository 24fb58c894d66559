//! Members whose processes may be dead, and processes that wait for the place of a static one. Of one term.
//!
//! | takeover | member  | its connection was closed by the peer | a process with its instance id waits             |
//! |----------|---------|---------------------------------------|--------------------------------------------------|
//! | lease    | dynamic | the lease goes on                     | -                                                |
//! | lease    | static  | the lease goes on                     | until the lease ends; the place is kept for it   |
//! | fence    | dynamic | the lease ends after a short grace    | -                                                |
//! | fence    | static  | the lease goes on                     | until a short grace is over; the place is kept   |
//!
//! A reconnect takes all of it back. A member that continues without the coordinator is treated as in a `fence` group.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::command::MemberRef;
use tenure_model::{ClusterSettings, ClusterTime, MemberId};

/// A process that has not asked for so long does not wait any more, in milliseconds.
const ASKED_WITHIN_MS: u64 = 5_000;

/// How long a place is kept for a process that waited for it, in milliseconds.
pub const SUCCESSOR_MS: u64 = 10_000;

/// What a process is told that wants the place of a static member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The earlier process was heard since the new one asked first.
    Taken,
    /// Nothing was heard of the earlier process yet; its lease ends within `remaining_ms`, at the latest.
    Waits { remaining_ms: u64 },
}

/// A process that wants the place of a static member. Said again and again while it waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The member that has the instance id now.
    pub old: MemberRef,
    pub member: MemberId,
    /// Host and process, for people.
    pub client: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Successor {
    member: MemberId,
    client: String,
    /// Whether the earlier process has been heard since this one first asked.
    is_holder_alive: bool,
    asked_at: ClusterTime,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct StaticMembers {
    /// When the connection of a member with a grace period was closed by its peer.
    closed: BTreeMap<MemberRef, ClusterTime>,
    /// When leases were shortened, within the last window.
    shortened: VecDeque<ClusterTime>,
    successors: BTreeMap<MemberRef, Successor>,
}

impl StaticMembers {
    /// The connection of a member with a grace period was closed by its peer.
    pub fn closed(&mut self, member: &MemberRef, now: ClusterTime) {
        self.closed.insert(member.clone(), now);
    }

    /// When the connection of `member` was closed, if it has not come back since.
    pub fn closed_at(&self, member: &MemberRef) -> Option<ClusterTime> {
        self.closed.get(member).copied()
    }

    /// A session of `member` is open again.
    pub fn reopened(&mut self, member: &MemberRef) {
        self.closed.remove(member);
        self.heard(member);
    }

    /// Notes a sign of life. Its order relative to a claim decides, because both can have the same millisecond.
    pub fn heard(&mut self, member: &MemberRef) {
        if let Some(successor) = self.successors.get_mut(member) {
            successor.is_holder_alive = true;
        }
    }

    pub fn forget(&mut self, member: &MemberRef) {
        self.closed.remove(member);
        self.successors.remove(member);
    }

    /// Nobody waits for the place of `member` any more.
    pub fn turn_away(&mut self, member: &MemberRef) {
        self.successors.remove(member);
    }

    /// Who waits for the place of `member`, for people.
    pub fn awaited_by(&self, member: &MemberRef, now: ClusterTime) -> Option<&str> {
        let successor = self.successors.get(member)?;
        (now <= successor.asked_at.after(ASKED_WITHIN_MS)).then_some(successor.client.as_str())
    }

    /// Counts one more lease that is shortened, unless there were too many within the last window.
    pub fn may_shorten(&mut self, settings: &ClusterSettings, now: ClusterTime) -> bool {
        let window_ms = settings.vanished_window_ms;
        while self.shortened.front().is_some_and(|at| at.after(window_ms) <= now) {
            self.shortened.pop_front();
        }
        let may = (self.shortened.len() as u64) < settings.fence_grace_most;
        if may {
            self.shortened.push_back(now);
        }
        may
    }

    /// Notes that a process asks, and returns whether the earlier one has been heard since its first request.
    pub fn ask(&mut self, claim: &Claim, now: ClusterTime) -> bool {
        let Claim { old, member, client } = claim.clone();
        if let Some(known) = self.successors.get_mut(&old).filter(|known| known.member == member) {
            known.asked_at = now;
            return known.is_holder_alive;
        }

        tracing::info!(
            group = %old.group, member = %old.member, successor = %member, client,
            "a process waits for the place of a static member"
        );
        self.successors
            .insert(old, Successor { member, client, is_holder_alive: false, asked_at: now });
        false
    }
}
