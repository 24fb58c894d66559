//! The replicated state. Read through its queries, changed only by [`State::apply`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{
    ClusterSettings, ClusterTime, CommitSequence, Epoch, FeatureLevel, GroupEpoch, GroupId,
    GroupSettings, Incarnation, Index, InstanceId, MemberEpoch, MemberId, NextOffset, Partition,
    RACK_LABEL, ReplicaRacks, RequestId, SecretHash, Timestamp, TopicId, TopicName,
};

use crate::bisection::Bisection;
use crate::command::{Failure, LetterPosition, PatternId, ReleaseReason, TargetChange};
use crate::continuity::FormerOwner;
use crate::deadline::{Deadline, Deadlines, Timing};
use crate::departure::Departure;
use crate::event::{FreeCause, OperatorAction};
use crate::event_types::{EventTypes, SelectionId};
use crate::fault::{Divergence, Fault, LogPosition};
use crate::history::{Changes, Moment, PastFinding, PastGrants};
use crate::home_offset::HomeOffset;
use crate::intent::{Intent, IntentId, Selector};
use crate::lineage::Lineage;
use crate::loss::Loss;
use crate::opinion::Standing;
use crate::records::{LabelSetId, LabelSets, Labels, Records};
use crate::rejection::Rejection;
use crate::reply::PlannedMove;
use crate::reset::OffsetReset;
use crate::rollout::Acceptance;
use crate::shared_map::{SharedMap, SharedSet};

/// Everything that the coordinators agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Which rules decide.
    pub level: FeatureLevel,
    /// Which life of the cluster this is.
    pub incarnation: Incarnation,
    /// Highest epoch ever drawn, or the floor; before the first grant, the one below the incarnation's first.
    pub epoch_counter: u64,
    /// Index of the last entry applied.
    pub applied: Index,
    /// Wall clock time, from `proposed_at`.
    pub now: Timestamp,
    /// What all deadlines are moments of.
    pub time: ClusterTime,
    /// Whether the first raft leader has brought its settings.
    pub is_founded: bool,
    pub settings: ClusterSettings,
    /// Until then, nothing is granted in groups that were created since the cluster was restored.
    pub former_leases_end: ClusterTime,
    /// Shared with copies of the state, such as one that a snapshot is written from: only what changes meanwhile is
    /// copied.
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    /// Newest at the back; at most `OPERATOR_HISTORY_MAX`. Shared with copies of the state.
    pub operations: VecDeque<Arc<Operation>>,
    /// What watchers are told.
    pub changes: Changes,
    /// Set once, from feature level 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// The cluster setting [`crate::opinion::SETTING`] is 0. From feature level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_opinions_off: bool,
    /// The first deadline of each group that has any. Follows from the groups.
    #[serde(skip)]
    pub first_deadlines: BTreeSet<(ClusterTime, GroupId)>,
    /// How much all groups have together. Follows from the groups.
    #[serde(skip)]
    pub sizes: Sizes,
}

/// What the quotas of a cluster are about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub members: u64,
    pub partitions: u64,
}

/// Consumers that share topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub settings: GroupSettings,
    pub epoch: GroupEpoch,
    /// Group epoch that `target` was planned for. Below `epoch`: a plan is due.
    pub target_epoch: GroupEpoch,
    pub members: BTreeMap<MemberId, Member>,
    /// Members that left or expired, oldest first; at most `TOMBSTONES_MAX`.
    pub tombstones: VecDeque<MemberId>,
    pub topics: BTreeMap<TopicId, Topic>,
    pub partitions: SharedMap<Partition, PartitionState>,
    pub target: SharedMap<Partition, MemberId>,
    /// What operators want to stay true; at most `INTENTS_MAX`.
    pub intents: BTreeMap<IntentId, Intent>,
    pub deadlines: Deadlines,
    /// Set: an invariant would have been broken, and nothing changes until an operator has looked.
    pub halt: Option<Halt>,
    /// Labels of members, also of some that are gone.
    pub label_sets: LabelSets,
    /// Set while the partition that crashes members is searched for, from feature level 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bisection: Option<Box<Bisection>>,
    /// The drains among `intents` that have never matched a member, from feature level 3.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmatched_drains: BTreeSet<Selector>,
    /// The `tombstones` whose leases expired, from feature level 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<MemberId, Loss>,
    /// A former owner of a deleted topic may still be writing, from feature level 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_forgotten_owner: bool,
    /// The patterns with which it has run, oldest first; at most `PATTERNS_MAX`. From feature level 5.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub patterns: VecDeque<PatternId>,
    /// Its last trials and verdicts, oldest first. From feature level 6.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub findings: VecDeque<Arc<PastFinding>>,
    /// From feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_types: Option<Arc<EventTypes>>,
    /// From feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acceptance: Option<Acceptance>,
    /// Set if its dead letters are in a topic. From feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_position: Option<LetterPosition>,
    /// The `tombstones` whose processes may return, from feature level 8.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub departures: BTreeMap<MemberId, Departure>,
    /// Follows from the rest; [`Group::rebuild_derived`] makes it anew after a snapshot was read.
    #[serde(skip)]
    pub derived: Derived,
}

