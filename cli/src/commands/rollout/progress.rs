//! Derives the result of a rollout from successive lists of members. It performs no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_proto::v1;

use crate::render::count;

/// A member that halts its rollout for this long is bad, even without a verdict.
const HALT_MAX: Duration = Duration::from_secs(60);

/// A younger member may still get traffic, even if it is settled.
const QUIET_MIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Good,
    /// Nothing is known against the release, but the group had too little traffic.
    Unjudged,
    Undecided,
    Bad,
}

pub(super) struct Progress {
    label: Option<v1::Label>,
    /// The members of the release, including those that have left.
    watched: BTreeSet<String>,
    halted_since: Option<Duration>,
    /// The recent records of the other members, or those of the last ones to leave.
    other_record_count: u64,
}

impl Outcome {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unjudged => "unjudged",
            Self::Undecided => "undecided",
            Self::Bad => "bad",
        }
    }
}

impl Progress {
    pub(super) const fn new(label: Option<v1::Label>) -> Self {
        Self { label, watched: BTreeSet::new(), halted_since: None, other_record_count: 0 }
    }

    /// Returns the outcome so far, and its cause. `now` is the Unix time.
    pub(super) fn judge(&mut self, members: &[v1::MemberInfo], now: Duration) -> (Outcome, String) {
        // Only the Raft leader knows the leases.
        if members.iter().all(|member| member.lease_remaining_ms.is_none()) {
            return (
                Outcome::Undecided,
                "the group has no members, or the Raft leader is unreachable".to_owned(),
            );
        }
        if members.iter().all(|member| member.rollout.is_none()) {
            let cause = "no member is judged: that needs a Service with second opinions on";
            return (Outcome::Unjudged, cause.to_owned());
        }

        let joined = Vec::from_iter(members.iter().filter(|member| self.is_of_release(member)));
        self.watched.extend(joined.iter().map(|member| member.member.clone()));
        let others = members.iter().filter(|member| !self.watched.contains(&member.member));
        let counts = others.filter_map(|member| Some(member.rollout.as_ref()?.records));
        self.other_record_count =
            counts.reduce(u64::saturating_add).unwrap_or(self.other_record_count);

        let watched = members.iter().filter(|member| self.watched.contains(&member.member));
        let last_join_ms = watched.clone().map(|member| member.joined_at_unix_ms).max();
        let is_young = last_join_ms.is_some_and(|ms| now < Duration::from_millis(ms) + QUIET_MIN);
        let watched =
            Vec::from_iter(watched.filter_map(|one| Some((name_of(one), one.rollout.as_ref()?))));

        // The fix of a crashing release halts too, for its probation.
        let halting = watched.iter().find(|(_, one)| one.is_suspect && !one.halt.is_empty());
        self.halted_since = halting.map(|_| self.halted_since.unwrap_or(now));
        let halted = halting.filter(|_| self.halted_since.is_some_and(|at| now >= at + HALT_MAX));

        match watched.iter().find(|(_, rollout)| rollout.is_failing).or(halted) {
            Some((name, rollout)) if rollout.halt.is_empty() => (
                Outcome::Bad,
                format!("{name} does clearly worse than other members; see `tenure why`"),
            ),
            Some((name, rollout)) => {
                (Outcome::Bad, format!("the rollout halts at {name}: {}", rollout.halt))
            }
            None => {
                self.without_verdict(&Vec::from_iter(watched.iter().map(|(_, one)| *one)), is_young)
            }
        }
    }

