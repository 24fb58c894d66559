//! Acts of the run loop: said until they are answered, over reconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_model::{Epoch, ErrorCode, NextOffset, Partition, RACK_LABEL, RetryClass, Tick, limits};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

use super::{Act, Machine, Output, Status, is_of_membership};
use crate::backoff::{Backoff, Pauses};
use crate::session::event::{EndCause, Failure, LostCause, Phase, ReleaseReason};
use crate::session::wire;
use crate::source::TopicInfo;

/// Acts on their way at most. A coordinator reads no further in a session that has more than it takes at once, and the
/// next heartbeat would wait behind all of them.
const ON_THE_WAY_MAX: usize = 64;

/// Acts without a final answer, in the order in which they were made.
///
/// Bounded by what was assigned: one `Prepared`, one `Acquired` and one release for each grant, one report of topics,
/// one leave.
#[derive(Debug)]
pub(super) struct Acts {
    waiting: BTreeMap<u64, Said>,
    /// Those of `waiting` that are to be sent as soon as there is room.
    unsent: BTreeSet<u64>,
    /// Those of `waiting` that were sent on the present stream and have no answer.
    on_the_way: BTreeSet<u64>,
    /// Those that are to be said again, each not before its time. Some may be answered since.
    retries: BTreeSet<(Tick, u64)>,
    /// Grants with a release among `waiting`.
    releasing: BTreeSet<(Partition, Epoch)>,
    /// Partitions with an `Acquired` among `waiting`, and its request.
    acquired: BTreeMap<Partition, u64>,
    /// Releases that the leave takes along, of a member that will return.
    kept: Vec<Release>,
    next_request: u64,
    backoff: Pauses,
}

#[derive(Clone, Debug)]
enum Said {
    Acquired { partition: Partition, epoch: Epoch, home_initialised: bool, resume: NextOffset },
    Prepared { partition: Partition, error: String },
    Release(Vec<Release>),
    Stopping,
    Topics(v1::ReportTopics),
    Leave { releases: Vec<Release>, reason: String, returning_within: Option<Duration> },
}

#[derive(Clone, Debug)]
struct Release {
    partition: Partition,
    epoch: Epoch,
    next_offset: Option<NextOffset>,
    reason: ReleaseReason,
    failure: Failure,
    status: Status,
}

impl Release {
    fn to_wire(&self) -> v1::Released {
        v1::Released {
            partition: Some(partition_to_wire(self.partition)),
            epoch: self.epoch.get(),
            next_offset: self.next_offset.map(NextOffset::get),
            reason: wire::release_reason(self.reason),
            error: self.failure.error.clone(),
            sink: self.failure.sink.clone().unwrap_or_default(),
            seen_epoch: self.failure.seen_epoch.map_or(0, Epoch::get),
            fault: self.status.fault.as_ref().map(wire::fault),
            position: self.status.position(),
            committed: self.status.committed.map(NextOffset::get),
            committed_is_final: self.status.is_final,
            objection: self.status.objection.as_ref().map(|objection| objection.to_wire()),
            window: self.status.window(),
        }
    }
}

impl Acts {
    pub(super) fn new(seed: u64, ttl: Duration) -> Self {
        Self {
            waiting: BTreeMap::new(),
            unsent: BTreeSet::new(),
            on_the_way: BTreeSet::new(),
            retries: BTreeSet::new(),
            releasing: BTreeSet::new(),
            acquired: BTreeMap::new(),
            kept: Vec::new(),
            next_request: 1,
            backoff: Backoff::for_nodes(ttl / 10).seeded(seed.rotate_left(32)),
        }
    }

    pub(super) fn next_retry(&self) -> Option<Tick> {
        self.retries.first().map(|(at, _)| *at)
    }

    /// Releases grants that ended without the run loop's word; those on their way already are left alone.
    pub(super) fn release(&mut self, grants: Vec<(Partition, Epoch)>, reason: ReleaseReason) {
        let fresh: Vec<_> = grants
            .into_iter()
            .filter(|grant| !self.releasing.contains(grant))
            .map(|(partition, epoch)| Release {
                partition,
                epoch,
                next_offset: None,
                reason,
                failure: Failure::default(),
                status: Status::default(),
            })
            .collect();
        for part in fresh.chunks(limits::REQUEST_PARTITIONS_MAX) {
            self.push(Said::Release(part.to_vec()));
        }
    }