/// Why a group was halted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    /// Index of the entry that would have broken an invariant.
    pub index: Index,
    /// Which one, for people.
    pub what: String,
}

/// Look-ups that follow from a [`Group`]. Never part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Derived {
    /// Partitions by the member that prepares for them.
    pub preparing: BTreeMap<MemberId, SharedSet<Partition>>,
    /// Partitions by the member that the target names and that does not own them.
    pub waiting: BTreeMap<MemberId, SharedSet<Partition>>,
    /// What the target gives each member.
    pub planned: BTreeMap<MemberId, PlannedCounts>,
}

/// How many partitions a target gives one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedCounts {
    pub all: u32,
    /// By topic; never 0.
    pub by_topic: BTreeMap<TopicId, u32>,
}

/// One running consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub epoch: MemberEpoch,
    pub instance: Option<InstanceId>,
    pub topics: Vec<TopicName>,
    pub ttl_ms: u64,
    pub heartbeat_interval_ms: u64,
    pub client: String,
    pub partitions_max: Option<u32>,
    /// It is told ahead of partitions that it is to get, and its moves wait for it.
    pub prepares: bool,
    /// It has acquired what it is granted with the grant.
    pub runs_at_once: bool,
    /// Share of partitions relative to others.
    pub weight: u32,
    /// What its process proves itself by.
    pub secret: SecretHash,
    /// As its process names them.
    pub labels: Labels,
    /// The same labels, by their number in the group.
    pub label_set: LabelSetId,
    /// It gets nothing: its process stops, or an operator drains it.
    pub draining: bool,
    pub joined_at: Timestamp,
    /// Index of the last entry that changed what this member owns.
    pub assignment_version: Index,
    /// What it owns now, revoking or not. Follows from the partitions.
    #[serde(skip)]
    pub owned: SharedSet<Partition>,
    /// End of its lease, set while the raft leader does not hear it.
    pub silent_until: Option<ClusterTime>,
    /// Set while its process is gone and its lines of the target wait for the next one with its instance id. It owns
    /// nothing then, and its member id is used up.
    pub absence: Option<Absence>,
    /// Topics for which its last report has another ID than the group reads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disputed_topics: BTreeMap<TopicName, TopicId>,
    /// It keeps acquired grants after its lease, until a sink refuses them. From feature level 3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
    /// How long it may be silent while another member could replace it. From feature level 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_max_ms: Option<u64>,
    /// Set if it takes part in second opinions. From feature level 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Arc<Standing>>,
    /// How long a planned move waits for its release, if that exceeds the cluster's setting. From feature level 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_ms: Option<u64>,
    /// Set if it has declared its event types, and observes those of others. From feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selection_id: Option<SelectionId>,
    /// The first epoch of its process, if that has rejoined. From feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited_epoch: Option<MemberEpoch>,
}

/// A static member whose place is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// How long its return is waited for, in milliseconds.
    pub returning_within_ms: u64,
}

