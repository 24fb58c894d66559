//! What operators want to stay true of a group, until it is lifted or its time is over.
//!
//! | kind   | of          | means                                         | also ends with             |
//! |--------|-------------|-----------------------------------------------|----------------------------|
//! | fence  | the group   | owners register at the sinks, and do no more  | nothing                    |
//! | pin    | a partition | it belongs to one member                      | that member, the partition |
//! | freeze | partitions  | they stay with owners that may own them       | the partition, the topic   |
//! | pause  | partitions  | nobody owns them; offsets stay                | the partition, the topic   |
//! | drain  | members     | they get nothing, and give up what they have  | the membership             |
//! | cordon | members     | they get nothing new, and keep what they have | the membership             |
//! | cap    | members     | each owns so many at most                     | the membership             |
//!
//! Partitions are named one by one, by their topic, or all of the group at once; members by their id, or by an
//! instance id or a label, which hold for whoever joins with them and end only with the group. There is one intent of each
//! kind and subject.
//!
//! A partition that one owner after the other was lost with is paused by the cluster itself, for a while: that pause has no
//! actor, see `decide/quarantine.rs`.
//!
//! Where intents contradict each other, the first of these counts: fence, pause, drain, cap, cordon, pin, freeze. See
//! [`Group::contradictions`].
//!
//! A fence is about every partition that ever had an owner, also those that are paused or of an earlier life of their topic:
//! its owner may sleep. So each of them is asked back and granted once more, to a member that learns by its verify that a
//! fence holds. It has registered the epoch at every sink by then, and releases the partition as
//! [`Registered`](crate::command::ReleaseReason::Registered); nobody is granted it again before the fence is lifted. See
//! [`Group::is_shut`].
//!
//! To add a kind: a variant of [`IntentId`], the last one, what it means for a plan in
//! `coordinator/node/src/leader/planner_input.rs`, and what follows at once in `decide/intents.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use tenure_model::{
    ClusterTime, GroupId, InstanceId, LabelName, MemberId, Partition, TopicId, TopicName,
};

use crate::deadline::Deadline;
use crate::decide::Draft;
use crate::event::{Event, MemberJoined, OperatorAction};
use crate::state::{Group, Member, PartitionState, Topic};

/// Names an intent: what is wanted, and of what.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IntentId {
    Fence,
    Pin(Partition),
    Freeze(Scope),
    Pause(Scope),
    Drain(Selector),
    Cordon(Selector),
    Cap(Selector),
}

/// Names partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// All of the group.
    Group,
    /// All of a topic, in each of its lives.
    Topic(TopicName),
    Partition(Partition),
}

/// Names members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Selector {
    /// One process.
    Member(MemberId),
    /// Whatever process has this instance id.
    Instance(InstanceId),
    /// All processes with this label.
    Label { name: LabelName, value: String },
}

/// The rest of what is wanted, by whom, why and until when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// Of a pin: the member that the partition belongs to.
    pub to: Option<MemberId>,
    /// Of a cap: how many partitions each of the members owns at most.
    pub most: Option<u32>,
    /// Empty: the cluster itself. Operators have a name.
    pub actor: String,
    pub reason: String,
    /// Nothing: until it is lifted.
    pub until: Option<ClusterTime>,
}

/// Two intents that cannot both hold now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// Has no effect, or not for the partition in question.
    pub yields: IntentId,
    pub to: IntentId,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group => f.write_str("all partitions"),
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Partition(partition) => write!(f, "{partition}"),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(member) => write!(f, "{member}"),
            Self::Instance(instance) => write!(f, "instance {instance}"),
            Self::Label { name, value } => write!(f, "label {name}={value}"),
        }
    }
}

impl fmt::Display for IntentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.kind(), self.subject())
    }
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} yields to the {}", self.yields, self.to)
    }
}

