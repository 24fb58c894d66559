//! Which records certain members have handled. Pure: from the state, and what was heard of members, to the answer.

use std::collections::BTreeMap;

use tenure_core::records::{Handled, Selection};
use tenure_core::state::Group;
use tenure_core::{Rejection, State};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{GroupId, NextOffset, Partition, Timestamp, TopicName};
use tenure_proto::convert::{Malformed, name, partition, partition_to_wire};
use tenure_proto::v1;

use super::heard::is_reading;
use crate::leader::member_status::{Held, Phase, Statuses};
use crate::session::validate::{labels, optional};

/// Most members that are named of those who handled later records.
const OTHERS_NAMED_MAX: usize = 5;

/// What is asked for.
pub(crate) struct Question {
    pub(crate) group: GroupId,
    selection: Selection,
    topic: Option<TopicName>,
    from: Option<Partition>,
}

impl Question {
    pub(crate) fn read(wire: &v1::FindRecordsRequest) -> Result<Self, Malformed> {
        let selection = Selection {
            labels: labels("labels", &wire.labels)?,
            member: optional("member", &wire.member)?,
            since: Timestamp(wire.since_unix_ms),
            until: (wire.until_unix_ms > 0).then_some(Timestamp(wire.until_unix_ms)),
        };
        let Selection { labels, member, since, until } = &selection;
        if labels.is_empty() && member.is_none() && since.0 == 0 && until.is_none() {
            let problem = "is empty, as is all else: name a label, a member or a time";
            return Err(Malformed::new("labels", problem));
        }
        Ok(Self {
            group: name("group", &wire.group)?,
            selection,
            topic: optional("topic", &wire.topic)?,
            from: wire.from.as_ref().map(|from| partition("from", Some(from))).transpose()?,
        })
    }
}

/// Answers with as many partitions as one reset takes.
pub(crate) fn find(
    state: &State,
    question: &Question,
    statuses: Option<&Statuses>,
) -> Result<v1::FindRecordsResponse, Rejection> {
    let group = state.group(&question.group)?;
    let held = current_reports(&question.group, group, statuses);
    let position = |partition| NextOffset::new(held.get(&partition)?.position).ok();
    let finished = |partition| Some(held.get(&partition)?.window.as_ref()?.finished);
    let topic_of = |partition| state.topic_name(&question.group, partition);
    let mut found = group.handled(&question.selection, question.from, position, finished).filter(
        |(partition, _)| {
            question.topic.as_ref().is_none_or(|topic| topic.as_str() == topic_of(*partition))
        },
    );
    let partitions = found.by_ref().take(REQUEST_PARTITIONS_MAX);
    let partitions = partitions
        .map(|(partition, handled)| to_wire(partition, topic_of(partition), handled))
        .collect();
    let next = found.next().map(|(partition, _)| partition_to_wire(partition));
    Ok(v1::FindRecordsResponse { partitions, next, revision: state.applied.0 })
}

/// How far owners have come, by their own word.
fn current_reports<'a>(
    id: &GroupId,
    group: &Group,
    statuses: Option<&'a Statuses>,
) -> BTreeMap<Partition, &'a Held> {
    let Some(statuses) = statuses else { return BTreeMap::new() };
    let members = statuses.members.get(id).into_iter().flatten();
    let held = members.flat_map(|(_, status)| status.held.iter()).filter(|held| {
        let found = group.partitions.get(&held.partition);
        let is_current = found.is_some_and(|found| found.epoch == Some(held.epoch));
        is_current && is_reading(held.phase) && held.phase != Phase::Frozen
    });
    held.map(|held| (held.partition, held)).collect()
}

fn to_wire(partition: Partition, topic: &str, handled: Handled) -> v1::HandledRecords {
    let Handled { first, count, by_others, others, left_out, known_from } = handled;
    v1::HandledRecords {
        partition: Some(partition_to_wire(partition)),
        topic: topic.to_owned(),
        first_offset: first.map(NextOffset::get),
        records: count,
        records_of_others: by_others,
        others: others.iter().take(OTHERS_NAMED_MAX).map(ToString::to_string).collect(),
        left_out,
        known_from_unix_ms: known_from.map_or(0, |from| from.0),
    }
}