/// One life of a topic, as members reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub name: TopicName,
    /// The largest count reported.
    pub partition_count: u32,
    /// Partitions from this index on appeared after the group knew the topic: they start at their earliest record
    /// whatever the reset policy says. 0 for a later life of a name that the group knew, and for a topic that appeared under a
    /// pattern.
    pub initial_partition_count: u32,
    /// The later life of the same name, or its own ID if it was deleted. Set: nobody is granted a partition of this one any more.
    pub frozen_by: Option<TopicId>,
    /// Where its replicas are, as the last member said that knew it.
    pub racks: ReplicaRacks,
    /// The ID that the brokers report, if the group reads the topic under the ID derived from its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_id: Option<TopicId>,
    /// When a member with a pattern reported its deletion. From feature level 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<ClusterTime>,
}

/// One partition of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    pub ownership: Ownership,
    /// Epoch of the last grant.
    pub epoch: Option<Epoch>,
    pub committed: Option<Committed>,
    /// Whether the home of the offset certainly has one for this partition.
    pub home_initialised: bool,
    /// Index of the entry that last changed the ownership; for a held partition it names the handoff.
    pub changed_at: Index,
    pub changed_time: Timestamp,
    /// Why it last became free.
    pub freed_by: Option<FreeCause>,
    /// When the last grant was made.
    pub granted: Moment,
    /// The grants before the last one, and the last one too once it has ended. Boxed because a partition whose first
    /// grant goes on has none.
    pub past: Option<Box<PastGrants>>,
    /// Boxed because hardly any partition has one.
    pub failed_acquires: Option<Box<FailedAcquires>>,
    /// The member that prepares for it: always the one that the target names. Until the grant.
    pub preparation: Option<Box<Preparation>>,
    /// Boxed because hardly any partition has one.
    pub offset_reset: Option<Box<OffsetReset>>,
    /// What its owner has handled.
    pub records: Records,
    /// The last known leader epoch. It applies only while its offset equals the one in the home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Box<LogPosition>>,
    /// Set from the report of a truncated log until an offset reset is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub divergence: Option<Box<Divergence>>,
    /// From feature level 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home_offset: Option<HomeOffset>,
    /// Consecutive quarantines since a bisection blamed it. Lasts until the next grant ends.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub blame_count: u32,
    /// Set while an earlier owner may still be writing. From feature level 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_owner: Option<FormerOwner>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Who may write to a partition.
///
/// | from           | event             | to                        | epoch |
/// |----------------|-------------------|---------------------------|-------|
/// | Free           | granted           | Held, not acquired        | next  |
/// | Held           | acquired          | Held, acquired            | same  |
/// | Held           | revoked           | Revoking                  | same  |
/// | Held, Revoking | released          | Free                      | same  |
///
/// Expiry, leave and passed deadlines are `released` with another cause.
/// There is no edge from Revoking back to Held, and none from one member's Held to another's: every hand-over passes
/// through Free, in the same apply or a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// Nobody may write.
    #[default]
    Free,
    /// `member` may write.
    Held {
        member: MemberId,
        /// It said that it registered, verified and resumed.
        acquired: bool,
    },
    /// `member` was asked to stop and may still write until it releases or is taken to have stopped.
    Revoking { member: MemberId },
}

/// An offset that was committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    pub next_offset: NextOffset,
    /// Epoch under which it was committed.
    pub epoch: Epoch,
    pub sequence: CommitSequence,
    #[serde(with = "serde_bytes")]
    pub metadata: Vec<u8>,
    /// Rewinds that were applied, the last one at the end; at most `REWINDS_MAX`.
    pub rewinds: Box<[RequestId]>,
}

/// Failures since the last acquire that succeeded or, for a failing handler, since the last committed progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAcquires {
    /// How many in a row; the back-off grows with it.
    pub count: u32,
    /// Members that failed; planning avoids them while another is free to take it.
    pub members: BTreeSet<MemberId>,
    pub last: Failure,
    /// No grant while set.
    pub backing_off: bool,
}

/// A member that prepares for a partition which another still owns.
///
/// | from    | event      | to    |
/// |---------|------------|-------|
/// | none    | begun      | begun |
/// | begun   | ready      | ready |
/// | any     | called off | none  |
/// | any     | granted    | none  |
///
/// Only a ready one lets the owner be asked; the deadline makes it ready too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preparation {
    pub member: MemberId,
    pub ready: bool,
}

