//! Grants and their leases: what an assignment does to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{Epoch, Index, LeaseSettings, NextOffset, Partition, Tick, limits};
use tenure_proto::v1;

use super::{Granted, LeaseChange, Machine, Output, Status, window};
use crate::session::event::{LostCause, Phase, Preparing, Progress, ReleaseReason};
use crate::session::wire::{self, Assigned, Assignment};

/// From how long on a grant's standing still is said: a heartbeat then names it in full.
const STILL_SAID: Duration = Duration::from_secs(5);

/// How long an end offset is repeated while the source cannot confirm it.
const END_KEPT: Duration = Duration::from_secs(5);

/// What the member holds and what it held.
#[derive(Debug, Default)]
pub(super) struct Grants {
    held: BTreeMap<Partition, Held>,
    /// No lease of a grant ends before; nothing: none is held.
    next_end: Option<Tick>,
    /// Highest epoch of each partition that ended here. None at or below it is taken again.
    ended: BTreeMap<Partition, Epoch>,
    /// Tokens of grants that are listed and not taken yet: the coordinator says each once per stream.
    tokens: BTreeMap<Partition, (Epoch, Arc<str>)>,
    /// What is to come, and whether it was said to be prepared.
    preparing: BTreeMap<Partition, bool>,
    /// Highest assignment version seen in this membership.
    version: Index,
    /// What a heartbeat names, shared by those that wait for an answer; nothing: it changed since the last one.
    named: Option<Named>,
    /// Version of the newest list that came down the present stream, while it is exactly what is held.
    complete: Option<Index>,
    /// End of the member's own lease; grants end no later.
    lease_ends_at: Option<Tick>,
    risk: Risk,
    pub(super) waiting_for_turn: BTreeSet<Partition>,
    /// When any grant last committed.
    committed_at: Option<Tick>,
}

/// What was said of the member's own lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Risk {
    #[default]
    Nothing,
    /// That it is at risk.
    Said,
    /// It ended before anything could be said, in a process that slept.
    Missed,
}

/// The grants that a heartbeat named.
pub(super) type Named = Arc<[(Partition, Epoch)]>;

/// One grant that is held.
#[derive(Debug)]
struct Held {
    epoch: Epoch,
    ends_at: Tick,
    /// End of the last lease that covered it.
    confirmed_until: Tick,
    /// Its acquire is complete, so it may outlive that lease.
    is_acquired: bool,
    /// Once the grant is revoked: where its drain ends at the latest.
    drain_ends_at: Option<Tick>,
    phase: Phase,
    phase_since: Tick,
    position: NextOffset,
    end_offset: Option<NextOffset>,
    /// When the source last reported an end.
    end_seen_at: Tick,
    /// When it last committed, or had nothing to do.
    went_on_at: Tick,
    error: String,
    status: Status,
    has_committed: bool,
    /// The offset of the last checkpoint on the current stream.
    checkpointed: Option<NextOffset>,
}

impl Held {
    fn move_to(&mut self, position: NextOffset, now: Tick) {
        // The position counts as progress only where commits are not known.
        let counts = self.status.committed.is_none() && self.status.fault.is_none();
        if counts && self.position != position {
            self.went_on_at = now;
        }
        self.position = position;
    }

    /// The time without progress.
    fn still_for(&self, now: Tick) -> Duration {
        if self.only_waits() { Duration::ZERO } else { now.since(self.went_on_at) }
    }

    fn only_waits(&self) -> bool {
        self.status.fault.is_none() && self.status.window.as_deref().is_some_and(window::only_waits)
    }

    /// The error of the phase, or else that of the fault.
    fn error(&self) -> String {
        match &self.status.fault {
            Some(fault) if self.error.is_empty() => wire::error_text(fault.message.clone()),
            Some(_) | None => self.error.clone(),
        }
    }

    /// One is due after the first commit, and after each commit whose leader epoch the coordinator stores.
    fn take_checkpoint(&mut self, partition: Partition) -> Option<v1::Checkpoint> {
        let committed = self.status.committed.filter(|_| self.has_committed)?;
        let leader_epoch = self.status.leader_epoch;
        let last = self.checkpointed.replace(committed);

        let is_due = last.is_none_or(|last| last != committed && leader_epoch.is_some());
        is_due.then(|| v1::Checkpoint {
            partition: Some(tenure_proto::convert::partition_to_wire(partition)),
            epoch: self.epoch.get(),
            next_offset: committed.get(),
            leader_epoch,
        })
    }
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

impl Grants {
    pub(super) const fn next_end(&self) -> Option<Tick> {
        self.next_end
    }

