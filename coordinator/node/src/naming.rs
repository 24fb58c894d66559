//! Partitions, members, findings and commands as operators read them. The state knows topics only by their IDs.

use std::borrow::Cow;

use tenure_core::State;
use tenure_core::opinion::{Finding, Outcome, Symptom, Trial, Verdict};
use tenure_core::state::{Group, Member};
use tenure_model::{GroupId, LabelName, MemberId, Partition, TopicId};

/// Characters of a topic id.
const TOPIC_ID_CHARS: usize = 22;

/// `topic/index`; with the topic's id where its name is not known.
pub(crate) fn partition_name(state: &State, group: &GroupId, partition: Partition) -> String {
    match state.topic_name(group, partition) {
        "" => partition.to_string(),
        topic => format!("{topic}/{}", partition.index),
    }
}

/// The start of a member ID that an SDK has generated; `None` for a chosen name.
pub(crate) fn short_id(member: &MemberId) -> Option<&str> {
    let digits = member.as_str().strip_prefix("m-")?.get(..16)?;
    digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| &member.as_str()[..6])
}

/// A member by its name and version: `ann (version 2)`, or `host:4242 (m-4b0c, version 2)` if its ID is generated.
pub(crate) fn member_name(group: &Group, id: &MemberId) -> String {
    let Some(member) = group.members.get(id) else { return id.to_string() };
    let client = &member.client;

    match (short_id(id).filter(|_| !client.is_empty()), version_of(member)) {
        (Some(short), Some(version)) => format!("{client} ({short}, version {version})"),
        (Some(short), None) => format!("{client} ({short})"),
        (None, Some(version)) => format!("{id} (version {version})"),
        (None, None) => id.to_string(),
    }
}

pub(crate) fn version_of(member: &Member) -> Option<&str> {
    member.labels.iter().find(|(name, _)| is_version(name)).map(|(_, value)| value.as_str())
}

/// Whether the label is `version`, or one like `app.kubernetes.io/version`.
pub(crate) fn is_version(label: &LabelName) -> bool {
    label.as_str().rsplit('/').next() == Some("version")
}

/// `text` with the names of the group's members in place of their generated IDs. Commands, in backticks, keep the IDs.
pub(crate) fn with_member_names(group: &Group, text: &str) -> String {
    let ends_word = |char: char| !char.is_ascii_alphanumeric() && char != '-';
    let mut named = String::new();
    let mut is_command = false;

    for part in text.split_inclusive(ends_word) {
        let word = part.trim_end_matches(ends_word);
        let id =
            (!is_command && word.starts_with("m-")).then(|| MemberId::new(word).ok()).flatten();
        let name = id.map(|id| member_name(group, &id)).filter(|name| !name.starts_with(word));

        named += name.as_deref().unwrap_or(word);
        named += &part[word.len()..];
        is_command ^= part.ends_with('`');
    }
    named
}

/// `text` with the names of the group's topics in place of their ids, wherever a partition is named.
pub(crate) fn with_topic_names(state: &State, group: &GroupId, text: &str) -> String {
    let Some(group) = state.groups.get(group) else { return text.to_owned() };
    let named = text.split_inclusive('/').map(|part| {
        let name = || {
            let before = part.strip_suffix('/')?;
            let (start, id) = before.split_at_checked(before.len().checked_sub(TOPIC_ID_CHARS)?)?;
            let topic = group.topics.get(&TopicId::parse(id).ok()?)?;
            Some(Cow::Owned(format!("{start}{}/", topic.name)))
        };
        name().unwrap_or(Cow::Borrowed(part))
    });
    named.collect()
}