/// One thing that an operator did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub request: RequestId,
    pub index: Index,
    pub time: Timestamp,
    pub actor: String,
    pub reason: String,
    pub action: OperatorAction,
    pub group: Option<GroupId>,
    /// What else it was asked for, as text: the partition and its new owner, the member, the floor, the settings. The same
    /// request id stands for the same text.
    pub subject: String,
    pub group_epoch: GroupEpoch,
    pub moves: Vec<PlannedMove>,
}

impl Ownership {
    /// The member that may write now.
    #[must_use]
    pub const fn owner(&self) -> Option<&MemberId> {
        match self {
            Self::Free => None,
            Self::Held { member, .. } | Self::Revoking { member } => Some(member),
        }
    }

    /// Whether the owner was asked to stop.
    #[must_use]
    pub const fn is_revoking(&self) -> bool {
        matches!(self, Self::Revoking { .. })
    }
}

impl State {
    /// Returns a copy that decides commands for one group as this state does. It has no other group and no history.
    #[must_use]
    pub fn for_dry_run(&self, group: &GroupId) -> Self {
        let found = self.groups.get(group);
        let first_deadline = found.and_then(|found| found.first_deadline());

        // Names every field, so that a new one cannot silently get its default.
        Self {
            level: self.level,
            incarnation: self.incarnation,
            epoch_counter: self.epoch_counter,
            applied: self.applied,
            now: self.now,
            time: self.time,
            is_founded: self.is_founded,
            settings: self.settings,
            former_leases_end: self.former_leases_end,
            groups: found.map(|found| (group.clone(), Arc::clone(found))).into_iter().collect(),
            operations: VecDeque::new(),
            changes: Changes::default(),
            has_opinions_off: self.has_opinions_off,
            lineage: self.lineage.clone(),
            first_deadlines: first_deadline.map(|end| (end, group.clone())).into_iter().collect(),
            sizes: self.sizes,
        }
    }

    /// Makes everything derived anew. Called once after a state was put together from a snapshot.
    pub fn rebuild_derived(&mut self) {
        self.first_deadlines.clear();
        self.sizes = Sizes::default();
        for (id, group) in &mut self.groups {
            let group = Arc::make_mut(group);
            group.rebuild_derived();
            self.sizes.replace(Sizes::default(), group.sizes());
            self.first_deadlines.extend(group.first_deadline().map(|end| (end, id.clone())));
        }
    }
}

impl Sizes {
    /// Counts a group that had `before` and has `after`.
    pub(crate) const fn replace(&mut self, before: Self, after: Self) {
        self.members = self.members + after.members - before.members;
        self.partitions = self.partitions + after.partitions - before.partitions;
    }
}

impl Group {
    pub(crate) fn sizes(&self) -> Sizes {
        Sizes { members: self.members.len() as u64, partitions: self.partitions.len() as u64 }
    }

    /// Makes [`Derived`] anew from the rest of the group.
    pub fn rebuild_derived(&mut self) {
        self.derived = Derived::default();
        // A copy costs little, and is left as it is.
        for partition in self.partitions.clone().keys() {
            self.index_partition(*partition);
        }
    }

    /// Changes one partition and its line of the target, and keeps deadlines and [`Derived`] true to it.
    pub(crate) fn change_partition(
        &mut self,
        partition: Partition,
        timing: Timing<'_>,
        change: impl FnOnce(
            &mut PartitionState,
            &mut SharedMap<Partition, MemberId>,
        ) -> Result<(), String>,
    ) -> Result<(), String> {
        self.unindex_partition(partition);
        let state = self.partitions.get_mut(&partition);
        let state =
            state.ok_or_else(|| format!("an event names the unknown partition {partition}"))?;
        let before = state.deadlines(partition);
        let changed = change(state, &mut self.target);
        let after = state.deadlines(partition);
        self.follow_deadlines(before, after, timing);
        self.index_partition(partition);
        changed
    }

