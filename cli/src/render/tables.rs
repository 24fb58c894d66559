//! Groups, members and partitions as tables and as JSON.

use std::cmp::Reverse;

use serde_json::{Value, json};
use tenure_proto::v1;

use crate::render::letters::{stored_json, with_stored};
use crate::render::metadata::Metadata;
use crate::render::{Table, length, line, optional, or_dash, time, when};

/// From how long on a partition's standing still is shown in tables.
const STILL_SHOWN_MS: u64 = 5_000;

/// From what age on a lag is shown with it. Reports come every 10 s.
const LAG_OLD_MS: u64 = 30_000;

/// Stands where the node that answers does not know it, because it could not ask the raft leader.
const NOT_KNOWN: &str = "?";

pub(crate) fn home(settings: Option<&v1::GroupSettings>) -> &'static str {
    match settings.map(|settings| v1::Home::try_from(settings.home)) {
        Some(Ok(v1::Home::Sink)) => "sink",
        Some(Ok(v1::Home::KafkaTransaction)) => "kafka-transaction",
        Some(Ok(v1::Home::Unspecified | v1::Home::Coordinator) | Err(_)) | None => "coordinator",
    }
}

fn state(info: &v1::PartitionInfo) -> &'static str {
    match v1::OwnershipState::try_from(info.state) {
        Ok(v1::OwnershipState::Held) if info.not_advancing == Some(true) => "not advancing",
        Ok(v1::OwnershipState::Held) if info.acquired => "held",
        Ok(v1::OwnershipState::Held) => "acquiring",
        Ok(v1::OwnershipState::Revoking) => "revoking",
        Ok(v1::OwnershipState::Free) if info.fenced => "fenced",
        Ok(v1::OwnershipState::Free) if info.paused => "paused",
        Ok(v1::OwnershipState::Free | v1::OwnershipState::Unspecified) | Err(_) => "free",
    }
}

/// The JSON value `not advancing` is fixed; tables use the name of the problem.
fn state_cell(info: &v1::PartitionInfo) -> String {
    state(info).replace("not advancing", "stalled")
}

/// How many records are not read yet, with the age of that once it is old; and how long the oldest has waited.
pub(crate) fn lag_cells(lag: Option<&v1::Lag>) -> [String; 2] {
    let Some(lag) = lag else { return ["-", "-"].map(str::to_owned) };
    let mut records = lag.records.to_string();
    if lag.unknown > 0 {
        records += " + ?";
    }
    if lag.age_ms >= LAG_OLD_MS {
        records += &format!(", {} ago", length(lag.age_ms));
    }
    [records, optional(lag.waiting_ms.map(length))]
}

/// Adds the lag to what programs are told; null where it is not known.
fn add_lag(json: &mut Value, lag: Option<&v1::Lag>) {
    json["lag"] = json!(lag.map(|lag| lag.records));
    json["lag_waiting_ms"] = json!(lag.and_then(|lag| lag.waiting_ms));
    json["lag_age_ms"] = json!(lag.map(|lag| lag.age_ms));
}

/// As [`add_lag`], for several partitions.
fn add_lag_of_all(json: &mut Value, lag: Option<&v1::Lag>) {
    add_lag(json, lag);
    json["lag_unknown_partitions"] = json!(lag.map(|lag| lag.unknown));
}

/// Orders partitions: problems first, and then by lag.
pub(crate) fn urgency(info: &v1::PartitionInfo) -> impl Ord + use<> {
    let is_fine = info.diagnosis.as_ref().is_none_or(|found| found.passes);
    (is_fine, Reverse(info.lag.map_or(0, |lag| lag.records)))
}

fn health_json(health: v1::Health) -> Value {
    match health {
        v1::Health::Unspecified => Value::Null,
        v1::Health::Healthy => json!("healthy"),
        v1::Health::Unknown => json!("unknown"),
        v1::Health::Notice => json!("notice"),
        v1::Health::Problem => json!("problem"),
    }
}

fn dead_letters_json(letters: &v1::DeadLetters) -> Value {
    let exists = letters.count > 0;
    json!({
        "count": letters.count,
        "last_minute": letters.last_minute,
        "last_record": exists.then_some(&letters.last_record),
        "last_reason": Some(&letters.last_reason).filter(|reason| !reason.is_empty()),
        "last_ago_ms": exists.then_some(letters.last_ago_ms),
    })
}