    pub(super) fn forget_acquired(&mut self, of: Partition) {
        if let Some(request) = self.acquired.get(&of) {
            self.remove(*request);
        }
    }

    fn forget_topics(&mut self) {
        let known = self.waiting.iter().find(|(_, said)| matches!(said, Said::Topics(_)));
        if let Some(request) = known.map(|(request, _)| *request) {
            self.remove(request);
        }
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.unsent.clear();
        self.on_the_way.clear();
        self.retries.clear();
        self.releasing.clear();
        self.acquired.clear();
        self.kept.clear();
    }

    /// Keeps a release for the leave: said before, the partition would go elsewhere.
    fn keep_for_leave(&mut self, release: Release) {
        self.releasing.insert((release.partition, release.epoch));
        self.kept.push(release);
    }

    /// What is kept for the leave, as a heartbeat says it: it is still this member's.
    pub(super) fn kept_for_leave(&self) -> impl Iterator<Item = v1::HeldPartition> {
        self.kept.iter().map(|release| v1::HeldPartition {
            partition: Some(partition_to_wire(release.partition)),
            epoch: release.epoch.get(),
            phase: wire::phase(Phase::Draining),
            position: release.next_offset.or(release.status.committed).map_or(0, NextOffset::get),
            committed: release.status.committed.map(NextOffset::get),
            window: release.status.window(),
            ..v1::HeldPartition::default()
        })
    }

    /// A new stream: everything is said again.
    pub(super) fn unsend(&mut self) {
        self.unsent = self.waiting.keys().copied().collect();
        self.on_the_way.clear();
        self.retries.clear();
    }

    fn push(&mut self, said: Said) {
        let request = self.next_request;
        self.next_request += 1;
        match &said {
            Said::Release(releases) => self
                .releasing
                .extend(releases.iter().map(|release| (release.partition, release.epoch))),
            Said::Acquired { partition, .. } => {
                self.acquired.insert(*partition, request);
            }
            Said::Prepared { .. } | Said::Stopping | Said::Topics(_) | Said::Leave { .. } => {}
        }
        self.waiting.insert(request, said);
        self.unsent.insert(request);
    }

    fn remove(&mut self, request: u64) {
        self.unsent.remove(&request);
        self.on_the_way.remove(&request);
        match self.waiting.remove(&request) {
            Some(Said::Release(releases)) => {
                for release in releases {
                    self.releasing.remove(&(release.partition, release.epoch));
                }
            }
            Some(Said::Acquired { partition, .. }) => {
                self.acquired.remove(&partition);
            }
            Some(Said::Prepared { .. } | Said::Stopping | Said::Topics(_) | Said::Leave { .. })
            | None => {}
        }
    }

    /// Takes what is to be said now.
    fn take_due(&mut self, now: Tick) -> Vec<v1::SessionUp> {
        while let Some((_, request)) = self.retries.first().filter(|(at, _)| *at <= now) {
            if self.waiting.contains_key(request) {
                self.unsent.insert(*request);
            }
            self.retries.pop_first();
        }
        let mut ups = Vec::new();
        while self.on_the_way.len() < ON_THE_WAY_MAX
            && let Some(request) = self.unsent.pop_first()
        {
            if let Some(said) = self.waiting.get(&request) {
                self.on_the_way.insert(request);
                ups.push(to_wire(request, said));
            }
        }
        ups
    }

    /// The leave takes the releases along that have no answer yet: one message ends it all.
    fn push_leave(
        &mut self,
        held: Vec<(Partition, Epoch)>,
        reason: String,
        returning_within: Option<Duration>,
    ) {
        let mut releases = std::mem::take(&mut self.kept);
        for said in self.waiting.values() {
            if let Said::Release(unanswered) = said {
                releases.extend(unanswered.iter().cloned());
            }
        }
        releases.extend(held.into_iter().map(|(partition, epoch)| Release {
            partition,
            epoch,
            next_offset: None,
            reason: ReleaseReason::Shutdown,
            failure: Failure::default(),
            status: Status::default(),
        }));
        if returning_within.is_some() {
            // A release that goes ahead would give the partition to another: what does not fit is freed by the leave
            // at the offset that is committed.
            releases.truncate(limits::REQUEST_PARTITIONS_MAX);
            self.clear();
        } else if releases.len() > limits::REQUEST_PARTITIONS_MAX {
            // Too many for one message: the releases go ahead of the leave, which ends what they do not name.
            releases.clear();
        } else {
            self.clear();
        }
        self.push(Said::Leave { releases, reason, returning_within });
    }
}