    /// When its first deadline ends; a group that is halted has none.
    pub(crate) fn first_deadline(&self) -> Option<ClusterTime> {
        self.deadlines.first_end().filter(|_| self.halt.is_none())
    }

    /// Partitions that owners were asked to release.
    pub fn revoking(&self) -> impl Iterator<Item = Partition> {
        // They come first in the order of deadlines.
        self.deadlines.iter().map_while(|(deadline, _)| {
            if let Deadline::Drain(partition) = deadline { Some(*partition) } else { None }
        })
    }

    pub(crate) fn unindex_partition(&mut self, partition: Partition) {
        let Some(state) = self.partitions.get(&partition) else { return };
        if let Some(preparation) = &state.preparation
            && let Some(preparing) = self.derived.preparing.get_mut(&preparation.member)
        {
            preparing.remove(&partition);
            if preparing.is_empty() {
                self.derived.preparing.remove(&preparation.member);
            }
        }
        let Some(member) = self.target.get(&partition) else { return };
        if state.ownership.owner() != Some(member)
            && let Some(waiting) = self.derived.waiting.get_mut(member)
        {
            waiting.remove(&partition);
            if waiting.is_empty() {
                self.derived.waiting.remove(member);
            }
        }
        if let Some(planned) = self.derived.planned.get_mut(member) {
            planned.all -= 1;
            if let Some(count) = planned.by_topic.get_mut(&partition.topic_id) {
                *count -= 1;
                if *count == 0 {
                    planned.by_topic.remove(&partition.topic_id);
                }
            }
            if planned.all == 0 {
                self.derived.planned.remove(member);
            }
        }
    }

    fn index_partition(&mut self, partition: Partition) {
        let Some(state) = self.partitions.get(&partition) else { return };
        if let Some(preparation) = &state.preparation {
            let member = preparation.member.clone();
            self.derived.preparing.entry(member).or_default().insert(partition);
        }
        let Some(member) = self.target.get(&partition) else { return };
        if state.ownership.owner() != Some(member) {
            self.derived.waiting.entry(member.clone()).or_default().insert(partition);
        }
        if !self.derived.planned.contains_key(member) {
            self.derived.planned.insert(member.clone(), PlannedCounts::default());
        }
        if let Some(planned) = self.derived.planned.get_mut(member) {
            planned.all += 1;
            *planned.by_topic.entry(partition.topic_id).or_default() += 1;
        }
    }

    /// The lines by which a target differs from the present one, sorted by partition. `owner` says who is to have a partition.
    #[must_use]
    pub fn changes_to<'a>(
        &self,
        owner: impl Fn(&Partition) -> Option<&'a MemberId>,
    ) -> Vec<TargetChange> {
        let partitions = self.partitions.keys();
        let changed = partitions.filter(|partition| owner(partition) != self.target.get(partition));
        changed.map(|partition| (*partition, owner(partition).cloned())).collect()
    }

    /// Whether the partition appeared after the group knew its topic: without an offset it starts at its earliest record,
    /// whatever the reset policy says.
    #[must_use]
    pub fn starts_at_earliest(&self, partition: Partition) -> bool {
        let topic = self.topics.get(&partition.topic_id);
        topic.is_some_and(|topic| partition.index.get() >= topic.initial_partition_count)
    }

    /// The member with this instance id, live or absent.
    #[must_use]
    pub fn instance(&self, instance: &InstanceId) -> Option<(&MemberId, &Member)> {
        self.members.iter().find(|(_, member)| member.instance.as_ref() == Some(instance))
    }

    /// Whether a target may give `partition` to `member`: it wants the topic, is not draining, and lives or is absent, and
    /// the partition is neither paused nor of an earlier life of its topic.
    #[must_use]
    pub fn may_own(&self, member: &MemberId, partition: Partition) -> bool {
        self.may_own_of(member, partition.topic_id) && self.paused_by(partition).is_none()
    }

    /// Whether a target may give `member` partitions of a topic that are not paused one by one.
    #[must_use]
    pub fn may_own_of(&self, member: &MemberId, topic_id: TopicId) -> bool {
        let topic = self.topics.get(&topic_id);
        let Some(topic) = topic.filter(|topic| self.is_granted(topic_id, topic)) else {
            return false;
        };
        self.members
            .get(member)
            .is_some_and(|member| !member.draining && member.subscribes_to(&topic.name))
    }

    /// How many partitions the target gives `member`.
    #[must_use]
    pub fn planned_count(&self, member: &MemberId) -> u32 {
        self.derived.planned.get(member).map_or(0, |planned| planned.all)
    }

    /// Whether `member` may be granted `partition` now: a target may give it to it, and it is not absent.
    #[must_use]
    pub fn may_be_granted(&self, member: &MemberId, partition: Partition) -> bool {
        let is_here = self.members.get(member).is_some_and(|member| member.absence.is_none());
        is_here && self.may_own(member, partition)
    }
}