impl IntentId {
    /// The kind's text.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Fence => "fence",
            Self::Pin(_) => "pin",
            Self::Freeze(_) => "freeze",
            Self::Pause(_) => "pause",
            Self::Drain(_) => "drain",
            Self::Cordon(_) => "cordon",
            Self::Cap(_) => "cap",
        }
    }

    /// What it is about, for people.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            Self::Fence => Scope::Group.to_string(),
            Self::Pin(partition) => partition.to_string(),
            Self::Freeze(scope) | Self::Pause(scope) => scope.to_string(),
            Self::Drain(members) | Self::Cordon(members) | Self::Cap(members) => {
                members.to_string()
            }
        }
    }

    /// What an operator does who makes or lifts it.
    #[must_use]
    pub const fn action(&self, lift: bool) -> OperatorAction {
        match (self, lift) {
            (Self::Fence, false) => OperatorAction::Fence,
            (Self::Fence, true) => OperatorAction::Unfence,
            (Self::Pin(_), false) => OperatorAction::Move,
            (Self::Pin(_), true) => OperatorAction::Unpin,
            (Self::Freeze(_), false) => OperatorAction::Freeze,
            (Self::Freeze(_), true) => OperatorAction::Unfreeze,
            (Self::Pause(_), false) => OperatorAction::Pause,
            (Self::Pause(_), true) => OperatorAction::Resume,
            (Self::Drain(_), false) => OperatorAction::Drain,
            (Self::Drain(_), true) => OperatorAction::Undrain,
            (Self::Cordon(_), false) => OperatorAction::Cordon,
            (Self::Cordon(_), true) => OperatorAction::Uncordon,
            (Self::Cap(_), false) => OperatorAction::Cap,
            (Self::Cap(_), true) => OperatorAction::Uncap,
        }
    }

    /// The partition that it names, and ends with.
    const fn partition(&self) -> Option<Partition> {
        match self {
            Self::Pin(partition)
            | Self::Freeze(Scope::Partition(partition))
            | Self::Pause(Scope::Partition(partition)) => Some(*partition),
            Self::Fence
            | Self::Freeze(Scope::Group | Scope::Topic(_))
            | Self::Pause(Scope::Group | Scope::Topic(_))
            | Self::Drain(_)
            | Self::Cordon(_)
            | Self::Cap(_) => None,
        }
    }

    /// The topic that it names, and ends with.
    const fn topic(&self) -> Option<&TopicName> {
        match self {
            Self::Freeze(Scope::Topic(topic)) | Self::Pause(Scope::Topic(topic)) => Some(topic),
            Self::Fence
            | Self::Freeze(Scope::Group | Scope::Partition(_))
            | Self::Pause(Scope::Group | Scope::Partition(_))
            | Self::Pin(_)
            | Self::Drain(_)
            | Self::Cordon(_)
            | Self::Cap(_) => None,
        }
    }

    /// Whether it names this very member, and ends with it.
    fn names(&self, member: &MemberId) -> bool {
        match self {
            Self::Drain(members) | Self::Cordon(members) | Self::Cap(members) => {
                matches!(members, Selector::Member(named) if named == member)
            }
            Self::Fence | Self::Pin(_) | Self::Freeze(_) | Self::Pause(_) => false,
        }
    }
}

impl Intent {
    /// Whether the cluster itself wants it.
    #[must_use]
    pub const fn is_automatic(&self) -> bool {
        self.actor.is_empty()
    }
}

impl Group {
    /// Partitions that are paused because one owner after the other was lost with them.
    pub fn quarantined(&self) -> impl Iterator<Item = Partition> {
        let automatic = self.intents.iter().filter(|(_, intent)| intent.is_automatic());
        automatic.filter_map(|(id, _)| id.partition())
    }