    fn find_next_end(&mut self) {
        self.next_end = self.held.values().map(|held| held.ends_at).min();
    }

    pub(super) fn begin_membership(&mut self) {
        self.version = Index(0);
        self.complete = None;
        self.lease_ends_at = None;
        self.risk = Risk::Nothing;
    }

    /// When the lease is at risk if nothing renews it; nothing once that was said.
    pub(super) fn risk_at(&self, lengths: &LeaseSettings) -> Option<Tick> {
        let ends_at = self.lease_ends_at.filter(|_| self.risk == Risk::Nothing)?;
        let ahead = lengths.lease_at_risk().as_nanos();
        Some(Tick(ends_at.0.saturating_sub(u64::try_from(ahead).unwrap_or(u64::MAX))))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn holds(&self, partition: Partition, epoch: Epoch) -> bool {
        self.held.get(&partition).is_some_and(|held| held.epoch == epoch)
    }

    pub(super) fn held(&self) -> Vec<(Partition, Epoch)> {
        self.held.iter().map(|(partition, held)| (*partition, held.epoch)).collect()
    }

    /// Notes how far a grant has come.
    pub(super) fn note_phase(
        &mut self,
        (partition, epoch): (Partition, Epoch),
        phase: Phase,
        position: NextOffset,
        error: String,
        now: Tick,
    ) {
        let Some(held) = self.held.get_mut(&partition).filter(|held| held.epoch == epoch) else {
            return;
        };
        if held.phase != phase && held.status.fault.is_none() {
            held.went_on_at = now;
        }
        if held.phase != phase {
            held.phase = phase;
            held.phase_since = now;
        }
        held.move_to(position, now);
        held.error = wire::error_text(error);
    }

    pub(super) fn note_status(
        &mut self,
        (partition, epoch): (Partition, Epoch),
        mut status: Status,
        now: Tick,
    ) {
        let Some(held) = self.held.get_mut(&partition).filter(|held| held.epoch == epoch) else {
            return;
        };
        if held.status.committed.is_some() && status.committed > held.status.committed {
            held.went_on_at = now;
            held.has_committed = true;
            self.committed_at = Some(now);
        }

        let earlier = held.status.window.as_deref();
        let windows = earlier.zip(status.window.as_deref());
        if held.only_waits()
            || windows.is_some_and(|(old, new)| window::progress(new) > window::progress(old))
        {
            held.went_on_at = now;
        }

        // Between two runs there is no window, but the home still has its finished records.
        if status.window.is_none() {
            let remainder = earlier.and_then(|old| window::remainder(old, status.committed));
            status.window = remainder.map(Box::new);
        }
        held.status = status;
    }

    pub(super) fn status(&self, partition: Partition) -> Status {
        self.held.get(&partition).map(|held| held.status.clone()).unwrap_or_default()
    }

    pub(super) fn take_checkpoints(&mut self) -> Vec<v1::Checkpoint> {
        let due =
            self.held.iter_mut().filter_map(|(partition, held)| held.take_checkpoint(*partition));
        due.take(limits::REQUEST_PARTITIONS_MAX).collect()
    }

    /// A new stream: nothing that came down another one is known to its node.
    pub(super) fn begin_stream(&mut self) {
        for held in self.held.values_mut() {
            held.checkpointed = None;
        }
        self.complete = None;
    }

    fn insert(&mut self, partition: Partition, held: Held) {
        self.held.insert(partition, held);
        (self.named, self.complete) = (None, None);
    }

    /// What a heartbeat names now.
    pub(super) fn named(&mut self) -> Named {
        let held = &self.held;
        let list = || held.iter().map(|(partition, held)| (*partition, held.epoch)).collect();
        Arc::clone(self.named.get_or_insert_with(list))
    }

    /// What is held as the list that came down this stream, where that says it all.
    pub(super) fn as_listed(&self, now: Tick) -> Option<v1::HeldAsListed> {
        let runs = |held: &Held| {
            held.phase == Phase::Running
                && held.drain_ends_at.is_none()
                && held.error.is_empty()
                && held.status.fault.is_none()
                && held.status.awaited_type.is_none()
                && held.status.unavailable().is_none()
                && held.status.window.as_deref().is_none_or(window::is_empty)
                && now.since(held.went_on_at) < STILL_SAID
        };
        let version = self
            .complete
            .filter(|_| self.waiting_for_turn.is_empty() && self.held.values().all(runs))?
            .0;
        let positions = self.held.values().map(|held| held.position.get()).collect();
        let lags = self.distances(|held| Some((held.position, held.end_offset?)));
        let uncommitted = self.distances(|held| Some((held.status.committed?, held.position)));
        Some(v1::HeldAsListed { version, positions, lags, uncommitted })
    }

    /// The length of each grant's `range` plus 1, or 0 where it is unknown. Empty if all are unknown.
    fn distances(&self, range: impl Fn(&Held) -> Option<(NextOffset, NextOffset)>) -> Vec<u64> {
        if self.held.values().all(|held| range(held).is_none()) {
            return Vec::new();
        }

        let distance =
            |(from, to): (NextOffset, NextOffset)| to.get().saturating_sub(from.get()) + 1;
        self.held.values().map(|held| range(held).map_or(0, distance)).collect()
    }

    /// Notes how a grant gets on.
    pub(super) fn note_progress(
        &mut self,
        (partition, epoch): (Partition, Epoch),
        progress: Progress,
        now: Tick,
    ) {
        let Some(held) = self.held.get_mut(&partition).filter(|held| held.epoch == epoch) else {
            return;
        };
        let Progress { position, end_offset, is_idle } = progress;
        if is_idle {
            held.went_on_at = now;
        }
        held.move_to(position, now);

        // With 200 partitions and calls of 200 ms, a turn comes every 40 s. That is no stall while the queue advances.
        if self.waiting_for_turn.contains(&partition) && held.status.fault.is_none() {
            held.went_on_at = held.went_on_at.max(self.committed_at.unwrap_or(held.went_on_at));
        }

        if end_offset.is_some() {
            held.end_seen_at = now;
        }

        // A retry opens a new reader, which knows no end at first. The uncommitted records still wait.
        let is_recent = now.since(held.end_seen_at) < END_KEPT;
        let is_waiting = |end: &NextOffset| {
            held.status.fault.is_some() && held.status.committed.is_some_and(|next| next < *end)
        };
        held.end_offset = end_offset.or(held.end_offset.filter(|end| is_recent && is_waiting(end)));
    }

    /// Everything that the member believes to hold, for a heartbeat.
    pub(super) fn heartbeat(&self, sequence: u64, now: Tick) -> v1::Heartbeat {
        let held = self.held.iter().map(|(partition, held)| v1::HeldPartition {
            partition: Some(tenure_proto::convert::partition_to_wire(*partition)),
            epoch: held.epoch.get(),
            phase: wire::phase(held.phase),
            position: held.position.get(),
            phase_ms: millis(now.since(held.phase_since)),
            error: held.error(),
            still_ms: match held.phase {
                Phase::Running | Phase::Parked | Phase::Frozen => millis(held.still_for(now)),
                Phase::Registering | Phase::Verifying | Phase::Resuming
                    if held.status.fault.is_some() =>
                {
                    millis(now.since(held.went_on_at))
                }
                Phase::Registering | Phase::Verifying | Phase::Resuming | Phase::Draining => 0,
            },
            end_offset: held.end_offset.map(NextOffset::get),
            fault: held.status.fault.as_ref().map(wire::fault),
            committed: held.status.committed.map(NextOffset::get),
            unavailable: wire::error_text(held.status.unavailable().unwrap_or_default().to_owned()),
            open_transaction: held.status.open_transaction(),
            failed_runs: held.status.failed_runs,
            awaited_type: held.status.awaited_type(),
            waits_for_turn: self.waiting_for_turn.contains(partition),
            window: held.status.window(),
        });
        v1::Heartbeat {
            sequence,
            held: held.collect(),
            assignment_version: self.version.0,
            takes_as_held: true,
            ..v1::Heartbeat::default()
        }
    }

    /// Ends a grant here, for good.
    pub(super) fn end(&mut self, partition: Partition, epoch: Epoch, out: &mut Vec<Output>) {
        if self.held.get(&partition).is_some_and(|held| held.epoch == epoch) {
            self.held.remove(&partition);
            (self.named, self.complete) = (None, None);
        }
        self.note_end(partition, epoch);
        out.push(Output::Lease { partition, epoch, change: LeaseChange::Stopped });
    }

    fn note_end(&mut self, partition: Partition, epoch: Epoch) {
        let highest = self.ended.entry(partition).or_insert(epoch);
        *highest = epoch.max(*highest);
    }

    /// Whether `partition` is to come and was not said to be prepared before; it is from now on.
    pub(super) fn note_prepared(&mut self, partition: Partition) -> bool {
        self.preparing.get_mut(&partition).is_some_and(|said| !std::mem::replace(said, true))
    }

    /// Keeps what tokens came with an assignment, for those of its grants that are taken later.
    fn note_tokens(&mut self, listed: &mut BTreeMap<Partition, Assigned>) {
        let is_listed = |partition: &Partition, epoch: Epoch| {
            listed.get(partition).is_some_and(|assigned| assigned.epoch == epoch)
        };
        self.tokens.retain(|partition, (epoch, _)| is_listed(partition, *epoch));
        for (partition, assigned) in listed {
            if let Some(token) = assigned.token.take() {
                self.tokens.insert(*partition, (assigned.epoch, token));
            }
        }
    }

    fn token(&mut self, partition: Partition, epoch: Epoch) -> Option<Arc<str>> {
        let (_, token) = self.tokens.remove(&partition).filter(|(of, _)| *of == epoch)?;
        Some(token)
    }

    /// Hands a grant that is held its next token.
    pub(super) fn sign(
        &self,
        partition: Partition,
        epoch: Epoch,
        token: Arc<str>,
        out: &mut Vec<Output>,
    ) {
        if self.holds(partition, epoch) {
            out.push(Output::Signed { partition, epoch, token });
        }
    }

    /// Forgets ended grants of partitions that are not listed any more, once there are very many.
    fn forget(&mut self, listed: &BTreeMap<Partition, Assigned>) {
        if self.ended.len() > limits::GROUP_PARTITIONS_MAX {
            self.ended.retain(|partition, _| listed.contains_key(partition));
        }
    }
}

/// End of a lease that was asked for at `sent`: the member stops first while clocks keep to the declared drift.
fn lease_end(sent: Tick, length: Duration, lengths: &LeaseSettings) -> Tick {
    sent.after(length.saturating_sub(lengths.clock_drift_max()))
}

impl Machine {
    /// Ends what has run out by `now`, and says so to the coordinator as soon as it can be reached.
    pub(super) fn expire_leases(&mut self, now: Tick, out: &mut Vec<Output>) {
        if self.grants.next_end.is_none_or(|next_end| now < next_end) {
            return;
        }
        let due = |held: &Held| held.ends_at <= now;
        let ran_out: Vec<_> = self
            .grants
            .held
            .iter()
            .filter(|(_, held)| due(held))
            .map(|(partition, held)| (*partition, held.epoch))
            .collect();
        for (partition, epoch) in &ran_out {
            self.lose(*partition, *epoch, LostCause::LeaseEnded, out);
        }
        self.acts.release(ran_out, ReleaseReason::LeaseLost);
        self.grants.find_next_end();
    }