fn to_wire(request: u64, said: &Said) -> v1::SessionUp {
    use v1::session_up::Up;
    let wired = |releases: &[Release]| releases.iter().map(Release::to_wire).collect();
    let up = match said {
        Said::Acquired { partition, epoch, home_initialised, resume } => {
            Up::Acquired(v1::Acquired {
                request,
                partition: Some(partition_to_wire(*partition)),
                epoch: epoch.get(),
                home_initialised: *home_initialised,
                resume: resume.get(),
            })
        }
        Said::Prepared { partition, error } => Up::Prepared(v1::Prepared {
            request,
            partition: Some(partition_to_wire(*partition)),
            error: error.clone(),
        }),
        Said::Release(releases) => {
            Up::Release(v1::Release { request, partitions: wired(releases) })
        }
        Said::Stopping => Up::Stopping(v1::Stopping { request }),
        Said::Topics(report) => Up::ReportTopics(v1::ReportTopics { request, ..report.clone() }),
        Said::Leave { releases, reason, returning_within } => Up::Leave(v1::Leave {
            request,
            partitions: wired(releases),
            reason: reason.clone(),
            returning_within_ms: returning_within
                .map_or(0, |length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX)),
        }),
    };
    v1::SessionUp { up: Some(up) }
}

impl Machine {
    /// Says what is to be said on a live stream.
    pub(super) fn say(&mut self, now: Tick, out: &mut Vec<Output>) {
        out.extend(self.acts.take_due(now).into_iter().map(Output::Send));
    }

    pub(super) fn act(&mut self, act: Act, now: Tick, out: &mut Vec<Output>) {
        match act {
            Act::ReportTopics { topics } => {
                self.report_topics(&topics, v1::ReportTopics::default());
                self.topics = topics;
            }
            // They stay out of joins: without its pattern, a new topic would follow the reset policy.
            Act::ReportMatches { topics, patterns, deleted } => {
                let deleted = deleted.iter().map(ToString::to_string).collect();
                let rest = v1::ReportTopics { patterns, deleted, ..Default::default() };
                self.report_topics(&topics, rest);
            }
            Act::Subscribe { topics } => self.subscribe(topics, now, out),
            Act::Acquired { partition, epoch, home_initialised, resume } => {
                if self.grants.holds(partition, epoch) {
                    self.acts.forget_acquired(partition);
                    self.acts.push(Said::Acquired { partition, epoch, home_initialised, resume });
                    let grant = (partition, epoch);
                    self.grants.note_phase(grant, Phase::Running, resume, String::new(), now);
                    if home_initialised {
                        self.complete_acquire(grant, now, out);
                    }
                }
            }
            Act::Prepared { partition, error } => {
                if self.grants.note_prepared(partition) {
                    let error = wire::error_text(error.unwrap_or_default());
                    self.acts.push(Said::Prepared { partition, error });
                }
            }
            Act::Phase { partition, epoch, phase, position, error } => {
                let error = error.unwrap_or_default();
                self.grants.note_phase((partition, epoch), phase, position, error, now);
            }
            Act::Progress { partition, epoch, progress } => {
                self.grants.note_progress((partition, epoch), progress, now);
            }
            Act::Release { partition, epoch, next_offset, reason, mut failure } => {
                if self.grants.holds(partition, epoch) {
                    self.acts.forget_acquired(partition);
                    let status = self.grants.status(partition);
                    self.grants.end(partition, epoch, out);
                    failure.error = wire::error_text(failure.error);
                    let release =
                        Release { partition, epoch, next_offset, reason, failure, status };
                    if reason == ReleaseReason::Shutdown && self.settings.returning_within.is_some()
                    {
                        self.acts.keep_for_leave(release);
                    } else {
                        self.acts.push(Said::Release(vec![release]));
                    }
                }
            }
            Act::Status { partition, epoch, status } => {
                if self.settings.declared_types.is_some()
                    && status.is_urgent_after(&self.grants.status(partition))
                {
                    self.connection.hasten(now);
                }
                self.grants.note_status((partition, epoch), status, now);
            }
            Act::SetupError { error } => self.reports.set_setup_error(error),
            Act::Work(report) => self.reports.work = Some(*report),
            Act::Handlers(report) => self.reports.set_handlers(report),
            Act::WaitingForTurn(partitions) => self.grants.waiting_for_turn = partitions,
            Act::RefusedWrite { partition, epoch, seen_epoch } => {
                self.was_refused = true;
                self.reports.add_refused_write(partition, epoch, seen_epoch)
            }
            Act::Stopping => {
                if self.may_hand_over() {
                    // The successors prefetch from the positions in the last heartbeat.
                    self.heartbeat(now, out);
                    self.acts.push(Said::Stopping);
                }
            }
            Act::Leave { reason } => self.leave(reason, out),
        }
    }

