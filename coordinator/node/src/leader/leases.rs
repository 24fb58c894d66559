//! Lease table of one raft term. Renewals are not logged; the end of a lease is.
//!
//! The table keeps when each member was heard last. A member that is not heard for an interval and a slack is *silent*:
//! the raft leader logs when its lease ends, so that the next one knows it, and every lease ends this way.
//!
//! | state  | what                               | to                    | heartbeats are answered       |
//! |--------|------------------------------------|-----------------------|-------------------------------|
//! | heard  | heartbeat received                 | heard                 | at once                       |
//! | heard  | unheard for an interval plus slack | silent                | once `heard` is applied       |
//! | heard  | lease shortened                    | silent, nearer end    | once `heard` is applied       |
//! | silent | heartbeat received                 | silent, heard again   | once `heard` is applied       |
//! | silent | `heard` applied                    | heard                 | at once                       |
//! | silent | end of the lease passed            | silent, due           | once `heard` is applied       |
//! | silent | expiry or leave applied            | gone                  | with the end                  |
//!
//! While an entry that calls a member silent may still come, no other entry ends the silence: see [`Leases::begin_marks`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::command::{MemberRef, SilentMember};
use tenure_core::state::Member;
use tenure_model::{ClusterSettings, ClusterTime, GroupId, MemberEpoch, MemberId};

/// Names a lease for as long as it is in the table, and nothing afterwards. A heartbeat finds its lease by it: names of
/// members are compared far slower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(u64);

/// Whether a heartbeat may be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The member is not silent.
    Now,
    /// An entry has to say first that the member was heard.
    Later,
    /// The membership has ended.
    Gone,
}

/// What [`Leases::check`] found to say in the log of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Too many members vanished at once.
    ExpiryPaused {
        /// How many are due.
        vanished_count: usize,
        /// Out of how many.
        member_count: usize,
    },
    /// The pause is over.
    ExpiryResumed,
}