    fn without_verdict(&self, watched: &[&v1::MemberRollout], is_young: bool) -> (Outcome, String) {
        let members = count(watched.len(), "member");
        let record_count: u64 = watched.iter().map(|one| one.records).sum();
        let records = count(record_count, "record");

        if self.watched.is_empty() && self.label.is_none() {
            (Outcome::Unjudged, "no member is new; --label waits for those of a release".to_owned())
        } else if watched.is_empty() {
            let left = count(self.watched.len(), "member");
            (
                Outcome::Undecided,
                format!(
                    "no member of the release is in the group, and {left} left during the wait; check the label and the processes"
                ),
            )
        } else if let Some(halted) = watched.iter().find(|one| !one.halt.is_empty()) {
            (Outcome::Undecided, format!("the rollout halts: {}", halted.halt))
        } else if watched.iter().any(|one| one.is_new || one.is_suspect) {
            (
                Outcome::Undecided,
                "a member of the release has not yet run for two minutes without a concern"
                    .to_owned(),
            )
        } else if self.other_record_count > 0 && record_count == 0 {
            let others = count(self.other_record_count, "record");
            let cause = format!(
                "the release has had no record, while the other members had {others}; see `tenure why`"
            );
            (Outcome::Undecided, cause)
        } else if watched.iter().any(|one| one.has_enough_records)
            || (self.other_record_count > 0 && !is_young)
        {
            // A member of a bad release is settled too, once an operator has accepted it.
            (Outcome::Good, format!("nothing halts the release: {members} had {records}"))
        } else if self.other_record_count > 0 {
            (Outcome::Undecided, format!("the release has just started: {members} had {records}"))
        } else {
            let outcome = if is_young { Outcome::Undecided } else { Outcome::Unjudged };
            (outcome, format!("too little traffic to judge: {members} had {records}"))
        }
    }

    fn is_of_release(&self, member: &v1::MemberInfo) -> bool {
        match &self.label {
            Some(label) => member.labels.as_ref().is_some_and(|all| all.labels.contains(label)),
            None => member.rollout.as_ref().is_some_and(|rollout| rollout.is_new),
        }
    }
}

/// A generated ID does not show which process a member is.
fn name_of(v1::MemberInfo { member, client, .. }: &v1::MemberInfo) -> String {
    if client.is_empty() { member.clone() } else { format!("{client} ({member})") }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Bad, Good, Undecided, Unjudged};
    use super::*;

    fn member(name: &str, words: &str) -> v1::MemberInfo {
        let rollout = v1::MemberRollout {
            is_new: words.contains("new"),
            is_failing: words.contains("failing"),
            is_suspect: words.contains("suspect"),
            halt: if words.contains("halts") { "evidence" } else { "" }.to_owned(),
            has_enough_records: words.contains("busy"),
            records: words.contains("some").into(),
            ..v1::MemberRollout::default()
        };
        v1::MemberInfo {
            member: name.to_owned(),
            lease_remaining_ms: Some(1),
            rollout: Some(rollout),
            ..v1::MemberInfo::default()
        }
    }

    #[test]
    fn outcome_depends_only_on_the_members_that_were_new() {
        for (states, expected) in [
            ("busy", Unjudged),
            ("new busy", Undecided),
            ("new, busy", Good),
            ("new, quiet", Undecided),
            ("new, new, new, new, quiet", Unjudged),
            ("new, gone", Undecided),
            ("new, busy suspect", Undecided),
            ("new failing halts", Bad),
            ("new suspect halts, new suspect halts, new suspect halts", Bad),
            ("new halts, new halts, new halts", Undecided),
            ("new suspect halts, new, new suspect halts", Undecided),
        ] {
            let mut progress = Progress::new(None);
            let mut outcome = None;
            for (step, words) in (0..).zip(states.split(", ")) {
                let mut members = vec![member("old", "failing suspect")];
                members.extend((words != "gone").then(|| member("new", words)));
                outcome = Some(progress.judge(&members, HALT_MAX / 2 * step).0);
            }
            assert_eq!(outcome, Some(expected), "{states}");
        }
    }

    #[test]
    fn failing_member_is_named_by_its_process() {
        let client = "depot-7:4242".to_owned();
        let failing = v1::MemberInfo { client, ..member("m-1", "new failing halts") };

        let (_, text) = Progress::new(None).judge(&[failing], Duration::ZERO);
        assert!(text.contains("depot-7:4242 (m-1)"), "{text}");
    }

    #[test]
    fn release_without_records_is_undecided_if_the_old_members_had_some() {
        let mut progress = Progress::new(None);
        progress.judge(&[member("old", "some"), member("new", "new")], Duration::ZERO);

        assert_eq!(progress.judge(&[member("new", "quiet")], QUIET_MIN).0, Undecided);
        assert_eq!(progress.judge(&[member("new", "some")], QUIET_MIN).0, Good);
    }
}
