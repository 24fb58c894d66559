//! Changes and grants as text and as JSON.

use serde_json::{Value, json};
use tenure_proto::v1;

use crate::render::tables::{labels, labels_json, partition_name};
use crate::render::{Table, line, optional, or_dash, time, when};

pub(crate) fn change_json(part: &v1::RevisionChanges, change: &v1::Change) -> Value {
    let mut json = json!({
        "revision": part.revision,
        "position": change.position,
        "time_unix_ms": part.time_unix_ms,
        "change": kind(change.kind()),
        "group": change.group,
    });
    if !change.member.is_empty() {
        json["member"] = json!(change.member);
    }
    if let Some(partition) = &change.partition {
        json["topic"] = json!(change.topic);
        json["topic_id"] = json!(partition.topic_id);
        json["index"] = json!(partition.index);
        json["epoch"] = json!(change.epoch);
    }
    if let Some(cause) = cause(change.cause()) {
        json["cause"] = json!(cause);
    }
    if let Some(finding) = &change.finding {
        json["finding"] = finding_json(finding);
    }
    if let Some(operated) = &change.operated
        && let (Value::Object(to), Value::Object(operated)) = (&mut json, operated_json(operated))
    {
        to.extend(operated);
    }
    json
}

pub(crate) fn change_text(part: &v1::RevisionChanges, change: &v1::Change) -> String {
    let mut words = vec![
        part.revision.to_string(),
        time(part.time_unix_ms),
        or_dash(&change.group),
        kind(change.kind()),
    ];
    if change.partition.is_some() {
        words.push(partition_name(change.partition.as_ref(), &change.topic));
        words.push(format!("epoch {}", change.epoch));
    }
    if !change.member.is_empty() {
        words.push(change.member.clone());
    }
    if let Some(cause) = cause(change.cause()) {
        words.push(format!("({cause})"));
    }
    words.extend(change.finding.as_ref().map(|finding| finding.cause.clone()));
    if let Some(operated) = &change.operated {
        words.push(operated.action.clone());
        words.extend((!operated.subject.is_empty()).then(|| operated.subject.clone()));
        words.extend((!operated.target.is_empty()).then(|| format!("to {}", operated.target)));
        words.extend(operated.expires_unix_ms.map(|end| format!("until {}", time(end))));
        words.push(format!("by {}: {}", or_dash(&operated.actor), or_dash(&operated.reason)));
    }
    words.join("  ")
}

fn finding_json(finding: &v1::Finding) -> Value {
    let outcome = Some(finding.outcome()).filter(|found| *found != v1::TrialOutcome::Unspecified);
    json!({
        "kind": word(finding.kind().as_str_name(), "FINDING_KIND_"),
        "member": finding.member,
        "topic": finding.topic,
        "index": finding.partition.as_ref().map(|partition| partition.index),
        "offset": finding.offset,
        "witness": finding.witness,
        "outcome": outcome.map(|found| word(found.as_str_name(), "TRIAL_OUTCOME_")),
        "cause": finding.cause,
    })
}

fn operated_json(operated: &v1::Operated) -> Value {
    json!({
        "action": operated.action,
        "subject": operated.subject,
        "target": operated.target,
        "expires_at": operated.expires_unix_ms.map(time),
        "request_id": operated.request_id,
        "actor": operated.actor,
        "reason": operated.reason,
    })
}

fn kind(kind: v1::ChangeKind) -> String {
    match kind == v1::ChangeKind::Unspecified {
        true => "unknown".to_owned(),
        false => word(kind.as_str_name(), "CHANGE_KIND_"),
    }
}

fn cause(cause: v1::EndCause) -> Option<String> {
    (cause != v1::EndCause::Unspecified).then(|| word(cause.as_str_name(), "END_CAUSE_"))
}

/// A name of the protocol as a word: `END_CAUSE_LEASE_LOST` is `lease-lost`.
fn word(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase().replace('_', "-")
}

pub(crate) fn grants_table(grants: &[v1::GrantRecord], wide: bool) {
    named_grants_table(grants.iter().map(|grant| (None, grant)), wide);
}

/// Prints grants. If they have partition names, these are the first column.
pub(crate) fn named_grants_table<'a>(
    grants: impl Iterator<Item = (Option<&'a str>, &'a v1::GrantRecord)>,
    wide: bool,
) {
    let mut grants = grants.peekable();
    let Some((name, _)) = grants.peek() else { return line("no owner") };
    let first = usize::from(name.is_none());

    let headings = [
        "PARTITION",
        "OWNER",
        "EPOCH",
        "GRANTED",
        "FROM REVISION",
        "ENDED",
        "TO REVISION",
        "RECORDS",
        "LABELS",
        "CAUSE",
    ];
    let mut table =
        Table::new(&headings[first..]).fit(wide, &["FROM REVISION", "TO REVISION", "LABELS"]);
    for (name, grant) in grants {
        let end = grant.end.as_ref();
        let resumed = grant.resumed.as_ref().map(|by| format!("after {}", operated_text(by)));
        let causes = Vec::from_iter(resumed.into_iter().chain(end.and_then(end_text)));
        let cells = [
            optional(name),
            grant.member.clone(),
            grant.epoch.to_string(),
            when(grant.granted_unix_ms, wide),
            grant.granted_revision.to_string(),
            optional(end.map(|end| when(end.time_unix_ms, wide))),
            optional(end.map(|end| end.revision)),
            records(grant),
            grant.labels.as_ref().map_or_else(|| "?".to_owned(), |known| or_dash(labels(known))),
            or_dash(causes.join("; ")),
        ];
        table.row(cells[first..].to_vec());
    }
    table.print();
}

/// The first and the last record that the owner has handled.
fn records(grant: &v1::GrantRecord) -> String {
    match (grant.first_offset, grant.next_offset) {
        (None, _) => "-".to_owned(),
        (Some(first), None) => format!("from {first}"),
        (Some(first), Some(next)) if next <= first => format!("none at {first}"),
        (Some(first), Some(next)) => format!("{first} to {}", next - 1),
    }
}

/// Why a grant ended, and who wanted it.
fn end_text(end: &v1::GrantEnd) -> Option<String> {
    let cause = cause(end.cause())?;
    Some(match (&end.operated, &end.finding) {
        (Some(by), _) => format!("{cause}: {}", operated_text(by)),
        (None, Some(finding)) => {
            let is_trial = matches!(
                finding.kind(),
                v1::FindingKind::TrialStarted | v1::FindingKind::TrialEnded
            );
            format!("{}: {}", if is_trial { "trial" } else { "verdict" }, finding.cause)
        }
        (None, None) => cause,
    })
}

fn operated_text(by: &v1::Operated) -> String {
    format!("{} by {}: {}", by.action, by.actor, by.reason)
}

pub(crate) fn grant_json(grant: &v1::GrantRecord) -> Value {
    json!({
        "member": grant.member,
        "epoch": grant.epoch,
        "granted_revision": grant.granted_revision,
        "granted_unix_ms": grant.granted_unix_ms,
        "granted_at": time(grant.granted_unix_ms),
        "first_offset": grant.first_offset,
        "next_offset": grant.next_offset,
        "labels": grant.labels.as_ref().map(labels_json),
        "resumed": grant.resumed.as_ref().map(operated_json),
        "end": grant.end.as_ref().map(|end| json!({
            "revision": end.revision,
            "time_unix_ms": end.time_unix_ms,
            "time": time(end.time_unix_ms),
            "cause": cause(end.cause()),
            "operated": end.operated.as_ref().map(operated_json),
            "finding": end.finding.as_ref().map(finding_json),
        })),
    })
}
