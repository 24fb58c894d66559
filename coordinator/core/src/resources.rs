//! Named resources: locks, singletons and schedules. Each is a topic of one partition whose id is made from its name.
//!
//! Two rules set them apart from the partitions of a broker's topics:
//!
//! - A member that wants nothing but one resource is granted it in the entry in which it asks, where it is free, and else
//!   in the entry that frees it, in the order in which members asked. There is nothing to balance, so no plan is made.
//! - A resource ends in the entry after which nobody owns or wants it, unless an offset or an intent depends on it.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{GroupId, MemberId, NextOffset, Partition, PartitionIndex, TopicId, TopicName};

use crate::event::Event;
use crate::intent::{IntentId, Scope};
use crate::state::{Group, Member, Ownership, PartitionState, State, Topic};

/// What the events of one command may change of resources. Made before they are in the state, since members that leave are
/// gone after that.
#[derive(Default)]
pub(crate) struct Touched(BTreeMap<GroupId, TouchedGroup>);

#[derive(Default)]
struct TouchedGroup {
    /// Some of them may be topics of a broker, or not known to the group.
    topics: BTreeSet<TopicId>,
    /// The target was planned for the group epoch of before.
    was_current: bool,
    /// Something else changes than who wants one resource.
    needs_plan: bool,
}

/// Members that want a resource.
type Candidates<'a> = Vec<(&'a MemberId, &'a Member)>;

impl Topic {
    /// Whether this is a named resource, and no topic of a broker.
    #[must_use]
    pub fn is_resource(&self, id: TopicId) -> bool {
        self.partition_count == 1
            && self.frozen_by.is_none()
            && self.broker_id.is_none()
            && id == TopicId::of_name(&self.name)
    }
}

impl PartitionState {
    /// Whether an offset says where to go on. One at 0 without metadata, which each owner of a lock begins with, does not.
    pub(crate) fn has_offset(&self) -> bool {
        self.committed.as_ref().map_or(self.home_initialised, |committed| {
            committed.next_offset > NextOffset::ZERO || !committed.metadata.is_empty()
        })
    }
}

impl State {
    /// Looks up what `events` may change of resources.
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "whatever else changes who should own what raises the group epoch by itself"
    )]
    pub(crate) fn touched_resources(&self, events: &[Event]) -> Touched {
        let mut touched = Touched::default();
        for event in events {
            match event {
                Event::MemberJoined(joined) | Event::MemberUpdated(joined) => {
                    let group = touched.group(self, &joined.group);
                    group.add_subscription(&joined.topics);
                    group.add_member(self, &joined.group, &joined.member);
                }
                Event::MemberLeft { group, member, .. }
                | Event::MemberExpired { group, member }
                | Event::MemberAbsent { group, member, .. }
                | Event::MemberDrained { group, member, .. } => {
                    touched.group(self, group).add_member(self, group, member);
                }
                Event::TopicGrown { group: id, topic, topic_id, .. } => {
                    let group = touched.group(self, id);
                    group.topics.insert(*topic_id);
                    // An earlier life of the same name is frozen by it, or the count of partitions rises.
                    let known = self.groups.get(id);
                    group.needs_plan |= known.is_some_and(|known| {
                        known.topics.values().any(|known| known.name == *topic)
                    });
                }
                Event::PartitionReleased { group, partition, .. }
                | Event::BackoffEnded { group, partition }
                    if self.resource_name(group, *partition).is_some() =>
                {
                    touched.group(self, group).topics.insert(partition.topic_id);
                }
                Event::TopicReinstated { group, .. } | Event::TopicDeleted { group, .. } => {
                    touched.group(self, group).needs_plan = true
                }
                Event::PartitionBackedOff { group, partition, .. } => {
                    touched.group(self, group).topics.insert(partition.topic_id);
                }
                // A drain says of each member that it is drained.
                Event::IntentSet { id: IntentId::Drain(_), .. }
                | Event::IntentLifted { id: IntentId::Drain(_), .. } => {}
                Event::IntentSet { group, id, .. } | Event::IntentLifted { group, id } => {
                    let group = touched.group(self, group);
                    group.needs_plan = true;
                    if let IntentId::Pause(scope) | IntentId::Freeze(scope) = id {
                        group.topics.extend(match scope {
                            Scope::Partition(partition) => Some(partition.topic_id),
                            Scope::Topic(name) => Some(TopicId::of_name(name)),
                            Scope::Group => None,
                        });
                    }
                }
                Event::GroupResumed { group } | Event::TopicRemoved { group, .. } => {
                    touched.group(self, group).needs_plan = true
                }
                _ => {}
            }
        }
        touched
    }

    /// Names the next owner of each resource that was touched, and ends those that are over. Confirms the target where
    /// nothing else has changed, so that no plan is made for it.
    pub(crate) fn settle_resources(&self, touched: Touched) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, TouchedGroup { topics, was_current, mut needs_plan }) in touched.0 {
            let Some(group) = self.groups.get(&id).filter(|group| group.halt.is_none()) else {
                continue;
            };
            let mut wanted: BTreeMap<&TopicName, (TopicId, Candidates<'_>)> = BTreeMap::new();
            for topic_id in topics {
                match group.topics.get(&topic_id) {
                    Some(topic) if topic.is_resource(topic_id) => {
                        wanted.insert(&topic.name, (topic_id, Vec::new()));
                    }
                    Some(_) | None => needs_plan = true,
                }
            }
            if wanted.is_empty() {
                continue;
            }
            for (name, member) in &group.members {
                for topic in &member.topics {
                    if let Some((_, candidates)) = wanted.get_mut(topic) {
                        candidates.push((name, member));
                    }
                }
            }
            for (topic_id, candidates) in wanted.into_values() {
                let partition = only_partition(topic_id);
                let Some(state) = group.partitions.get(&partition) else { continue };
                if candidates.is_empty() && group.is_over(partition, state) {
                    let stays_known = false;
                    events.push(Event::TopicRemoved { group: id.clone(), topic_id, stays_known });
                    continue;
                }
                if candidates.iter().any(|(_, member)| member.topics.len() > 1) {
                    needs_plan = true;
                    continue;
                }
                let next = group.next_owner(partition, state, &candidates);
                if next != group.target.get(&partition) {
                    let (group, member) = (id.clone(), next.cloned());
                    events.push(Event::PartitionPlanned { group, partition, member });
                }
            }
            if was_current && !needs_plan && group.target_epoch < group.epoch {
                events.push(Event::TargetConfirmed { group: id, group_epoch: group.epoch });
            }
        }
        events
    }

    /// The name of the resource that `partition` is; nothing where it is of a broker's topic, or not known.
    #[must_use]
    pub fn resource_name(&self, group: &GroupId, partition: Partition) -> Option<&TopicName> {
        let topic = self.groups.get(group)?.topics.get(&partition.topic_id)?;
        topic.is_resource(partition.topic_id).then_some(&topic.name)
    }
}