/// A finding about `member` in one sentence.
pub(crate) fn finding_text(
    state: &State,
    group: &GroupId,
    member: &MemberId,
    finding: &Finding,
) -> String {
    let subject = |trial| subject_of(state, group, trial);
    match finding {
        Finding::TrialStarted(trial) => {
            let fault = match trial.record {
                Some(_) if trial.is_rejection => "is rejected or deferred",
                Some(_) => "keeps failing",
                None => "is slow",
            };
            format!("{} {fault} on {member}, and is tried on {}", subject(trial), trial.witness)
        }
        Finding::TrialEnded(trial, outcome) => {
            outcome_text(trial, *outcome, &subject(trial), member)
        }
        Finding::Drained(verdict) => {
            format!("{member} is drained: {}", verdict_text(state, group, member, verdict))
        }
        Finding::Retested => format!("{member} gets partitions again, and is tested"),
        Finding::Cleared => format!("the verdict on {member} has ended"),
        Finding::Settled => format!("{member} is no longer new"),
        Finding::Accepted => format!(
            "the release of {member} is accepted: it passed a record that had stopped a settled member"
        ),
        Finding::Hung => format!("the calls of {member} hang, so moves no longer wait for them"),
    }
}

/// The evidence for a verdict on `member`.
pub(crate) fn verdict_text(
    state: &State,
    group: &GroupId,
    member: &MemberId,
    verdict: &Verdict,
) -> String {
    let subject = subject_of(state, group, &verdict.evidence);
    match verdict.symptom {
        None if verdict.evidence.is_rejection => format!(
            "it rejected or deferred records that {} then handled, most recently {subject}",
            verdict.evidence.witness
        ),
        None => outcome_text(&verdict.evidence, Outcome::Succeeded, &subject, member),
        Some(Symptom::Hang) => format!("its calls hung, for example on {subject}"),
        Some(Symptom::Setbacks { count, record_count }) => format!(
            "it rejected or deferred {count} of {record_count} records, far more than the settled members"
        ),
    }
}

/// A command for `group`, or for `subject` in it, ready to paste into a POSIX shell.
pub(crate) fn command(verb: &str, group: &GroupId, subject: Option<&str>, flags: &str) -> String {
    let names: Vec<String> = [group.as_str()].into_iter().chain(subject).map(quote).collect();
    if names.iter().any(|name| name.starts_with('-')) {
        return format!("`tenure {verb}{flags} -- {}`", names.join(" "));
    }
    format!("`tenure {verb} {}{flags}`", names.join(" "))
}

/// The command that lets a halted rollout continue.
pub(crate) fn accept_command(group: &GroupId) -> String {
    command("rebalance", group, None, " --accept-release --reason TEXT")
}

/// Quotes one argument. The `=` of `NAME=VALUE` needs no quotes.
pub(crate) fn quote(word: &str) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    let parts: Vec<_> =
        word.splitn(2, '=').map(|part| quoter.quote(part).unwrap_or_default()).collect();
    parts.join("=")
}

fn subject_of(state: &State, group: &GroupId, trial: &Trial) -> String {
    let name = partition_name(state, group, trial.partition);
    trial.record.map_or_else(|| name.clone(), |record| format!("offset {record} of {name}"))
}

fn outcome_text(trial: &Trial, outcome: Outcome, subject: &str, lender: &MemberId) -> String {
    let witness = &trial.witness;
    match (outcome, trial.record) {
        (Outcome::Succeeded, Some(_)) => {
            format!("{witness} handled {subject}, which failed on {lender}")
        }
        (Outcome::Succeeded, None) => {
            format!("{witness} handles {subject} much faster than {lender}")
        }
        (Outcome::Recovered, _) => format!("{subject} was passed before {witness} tried it"),
        (Outcome::Failed, Some(_)) => format!("{subject} fails on both {lender} and {witness}"),
        (Outcome::Failed, None) => {
            format!("the trial of {subject} on {witness} does not show that {lender} is slow")
        }
        (Outcome::Rejected, _) => {
            format!("{witness} would reject {subject}, which fails on {lender}")
        }
        (Outcome::Postponed, _) => {
            format!("{witness} would postpone {subject}, which fails on {lender}")
        }
        (Outcome::Ignored, _) => {
            format!("{witness} would ignore {subject}, so it is left to {lender}")
        }
        (Outcome::Abandoned, _) => {
            format!("the trial of {subject} on {witness} ended without a result")
        }
    }
}
