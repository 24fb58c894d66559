//! Tells a bad record, a bad member and a shared outage apart.

use tenure_core::opinion::{Outcome, Symptom, Verdict};
use tenure_core::state::Member;
use tenure_model::{LabelName, MemberId, NextOffset, Partition};

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::concern::{Obstacle, Opinion};
use crate::leader::member_status::MemberStatus;
use crate::naming::{is_version, partition_name, verdict_text, version_of};

/// What is known about the cause of a failure at one record.
pub(super) struct Blame {
    /// What is at fault, if that is known.
    pub(super) conclusion: Option<&'static str>,
    /// Follows the error in the cause. Empty, or starts with a line break.
    pub(super) evidence: String,
    pub(super) fix: String,
    pub(super) may_skip: bool,
}

impl Known<'_> {
    /// A member that is drained by a verdict.
    pub(super) fn of_verdict(&self, name: &MemberId, member: &Member) -> Option<Diagnosis> {
        let verdict = member.verdict()?;
        let wait = seconds(verdict.until?.since(self.state.time));
        let (problem, fix) = match verdict.is_failure() {
            true => (Problem::MemberFails, self.remedy(member, &verdict.evidence.witness)),
            false => (Problem::MemberSlow, "check its release, its host and its limits".to_owned()),
        };

        let who = self.who(name);
        let proof = self.proof(name, verdict);
        let error = self.heard.status(self.id, name).map_or("", MemberStatus::last_trouble);
        let without_count = error.strip_prefix("retry ").and_then(|rest| rest.split_once(": "));
        let error = without_count.map_or(error, |(_, error)| error);

        // The last error of a member that hangs may be a routine one.
        let has_failed = verdict.is_failure() && verdict.symptom != Some(Symptom::Hang);
        let mut cause = match has_failed && !error.is_empty() {
            true => format!("{who} fails with {error}\nit is drained: {proof}"),
            false => format!("{who} is drained: {proof}"),
        };
        if !member.owned.is_empty() {
            cause += &format!("\n{} of its partitions have not moved", member.owned.len());
        }

        let rebalance = self.change("rebalance", None, &[]);
        let next =
            format!("{fix}\nit is tested again in {wait}, after a restart, or after {rebalance}");
        Some(self.with_halt(name, Diagnosis::new(problem, cause, next)))
    }

    /// Weighs a failure at `record`. `fix` is the general advice, and `is_plausible` whether the error can be the record's.
    pub(super) fn blame(
        &self,
        name: &str,
        partition: Partition,
        record: NextOffset,
        fix: &str,
        is_plausible: bool,
    ) -> Blame {
        let without_skip =
            |conclusion, evidence, fix| Blame { conclusion, evidence, fix, may_skip: false };
        let skip = self.skip(name, record);
        let with_warning = |why: &str| match is_plausible {
            true => Blame {
                conclusion: None,
                evidence: String::new(),
                fix: format!(
                    "{fix}\nthe record may be valid, because {why}\nif the record is at fault, skip it with {skip}"
                ),
                may_skip: true,
            },
            false => without_skip(None, String::new(), fix.to_owned()),
        };

        let Some((owner, opinion)) = self.opinion(partition) else {
            return with_warning(self.why_no_opinion(partition));
        };
        let member = &self.group.members[owner];
        let verdict = member.verdict().filter(|verdict| verdict.is_failure());
        let is_new = member.is_new();

        match (opinion, verdict, self.shared_outage(partition)) {
            (Opinion::Given { witness, outcome: Outcome::Ignored }, ..) => without_skip(
                None,
                format!(
                    "\n{} would ignore this record, so the partition stays with {}{}",
                    self.who(&witness),
                    self.who(owner),
                    self.difference(owner, &witness)
                ),
                format!("{fix}\nafter a rollback, other members skip such records unless a recently added condition selects them"),
            ),
            (Opinion::Given { witness, outcome: Outcome::Rejected }, ..) if is_new => without_skip(
                Some("the new release is the likely cause"),
                format!(
                    "\nit fails on {}, while {} would reject this record{}",
                    self.who(owner),
                    self.who(&witness),
                    self.difference(owner, &witness)
                ),
                format!("{}\nor {fix}", self.remedy(member, &witness)),
            ),
            (Opinion::Due | Opinion::Outdated | Opinion::Impossible(_), Some(verdict), None) => without_skip(
                Some("the member is at fault"),
                format!("\n{} has a verdict: {}", self.who(owner), self.proof(owner, verdict)),
                self.remedy(member, &verdict.evidence.witness) + &self.held_by_intent(partition),
            ),
            (Opinion::Outdated, ..) => without_skip(
                None,
                "\nother records have just recovered".to_owned(),
                "wait for the next attempt".to_owned(),
            ),
            (Opinion::Due, ..) => without_skip(
                None,
                String::new(),
                format!("wait: the record will be tried on another member, which shows whether it or {owner} is at fault"),
            ),
            (_, _, Some(evidence)) => without_skip(
                Some("the outage is shared"),
                evidence,
                "fix what the handlers have in common, such as a system that they call or their release".to_owned(),
            ),
            (Opinion::Given { witness, outcome: Outcome::Failed | Outcome::Rejected }, ..) if is_plausible => Blame {
                conclusion: Some("the record is the likely cause"),
                evidence: format!(
                    "\nit failed on {} and on {}",
                    self.who(owner),
                    self.who(&witness)
                ),
                fix: format!("{fix}\nor skip the record with {skip}"),
                may_skip: true,
            },
            (Opinion::Given { witness, .. }, ..) => with_warning(&format!("its trial on {witness} had no result")),
            (Opinion::Impossible(obstacle), ..) => with_warning(obstacle_text(obstacle)),
        }
    }

    fn why_no_opinion(&self, partition: Partition) -> &'static str {
        let owner = self.group.partitions.get(&partition).and_then(|state| state.ownership.owner());
        let owner = owner.and_then(|name| self.group.members.get(name));

        if self.state.has_opinions_off {
            "the cluster setting second_opinion=0 allows no second opinion"
        } else if owner.is_some_and(|owner| owner.standing.is_none()) {
            "its owner gets no second opinion (TENURE_SECOND_OPINION=off, or a plain consumer)"
        } else {
            obstacle_text(Obstacle::Off)
        }
    }

    fn held_by_intent(&self, partition: Partition) -> String {
        if !self.group.is_reserved(partition) {
            return String::new();
        }
        format!(
            "\na pin or a freeze keeps the partition there, and {} lists them",
            self.query("describe", None)
        )
    }

    /// The owner of a failing partition, and the state of its second opinion.
    fn opinion(&self, partition: Partition) -> Option<(&MemberId, Opinion)> {
        let owner = self.group.partitions.get(&partition)?.ownership.owner()?;
        Some((owner, self.heard.status(self.id, owner)?.opinions.get(&partition)?.clone()))
    }

    /// The evidence that several members fail for one reason.
    fn shared_outage(&self, partition: Partition) -> Option<String> {
        let counts = self.heard.members(self.id).map(|status| status.opinions.len());
        let counts = Vec::from_iter(counts.filter(|count| *count > 0));
        let total: usize = counts.iter().sum();

        let is_widespread = 2 * total > self.group.partitions.len();
        // A lone member has no peer to compare with, but several bad records at once are unlikely.
        if self.group.members.len() == 1 && total > 2 && total == self.group.partitions.len() {
            return Some(format!("\nall {total} partitions fail"));
        }

        let is_shared = counts.len() > 1 && (is_widespread || !self.do_others_advance(partition));
        is_shared.then(|| format!("\n{total} partitions fail on {} members", counts.len()))
    }

    fn proof(&self, name: &MemberId, verdict: &Verdict) -> String {
        let trial = &verdict.evidence;
        let partition = partition_name(self.state, self.id, trial.partition);
        let witness = self.who(&trial.witness);
        let difference = self.difference(name, &trial.witness);

        match trial.record {
            _ if verdict.symptom.is_some() || trial.is_rejection => {
                verdict_text(self.state, self.id, name, verdict) + &difference
            }
            Some(record) => format!(
                "it failed records that another member then handled, most recently {witness} at offset {record} of {partition}{difference}"
            ),
            None => {
                format!("{witness} handled {partition} at least three times as fast{difference}")
            }
        }
    }

    /// What to do about a member that fails where `witness` does not.
    fn remedy(&self, member: &Member, witness: &MemberId) -> String {
        let witness = self.group.members.get(witness);
        let is_old = witness.is_some_and(|witness| witness.is_younger_than(member));
        let verb = if is_old { "replace" } else { "roll back" };

        match (version_of(member), witness.map(version_of)) {
            (Some(own), Some(other)) if other != Some(own) => {
                format!(
                    "{verb} version {own}\nif that version works elsewhere, fix the member's host instead"
                )
            }
            (_, _) => format!("check the member's log, and {verb} its release or fix its host"),
        }
    }

    /// The labels in which two members differ, as a line of evidence. Their names have the versions.
    fn difference(&self, one: &MemberId, other: &MemberId) -> String {
        let members = &self.group.members;
        let Some((first, second)) = members.get(one).zip(members.get(other)) else {
            return String::new();
        };

        let own = own_labels(first, second);
        let others = own_labels(second, first);
        if own == others {
            return String::new();
        }
        format!("\n{one} has {own}, and {other} has {others}")
    }
}

fn own_labels(member: &Member, other: &Member) -> String {
    let differs = |(name, value): &(&LabelName, &String)| {
        !is_version(name) && other.labels.get(*name) != Some(*value)
    };
    let own = member.labels.iter().filter(differs).map(|(name, value)| format!("{name}={value}"));

    let own = Vec::from_iter(own);
    if own.is_empty() { "no such label".to_owned() } else { own.join(" ") }
}

const fn obstacle_text(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Off => "it has had no second opinion",
        Obstacle::Intent => "an operator's intent prevents a second opinion",
        Obstacle::NoWitness => "no healthy member can give a second opinion",
    }
}