impl Touched {
    fn group(&mut self, state: &State, id: &GroupId) -> &mut TouchedGroup {
        if !self.0.contains_key(id) {
            let known = state.groups.get(id);
            let was_current = known.is_none_or(|group| group.target_epoch == group.epoch);
            self.0.insert(id.clone(), TouchedGroup { was_current, ..TouchedGroup::default() });
        }
        self.0.get_mut(id).expect("it was put in just now")
    }
}

impl TouchedGroup {
    fn add_subscription(&mut self, topics: &[TopicName]) {
        self.needs_plan |= topics.len() != 1;
        self.topics.extend(topics.iter().map(TopicId::of_name));
    }

    fn add_member(&mut self, state: &State, group: &GroupId, member: &MemberId) {
        let known = state.groups.get(group).and_then(|group| group.members.get(member));
        if let Some(member) = known {
            self.add_subscription(&member.topics);
        }
    }
}

impl Group {
    /// Resources that are free and that nobody is to own: no partition lacks an owner there.
    #[must_use]
    pub fn idle_resource_count(&self) -> usize {
        let resources = self.topics.iter().filter(|(id, topic)| topic.is_resource(**id));
        let idle = resources.filter(|(id, _)| {
            let partition = only_partition(**id);
            let state = self.partitions.get(&partition);
            let is_free = state.is_some_and(|state| state.ownership == Ownership::Free);
            is_free && !self.target.contains_key(&partition)
        });
        idle.count()
    }

    /// Partitions that nobody owns because an operator has paused or fenced them; resources that nobody wants and deleted
    /// topics are not among them.
    #[must_use]
    pub fn paused_count(&self) -> usize {
        if !self.intents.keys().any(|id| matches!(id, IntentId::Pause(_) | IntentId::Fence)) {
            return 0;
        }
        let free = self.partitions.iter().filter(|(_, state)| state.ownership == Ownership::Free);
        let is_resource = |partition: Partition| {
            let topic = self.topics.get(&partition.topic_id);
            topic.is_some_and(|topic| topic.is_resource(partition.topic_id))
        };
        let paused = free.filter(|(partition, _)| {
            (self.is_fenced() || self.paused_by(**partition).is_some())
                && !is_resource(**partition)
                && !self.is_deleted(**partition)
        });
        paused.count()
    }

    /// Whether nothing depends on a resource that nobody wants.
    fn is_over(&self, partition: Partition, state: &PartitionState) -> bool {
        state.ownership == Ownership::Free && !state.has_offset() && !self.has_intent_on(partition)
    }

    /// Who is to own a resource: whoever the target names, else the member that has waited longest. One that failed to
    /// acquire it, or that is not heard, comes last; a place that is kept is given to nobody else, and a cordoned member gets
    /// nothing new.
    fn next_owner<'a>(
        &self,
        partition: Partition,
        state: &PartitionState,
        candidates: &Candidates<'a>,
    ) -> Option<&'a MemberId> {
        if self.paused_by(partition).is_some() {
            return None;
        }
        let (line, pin) = (self.target.get(&partition), self.pin(partition));
        let has_failed = |name: &MemberId| {
            state.failed_acquires.as_ref().is_some_and(|failed| failed.members.contains(name))
                || self.would_ignore_pending(name, state)
        };
        let may_own = candidates.iter().filter(|(name, member)| {
            let may_get = || member.absence.is_none() && self.cordoned_by(name).is_none();
            !member.draining && (line == Some(*name) || may_get())
        });
        let next = may_own.min_by_key(|(name, member)| {
            let is_silent = member.silent_until.is_some();
            (pin != Some(*name), has_failed(name), line != Some(*name), is_silent, member.epoch)
        });
        next.map(|(name, _)| *name)
    }
}

fn only_partition(topic_id: TopicId) -> Partition {
    let index = PartitionIndex::new(0).expect("0 is below every limit");
    Partition { topic_id, index }
}