    /// Says once that the lease is about to end, and once that it was renewed after that.
    pub(super) fn look_for_risk(&mut self, now: Tick, out: &mut Vec<Output>) {
        let Some(ends_at) = self.grants.lease_ends_at else { return };
        if self.grants.risk == Risk::Nothing {
            if self.grants.risk_at(&self.lengths).is_some_and(|risk_at| risk_at <= now) {
                self.grants.risk = if now < ends_at { Risk::Said } else { Risk::Missed };
                if self.grants.risk == Risk::Said {
                    out.push(Output::LeaseAtRisk { ends_at });
                }
            }
        } else if ends_at.since(now) > self.lengths.lease_at_risk()
            && std::mem::take(&mut self.grants.risk) == Risk::Said
        {
            out.push(Output::LeaseRenewed);
        }
    }

    pub(super) fn lose(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        cause: LostCause,
        out: &mut Vec<Output>,
    ) {
        self.acts.forget_acquired(partition);
        self.grants.end(partition, epoch, out);
        out.push(Output::Lost { partition, epoch, cause });
    }

    pub(super) fn lose_all(&mut self, why: &str, out: &mut Vec<Output>) {
        for (partition, epoch) in self.grants.held() {
            self.lose(partition, epoch, LostCause::MembershipEnded(why.to_owned()), out);
        }
        for partition in std::mem::take(&mut self.grants.preparing).into_keys() {
            out.push(Output::PreparationEnded { partition });
        }
    }

