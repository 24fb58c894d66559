//! Tells a bad record, a bad member and a shared outage apart.

use tenure_core::opinion::{Outcome, Verdict};
use tenure_core::state::Member;
use tenure_model::{LabelName, MemberId, NextOffset, Partition};

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::concern::{Obstacle, Opinion};
use crate::leader::member_status::MemberStatus;
use crate::naming::{partition_name, verdict_text};

/// What is known about the cause of a failure at one record.
pub(super) struct Blame {
    /// Follows the error in the cause. Empty, or starts with a separator.
    pub(super) evidence: String,
    pub(super) fix: String,
    pub(super) may_skip: bool,
}

impl Known<'_> {
    /// A member that is drained by a verdict.
    pub(super) fn of_verdict(&self, name: &MemberId, member: &Member) -> Option<Diagnosis> {
        let verdict = member.verdict()?;
        let wait = seconds(verdict.until?.since(self.state.time));
        let witness = self.group.members.get(&verdict.evidence.witness);
        let (problem, fix) = match verdict.is_failure() {
            true if witness.is_some_and(|witness| witness.is_younger_than(member)) => {
                (Problem::MemberFails, "check its log, and replace its release or fix its host")
            }
            true => {
                (Problem::MemberFails, "check its log, and roll back its release or fix its host")
            }
            false => (Problem::MemberSlow, "check its release, its host and its limits"),
        };

        let mut cause = format!("{} is drained: {}", self.who(name), self.proof(name, verdict));
        if !member.owned.is_empty() {
            cause += &format!("; {} of its partitions have not moved", member.owned.len());
        }
        let error = self.heard.status(self.id, name).map_or("", MemberStatus::last_trouble);
        if verdict.is_failure() && !error.is_empty() {
            cause += &format!("; its last error: {error}");
        }

        let rebalance = self.change("rebalance", None, &[]);
        let next =
            format!("{fix}; it is tested again in {wait}, after a restart, or after {rebalance}");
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
        let without_skip = |evidence, fix| Blame { evidence, fix, may_skip: false };
        let skip = self.skip(name, record);
        let with_warning = |why: &str| match is_plausible {
            true => Blame {
                evidence: String::new(),
                fix: format!(
                    "{fix}; the record may be valid, because {why}; if the record is at fault, skip it with {skip}"
                ),
                may_skip: true,
            },
            false => without_skip(String::new(), fix.to_owned()),
        };

        let Some((owner, opinion)) = self.opinion(partition) else {
            return with_warning(self.why_no_opinion(partition));
        };
        let verdict = self.group.members[owner].verdict().filter(|verdict| verdict.is_failure());
        let is_new = self.group.members[owner].is_new();

        match (opinion, verdict, self.shared_outage(partition)) {
            (Opinion::Given { witness, outcome: Outcome::Ignored }, ..) => without_skip(
                format!(
                    "; {} would ignore this record, so the partition stays with {}{}",
                    self.who(&witness),
                    self.who(owner),
                    self.difference(owner, &witness)
                ),
                format!("{fix}; after a rollback, other members skip such records unless a recently added condition selects them"),
            ),
            (Opinion::Given { witness, outcome: Outcome::Rejected }, ..) if is_new => without_skip(
                format!(
                    "; the new release is the likely cause: {} would reject this record{}",
                    self.who(&witness),
                    self.difference(owner, &witness)
                ),
                format!("{fix}, or roll back the release of {owner}"),
            ),
            (Opinion::Due | Opinion::Outdated | Opinion::Impossible(_), Some(verdict), None) => without_skip(
                format!("; the member is at fault: {}", self.proof(owner, verdict)),
                format!("replace the release of {owner}, or fix its host{}", self.held_by_intent(partition)),
            ),
            (Opinion::Outdated, ..) => without_skip(
                "; other records have just recovered".to_owned(),
                "wait for the next attempt".to_owned(),
            ),
            (Opinion::Due, ..) => without_skip(
                String::new(),
                format!("wait: the record will be tried on another member, which shows whether it or {owner} is at fault"),
            ),
            (_, _, Some(evidence)) => without_skip(
                evidence,
                "fix what the handlers have in common, such as a system that they call or their release".to_owned(),
            ),
            (Opinion::Given { witness, outcome: Outcome::Failed | Outcome::Rejected }, ..) if is_plausible => Blame {
                evidence: format!(
                    "; the record is the likely cause: it failed on {} and on {}",
                    self.who(owner),
                    self.who(&witness)
                ),
                fix: format!("{fix}, or skip the record with {skip}"),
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
            "; a pin or a freeze keeps the partition there, and {} lists them",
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
            return Some(format!("; the outage is shared: all {total} partitions fail"));
        }

        let is_shared = counts.len() > 1 && (is_widespread || !self.do_others_advance(partition));
        is_shared.then(|| {
            format!("; the outage is shared: {total} partitions fail on {} members", counts.len())
        })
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

    /// The labels in which two members differ, as the end of a cause.
    fn difference(&self, one: &MemberId, other: &MemberId) -> String {
        let members = &self.group.members;
        let Some((first, second)) = members.get(one).zip(members.get(other)) else {
            return String::new();
        };
        if first.labels == second.labels {
            return String::new();
        }
        format!(
            "; {one} has {}, and {other} has {}",
            own_labels(first, second),
            own_labels(second, first)
        )
    }
}

fn own_labels(member: &Member, other: &Member) -> String {
    let differs = |(name, value): &(&LabelName, &String)| other.labels.get(*name) != Some(*value);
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