impl Member {
    /// Where it runs, if it says so.
    #[must_use]
    pub fn rack(&self) -> Option<&String> {
        let mut labels = self.labels.iter();
        labels.find(|(name, _)| name.as_str() == RACK_LABEL).map(|(_, rack)| rack)
    }

    /// Refuses everyone but the process that joined as `id`.
    ///
    /// # Errors
    ///
    /// [`Rejection::MemberTaken`].
    pub fn check_secret(&self, id: &MemberId, secret: SecretHash) -> Result<(), Rejection> {
        if secret == self.secret {
            Ok(())
        } else {
            Err(Rejection::MemberTaken { member: id.clone() })
        }
    }

    /// Whether `topic` is in the subscription.
    #[must_use]
    pub fn subscribes_to(&self, topic: &TopicName) -> bool {
        self.topics.binary_search(topic).is_ok()
    }
}

impl PartitionState {
    /// Whether its owner said that it runs, and was not asked to stop since.
    #[must_use]
    pub const fn runs(&self) -> bool {
        matches!(self.ownership, Ownership::Held { acquired: true, .. })
    }

    /// Whether its owner has not acquired it yet.
    #[must_use]
    pub const fn is_acquiring(&self) -> bool {
        matches!(self.ownership, Ownership::Held { acquired: false, .. })
    }

    /// Whether its last owner did nothing but register its epoch at every sink, because a fence held then.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        let registered = FreeCause::Released(ReleaseReason::Registered);
        self.ownership == Ownership::Free && self.freed_by == Some(registered)
    }

    /// Has it registered anew by the next fence: the sinks may have been restored from a backup since, or higher epochs given.
    pub(crate) fn forget_registration(&mut self) {
        if self.is_registered() {
            self.freed_by = Some(FreeCause::Expired);
        }
    }

    /// Whether its log diverged and no pending reset resolves that. It is then granted only to register a fence.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        let Some(divergence) = &self.divergence else { return false };
        !self.pending_reset().is_some_and(|reset| divergence.is_resolved_by(reset.to))
    }

    /// Whether its handler failed and no progress was reported since.
    #[must_use]
    pub fn has_failing_handler(&self) -> bool {
        let fault = self.failed_acquires.as_ref().and_then(|failed| failed.last.fault);
        matches!(fault, Some(Fault::Handler { .. } | Fault::SinkAt { .. }))
    }

    /// Whether a commit of `next_offset` by the owner shows that a failing handler works again.
    pub(crate) fn recovers_at(&self, next_offset: NextOffset) -> bool {
        self.has_failing_handler()
            && self.runs()
            && self.records.first.is_some_and(|first| first < next_offset)
    }

    /// Updates the failures after an acquire, which proves nothing about a failing handler.
    pub(crate) fn note_acquired(&mut self) {
        if !self.has_failing_handler() {
            self.failed_acquires = None;
        }
        let Some(failed) = &mut self.failed_acquires else { return };

        let previous = self.past.as_ref().and_then(|past| past.grants.back());
        if previous.is_some_and(|grant| grant.records.next > grant.records.first) {
            failed.count = 1;
        }
    }

    /// Whether a grant waits for the end of a back-off.
    #[must_use]
    pub fn is_backing_off(&self) -> bool {
        self.failed_acquires.as_ref().is_some_and(|failed| failed.backing_off)
    }
}