    /// Takes over what is to come. What is listed as owned, or held already, does not count.
    fn prepare(
        &mut self,
        listed: Vec<wire::Preparing>,
        owned: &BTreeSet<Partition>,
        asked: Tick,
        out: &mut Vec<Output>,
    ) {
        let is_listed: BTreeSet<Partition> =
            listed.iter().map(|preparing| preparing.partition).collect();
        self.grants.preparing.retain(|partition, _| {
            if owned.contains(partition) {
                return false;
            }
            let stays = is_listed.contains(partition);
            if !stays {
                out.push(Output::PreparationEnded { partition: *partition });
            }
            stays
        });
        if self.leaving {
            return;
        }
        for preparing in listed {
            let wire::Preparing { partition, topic, home_initialised, next_offset, remaining } =
                preparing;
            if owned.contains(&partition) || self.grants.preparing.contains_key(&partition) {
                continue;
            }
            self.grants.preparing.insert(partition, false);
            let deadline = asked.after(remaining);
            let preparing = Preparing { topic, partition, home_initialised, next_offset, deadline };
            out.push(Output::Prepare(preparing));
        }
    }

    /// Takes an assignment. `sent`: when the message that it answers was sent; nothing for one that came by itself.
    pub(super) fn assigned(
        &mut self,
        assignment: Assignment,
        sent: Option<Tick>,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        if assignment.version < self.grants.version {
            return;
        }
        let version = assignment.version;
        self.grants.version = version;
        if let Some(sent) = sent {
            self.extend_own_lease(sent, out);
        }
        let is_in_order = assignment.partitions.is_sorted_by(|a, b| a.partition < b.partition);
        let mut listed = BTreeMap::<Partition, Assigned>::new();
        for assigned in assignment.partitions {
            let known = listed.get(&assigned.partition);
            if known.is_none_or(|known| known.epoch < assigned.epoch) {
                listed.insert(assigned.partition, assigned);
            }
        }
        self.grants.note_tokens(&mut listed);
        // Losses come before grants: two grants of one partition are never live together.
        for (partition, epoch) in self.grants.held() {
            if listed.get(&partition).is_none_or(|assigned| assigned.epoch != epoch) {
                self.lose(partition, epoch, LostCause::Gone, out);
            }
        }
        self.grants.forget(&listed);
        let owned: BTreeSet<Partition> = listed.keys().copied().collect();
        let mut unwanted = Vec::new();
        let mut is_complete = is_in_order;
        for assigned in listed.into_values() {
            let grant = (assigned.partition, assigned.epoch);
            is_complete &= assigned.drain_remaining.is_none();
            if self.grants.holds(assigned.partition, assigned.epoch) {
                self.keep(grant, assigned.drain_remaining, sent, now, out);
                // Another stream says all tokens anew.
                if let Some(token) = self.grants.token(assigned.partition, assigned.epoch) {
                    self.grants.sign(assigned.partition, assigned.epoch, token, out);
                }
            } else if !self.take(&assigned, now, out) {
                unwanted.push(grant);
            }
        }
        // Losses went before, so whatever is held is listed.
        is_complete &= self.grants.held.len() == owned.len();
        self.grants.complete = is_complete.then_some(version);
        self.grants.find_next_end();
        self.prepare(assignment.preparing, &owned, sent.unwrap_or(now), out);
        // A leave ends them all.
        if !self.leaving {
            self.acts.release(unwanted, ReleaseReason::LeaseLost);
        }
    }

