//! What keeps a member from owning partitions.

use tenure_core::deadline::Deadline;
use tenure_core::intent::{IntentId, Scope};
use tenure_core::state::Member;
use tenure_model::{MemberId, TopicId};

use super::{Diagnosis, Known, Problem, seconds};

impl Known<'_> {
    /// What is wrong with a member itself.
    pub(in crate::views) fn of_member(
        &self,
        name: &MemberId,
        member: &Member,
    ) -> Option<Diagnosis> {
        let group = self.group;
        if member.absence.is_some() {
            let wait = self.until(&Deadline::Return(name.clone())).unwrap_or_default();
            let cause = format!("the process of {name} is gone, its partitions are kept {wait}");
            return Some(Diagnosis::new(Problem::MemberAway, cause, "start it again, or wait"));
        }
        if let Some(silent) = self.of_silent(name) {
            return Some(silent);
        }
        if member.draining {
            return Some(match self.undrain(name) {
                Some(undrain) => Diagnosis::new(
                    Problem::MemberDrained,
                    format!("{name} is drained: it gets no partitions"),
                    format!("{undrain} gives it some again"),
                ),
                None => Diagnosis::new(
                    Problem::MemberDrained,
                    format!("{name} stops: it gets no partitions"),
                    "nothing: it leaves by itself",
                ),
            });
        }
        if let Some(selector) = group.cordoned_by(name) {
            let cordon = IntentId::Cordon(selector);
            return Some(Diagnosis::new(
                Problem::MemberCordoned,
                format!("{name} is cordoned{}: it gets nothing new", self.by(&cordon)),
                format!("{} ends that", self.lift(&cordon)),
            ));
        }
        if !member.owned.is_empty() || group.target_epoch != group.epoch {
            return None;
        }
        // A lock is found by its name: in a group of many nobody goes through all for each member.
        let is_resource = |name| group.topics.contains_key(&TopicId::of_name(name));
        let is_known = member.topics.iter().any(is_resource)
            || group.topics.values().any(|topic| member.subscribes_to(&topic.name));
        if !is_known {
            let topics: Vec<&str> = member.topics.iter().map(|topic| topic.as_str()).collect();
            return Some(Diagnosis::new(
                Problem::TopicNotFound,
                format!("{name} owns nothing: no partition of {} is known", topics.join(", ")),
                "check that the topic exists, and that the member reaches its source",
            ));
        }
        if let Some(freeze) = self.freeze_of(member) {
            return Some(Diagnosis::new(
                Problem::PartitionsFrozen,
                format!("{name} owns nothing: partitions are frozen{}", self.by(&freeze)),
                format!("{} lets them move", self.lift(&freeze)),
            ));
        }
        (!group.derived.planned.contains_key(name)).then(|| {
            // A move leaves all other partitions where they are.
            let is_uneven = group.derived.planned.values().any(|counts| counts.all > 1);
            let (why, next) = match group.pins().next().filter(|_| is_uneven) {
                Some(_) => (
                    "partitions were moved away and are pinned to others",
                    format!("`tenure rebalance {} --reason TEXT` evens out the others", self.id),
                ),
                None => (
                    "no partition is left for it",
                    "nothing: it takes over when another ends".to_owned(),
                ),
            };
            Diagnosis::new(Problem::MemberIdle, format!("{name} owns nothing: {why}"), next)
        })
    }

    /// What keeps partitions that a member reads where they are.
    fn freeze_of(&self, member: &Member) -> Option<IntentId> {
        let mut freezes = self.group.intents.keys().filter(|id| match id {
            IntentId::Freeze(Scope::Group) => true,
            IntentId::Freeze(Scope::Topic(topic)) => member.subscribes_to(topic),
            IntentId::Fence
            | IntentId::Freeze(Scope::Partition(_))
            | IntentId::Pin(_)
            | IntentId::Pause(_)
            | IntentId::Drain(_)
            | IntentId::Cordon(_)
            | IntentId::Cap(_) => false,
        });
        freezes.next().cloned()
    }

    /// The command that ends the drain of a member; nothing where no operator drains it.
    pub(super) fn undrain(&self, name: &MemberId) -> Option<String> {
        self.group.drained_by(name).map(|selector| self.lift(&IntentId::Drain(selector)))
    }

    /// Whether a member is not heard.
    pub(super) fn of_silent(&self, name: &MemberId) -> Option<Diagnosis> {
        let end = self.group.members.get(name)?.silent_until?;
        if let Some(vanished) = self.heard.vanished() {
            return Some(Diagnosis::new(
                Problem::MembersVanished,
                format!(
                    "{} members vanished at once, {name} among them: no lease is ended for {}",
                    vanished.count,
                    seconds(vanished.remaining_ms)
                ),
                "look at the network between members and coordinators",
            ));
        }
        let wait = seconds(end.since(self.state.time));
        Some(Diagnosis::new(
            Problem::MemberSilent,
            format!("{name} is not heard; its lease lasts {wait}, then others get its partitions"),
            format!("look at the process of {name} and its way to the coordinators"),
        ))
    }
}
