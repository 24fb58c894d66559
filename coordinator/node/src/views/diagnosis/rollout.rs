//! Halted rollouts, records that wait for another release, and failures that error handlers hide.

use std::collections::BTreeSet;

use tenure_core::event_types::{SELECTIONS_MAX, SelectionId};
use tenure_core::state::Member;
use tenure_model::limits::{OVERSIZED_SELECTION, SELECTION_BYTES_MAX};
use tenure_model::{MemberId, Partition};

use super::{Diagnosis, Known, Problem};
use crate::leader::member_status::{Held, Hindrance};
use crate::naming::accept_command;

/// Fewer absorbed failures of one member in a minute are no problem of the group.
const ABSORBED_PER_MINUTE: u64 = 10;

/// A handoff for a new type that takes longer has met an obstacle.
const HANDOFF_MS: u64 = 15_000;

impl Known<'_> {
    /// A member that halts its rollout, although it is not drained.
    pub(super) fn of_halt(&self, name: &MemberId) -> Option<Diagnosis> {
        let (evidence, next) = self.halt(name)?.split_once("; ")?;
        let mut cause = format!("the rollout halts at {}: {evidence}", self.who(name));

        let error = self.heard.status(self.id, name)?.last_trouble();
        if !error.is_empty() {
            cause += &format!("\nits last error: {error}");
        }
        Some(Diagnosis::new(Problem::RolloutHalted, cause, format!("check its log\n{next}")))
    }

    /// Adds to a problem of a member or of its partition that the rollout halts there.
    pub(super) fn with_halt(&self, name: &MemberId, mut diagnosis: Diagnosis) -> Diagnosis {
        if self.halt(name).is_some() && !diagnosis.passes() {
            let accept = accept_command(self.id);
            diagnosis.next +=
                &format!("\nthe rollout halts while this lasts, unless you run {accept}");
        }
        diagnosis
    }

    fn halt(&self, name: &MemberId) -> Option<&str> {
        let rollout = self.heard.status(self.id, name)?.rollout.as_ref()?;
        Some(rollout.halt.as_str()).filter(|halt| !halt.is_empty())
    }

    /// A partition whose owner may not skip its next record.
    pub(super) fn of_awaited_type(
        &self,
        name: &str,
        owner: &MemberId,
        held: &Held,
    ) -> Option<Diagnosis> {
        let Hindrance::AwaitsType { record, selections, conditions } = held.hindrance.as_deref()?
        else {
            return None;
        };
        let cause = format!(
            "{name} waits at offset {record}: {} has no handler for {conditions}, which a release added in the last week",
            self.who(owner)
        );

        let obstacle = self.obstacle(held.partition, self.group.members.get(owner)?, selections);
        if obstacle.is_none() && held.still_ms < HANDOFF_MS {
            let next = "wait: it moves to a member with that handler";
            return Some(Diagnosis::new(Problem::Releasing, cause, next));
        }

        let fix = obstacle.unwrap_or_else(|| "check the members with that handler".to_owned());
        let forget = self.command("rebalance", None, " --forget-types --reason TEXT");
        let next = format!("{fix}\nif such records are to be skipped, run {forget}");
        Some(Diagnosis::new(Problem::TypeAwaited, cause, next))
    }

    /// What an operator must do before a member with one of `selections` can take the partition.
    fn obstacle(
        &self,
        partition: Partition,
        owner: &Member,
        selections: &BTreeSet<SelectionId>,
    ) -> Option<String> {
        let selects =
            |member: &Member| member.selection_id.is_some_and(|id| selections.contains(&id));
        let later = self.group.members.iter().filter(|(_, one)| self.group.may_succeed(one, owner));
        let successors = Vec::from_iter(later.filter(|(_, member)| selects(member)));
        let mut awaited = self.group.awaited_successors(owner, self.state.time);
        if successors.is_empty() && awaited.any(|id| selections.contains(&id)) {
            return Some(
                "restart the lost member with that handler, or wait two minutes".to_owned(),
            );
        }
        let Some((first, _)) = successors.first() else {
            return Some(
                "deploy a release with that handler, or one that keeps dead letters".to_owned(),
            );
        };

        let is_drained = |member: &Member| member.verdict().is_some_and(|one| one.until.is_some());
        if successors.iter().all(|(_, member)| is_drained(member)) {
            let why = self.query("why", Some(first.as_str()));
            return Some(format!(
                "the members with that handler are drained, and {why} has the cause"
            ));
        }

        let has_room = successors.iter().any(|(name, _)| {
            let is_full = self
                .group
                .partitions_max(name)
                .is_some_and(|most| most <= self.group.planned_count(name));
            !is_full
                && self.group.may_own(name, partition)
                && self.group.cordoned_by(name).is_none()
        });
        let is_moving =
            successors.iter().any(|(name, _)| self.group.target.get(&partition) == Some(*name));
        (!is_moving && (!has_room || self.group.is_reserved(partition))).then(|| {
            let describe = self.query("describe", None);
            format!("lift the pin, freeze, cap, cordon or drain that keeps it from {first}\n{describe} lists them")
        })
    }

    /// Whether a later member has other conditions, and several partitions.
    pub(super) fn is_superseded(&self, member: &Member) -> bool {
        let mut later =
            self.group.members.values().filter(|other| self.group.may_succeed(other, member));
        later.any(|other| other.selection_id != member.selection_id && other.owned.len() > 1)
    }

    /// Gaps in the protection of new event types.
    pub(super) fn of_unprotected_types(&self) -> Option<Diagnosis> {
        let types = self.group.event_types.as_ref()?;
        let declared = |member: &Member| types.selections.get(&member.selection_id?);
        let texts = || self.group.members.values().filter_map(declared);
        let outsider = self.group.members.iter().find(|(_, member)| member.selection_id.is_none());

        let (cause, next) = if texts().any(|text| text.starts_with(OVERSIZED_SELECTION)) {
            let cause = format!("the handlers' conditions exceed {SELECTION_BYTES_MAX} bytes");
            (cause, "shorten them, or finish each rollout before its new types are produced")
        } else if self.state.time < types.incomplete_until {
            let cause = format!(
                "the group had over {SELECTIONS_MAX} sets of conditions in a week, and forgot the oldest"
            );
            (cause, "do not roll back to a release from before that week")
        } else {
            let (name, _) = outsider.filter(|_| texts().any(|text| !text.is_empty()))?;
            let cause = format!(
                "{} declares no event types, and skips what it does not select",
                self.who(name)
            );
            (cause, "replace that member with a current `Service` before a new type is produced")
        };
        let cause = format!("new event types are unprotected: {cause}");
        Some(Diagnosis::new(Problem::TypesUnprotected, cause, next))
    }

    /// A member whose error handlers keep its failures from showing otherwise.
    pub(super) fn of_absorbed_errors(&self, name: &MemberId) -> Option<Diagnosis> {
        let report = self.heard.status(self.id, name)?.handlers.as_ref()?;
        let count = Some(report.absorbed_last_minute).filter(|n| *n >= ABSORBED_PER_MINUTE)?;

        let mut cause = format!(
            "the error handlers of {} recovered from or backed off after {count} failures in the last minute",
            self.who(name)
        );
        if !report.last_absorbed.is_empty() {
            cause += &format!("\nthe last error: {}", report.last_absorbed);
        }
        let next = "fix the cause of the error\nreplay the records that a recoverer has dropped";
        Some(Diagnosis::new(Problem::ErrorsAbsorbed, cause, next))
    }
}