    /// Whether an operator's fence holds.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.intents.contains_key(&IntentId::Fence)
    }

    /// Whether a fence has done its work for a partition: its last epoch is above all that were granted before, is registered
    /// at every sink, and its owner has let go without writing anything. Nobody is granted it again before the fence is
    /// lifted.
    #[must_use]
    pub fn is_shut(&self, state: &PartitionState) -> bool {
        state.is_registered() && self.is_fenced()
    }

    /// The member that an operator wants `partition` to belong to.
    #[must_use]
    pub fn pin(&self, partition: Partition) -> Option<&MemberId> {
        self.intents.get(&IntentId::Pin(partition))?.to.as_ref()
    }

    /// All pins.
    pub fn pins(&self) -> impl Iterator<Item = (Partition, &MemberId)> {
        self.intents.iter().filter_map(|(id, intent)| {
            if let IntentId::Pin(partition) = id {
                Some((*partition, intent.to.as_ref()?))
            } else {
                None
            }
        })
    }

    /// The pause that keeps `partition` without an owner. Under a fence, which has to reach paused partitions too, nothing
    /// but locks and schedules: who holds one registers it nowhere.
    #[must_use]
    pub fn paused_by(&self, partition: Partition) -> Option<IntentId> {
        if self.is_fenced() {
            let topic = self.topics.get(&partition.topic_id);
            let is_resource = topic.is_some_and(|topic| topic.is_resource(partition.topic_id));
            return is_resource.then_some(IntentId::Fence);
        }
        self.covering(IntentId::Pause, partition).or_else(|| {
            let other = self.paused_alone().find(|other| self.is_unit(*other, partition))?;
            Some(IntentId::Pause(Scope::Partition(other)))
        })
    }

    /// Whether a pause is about `partition`, though a fence may hold.
    pub(crate) fn is_paused(&self, partition: Partition) -> bool {
        self.covering(IntentId::Pause, partition).is_some()
    }

    /// Partitions that are paused by their own names.
    pub fn paused_alone(&self) -> impl Iterator<Item = Partition> {
        let is_fenced = self.is_fenced();
        self.intents.keys().filter(move |_| !is_fenced).filter_map(|id| {
            if let IntentId::Pause(Scope::Partition(partition)) = id {
                Some(*partition)
            } else {
                None
            }
        })
    }

    /// The freeze that keeps `partition` where it is.
    #[must_use]
    pub fn frozen_by(&self, partition: Partition) -> Option<IntentId> {
        self.covering(IntentId::Freeze, partition)
    }

    /// Whether members may own partitions of this life of a topic: it is neither paused nor followed by a later one. Under a
    /// fence, whatever may have had an owner that sleeps.
    #[must_use]
    pub fn is_granted(&self, id: TopicId, topic: &Topic) -> bool {
        if self.is_fenced() {
            return !topic.is_resource(id);
        }
        topic.frozen_by.is_none() && !self.is_topic_paused(&topic.name)
    }

    /// Whether all partitions of `topic` are paused at once.
    fn is_topic_paused(&self, topic: &TopicName) -> bool {
        let scopes = || [Scope::Group, Scope::Topic(topic.clone())].map(IntentId::Pause);
        !self.intents.is_empty() && scopes().iter().any(|id| self.intents.contains_key(id))
    }

    /// Whether `scope` includes `partition`.
    #[must_use]
    pub fn covers(&self, scope: &Scope, partition: Partition) -> bool {
        match scope {
            Scope::Group => true,
            Scope::Topic(name) => {
                self.topics.get(&partition.topic_id).is_some_and(|topic| topic.name == *name)
            }
            Scope::Partition(one) => *one == partition,
        }
    }

    /// The widest intent of one kind that is about `partition`.
    fn covering(&self, kind: fn(Scope) -> IntentId, partition: Partition) -> Option<IntentId> {
        // Nearly always there is none of the kind, and this is asked for each partition.
        let whole = kind(Scope::Group);
        let (first, _) = self.intents.range(&whole..).next()?;
        if first.kind() != whole.kind() {
            return None;
        }
        if self.intents.contains_key(&whole) {
            return Some(whole);
        }
        let topic = self.topics.get(&partition.topic_id);
        let topic = topic.map(|topic| kind(Scope::Topic(topic.name.clone())));
        let scopes = [topic, Some(kind(Scope::Partition(partition)))];
        scopes.into_iter().flatten().find(|id| self.intents.contains_key(id))
    }

    /// Whether an intent names `partition` or its topic.
    pub(crate) fn has_intent_on(&self, partition: Partition) -> bool {
        let topic = self.topics.get(&partition.topic_id).map(|topic| &topic.name);
        self.intents
            .keys()
            .any(|id| id.partition() == Some(partition) || (topic.is_some() && id.topic() == topic))
    }

    /// What an operator names the member by that he drains; nothing: nobody does.
    #[must_use]
    pub fn drained_by(&self, member: &MemberId) -> Option<Selector> {
        self.selected(IntentId::Drain, member)
    }

    /// What an operator names the member by that he cordons; nothing: nobody does.
    #[must_use]
    pub fn cordoned_by(&self, member: &MemberId) -> Option<Selector> {
        self.selected(IntentId::Cordon, member).filter(|_| !self.is_fenced())
    }

    fn selected(&self, kind: fn(Selector) -> IntentId, member: &MemberId) -> Option<Selector> {
        if self.intents.is_empty() {
            return None;
        }
        let mut selectors = self.members.get(member)?.selectors(member);
        selectors.find(|selector| self.intents.contains_key(&kind(selector.clone())))
    }

    /// Whether an operator drains the member that these name, apart from what is `lifted`.
    pub(crate) fn drains(
        &self,
        mut selectors: impl Iterator<Item = Selector>,
        lifted: &BTreeSet<IntentId>,
    ) -> bool {
        selectors.any(|selector| {
            let id = IntentId::Drain(selector);
            self.intents.contains_key(&id) && !lifted.contains(&id)
        })
    }

    /// The lowest cap that operators set for a member.
    #[must_use]
    pub fn cap(&self, member: &MemberId) -> Option<(u32, IntentId)> {
        if self.intents.is_empty() {
            return None;
        }
        let caps = self.members.get(member)?.selectors(member).filter_map(|selector| {
            let id = IntentId::Cap(selector);
            Some((self.intents.get(&id)?.most?, id))
        });
        caps.min()
    }

    /// How many partitions a member owns at most: the smaller of what it takes itself and what operators allow. It can
    /// register any number for a fence.
    #[must_use]
    pub fn partitions_max(&self, member: &MemberId) -> Option<u32> {
        if self.is_fenced() {
            return None;
        }
        let own = self.members.get(member)?.partitions_max;
        self.cap(member).map(|(most, _)| most).into_iter().chain(own).min()
    }

    /// Whether any member may be full.
    pub(crate) fn has_caps(&self) -> bool {
        let is_cap = |id: &IntentId| matches!(id, IntentId::Cap(_));
        !self.is_fenced()
            && (self.intents.keys().any(is_cap)
                || self.members.values().any(|member| member.partitions_max.is_some()))
    }

    /// Whether a plan may give `partition` to `member`, which has it or gets new ones.
    pub(crate) fn may_take(&self, member: &MemberId, partition: Partition) -> bool {
        let has = || {
            let owner = self.partitions.get(&partition).and_then(|state| state.ownership.owner());
            owner == Some(member) || self.target.get(&partition) == Some(member)
        };
        self.cordoned_by(member).is_none() || has()
    }

    /// What has to yield because `id` is there, and what `id` itself yields to.
    #[must_use]
    pub fn contradictions(&self, id: &IntentId) -> Vec<Contradiction> {
        let own = self.yields_to(id).map(|to| Contradiction { yields: id.clone(), to });
        // A wider freeze holds for all other partitions.
        let wider =
            if let IntentId::Pin(partition) = id { self.frozen_by(*partition) } else { None };
        let others = self.intents.keys().filter(|other| self.yields_to(other).as_ref() == Some(id));
        let others = others.cloned().chain(wider);
        let others = others.map(|yields| Contradiction { yields, to: id.clone() });
        own.into_iter().chain(others).collect()
    }

    /// The intent that keeps `id` from having an effect now.
    #[must_use]
    pub fn yields_to(&self, id: &IntentId) -> Option<IntentId> {
        match id {
            IntentId::Pin(partition) => {
                let to = self.pin(*partition)?;
                let is_there = self.target.get(partition) == Some(to);
                let drain = || self.drained_by(to).map(IntentId::Drain);
                let cap = || {
                    let (most, cap) = self.cap(to).filter(|_| !is_there)?;
                    (self.planned_count(to) >= most).then_some(cap)
                };
                let cordon = || self.cordoned_by(to).filter(|_| !is_there).map(IntentId::Cordon);
                self.paused_by(*partition).or_else(drain).or_else(cap).or_else(cordon)
            }
            IntentId::Freeze(Scope::Partition(partition)) => {
                let is_pinned = || {
                    self.pin(*partition).is_some_and(|to| self.target.get(partition) != Some(to))
                };
                self.paused_by(*partition)
                    .or_else(|| is_pinned().then_some(IntentId::Pin(*partition)))
            }
            IntentId::Freeze(scope) => {
                let pauses = [Scope::Group, scope.clone()].map(IntentId::Pause);
                pauses.into_iter().find(|pause| self.intents.contains_key(pause))
            }
            IntentId::Pause(_) | IntentId::Cordon(_) | IntentId::Cap(_) => {
                self.is_fenced().then_some(IntentId::Fence)
            }
            IntentId::Fence | IntentId::Drain(_) => None,
        }
    }

    /// Notes an intent that is about to be set, if it is a new drain that matches no member.
    pub(crate) fn note_if_unmatched(&mut self, id: &IntentId) {
        let IntentId::Drain(selector) = id else { return };
        let mut selectors = self.members.iter().flat_map(|(name, member)| member.selectors(name));
        if !self.intents.contains_key(id) && !selectors.any(|known| known == *selector) {
            self.unmatched_drains.insert(selector.clone());
        }
    }

    /// Begins or ends the deadline of the intents after they have changed.
    pub(crate) fn follow_intents(&mut self) {
        match self.intents.values().filter_map(|intent| intent.until).min() {
            Some(end) => self.deadlines.set(Deadline::Intents, end),
            None => self.deadlines.clear(&Deadline::Intents),
        }
    }

    /// The intents whose time is over.
    pub(crate) fn intents_until(&self, now: ClusterTime) -> BTreeSet<IntentId> {
        let is_over = |intent: &Intent| intent.until.is_some_and(|until| until <= now);
        let over = self.intents.iter().filter(|(_, intent)| is_over(intent));
        over.map(|(id, _)| id.clone()).collect()
    }

    /// Whatever names this very member ends with it.
    pub(crate) fn end_intents_of(&mut self, member: &MemberId) {
        if self.intents.is_empty() {
            return;
        }
        self.intents.retain(|id, intent| !id.names(member) && intent.to.as_ref() != Some(member));
        self.follow_intents();
    }

    /// Whatever names partitions of a topic that was removed ends, or the topic, if no other life of it is there.
    pub(crate) fn end_intents_on(&mut self, topic_id: TopicId, name: &TopicName) {
        let topics = &self.topics;
        let is_known = || topics.values().any(|topic| topic.name == *name);
        let count = self.intents.len();
        self.intents.retain(|id, _| {
            id.partition().is_none_or(|partition| partition.topic_id != topic_id)
                && (id.topic() != Some(name) || is_known())
        });
        if self.intents.len() < count {
            self.follow_intents();
        }
    }
}

