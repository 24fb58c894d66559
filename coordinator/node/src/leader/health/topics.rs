//! Finds a new member that would leave a topic unread.

use tenure_core::fault::Fault;
use tenure_core::state::{Group, Member};
use tenure_model::{MemberId, Partition, TopicName};

use super::evidence::{Evidence, MemberEvidence};
use super::gate::LASTING_MS;

impl MemberEvidence {
    pub(super) fn note_fault(&mut self, partition: Partition, fault: Option<Fault>) {
        if fault == Some(Fault::Source) {
            self.unreadable = Some(partition.topic_id);
        }
    }
}

impl Evidence {
    /// Why the rollout must halt at a new member, if a topic is the cause.
    pub(super) fn topic_problem(&self, name: &MemberId, group: &Group) -> Option<String> {
        let member = &self.members[name];

        if let Some(id) = member.unreadable
            && let Some(topic) = group.topics.get(&id)
        {
            let reads =
                |other: &MemberId| group.members[other].owned.iter().any(|at| at.topic_id == id);
            if let Some((_, other)) = self.healthy_settled.iter().find(|(_, other)| reads(other)) {
                return Some(format!(
                    "{name} cannot read topic {}, which {other} reads",
                    topic.name
                ));
            }
        }

        // A member reports its topics after it has joined.
        let topic =
            awaited(&group.members[name], group).filter(|_| member.score.calm_ms >= LASTING_MS)?;
        Some(format!("{name} waits for topic {topic}, which no settled member waits for"))
    }
}

/// A topic that no member has found, and to which no settled one subscribes.
fn awaited<'a>(member: &'a Member, group: &Group) -> Option<&'a TopicName> {
    let settled = || group.members.values().filter(|other| other.is_settled());
    let mut added =
        member.topics.iter().filter(|name| !settled().any(|one| one.subscribes_to(name)));
    added.find(|name| group.topics.values().all(|topic| topic.name != **name))
}
