//! Whether a skip keeps its record, in words.

use tenure_proto::v1;

/// Whether a skip in `group`, which lists one partition, would store the record. `None` if that is uncertain.
pub(crate) fn would_keep(group: &v1::DescribeGroupResponse, has_database: bool) -> Option<bool> {
    let keeps = group.summary.as_ref()?.keeps_skipped_records?;
    let is_unreadable = group.partitions.iter().any(|info| {
        info.fault.is_some_and(|fault| fault.kind() == v1::FaultKind::Source)
            || info.diagnosis.as_ref().is_some_and(|found| found.problem == "unreadable")
    });

    // Only the owner learns whether the record fits into its dead-letter topic.
    if keeps && (is_unreadable || !has_database) { None } else { Some(keeps) }
}

pub(crate) fn preview(group: &v1::DescribeGroupResponse, has_database: bool) -> &'static str {
    let keeps = group.summary.as_ref().and_then(|summary| summary.keeps_skipped_records);
    match would_keep(group, has_database) {
        Some(true) => "the record would be kept as a dead letter",
        Some(false) if !has_database => {
            "the record would not be kept: a service without a database needs TENURE_DEAD_LETTER_TOPIC for that"
        }
        Some(false) => "the record would not be kept: that needs a service with dead letters",
        None if !has_database && keeps == Some(true) => {
            "the record would be kept in the service's dead-letter topic, unless Kafka cannot deliver it or it exceeds that topic's max.message.bytes"
        }
        None if !has_database => {
            "the record may not be kept: Kafka must be able to deliver it, and its next owner needs a dead-letter topic whose max.message.bytes admits it"
        }
        None => {
            "the record may not be kept: Kafka must be able to deliver it, and its next owner must be a service with dead letters"
        }
    }
}

/// `None` while the skip is pending, and if it has skipped nothing.
pub(crate) fn result(group: &str, info: &v1::PartitionInfo, has_database: bool) -> Option<String> {
    let found = info.offset_reset.as_ref().filter(|reset| reset.done)?.found?;
    if found.from == Some(found.to) {
        return None;
    }

    Some(match retry_command(group, info) {
        Some(_) if !has_database => format!(
            "the record is kept in the service's dead-letter topic; `tenure letters retry {group} --all --reason TEXT` handles all letters there"
        ),
        Some(retry) => format!("the record is kept as a dead letter; {retry} handles it"),
        None => "the record was not kept: its owner stores no skipped records, or has logged why it could not".to_owned(),
    })
}

/// The alternative to undoing a skip that has kept its record.
pub(crate) fn instead_of_undo(group: &str, info: &v1::PartitionInfo) -> Option<String> {
    let retry = retry_command(group, info)?;
    Some(format!(
        "next: to handle only the skipped record and repeat no other, run {retry} instead; if that finds no such record, it has already been retried or discarded"
    ))
}

fn retry_command(group: &str, info: &v1::PartitionInfo) -> Option<String> {
    let offset = info.offset_reset.as_ref().filter(|reset| reset.kept)?.found?.to.checked_sub(1)?;
    let v1::Partition { topic_id, index } = info.partition.as_ref()?;
    Some(format!("`tenure letters retry {group} --id={topic_id}/{index}/{offset} --reason TEXT`"))
}