    /// The heartbeat sent at `sent` named exactly the newest assignment, which has this version: `named`.
    pub(super) fn confirmed(
        &mut self,
        version: Index,
        named: &Named,
        sent: Tick,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        if version < self.grants.version {
            return;
        }
        self.grants.version = version;
        self.extend_own_lease(sent, out);
        let is_held = self.grants.named.as_ref().is_some_and(|of_now| Arc::ptr_eq(of_now, named));
        if !is_held {
            let listed: BTreeSet<_> = named.iter().copied().collect();
            for (partition, epoch) in self.grants.held() {
                if !listed.contains(&(partition, epoch)) {
                    self.lose(partition, epoch, LostCause::Gone, out);
                }
            }
        }
        for (partition, epoch) in named.iter().copied() {
            // What ended here since is being released already.
            if self.grants.holds(partition, epoch) {
                self.keep((partition, epoch), None, Some(sent), now, out);
            }
        }
        self.grants.complete = is_held.then_some(version);
        self.grants.find_next_end();
        for partition in std::mem::take(&mut self.grants.preparing).into_keys() {
            out.push(Output::PreparationEnded { partition });
        }
    }

    fn extend_own_lease(&mut self, sent: Tick, out: &mut Vec<Output>) {
        let end = lease_end(sent, self.lengths.ttl(), &self.lengths);
        let end = self.grants.lease_ends_at.map_or(end, |known| known.max(end));
        self.grants.lease_ends_at = Some(end);
        self.was_refused = false;
        out.push(Output::LeaseEnds { at: Some(end) });
    }

