//! Lets an operator name a partition by the name of its topic.

use tenure_core::state::Group;
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{GroupId, TopicId};
use tenure_proto::convert::{Malformed, at_most};
use tenure_proto::v1;

use super::Services;
use crate::error::CallError;

impl Services {
    /// Replaces each topic name in `partitions` with the topic's ID in `group`.
    pub(super) async fn resolve_topics(
        &self,
        group: &str,
        partitions: &mut [v1::Partition],
    ) -> Result<(), CallError> {
        at_most("partitions", partitions.len(), REQUEST_PARTITIONS_MAX)?;
        let Ok(id) = GroupId::new(group) else { return Ok(()) };
        let found = self.0.raft.with_machine(|machine| machine.state().groups.get(&id).cloned());

        for partition in partitions {
            let text = &partition.topic_id;
            let problem = match found.as_deref().map_or(Ok(None), |group| find(group, text)) {
                Ok(Some(topic_id)) => {
                    partition.topic_id = topic_id.to_string();
                    continue;
                }
                Ok(None) if TopicId::parse(text).is_ok() => continue,
                Ok(None) => format!("is neither a topic ID nor the name of a topic of group {id}"),
                Err(count) => format!("names a topic with {count} previous IDs: use one of them"),
            };

            // The state of a follower may lack the topic.
            self.at_leader().await?;
            let problem = format!("{:?} {problem}", tenure_text::excerpt(text));
            return Err(Malformed::new("partition.topic_id", problem).into());
        }
        Ok(())
    }
}

/// The topic that `text` selects: by its ID, else the current one of that name, else the only one. The error is the number
/// of candidates.
fn find(group: &Group, text: &str) -> Result<Option<TopicId>, usize> {
    if let Some(id) = TopicId::parse(text).ok().filter(|id| group.topics.contains_key(id)) {
        return Ok(Some(id));
    }

    let named: Vec<_> = group.topics.iter().filter(|(_, one)| one.name.as_str() == text).collect();
    match (named.iter().find(|(_, topic)| topic.frozen_by.is_none()), &named[..]) {
        (Some((id, _)), _) | (None, [(id, _)]) => Ok(Some(**id)),
        (None, []) => Ok(None),
        (None, several) => Err(several.len()),
    }
}