/// A member that is not heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Silence {
    until: ClusterTime,
    /// An entry says so.
    is_logged: bool,
    /// A heartbeat came since; an entry has to take the silence back.
    is_heard: bool,
    /// The lease has ended, and expiry does not pause.
    is_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Lease {
    member: MemberRef,
    ttl_ms: u64,
    heartbeat_interval_ms: u64,
    heard: ClusterTime,
    silence: Option<Silence>,
    /// An entry that calls the member silent may still come into the log.
    is_marking: bool,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Leases {
    ids: BTreeMap<MemberRef, LeaseId>,
    leases: BTreeMap<LeaseId, Lease>,
    newest: LeaseId,
    /// When to look whether a member that was heard is silent now. At least one line each, never late.
    checks: BTreeSet<(ClusterTime, LeaseId)>,
    silent: BTreeSet<LeaseId>,
    /// When members were found to have vanished, within the last window.
    vanished: VecDeque<ClusterTime>,
    paused_until: Option<ClusterTime>,
    /// The pause is over, and its cause lies less than a window back: no second one follows at once.
    is_resumed: bool,
}

impl Leases {
    /// Takes over what the state says of a member. One that is new to the table counts as heard `now`.
    pub fn follow(&mut self, named: &MemberRef, record: &Member, now: ClusterTime) {
        let id = self.id(named).unwrap_or_else(|| self.insert(named, now));
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.ttl_ms = record.ttl_ms;
        lease.heartbeat_interval_ms = record.heartbeat_interval_ms;
        match (&mut lease.silence, record.silent_until) {
            // A nearer end that is on its way into the log counts already.
            (Some(silence), Some(until)) if until <= silence.until => {
                silence.until = until;
                silence.is_logged = true;
            }
            (None, Some(until)) => {
                let silence = Silence { until, is_logged: true, is_heard: false, is_due: false };
                lease.silence = Some(silence);
                self.silent.insert(id);
            }
            (Some(Silence { is_logged: true, .. }), None) => self.end_silence(id),
            (Some(_), Some(_) | None) | (None, None) => {}
        }
    }

    /// As [`Leases::follow`], when nothing about the silence of this member is on its way into the log any more.
    pub fn settle(&mut self, named: &MemberRef, record: &Member, now: ClusterTime) {
        if record.silent_until.is_none()
            && let Some(id) = self.id(named)
        {
            self.end_silence(id);
        }
        self.follow(named, record, now);
    }

    fn insert(&mut self, named: &MemberRef, now: ClusterTime) -> LeaseId {
        self.newest.0 += 1;
        let id = self.newest;
        let member = named.clone();
        let lease = Lease {
            member,
            ttl_ms: 0,
            heartbeat_interval_ms: 0,
            heard: now,
            silence: None,
            is_marking: false,
        };
        self.leases.insert(id, lease);
        self.ids.insert(named.clone(), id);
        self.checks.insert((now, id));
        id
    }

    /// An entry that calls these members silent is proposed. Until it is known what became of it, no other entry ends
    /// their silence: it may come after that one.
    pub fn begin_marks(&mut self, members: &[MemberRef]) {
        self.set_marking(members, true);
    }

    /// It is known what became of that entry.
    pub fn end_marks(&mut self, members: &[MemberRef]) {
        self.set_marking(members, false);
    }

    fn set_marking(&mut self, members: &[MemberRef], is_marking: bool) {
        for named in members {
            if let Some(lease) = self.id(named).and_then(|id| self.leases.get_mut(&id)) {
                lease.is_marking = is_marking;
            }
        }
    }

    fn end_silence(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if lease.is_marking {
            if let Some(silence) = &mut lease.silence {
                silence.is_logged = false;
            }
        } else if lease.silence.take().is_some() {
            self.silent.remove(&id);
            self.checks.insert((lease.heard, id));
        }
    }

    /// The membership has ended.
    pub fn remove(&mut self, named: &MemberRef) {
        if let Some(id) = self.ids.remove(named) {
            self.leases.remove(&id);
            self.silent.remove(&id);
        }
    }

    /// Notes a heartbeat that was received at `heard`.
    pub fn renew(&mut self, id: LeaseId, heard: ClusterTime) -> Answer {
        let Some(lease) = self.leases.get_mut(&id) else { return Answer::Gone };
        lease.heard = lease.heard.max(heard);
        match &mut lease.silence {
            Some(silence) => {
                silence.is_heard = true;
                Answer::Later
            }
            None => Answer::Now,
        }
    }

    /// Whether a heartbeat may be answered now. Asked again when the answer leaves.
    pub fn answer(&self, id: LeaseId) -> Answer {
        match self.leases.get(&id) {
            Some(Lease { silence: None, .. }) => Answer::Now,
            Some(_) => Answer::Later,
            None => Answer::Gone,
        }
    }

    /// Ends the lease of a member at `until`, if that is sooner, unless it is heard before.
    pub fn shorten(&mut self, id: LeaseId, until: ClusterTime) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let end = lease.silence.map_or(lease.heard.after(lease.ttl_ms), |silence| silence.until);
        if until < end {
            let silence = Silence { until, is_logged: false, is_heard: false, is_due: false };
            lease.silence = Some(silence);
            self.silent.insert(id);
        }
    }

    /// Finds who is silent, and who is due. Call it after everything received was taken in.
    pub fn check(&mut self, now: ClusterTime, settings: &ClusterSettings) -> Option<Notice> {
        while let Some((at, _)) = self.checks.first()
            && *at <= now
            && let Some((_, id)) = self.checks.pop_first()
        {
            let Some(lease) = self.leases.get_mut(&id) else { continue };
            if lease.silence.is_some() {
                continue;
            }
            let unheard_ms = lease.heartbeat_interval_ms.saturating_add(settings.silence_slack_ms);
            // Early enough to be logged before the end of a short lease.
            let unheard_ms =
                unheard_ms.min(lease.ttl_ms.saturating_sub(lease.heartbeat_interval_ms));
            let silent_at = lease.heard.after(unheard_ms);
            if silent_at > now {
                self.checks.insert((silent_at, id));
                continue;
            }
            let until = lease.heard.after(lease.ttl_ms);
            let silence = Silence { until, is_logged: false, is_heard: false, is_due: false };
            lease.silence = Some(silence);
            self.silent.insert(id);
        }
        let due = self
            .silences()
            .filter(|(.., silence)| silence.until <= now && !silence.is_heard && !silence.is_due);
        let due: Vec<LeaseId> = due.map(|(id, ..)| id).collect();
        let notice = self.weigh(&due, now, settings);
        if self.paused_until.is_none() {
            for id in due {
                if let Some(silence) =
                    self.leases.get_mut(&id).and_then(|lease| lease.silence.as_mut())
                {
                    silence.is_due = true;
                }
            }
        }
        notice
    }

    /// Who is silent, and how.
    fn silences(&self) -> impl Iterator<Item = (LeaseId, &Lease, &Silence)> {
        self.silent.iter().filter_map(|id| {
            let lease = self.leases.get(id)?;
            Some((*id, lease, lease.silence.as_ref()?))
        })
    }

    /// Decides whether expiry pauses, with the leases in `due` ending now.
    fn weigh(
        &mut self,
        due: &[LeaseId],
        now: ClusterTime,
        settings: &ClusterSettings,
    ) -> Option<Notice> {
        if let Some(until) = self.paused_until {
            if now < until {
                return None;
            }
            self.paused_until = None;
            self.is_resumed = true;
            self.vanished.clear();
            self.vanished.push_back(now);
            return Some(Notice::ExpiryResumed);
        }
        while self.vanished.front().is_some_and(|at| at.after(settings.vanished_window_ms) <= now) {
            self.vanished.pop_front();
        }
        if self.vanished.is_empty() {
            self.is_resumed = false;
        }
        self.vanished.extend(std::iter::repeat_n(now, due.len()));

        // A record crashes one owner after another, and each was still heard when the earlier ones had expired. Unlike a
        // network fault, that is no reason to wait: a pause would delay the quarantine, and lengthen the trials of a search.
        let heard = due.iter().filter_map(|id| self.heard(*id)).min()?;
        let earlier_count = self.vanished.partition_point(|at| *at < heard.min(now));
        let vanished_count = self.vanished.len() - earlier_count;

        let member_count = self.leases.len();
        let share = (vanished_count as u64).saturating_mul(100)
            > (member_count as u64).saturating_mul(settings.vanished_share_percent);
        let is_mass = vanished_count as u64 >= settings.vanished_least.max(1)
            && share
            && settings.vanished_share_percent < 100;
        if !is_mass || self.is_resumed {
            return None;
        }

        self.vanished.drain(..earlier_count);
        self.paused_until = Some(now.after(settings.vanished_pause_ms));
        Some(Notice::ExpiryPaused { vanished_count, member_count })
    }

    /// While expiry pauses: how many members vanished, and when it goes on.
    pub fn pause(&self) -> Option<(usize, ClusterTime)> {
        Some((self.vanished.len(), self.paused_until?))
    }

    /// Members whose silence is to be logged; again where nobody knows what became of the entry that said so.
    pub fn silences_to_log(&self) -> Vec<SilentMember> {
        let unlogged = self.silences().filter(|(_, lease, silence)| {
            lease.is_marking || !silence.is_logged && !silence.is_heard
        });
        unlogged
            .map(|(_, lease, silence)| SilentMember {
                member: lease.member.clone(),
                until: silence.until,
            })
            .collect()
    }

    /// Members whose silence is to be taken back.
    pub fn heard_to_log(&self) -> Vec<MemberRef> {
        self.members_where(|lease, silence| silence.is_heard && !lease.is_marking)
    }

    /// Members to expire.
    pub fn due(&self) -> Vec<MemberRef> {
        self.members_where(|_, silence| silence.is_due && silence.is_logged && !silence.is_heard)
    }

    fn members_where(&self, is_meant: impl Fn(&Lease, &Silence) -> bool) -> Vec<MemberRef> {
        let found = self.silences().filter(|(_, lease, silence)| is_meant(lease, silence));
        found.map(|(_, lease, _)| lease.member.clone()).collect()
    }

    /// When [`Leases::check`] has something to do next.
    pub fn next_check(&self) -> Option<ClusterTime> {
        let ends =
            self.silences().filter(|(.., silence)| !silence.is_due).map(|(.., found)| found.until);
        ends.chain(self.checks.first().map(|(at, _)| *at)).min()
    }

    /// Id of the lease of a member, for as long as it is in the table.
    pub fn id(&self, named: &MemberRef) -> Option<LeaseId> {
        self.ids.get(named).copied()
    }

    /// Everybody in the table.
    pub fn members(&self) -> impl Iterator<Item = &MemberRef> {
        self.ids.keys()
    }

    /// The membership of `member` in `group`, if it is in the table.
    pub fn find(&self, group: &GroupId, member: &MemberId) -> Option<&MemberRef> {
        let (group, member) = (group.clone(), member.clone());
        let first = MemberRef { group, member, member_epoch: MemberEpoch(0) };
        let (found, _) = self.ids.range(&first..).next()?;
        (found.group == first.group && found.member == first.member).then_some(found)
    }

    /// When the member was last heard.
    pub fn heard(&self, id: LeaseId) -> Option<ClusterTime> {
        self.leases.get(&id).map(|lease| lease.heard)
    }

    /// What remains of the lease, if the member is not heard before, in milliseconds.
    pub fn remaining_ms(&self, id: LeaseId, now: ClusterTime) -> u64 {
        let ttl_ms = self.leases.get(&id).map_or(0, |lease| lease.ttl_ms);
        // A receipt is rounded up, so an end can be a millisecond further away than the lease is long.
        self.end(id).map_or(0, |end| end.since(now).min(ttl_ms))
    }

    /// When the lease ends, if the member is not heard before.
    pub fn end(&self, id: LeaseId) -> Option<ClusterTime> {
        let lease = self.leases.get(&id)?;
        let silence = lease.silence.filter(|silence| !silence.is_heard);
        Some(silence.map_or(lease.heard.after(lease.ttl_ms), |silence| silence.until))
    }
}

#[cfg(test)]
mod tests;
