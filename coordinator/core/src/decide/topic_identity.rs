//! Decides which ID of a topic a group reads. Topic IDs have no order, so no single report proves that one is newer.
//!
//! | the group reads | a member reports               | result                                             |
//! |-----------------|--------------------------------|----------------------------------------------------|
//! | any ID          | the ID derived from the name   | the same topic                                     |
//! | the derived ID  | the first ID from the brokers  | the same topic; the brokers' ID is remembered      |
//! | any ID          | another ID                     | a dispute; nothing is retired                      |
//! | any ID          | the ID that all others report  | that ID is read, with its offsets if it has any    |

use std::collections::BTreeSet;

use tenure_model::{GroupId, MemberId, TopicId, TopicName};

use super::Draft;
use crate::command::TopicReport;
use crate::event::Event;
use crate::state::{Group, State, Topic};

impl State {
    /// Returns the reports that count, under the IDs by which the group knows their topics.
    pub(super) fn identify_topics(
        &self,
        id: &GroupId,
        member: &MemberId,
        reports: &[TopicReport],
        draft: &mut Draft,
    ) -> Vec<TopicReport> {
        let Some(group) = self.groups.get(id).filter(|_| !self.old_topic_ids_are_trusted()) else {
            return reports.to_vec();
        };

        let mut reporter = Reporter { id, group, member, draft };
        let mut names = BTreeSet::new();
        let mut accepted = Vec::new();
        for report in reports.iter().filter(|report| names.insert(&report.topic)) {
            if let Some(topic_id) = reporter.identify(report) {
                accepted.push(TopicReport { topic_id, ..report.clone() });
            }
        }
        accepted
    }
}

struct Reporter<'a> {
    id: &'a GroupId,
    group: &'a Group,
    member: &'a MemberId,
    draft: &'a mut Draft,
}

impl Reporter<'_> {
    /// Returns the ID under which a report counts, or `None` if it is disputed.
    fn identify(&mut self, report: &TopicReport) -> Option<TopicId> {
        let (name, derived) = (&report.topic, TopicId::of_name(&report.topic));
        let reported = match self.group.topics.get(&derived) {
            Some(topic) if topic.broker_id == Some(report.topic_id) => derived,
            Some(_) | None => report.topic_id,
        };

        let known = self.group.topics.get(&reported);
        let is_back = known.is_some_and(|topic| topic.deleted_at.is_some() && topic.name == *name);
        // A broker with old metadata, or a member on another Kafka cluster, has caused the deletion. `tenure fence` reports
        // all topics of the group without looking them up.
        if is_back && !self.group.is_fenced() && live_topic(self.group, name).is_none() {
            self.adopt(name, reported);
            return Some(reported);
        }

        // A live ID needs no decision. An ID under a wrong name, and a lock, are checked with the partition counts.
        let is_lock = report.topic_id == derived && report.partition_count == 1;
        if is_lock || known.is_some_and(|topic| topic.frozen_by.is_none() || topic.name != *name) {
            self.set_dispute(self.member, name, None);
            return Some(reported);
        }

        let Some((live_id, live)) = live_topic(self.group, name) else { return Some(reported) };
        if report.topic_id == derived {
            self.set_dispute(self.member, name, None);
            return Some(live_id);
        }

        // A topic never loses partitions, so a lower count means that it was recreated.
        let awaits_id = live_id == derived && live.broker_id.is_none();
        if awaits_id && known.is_none() && report.partition_count >= live.partition_count {
            self.draft.push(Event::TopicIdentified {
                group: self.id.clone(),
                topic_id: live_id,
                broker_id: reported,
            });
            return Some(live_id);
        }

        if !self.is_unanimous(name, reported) {
            self.set_dispute(self.member, name, Some(reported));
            return None;
        }
        self.adopt(name, reported);
        Some(reported)
    }

    /// Whether all other subscribers that send heartbeats last reported `topic_id` too.
    fn is_unanimous(&self, name: &TopicName, topic_id: TopicId) -> bool {
        self.group.members.iter().all(|(id, member)| {
            let abstains = member.absence.is_some()
                || member.silent_until.is_some()
                || !member.subscribes_to(name);
            id == self.member || abstains || member.disputed_topics.get(name) == Some(&topic_id)
        })
    }

    /// Ends the dispute. An unknown ID replaces the live one when its partitions are added.
    fn adopt(&mut self, name: &TopicName, topic_id: TopicId) {
        for (id, member) in &self.group.members {
            // An absent member may be replaced by this very join.
            if member.absence.is_none() {
                self.set_dispute(id, name, None);
            }
        }

        if self.group.topics.contains_key(&topic_id) {
            self.draft.push(Event::TopicReinstated { group: self.id.clone(), topic_id });
            self.draft.replan(self.id);
        }
    }

    fn set_dispute(&mut self, member: &MemberId, name: &TopicName, topic_id: Option<TopicId>) {
        let stored =
            self.group.members.get(member).and_then(|member| member.disputed_topics.get(name));
        if stored.copied() != topic_id {
            self.draft.push(Event::TopicDisputed {
                group: self.id.clone(),
                member: member.clone(),
                topic: name.clone(),
                topic_id,
            });
        }
    }
}

fn live_topic<'a>(group: &'a Group, name: &TopicName) -> Option<(TopicId, &'a Topic)> {
    let mut topics = group.topics.iter().map(|(id, topic)| (*id, topic));
    topics.find(|(_, topic)| topic.name == *name && topic.frozen_by.is_none())
}