fn dead_letters_cell(letters: Option<&v1::DeadLetters>) -> String {
    match letters {
        None | Some(v1::DeadLetters { count: 0, .. }) => "-".to_owned(),
        Some(v1::DeadLetters { count, last_minute: 0, .. }) => count.to_string(),
        Some(v1::DeadLetters { count, last_minute, .. }) => format!("{count}, {last_minute}/min"),
    }
}

pub(crate) fn stored_rows_json(all: &[v1::StoredRows]) -> Value {
    let each = all.iter().map(|rows| {
        json!({
            "group": rows.group,
            "topic": (!rows.topic.is_empty()).then_some(&rows.topic),
            "deferred": rows.deferred,
            "dead_letters": rows.dead_letters,
            "outbox": rows.outbox,
            "overdue": rows.overdue,
        })
    });
    each.collect()
}

pub(crate) fn stored_rows_table(all: &[v1::StoredRows]) {
    let mut table = Table::new(&["GROUP", "TOPIC", "DEFERRED", "LETTERS", "OUTBOX", "OVERDUE"]);
    for rows in all {
        let counts = [rows.deferred, rows.dead_letters, rows.outbox, rows.overdue];
        let names = [rows.group.clone(), or_dash(&rows.topic)];
        table.row(names.into_iter().chain(counts.map(|count| count.to_string())).collect());
    }
    table.print();
}

fn rows_json(rows: &v1::RowQueue) -> Value {
    json!({
        "pending": rows.pending,
        "refused": rows.refused,
        "overdue": rows.overdue,
        "oldest_ms": rows.oldest_ms,
        "last_error": rows.last_error,
    })
}

pub(crate) fn topic_json(topic: &v1::TopicInfo) -> Value {
    let mut json = json!({
        "topic": topic.topic,
        "topic_id": topic.topic_id,
        "partition_count": topic.partition_count,
    });
    add_lag_of_all(&mut json, topic.lag.as_ref());
    json
}

pub(crate) fn topics_table(topics: &[v1::TopicInfo], wide: bool) {
    let mut topics = Vec::from_iter(topics);
    topics.sort_by_key(|topic| (Reverse(topic.lag.map(|lag| lag.records)), &topic.topic));

    let mut table = Table::new(&["TOPIC", "PARTITIONS", "LAG", "BEHIND"]).fit(wide, &[]);
    for topic in topics {
        let [lag, behind] = lag_cells(topic.lag.as_ref());
        table.row(vec![topic.topic.clone(), topic.partition_count.to_string(), lag, behind]);
    }
    table.print_excerpt(wide);
}

/// Whether its owner gets no further, as far as the coordinator knows.
pub(crate) fn stands_still(info: &v1::PartitionInfo) -> bool {
    info.not_advancing == Some(true) || info.error.as_ref().is_some_and(|error| !error.is_empty())
}

pub(crate) fn reset_json(reset: &v1::OffsetReset) -> Value {
    let to = tenure_proto::convert::offset_target("to", &reset.to.unwrap_or_default());
    json!({
        "request_id": reset.request_id,
        "to": to.ok().map(|to| to.to_string()),
        "from_offset": reset.found.and_then(|found| found.from),
        "to_offset": reset.found.map(|found| found.to),
        "done": reset.done,
        "kept": reset.kept,
        "asked": time(reset.asked_unix_ms),
        "asked_unix_ms": reset.asked_unix_ms,
        "actor": reset.actor,
        "reason": reset.reason,
    })
}

/// How long the partition stands still, once that is worth a look.
fn still(info: &v1::PartitionInfo) -> String {
    match info.no_progress_ms.or(info.still_ms) {
        Some(still_ms) if still_ms < STILL_SHOWN_MS => "-".to_owned(),
        still_ms => heard(info, still_ms.map(|still_ms| format!("{} s", still_ms / 1_000))),
    }
}

/// A cell of what the owner's heartbeats say; where none was heard, `?`.
fn heard<T: ToString>(info: &v1::PartitionInfo, value: Option<T>) -> String {
    if value.is_none() && info.error.is_none() { NOT_KNOWN.to_owned() } else { optional(value) }
}

pub(crate) fn partition_name(partition: Option<&v1::Partition>, topic: &str) -> String {
    partition.map_or_else(|| "-".to_owned(), |partition| format!("{topic}/{}", partition.index))
}

pub(crate) fn name_of(info: &v1::PartitionInfo) -> String {
    partition_name(info.partition.as_ref(), &info.topic)
}

pub(crate) fn not_advancing(group: &v1::GroupSummary) -> String {
    known(group.not_advancing)
}

/// A cell that the answering node may not know.
fn known<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| NOT_KNOWN.to_owned(), or_dash)
}