impl Member {
    /// Everything that names this member, whose id is `name`.
    pub(crate) fn selectors(&self, name: &MemberId) -> impl Iterator<Item = Selector> {
        selectors(name, self.instance.as_ref(), &self.labels)
    }
}

impl MemberJoined {
    /// Everything that names this member.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = Selector> {
        selectors(&self.member, self.instance.as_ref(), &self.labels)
    }
}

fn selectors(
    name: &MemberId,
    instance: Option<&InstanceId>,
    labels: &BTreeMap<LabelName, String>,
) -> impl Iterator<Item = Selector> {
    let label = |(name, value): (&LabelName, &String)| Selector::Label {
        name: name.clone(),
        value: value.clone(),
    };
    let labels: Vec<Selector> = labels.iter().map(label).collect();
    let instance = instance.cloned().map(Selector::Instance);
    [Selector::Member(name.clone())].into_iter().chain(instance).chain(labels)
}

/// Ends those of these intents that are there, and the drain of members that nothing else drains.
pub(crate) fn lift(id: &GroupId, group: &Group, lifted: &BTreeSet<IntentId>, draft: &mut Draft) {
    for intent in lifted.iter().filter(|intent| group.intents.contains_key(intent)) {
        draft.push(Event::IntentLifted { group: id.clone(), id: intent.clone() });
    }
    if !lifted.iter().any(|intent| matches!(intent, IntentId::Drain(_))) {
        return;
    }
    // Who is absent gets nothing either way, and may end by the same command.
    let here = group.members.iter().filter(|(_, member)| member.absence.is_none());
    for (name, member) in here.filter(|(_, member)| member.draining) {
        let is_meant =
            member.selectors(name).any(|selector| lifted.contains(&IntentId::Drain(selector)));
        if is_meant && !group.drains(member.selectors(name), lifted) {
            let (group, member) = (id.clone(), name.clone());
            draft.push(Event::MemberDrained { group, member, draining: false });
        }
    }
}
