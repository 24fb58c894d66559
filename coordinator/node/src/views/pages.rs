//! Paged reads of a group. The cost of a page does not depend on the number of partitions in the group.

use tenure_core::history::Past;
use tenure_core::state::{Group, PartitionState};
use tenure_core::{Rejection, State};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{GroupId, MemberId, Partition, PartitionIndex, TopicId};
use tenure_proto::convert::{Malformed, at_most, name, partition, partition_to_wire};
use tenure_proto::v1;

use super::describe::{describe_partition, sampled_overview};
use super::diagnosis::Known;
use super::heard::Heard;
use super::history::history;
use super::lag;

/// The partitions that one page covers.
pub(crate) struct Page {
    pub(crate) group: GroupId,
    /// Name or ID. Empty: all topics.
    topic: String,
    from: Option<Partition>,
    limit: usize,
}

impl Page {
    pub(crate) fn read(
        group: &str,
        topic: &str,
        from: Option<&v1::Partition>,
        limit: u32,
    ) -> Result<Self, Malformed> {
        at_most("limit", limit as usize, REQUEST_PARTITIONS_MAX)?;
        Ok(Self {
            group: name("group", group)?,
            topic: topic.to_owned(),
            from: from.map(|from| partition("from", Some(from))).transpose()?,
            limit: limit as usize,
        })
    }

    fn topics(&self, group: &Group) -> Vec<TopicId> {
        let wanted = TopicId::parse(&self.topic).ok();
        group
            .topics
            .iter()
            .filter(|(id, topic)| {
                self.topic.is_empty() || topic.name.as_str() == self.topic || wanted == Some(**id)
            })
            .map(|(id, _)| *id)
            .collect()
    }

    /// The partitions from the start of the page to the end of the selection.
    fn partitions<'a>(
        &self,
        group: &'a Group,
        index: Option<u32>,
    ) -> impl Iterator<Item = (&'a Partition, &'a PartitionState)> {
        let first_index = PartitionIndex::new(index.unwrap_or(0));
        let firsts = self
            .topics(group)
            .into_iter()
            .filter_map(move |topic_id| Some(Partition { topic_id, index: first_index? }));

        let from = self.from;
        firsts.flat_map(move |first| {
            group.partitions.iter_from(from.max(Some(first))).take_while(move |(partition, _)| {
                partition.topic_id == first.topic_id && (index.is_none() || **partition == first)
            })
        })
    }
}

/// One page of `Ownership.QueryGroup`.
pub(crate) fn query_group(
    state: &State,
    page: &Page,
    query: &v1::QueryGroupRequest,
    heard: Heard<'_>,
) -> Result<v1::QueryGroupResponse, Rejection> {
    let (id, group) = (&page.group, state.group(&page.group)?);
    let known = Known { state, id, group, heard };
    let mut rest = page.partitions(group, query.index);

    let mut partitions = Vec::new();
    for (partition, found) in rest.by_ref().take(page.limit) {
        if !query.member.is_empty() && !involves(group, *partition, found, &query.member) {
            continue;
        }
        let diagnosis = known.of_partition(*partition, found);
        let info = describe_partition(known, *partition, found, diagnosis.as_ref());
        let has_problem = diagnosis.as_ref().is_some_and(|found| !found.is_consequence());
        if !query.only_problems || has_problem || info.error.is_none() {
            partitions.push(v1::PartitionInfo {
                lag: lag::of_partition(id, group, *partition, found, heard),
                ..info
            });
        }
    }

    Ok(v1::QueryGroupResponse {
        overview: query.overview.then(|| sampled_overview(known)),
        partitions,
        next: rest.next().filter(|_| page.limit > 0).map(|(next, _)| partition_to_wire(*next)),
        revision: state.applied.0,
    })
}

fn involves(group: &Group, partition: Partition, found: &PartitionState, member: &str) -> bool {
    let members = found.ownership.owner().into_iter().chain(group.target.get(&partition));
    members.map(MemberId::as_str).any(|name| name == member)
}

/// One page of `Ownership.GroupHistory`.
pub(crate) fn group_history(
    state: &State,
    page: &Page,
    past: Option<Past>,
) -> Result<v1::GroupHistoryResponse, Rejection> {
    let (id, group) = (&page.group, state.group(&page.group)?);
    if !page.topic.is_empty() && page.topics(group).is_empty() {
        return Err(match page.topic.parse() {
            Ok(topic) => Rejection::UnknownTopic { group: id.clone(), topic },
            Err(error) => Rejection::Invalid { what: error.to_string() },
        });
    }

    let mut response = v1::GroupHistoryResponse { revision: state.applied.0, ..Default::default() };
    let mut room = if page.limit == 0 { REQUEST_PARTITIONS_MAX } else { page.limit };
    for (partition, found) in page.partitions(group, None) {
        let wire = Some(partition_to_wire(*partition));
        if room == 0 {
            response.next = wire;
            break;
        }

        let (grants, incomplete) = match history(state, id, *partition, found, past) {
            Ok(known) => (known.grants, past.is_none() && known.known_from_revision > 0),
            Err(_forgotten) => (Vec::new(), true),
        };
        room = room.saturating_sub(grants.len().max(1));
        let topic = state.topic_name(id, *partition).to_owned();
        response.partitions.push(v1::PartitionHistory {
            partition: wire,
            topic,
            grants,
            incomplete,
        });
    }
    Ok(response)
}