pub(crate) fn summary_json(group: &v1::GroupSummary) -> Value {
    let mut json = json!({
        "group": group.group,
        "group_epoch": group.group_epoch,
        "members": group.members,
        "partitions": group.partitions,
        "unowned": group.unowned,
        "revoking": group.revoking,
        "not_advancing": group.not_advancing,
        "halted": group.halted,
        "home": home(group.settings.as_ref()),
        "co_partitioned": group.settings.as_ref().map(|settings| &settings.co_partitioned),
        "removed_in_ms": group.removed_in_ms,
        "diagnosis": diagnosis_json(group.diagnosis.as_ref()),
        "health": health_json(group.health()),
        "no_progress_ms": group.no_progress_ms,
        "dead_letters": group.dead_letters.as_ref().map(dead_letters_json),
        "stored_letters": group.stored_letters.map(stored_json),
        "deferrals": group.deferrals.as_ref().map(|deferrals| json!({
            "last_minute": deferrals.last_minute,
            "handled_last_minute": group.handled_last_minute,
            "handler_us": group.handler_us,
            "failing_members": group.failing_members,
            "slow_members": group.slow_members,
            "in_a_row": deferrals.in_a_row,
            "first_ago_ms": deferrals.first_ago_ms,
            "last_reason": deferrals.last_reason,
        })),
        "outbox": group.outbox.as_ref().map(rows_json),
        "deferred": group.deferred.as_ref().map(rows_json),
        "unserved_rows": stored_rows_json(&group.unserved_rows),
        "paused": group.paused,
        "fence": group.fence.as_ref().map(|fence| json!({
            "actor": fence.actor,
            "reason": fence.reason,
            "missing": fence.missing,
        })),
    });
    add_lag_of_all(&mut json, group.lag.as_ref());
    json
}

pub(crate) fn labels_json(known: &v1::Labels) -> Value {
    known.labels.iter().map(|label| (label.name.clone(), json!(label.value))).collect()
}

pub(crate) fn member_json(member: &v1::MemberInfo) -> Value {
    let mut json = json!({
        "member": member.member,
        "member_epoch": member.member_epoch,
        "instance_id": member.instance_id,
        "topics": member.topics,
        "client": member.client,
        "ttl_ms": member.ttl_ms,
        "heartbeat_interval_ms": member.heartbeat_interval_ms,
        "draining": member.draining,
        "owned": member.owned,
        "records_per_second": member.records_per_second,
        "handler_us": member.handler_us,
        "joined_at_unix_ms": member.joined_at_unix_ms,
        "joined_at": time(member.joined_at_unix_ms),
        "lease_remaining_ms": member.lease_remaining_ms,
        "returning_within_ms": member.returning_within_ms,
        "awaited_by": member.awaited_by,
        "labels": member.labels.as_ref().map(labels_json),
        "diagnosis": diagnosis_json(member.diagnosis.as_ref()),
        "dead_letters": member.dead_letters.as_ref().map(dead_letters_json),
        "rollout": member.rollout.as_ref().map(rollout_json),
    });
    add_lag_of_all(&mut json, member.lag.as_ref());
    json
}

fn rollout_json(rollout: &v1::MemberRollout) -> Value {
    json!({
        "is_new": rollout.is_new,
        "is_failing": rollout.is_failing,
        "is_suspect": rollout.is_suspect,
        "halt": rollout.halt,
        "records": rollout.records,
        "failures": rollout.failures,
        "setbacks": rollout.setbacks,
        "last_error": rollout.last_error,
    })
}

pub(crate) fn partitions_json(
    partitions: &[v1::PartitionInfo],
    metadata: &Metadata,
) -> impl Iterator<Item = Value> {
    partitions.iter().map(|info| {
        let mut json = partition_json(info);
        metadata.add_json(info, &mut json);
        json
    })
}

fn partition_json(info: &v1::PartitionInfo) -> Value {
    let partition = info.partition.clone().unwrap_or_default();
    let mut json = json!({
        "topic": info.topic,
        "topic_id": partition.topic_id,
        "index": partition.index,
        "state": state(info),
        "member": info.member,
        "epoch": info.epoch,
        "committed": info.committed,
        "position": info.position,
        "end_offset": info.end_offset,
        "still_ms": info.still_ms,
        "not_advancing": info.not_advancing,
        "no_progress_ms": info.no_progress_ms,
        "health": health_json(info.health()),
        "target_member": info.target_member,
        "pinned": info.pinned,
        "paused": info.paused,
        "fenced": info.fenced,
        "frozen": info.frozen,
        "since_unix_ms": info.since_unix_ms,
        "since": (info.since_unix_ms > 0).then(|| time(info.since_unix_ms)),
        "cause": info.cause,
        "error": info.error,
        "offset_reset": info.offset_reset.as_ref().map(reset_json),
        "diagnosis": diagnosis_json(info.diagnosis.as_ref()),
    });
    add_lag(&mut json, info.lag.as_ref());
    json
}

