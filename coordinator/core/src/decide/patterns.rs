//! Topics that come and go under the patterns of a group's members.
//!
//! | a member reports                                      | result                                            |
//! |-------------------------------------------------------|---------------------------------------------------|
//! | a pattern that is new to the group                    | it is recorded; the reset policy applies          |
//! | a new topic under a recorded pattern                  | the topic starts at its earliest record           |
//! | a topic that appeared while its process ran           | the same                                          |
//! | a deleted topic to which a member subscribes          | nothing                                           |
//! | a deleted topic without subscribers                   | it is retired, and keeps its offsets              |
//! | the ID of a deleted topic                             | it is read again, with its offsets                |
//! | anything, `group_retention_ms` after a deletion       | the topic is removed                              |

use std::collections::BTreeSet;

use tenure_model::{Partition, PartitionIndex, TopicId, TopicName};

use super::Draft;
use crate::command::{ReportTopics, TopicReport};
use crate::event::Event;
use crate::state::{Group, Ownership, State, Topic};

impl State {
    /// Retires the deleted topics of a report, and removes those whose retention has passed.
    pub(super) fn retire_deleted(&self, report: &ReportTopics, group: &Group, draft: &mut Draft) {
        let reported: BTreeSet<&TopicName> = report.topics.iter().map(|one| &one.topic).collect();
        let is_subscribed = |name| group.members.values().any(|member| member.subscribes_to(name));

        for (&topic_id, topic) in &group.topics {
            // One member that uses the wrong Kafka cluster must not take a topic from those that read it.
            let is_deleted = report.deleted.contains(&topic.name)
                && topic.frozen_by.is_none()
                && !topic.is_resource(topic_id)
                && !is_subscribed(&topic.name);
            let has_expired = topic
                .deleted_at
                .is_some_and(|at| self.time.since(at) >= self.settings.group_retention_ms)
                && !reported.contains(&topic.name)
                && group.free_count(topic_id, topic) == topic.partition_count as usize;

            let id = || report.group.clone();
            if is_deleted {
                draft.push(Event::TopicDeleted { group: id(), topic_id });
            } else if has_expired {
                draft.push(Event::TopicRemoved { group: id(), topic_id, stays_known: false });
            } else {
                continue;
            }
            draft.replan(&report.group);
        }
    }
}

/// Marks the topics that appeared under a pattern. `accepted` has the IDs by which the group knows them.
pub(super) fn mark_appeared(
    report: &ReportTopics,
    group: &Group,
    accepted: &[TopicReport],
    draft: &mut Draft,
) {
    let grown: BTreeSet<TopicId> = draft.events.iter().filter_map(grown_topic).collect();
    let recorded = topics_of_recorded_patterns(report, group);
    let appeared: BTreeSet<_> = report.patterns.iter().flat_map(|one| &one.appeared).collect();

    for TopicReport { topic, topic_id, .. } in accepted {
        let has_appeared = match group.topics.get(topic_id) {
            // A member without this pattern may have reported it first.
            Some(known) => known.initial_partition_count > 0 && appeared.contains(topic),
            None => {
                grown.contains(topic_id) && (recorded.contains(topic) || appeared.contains(topic))
            }
        };
        if has_appeared {
            draft.push(Event::TopicAppeared { group: report.group.clone(), topic_id: *topic_id });
        }
    }
}

/// Records the patterns that are new to the group.
pub(super) fn record_patterns(report: &ReportTopics, group: &Group, draft: &mut Draft) {
    let reported: BTreeSet<_> = report.patterns.iter().filter_map(|pattern| pattern.id).collect();
    for pattern in reported.into_iter().filter(|id| !group.patterns.contains(id)) {
        draft.push(Event::PatternRecorded { group: report.group.clone(), pattern });
    }
}

fn topics_of_recorded_patterns<'a>(
    report: &'a ReportTopics,
    group: &Group,
) -> BTreeSet<&'a TopicName> {
    let patterns = report.patterns.iter();
    let recorded = patterns.filter(|one| one.id.is_some_and(|id| group.patterns.contains(&id)));
    recorded.flat_map(|pattern| &pattern.topics).collect()
}

const fn grown_topic(event: &Event) -> Option<TopicId> {
    if let Event::TopicGrown { topic_id, .. } = event { Some(*topic_id) } else { None }
}

impl Group {
    /// Whether the partition belongs to a matched topic that was deleted.
    #[must_use]
    pub fn is_deleted(&self, partition: Partition) -> bool {
        self.topics.get(&partition.topic_id).is_some_and(|topic| topic.deleted_at.is_some())
    }

    /// The partitions of deleted topics that have no owner.
    #[must_use]
    pub fn deleted_count(&self) -> usize {
        let deleted = self.topics.iter().filter(|(_, topic)| topic.deleted_at.is_some());
        deleted.map(|(topic_id, topic)| self.free_count(*topic_id, topic)).sum()
    }

    fn free_count(&self, topic_id: TopicId, topic: &Topic) -> usize {
        let indexes = (0..topic.partition_count).filter_map(PartitionIndex::new);
        let states =
            indexes.filter_map(|index| self.partitions.get(&Partition { topic_id, index }));
        states.filter(|state| state.ownership == Ownership::Free).count()
    }
}