    /// Lets a grant outlive the lease from now on, if the member may continue.
    pub(super) fn complete_acquire(
        &mut self,
        grant: (Partition, Epoch),
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        if let Some(held) = self.grants.held.get_mut(&grant.0) {
            held.is_acquired = true;
        }
        // `next_end` may now be early, which costs one needless check.
        if self.agreed.may_continue {
            self.keep(grant, None, None, now, out);
        }
    }

    /// Moves the lease of a grant that is listed.
    fn keep(
        &mut self,
        (partition, epoch): (Partition, Epoch),
        drain_remaining: Option<Duration>,
        sent: Option<Tick>,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        let Some(held) = self.grants.held.get_mut(&partition) else { return };
        if let Some(remaining) = drain_remaining {
            let drain_ends_at = lease_end(sent.unwrap_or(now), remaining, &self.lengths);
            if held.drain_ends_at.is_none() {
                out.push(Output::Revoked { partition, epoch, deadline: drain_ends_at });
            }
            held.drain_ends_at = Some(drain_ends_at);
        }
        if let Some(sent) = sent {
            let end = lease_end(sent, self.lengths.ttl(), &self.lengths);
            held.confirmed_until = held.confirmed_until.max(end);
        }

        let mut ends_at = held.confirmed_until;
        if held.is_acquired && self.agreed.may_continue {
            ends_at = ends_at.after(self.settings.continue_for);
        }
        if let Some(drain_ends_at) = held.drain_ends_at {
            ends_at = ends_at.min(drain_ends_at);
            // A drain that is counted from its receipt may seem longer than it is.
            if sent.is_none() {
                ends_at = ends_at.min(held.ends_at);
            }
        }
        let change = match ends_at.cmp(&held.ends_at) {
            std::cmp::Ordering::Greater => LeaseChange::Extended(ends_at),
            std::cmp::Ordering::Less => LeaseChange::Shortened(ends_at),
            std::cmp::Ordering::Equal => return,
        };
        held.ends_at = ends_at;
        out.push(Output::Lease { partition, epoch, change });
    }

    /// Takes a new grant, or leaves it for an answer that makes the lease live. False: it must be released.
    fn take(&mut self, assigned: &Assigned, now: Tick, out: &mut Vec<Output>) -> bool {
        let (partition, epoch) = (assigned.partition, assigned.epoch);
        if self.grants.ended.get(&partition).is_some_and(|ended| epoch <= *ended) {
            return false;
        }
        if assigned.drain_remaining.is_some() {
            // Revoked before it was ever seen here.
            self.grants.note_end(partition, epoch);
            return false;
        }
        let Some(ends_at) = self.grants.lease_ends_at.filter(|ends_at| now < *ends_at) else {
            return true;
        };
        if self.leaving {
            return true;
        }
        let held = Held {
            epoch,
            ends_at,
            confirmed_until: ends_at,
            is_acquired: false,
            drain_ends_at: None,
            phase: Phase::Registering,
            phase_since: now,
            position: NextOffset::ZERO,
            end_offset: None,
            end_seen_at: now,
            went_on_at: now,
            error: String::new(),
            status: Status::default(),
            has_committed: false,
            checkpointed: None,
        };
        self.grants.insert(partition, held);
        out.push(Output::Granted(Granted {
            member: self.member.clone(),
            partition,
            topic: assigned.topic.clone(),
            epoch,
            handoff: assigned.handoff,
            home_initialised: assigned.home_initialised,
            token: self.grants.token(partition, epoch),
            ends_at,
        }));
        true
    }
}