/// Why the row of `name` is marked, and whether it is: what passes by itself is not.
fn diagnosis(name: &str, found: Option<&v1::Diagnosis>) -> (String, bool) {
    let Some(v1::Diagnosis { cause, passes, .. }) = found else { return ("-".to_owned(), false) };
    // The row has the name already.
    let cause = cause.strip_prefix(name).map_or(cause.as_str(), str::trim_start);
    (cause.to_owned(), !passes)
}

pub(crate) fn diagnosis_json(found: Option<&v1::Diagnosis>) -> Value {
    let json = |found: &v1::Diagnosis| {
        json!({
            "problem": found.problem,
            "cause": found.cause,
            "next": found.next,
            "passes": found.passes,
        })
    };
    found.map_or(Value::Null, json)
}

pub(crate) fn groups_table(groups: &[v1::GroupSummary], wide: bool) {
    if groups.is_empty() {
        return line("no groups: a group is created when its first member joins");
    }
    let headings = [
        "GROUP",
        "EPOCH",
        "MEMBERS",
        "PARTITIONS",
        "UNOWNED",
        "PAUSED",
        "REVOKING",
        "STALLED",
        "LAG",
        "BEHIND",
        "DEAD LETTERS",
        "HOME",
        "REMOVED IN",
        "FENCED",
        "WHY",
    ];
    let mut table = Table::new(&headings).fit(wide, &["EPOCH"]);
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|group| Reverse(group.lag.map_or(0, |lag| lag.records)));
    for group in groups {
        let is_stuck = group.not_advancing.is_some_and(|count| count > 0);
        let is_unowned = group.unowned > 0 && group.members > 0;
        let problem = group.diagnosis.as_ref().filter(|found| !found.passes);
        let [lag, behind] = lag_cells(group.lag.as_ref());
        let cells = vec![
            group.group.clone(),
            group.group_epoch.to_string(),
            group.members.to_string(),
            group.partitions.to_string(),
            group.unowned.to_string(),
            if group.paused == 0 { "-".to_owned() } else { group.paused.to_string() },
            group.revoking.to_string(),
            not_advancing(group),
            lag,
            behind,
            with_stored(dead_letters_cell(group.dead_letters.as_ref()), group.stored_letters),
            home(group.settings.as_ref()).to_owned(),
            optional(group.removed_in_ms.map(length)),
            optional(group.fence.as_ref().map(fence)),
            optional(group.diagnosis.as_ref().map(|found| &found.cause)),
        ];
        table.checked_row(is_stuck || is_unowned || problem.is_some(), cells);
    }
    table.print();
}

/// Who has fenced the group, why, and how far that is.
pub(crate) fn fence(fence: &v1::FenceInfo) -> String {
    let v1::FenceInfo { actor, reason, missing } = fence;
    let missing = if *missing > 0 { format!(", {missing} remaining") } else { String::new() };
    format!("by {actor}: {reason}{missing}")
}

pub(crate) fn members_table(members: &[v1::MemberInfo], wide: bool) {
    if members.is_empty() {
        return line("no members");
    }
    let mut headings = vec![
        "MEMBER", "HOST", "OWNED", "LAG", "BEHIND", "LEASE", "TTL", "JOINED", "DRAINING",
        "INSTANCE", "LABELS", "CLIENT", "WHY",
    ];
    // Only where members are to be even by it.
    let has_load = members.iter().any(|member| member.records_per_second.is_some());
    if has_load {
        headings.insert(3, "RECORDS/S");
    }
    let mut table = Table::new(&headings).fit(wide, &["TTL", "JOINED", "CLIENT"]);
    for member in members {
        let (why, is_wrong) = diagnosis(&member.member, member.diagnosis.as_ref());
        let [lag, behind] = lag_cells(member.lag.as_ref());
        let mut cells = vec![
            member.member.clone(),
            or_dash(host(member)),
            member.owned.to_string(),
            lag,
            behind,
            lease(member),
            format!("{} ms", member.ttl_ms),
            when(member.joined_at_unix_ms, wide),
            if member.draining { "yes" } else { "-" }.to_owned(),
            instance(member),
            known(member.labels.as_ref().map(labels)),
            or_dash(&member.client),
            why,
        ];
        if has_load {
            cells.insert(3, known(member.records_per_second));
        }
        table.checked_row(is_wrong, cells);
    }
    table.print();
}

