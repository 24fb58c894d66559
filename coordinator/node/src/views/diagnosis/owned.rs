//! What keeps a partition that has an owner from making progress.

use tenure_core::deadline::Deadline;
use tenure_core::fault::{Divergence, Fault};
use tenure_core::state::PartitionState;
use tenure_model::{MemberId, Partition};

use super::failures::{at_offset, fix_handler};
use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::member_status::{Held, Hindrance, Phase};
use crate::views::heard::{LEADER_WAIT, fault, held_by};
use crate::views::lag::has_records;

impl Known<'_> {
    pub(super) fn of_owned(
        &self,
        name: &str,
        owner: &MemberId,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        if let Some(silent) = self.of_silent(owner) {
            return Some(silent);
        }

        let report = self.heard.report(self.id, owner);
        let held = report.and_then(|report| held_by(report, partition, found));
        let held = held.as_ref();
        if found.ownership.is_revoking() {
            return Some(self.of_releasing(name, owner, partition, held));
        }

        if let Some(blocked) = held.and_then(|held| self.of_blocked(name, owner, found, held)) {
            return Some(blocked);
        }
        if self.heard.failure(found, held).is_some()
            && let Some(failed) = self.of_failed(name, partition, found)
        {
            return Some(failed);
        }
        if !found.runs() {
            return Some(self.of_acquiring(name, owner, partition, held));
        }

        match held {
            Some(held) => self.of_running(name, owner, found, held),
            None if self.heard.is_new(found) => None,
            None if self.heard.statuses.is_none() => Some(Diagnosis::new(
                Problem::NotReported,
                format!(
                    "the progress of {name} is unknown: no Raft leader responded to this node within {} s",
                    LEADER_WAIT.as_secs()
                ),
                "check again\nif it persists, run `tenure cluster`, and check the load of the nodes",
            )),
            None => Some(Diagnosis::new(
                Problem::NotReported,
                format!("the progress of {name} is unknown: this node has no report from {owner}"),
                "check again after the next heartbeat",
            )),
        }
    }

    /// What the owner reports as the reason for not processing records.
    fn of_blocked(
        &self,
        name: &str,
        owner: &MemberId,
        found: &PartitionState,
        held: &Held,
    ) -> Option<Diagnosis> {
        let error = suffix(&held.error);
        match (held.phase, fault(found, held)) {
            (_, Some(Fault::LogDiverged(divergence))) => Some(self.of_divergence(name, divergence)),
            (Phase::Parked, fault) => {
                let record =
                    if let Some(Fault::Handler { record }) = fault { record } else { None };
                let resume = self.change("resume", Some(name), &[]);
                let fix = fix_handler(record);
                let blame =
                    record.map(|record| self.blame(name, held.partition, record, fix, true));
                let diagnosis = Diagnosis::new(
                    Problem::Parked,
                    format!("{name} is parked by {owner}{}{error}", at_offset(record)),
                    format!(
                        "{}\n{resume} retries it",
                        blame.as_ref().map_or(fix, |blame| &blame.fix)
                    ),
                );
                Some(Diagnosis { record: record.map(|record| (record, true)), ..diagnosis })
            }
            (Phase::Frozen, _) => {
                let cause = format!("{name} is owned by {owner} and cannot be read{error}");
                let next = self.fix_unreadable(name, found, held);
                Some(Diagnosis::new(Problem::Unreadable, cause, next))
            }
            (_, Some(fault)) => Some(self.of_fault(
                name,
                held.partition,
                fault,
                &held.error,
                &format!("{owner} retries automatically"),
            )),
            (_, None) => match held.hindrance.as_deref()? {
                Hindrance::Unavailable { reason } => Some(Diagnosis::new(
                    Problem::PartitionUnavailable,
                    format!("Kafka cannot serve {name}: {reason}"),
                    format!(
                        "check the partition with `kafka-topics.sh --describe`, and the connection from {owner} to its leader\nit resumes automatically"
                    ),
                )),
                Hindrance::OpenTransaction { .. } | Hindrance::WaitsForTurn => None,
                Hindrance::AwaitsType { .. } => self.of_awaited_type(name, owner, held),
            },
        }
    }

    fn fix_unreadable(&self, name: &str, found: &PartitionState, held: &Held) -> String {
        // A custom source may report a truncation as an ordinary error.
        if held.end_offset.is_some_and(|end| end < held.position) {
            return self.of_divergence(name, Divergence { offset: None }).next;
        }

        // A renamed group waits for its offsets, and would handle every old record again from the earliest.
        if !found.home_initialised && found.committed.is_none() {
            return "decide where the group starts, and set its offsets or a reset policy\n`earliest` includes what an earlier group has handled".to_owned();
        }

        let reset = self.change("offsets reset", Some(name), &[("--to", "earliest")]);
        format!(
            "fix the cause of the error\nif unread records were deleted, {reset} continues with the oldest one left"
        )
    }

    /// An operator has just paused the partition, and the plan that revokes it is still due.
    pub(super) fn of_pausing(
        &self,
        name: &str,
        owner: &MemberId,
        partition: Partition,
    ) -> Option<Diagnosis> {
        let pause = self.group.paused_by(partition)?;
        Some(Diagnosis::new(
            Problem::Releasing,
            format!("{name} is being paused{}, but {owner} still owns it", self.by(&pause)),
            "wait for the owner to finish its records",
        ))
    }

    fn of_releasing(
        &self,
        name: &str,
        owner: &MemberId,
        partition: Partition,
        held: Option<&Held>,
    ) -> Diagnosis {
        let next_owner = self.group.target.get(&partition).filter(|next| *next != owner);
        let waits = next_owner.map(|next| format!(", {next} waits for it")).unwrap_or_default();
        let mut cause = format!("{name} is being revoked from {owner}{}{waits}", phase(held));
        let mut next = self.wait_for(&Deadline::Drain(partition));

        if let Some(call) = self.running_call(name, owner) {
            cause += &format!(
                "\nthe move waits for the call at offset {}, which has run for {}",
                call.offset,
                seconds(call.running_ms)
            );

            // A skip or a reset has already limited the drain as a pause would.
            let paused_end = self.state.time.after(self.state.settings.drain_deadline_ms);
            if self.group.deadlines.end(&Deadline::Drain(partition)) > Some(paused_end) {
                let pause = self.change("pause", Some(name), &[]);
                next += &format!("\n{pause} cancels the call sooner");
            }
        }
        Diagnosis::new(Problem::Releasing, cause, next)
    }

    fn of_acquiring(
        &self,
        name: &str,
        owner: &MemberId,
        partition: Partition,
        held: Option<&Held>,
    ) -> Diagnosis {
        match held.filter(|held| !held.error.is_empty()) {
            Some(held) => Diagnosis::new(
                Problem::AcquireFails,
                format!("{owner} cannot acquire {name} yet: {}", held.error),
                "fix the cause of the error\nit is retried automatically",
            ),
            None => Diagnosis::new(
                Problem::Acquiring,
                format!("{owner} is acquiring {name}{}", phase(held)),
                self.wait_for(&Deadline::Acquire(partition)),
            ),
        }
    }

    fn of_running(
        &self,
        name: &str,
        owner: &MemberId,
        found: &PartitionState,
        held: &Held,
    ) -> Option<Diagnosis> {
        if let Some(queued) = self.of_turn(name, owner, held) {
            return Some(queued);
        }

        let error = suffix(&held.error);
        if held.is_stalled(self.heard.stalled_after_ms) {
            let cause = format!(
                "{name} has been stalled for {}, although its owner {owner} is alive{error}",
                seconds(held.still_ms)
            );
            let mut next = format!("check the handler of {}", self.who(owner));
            let mut others = self.group.members.keys().filter(|member| *member != owner);
            if let Some(other) = others.find(|other| self.can_take(other, held.partition)) {
                next += &format!(
                    "\n{} reassigns it",
                    self.change("move", Some(name), &[("--to", other.as_str())])
                );
            }
            return Some(Diagnosis::new(Problem::Stalled, cause, next));
        }

        // A ported service reports this for as long as the old release runs.
        if error.contains("waiting for Kafka group") {
            let next = "wait: the service starts once the old consumers have stopped";
            return Some(Diagnosis::new(
                Problem::ErrorReported,
                format!("{name} is not read yet{error}"),
                next,
            ));
        }

        if !error.is_empty() {
            return Some(Diagnosis::new(
                Problem::ErrorReported,
                format!("{owner} runs {name} and reports an error{error}"),
                format!(
                    "check the log of {owner}\nan error stays visible for 30 s after a recovery"
                ),
            ));
        }

        if let Some(preparation) = found.preparation.as_ref().filter(|one| !one.ready) {
            return Some(Diagnosis::new(
                Problem::Preparing,
                format!(
                    "{name} moves from {owner} to {}, which prepares for it",
                    preparation.member
                ),
                "wait",
            ));
        }
        self.of_share(owner, held).or_else(|| self.of_unmeasured(name, owner, found, held))
    }

    /// A running partition with neither a recent commit nor an end offset.
    fn of_unmeasured(
        &self,
        name: &str,
        owner: &MemberId,
        found: &PartitionState,
        held: &Held,
    ) -> Option<Diagnosis> {
        if held.phase == Phase::Resuming {
            let cause = format!(
                "{owner} has been loading the state of {name} for {}",
                seconds(held.phase_ms)
            );
            let is_long = held.phase_ms >= self.no_progress_after_ms();
            return is_long.then(|| Diagnosis::new(Problem::Acquiring, cause, "wait"));
        }

        let age_ms = self.heard.now.0.saturating_sub(found.granted.time.0);
        let is_unknown = held.end_offset.is_none()
            && age_ms >= self.no_progress_after_ms()
            && has_records(self.group, held.partition)
            && !self.has_recent_commit(held.partition);
        is_unknown.then(|| {
            Diagnosis::new(
                Problem::NotReported,
                format!("the progress of {name} is unknown: {owner} reports neither a recent commit nor the end of the partition"),
                format!("check that {owner} can read the partition"),
            )
        })
    }

    fn can_take(&self, member: &MemberId, partition: Partition) -> bool {
        let group = self.group;
        group.may_be_granted(member, partition)
            && group.cordoned_by(member).is_none()
            && group.partitions_max(member).is_none_or(|most| group.planned_count(member) < most)
    }

    fn wait_for(&self, deadline: &Deadline) -> String {
        let wait = self.until(deadline).unwrap_or_else(|| seconds(0));
        format!("wait: it times out in {wait}")
    }
}

fn phase(held: Option<&Held>) -> String {
    held.map(|held| format!(", {} for {}", held.phase.as_str(), seconds(held.phase_ms)))
        .unwrap_or_default()
}

fn suffix(error: &str) -> String {
    if error.is_empty() { String::new() } else { format!(": {error}") }
}