    fn report_topics(&mut self, topics: &[TopicInfo], rest: v1::ReportTopics) {
        let report = v1::ReportTopics { topics: self.topic_reports(topics), ..rest };
        self.acts.forget_topics();
        self.acts.push(Said::Topics(report));
    }

    pub(super) fn topic_reports(&self, topics: &[TopicInfo]) -> Vec<v1::TopicReport> {
        let has_rack = self.settings.labels.keys().any(|name| name.as_str() == RACK_LABEL);
        // All topics have to fit into one message. Racks are what it can do without.
        let mut room = limits::REQUEST_BYTES_MAX / 2;
        let report = |topic: &TopicInfo| {
            let size = topic.racks.size_bytes();
            let is_told = has_rack && size <= room;
            room -= if is_told { size } else { 0 };
            wire::topic_report(topic, is_told)
        };
        topics.iter().map(report).collect()
    }

    fn leave(&mut self, reason: String, out: &mut Vec<Output>) {
        if self.leaving {
            return;
        }
        self.leaving = true;
        let held = self.grants.held();
        self.lose_all("the member leaves", out);
        if self.join_sent {
            self.acts.push_leave(held, reason, self.settings.returning_within);
        } else {
            self.close(EndCause::Left, out);
        }
    }

    pub(super) fn act_answered(
        &mut self,
        answer: &v1::ActAnswer,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        let Some(said) = self.acts.waiting.get(&answer.request).cloned() else { return };
        let Some(error) = &answer.error else {
            self.acts.backoff.reset();
            self.acts.remove(answer.request);
            if matches!(said, Said::Leave { .. }) {
                self.close(EndCause::Left, out);
            }
            return;
        };
        let refused = wire::refused(error);
        if refused.code.retry_class() != RetryClass::Never {
            // Nothing happened, or it does no harm twice: the act is said again.
            let again_at = now.after(self.acts.backoff.pause());
            self.acts.on_the_way.remove(&answer.request);
            self.acts.retries.insert((again_at, answer.request));
            return;
        }
        self.acts.remove(answer.request);
        if is_of_membership(refused.code) || matches!(said, Said::Leave { .. }) {
            return self.end_membership(refused, now, out);
        }
        match said {
            Said::Acquired { partition, epoch, .. } if ends_grant(refused.code) => {
                if self.grants.holds(partition, epoch) {
                    let cause = LostCause::Fenced { current: refused.current_epoch };
                    self.lose(partition, epoch, cause, out);
                }
            }
            // A release that is refused has nothing left to release.
            Said::Acquired { .. }
            | Said::Prepared { .. }
            | Said::Release(_)
            | Said::Stopping
            | Said::Topics(_)
            | Said::Leave { .. } => {
                tracing::debug!(group = %self.settings.group, member = %self.member, error = %refused, "act refused");
            }
        }
    }
}

/// Whether the refusal of an `Acquired` says that the grant is not the current one.
fn ends_grant(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Fenced
            | ErrorCode::NotOwned
            | ErrorCode::UnknownGroup
            | ErrorCode::UnknownPartition
    )
}