/// The SDK names a client `HOST:PROCESS`, unless the service has set another name.
fn host(member: &v1::MemberInfo) -> &str {
    let named =
        member.client.rsplit_once(':').filter(|(_, process)| process.parse::<u32>().is_ok());
    named.map_or(&member.client, |(host, _)| host)
}

fn lease(member: &v1::MemberInfo) -> String {
    match (member.returning_within_ms, member.lease_remaining_ms) {
        (Some(within), _) => format!("away, reserved {within} ms"),
        (None, Some(remaining)) => format!("{remaining} ms"),
        (None, None) => NOT_KNOWN.to_owned(),
    }
}

pub(crate) fn labels(known: &v1::Labels) -> String {
    let labels = known.labels.iter().map(|label| format!("{}={}", label.name, label.value));
    labels.collect::<Vec<_>>().join(",")
}

fn instance(member: &v1::MemberInfo) -> String {
    match member.awaited_by.as_deref() {
        None | Some("") => or_dash(&member.instance_id),
        Some(process) => format!("{} (awaited by {process})", member.instance_id),
    }
}

pub(crate) fn partitions_table(partitions: &[v1::PartitionInfo], metadata: &Metadata, wide: bool) {
    if partitions.is_empty() {
        return line("no partitions");
    }
    let headings = [
        "PARTITION",
        "STATE",
        "OWNER",
        "SINCE",
        "EPOCH",
        "COMMITTED",
        "POSITION",
        "LAG",
        "BEHIND",
        "NO PROGRESS",
        "TARGET",
        "CAUSE",
        "ERROR",
        "WHY",
        "METADATA",
    ];
    let details = &["EPOCH", "POSITION", "NO PROGRESS", "TARGET", "CAUSE", "ERROR", "METADATA"];
    let mut table = Table::new(&headings).fit(wide, details);
    let mut partitions = Vec::from_iter(partitions);
    partitions.sort_by_key(|info| urgency(info));
    for info in partitions {
        let name = partition_name(info.partition.as_ref(), &info.topic);
        let (why, is_wrong) = diagnosis(&name, info.diagnosis.as_ref());
        let [lag, behind] = lag_cells(info.lag.as_ref());
        let cells = vec![
            name,
            state_cell(info),
            or_dash(&info.member),
            when(info.since_unix_ms, wide),
            info.epoch.to_string(),
            optional(info.committed),
            heard(info, info.position),
            heard(info, info.lag.map(|_| lag)),
            behind,
            still(info),
            or_dash(&info.target_member),
            or_dash(&info.cause),
            known(info.error.as_ref()),
            why,
            metadata.cell(info),
        ];
        table.checked_row(is_wrong, cells);
    }
    table.print();
}

/// What is known of one partition, a line each.
pub(crate) fn partition_facts(info: &v1::PartitionInfo, why: &str) {
    let pinned = match (info.paused, info.pinned, info.frozen) {
        _ if info.fenced => " (fenced by an operator)",
        (true, ..) => " (paused)",
        (_, true, _) => " (pinned by an operator)",
        (.., true) => " (frozen by an operator)",
        (false, false, false) => "",
    };
    let since = match info.since_unix_ms {
        0 => "-".to_owned(),
        since => format!("{}, {}", when(since, false), time(since)),
    };
    let finished = match info.finished_count {
        0 => String::new(),
        count => format!(", and {count} finished beyond it"),
    };
    let [lag, behind] = lag_cells(info.lag.as_ref());
    let mut table =
        Table::new(&["PARTITION", &partition_name(info.partition.as_ref(), &info.topic)]);
    for (fact, value) in [
        ("state", state_cell(info)),
        ("since", since),
        ("owner", or_dash(&info.member)),
        ("target", format!("{}{pinned}", or_dash(&info.target_member))),
        ("why", or_dash(why)),
        ("epoch", info.epoch.to_string()),
        ("committed", optional(info.committed) + &finished),
        ("position", heard(info, info.position)),
        ("lag", heard(info, info.lag.map(|_| lag))),
        ("behind", behind),
        ("no progress", still(info)),
        ("cause", or_dash(&info.cause)),
        ("error", known(info.error.as_ref())),
    ] {
        table.row(vec![fact.to_owned(), value]);
    }
    table.print();
}
