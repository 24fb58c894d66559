//! What the raft log holds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_model::{
    ClusterSettings, ClusterTime, CommitSequence, Epoch, FeatureLevel, GroupEpoch, GroupId,
    GroupSettings, Index, InstanceId, LabelName, MemberEpoch, MemberId, NextOffset, OffsetMove,
    OffsetTarget, Partition, ReplicaRacks, RequestId, SecretHash, StateDigest, Timestamp, TopicId,
    TopicName,
};

use crate::fault::{Fault, LogPosition, Observation};
use crate::finished::Finished;
use crate::home_offset::HomeOffset;
use crate::intent::{IntentId, Scope};
use crate::lineage::ClusterId;
use crate::opinion::{Finding, Objection};
use crate::rollout::Override;

/// What the log says of the entry that a command came in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Index of the entry.
    pub index: Index,
    /// Cluster time of the raft leader when it was proposed; 0 before that leader's time began.
    pub time: ClusterTime,
    /// Wall clock of the proposing raft leader; clamped by the state, used for audit and history only.
    pub proposed_at: Timestamp,
}

/// One wish, decided the same way on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A member joins, or repeats its join.
    JoinGroup(JoinGroup),
    /// A member leaves and releases what it holds.
    LeaveGroup(LeaveGroup),
    /// A member says what topics look like.
    ReportTopics(ReportTopics),
    /// The leases of these silent members have run out.
    ExpireMembers { members: Vec<MemberRef> },
    /// The raft leader has not heard members for an interval plus slack.
    MarkMembersSilent { members: Vec<SilentMember> },
    /// Silent members were heard again.
    MarkMembersHeard { members: Vec<MemberRef> },
    /// The leases of these silent static members have run out, and a process with the same instance id waits for each:
    /// their places are kept for it.
    ReserveMembers { members: Vec<MemberRef>, returning_within_ms: u64 },
    /// Ends every deadline that is due by the cluster time of the entry. Does nothing where none is, and carries the
    /// time on.
    EndDue,
    /// The planner's answer for one group epoch.
    InstallTarget(InstallTarget),
    /// A member lets go.
    ReleasePartitions(ReleasePartitions),
    /// A member registered, verified and resumed: it runs.
    AcknowledgeAcquired(AcknowledgeAcquired),
    /// A member moves offsets forward (home = coordinator).
    CommitOffsets(CommitOffsets),
    /// A member moves one offset back, or forward, by name (home = coordinator).
    RewindOffset(RewindOffset),
    /// An operator moves the offsets of partitions, whatever keeps them.
    ResetOffsets(ResetOffsets),
    /// The owner of a partition has come further with that.
    AdvanceReset(AdvanceReset),
    /// Owners have not named grants in their heartbeats for a while, although they run: they are asked for them.
    RevokeUnreported { grants: Vec<GrantRef> },
    /// A member has prepared for a partition that it is to get, or cannot: its present owner may be asked.
    AcknowledgePrepared(AcknowledgePrepared),
    /// An operator moves one partition and pins it there.
    MovePartition(MovePartition),
    /// An operator installs a target planned afresh.
    RebalanceGroup(RebalanceGroup),
    /// An operator wants something to stay true, or no more.
    ChangeIntent(ChangeIntent),
    /// An operator ends a membership before its lease has ended.
    EvictMember(EvictMember),
    /// An operator lifts the epoch counter, for example after a restore.
    RaiseEpochFloor { operator: OperatorContext, floor: Epoch },
    /// The first raft leader of a new cluster brings the settings that the cluster begins with.
    FoundCluster { settings: ClusterSettings, first_epoch: Epoch },
    /// An operator changes cluster settings, each by its name.
    ChangeSettings { operator: OperatorContext, changes: Vec<(String, u64)> },
    /// An operator lets a group go on that is halted, or else paused as a whole.
    ResumeGroup { operator: OperatorContext, group: GroupId },
    /// An operator removes a group without members.
    DeleteGroup { operator: OperatorContext, group: GroupId },
    /// An operator removes a topic that no member of the group wants, in all its lives.
    DeleteTopic { operator: OperatorContext, group: GroupId, topic: TopicName },
    /// The raft leader found that all nodes know the rules of a higher level.
    RaiseFeatureLevel { level: FeatureLevel },
    /// Every replica takes the digest of its state as of this entry.
    MarkDigest,
    /// The digest that a majority of the voters took as of an earlier entry; a replica with another one stops.
    CompareDigest { index: Index, digest: StateDigest },
    /// The Raft leader assigns the cluster its ID.
    IdentifyCluster { id: ClusterId },
    /// The Raft leader stores what owners reported in their heartbeats.
    RecordObservations { observations: Vec<(GrantRef, Observation)> },
    /// An operator resumes partitions that are parked or backing off.
    RetryPartitions(RetryPartitions),
    /// A member is about to shut down, and keeps its partitions until they are revoked.
    AnnounceStop { group: GroupId, member: MemberId },
    /// An operator fences a group, which is created if necessary, and draws an epoch for its forgotten partitions.
    FenceForgotten { operator: OperatorContext, group: GroupId },
    /// The Raft leader starts and ends trials and verdicts.
    RecordFindings { findings: Vec<(GroupId, MemberId, Finding)> },
    /// An operator starts to change dead letters. A member does the work; the state keeps only the request.
    ChangeLetters {
        operator: OperatorContext,
        group: GroupId,
        change: LetterChange,
        subject: String,
    },
    /// An operator overrules a protection of rollouts.
    OverrideRollout { operator: OperatorContext, group: GroupId, decision: Override },
    /// A member has passed dead letters in a topic, beginning at `from`.
    MoveLetterPosition {
        group: GroupId,
        member: MemberId,
        from: Option<LetterPosition>,
        to: LetterPosition,
    },
}

/// A place in a topic of dead letters. The group has retried or discarded its letters before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterPosition {
    pub topic_id: TopicId,
    /// By the index of their partition.
    pub offsets: Vec<NextOffset>,
}

/// Join of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGroup {
    pub group: GroupId,
    pub member: MemberId,
    pub instance: Option<InstanceId>,
    /// Topics wanted, sorted. At least one below feature level 5.
    pub topics: Vec<TopicName>,
    pub settings: GroupSettings,
    pub ttl_ms: u64,
    pub heartbeat_interval_ms: u64,
    /// Host and process, for people.
    pub client: String,
    /// Largest number of partitions this member takes.
    pub partitions_max: Option<u32>,
    pub report: Vec<TopicReport>,
    /// Set when a broken session is taken up again.
    pub rejoin: Option<MemberEpoch>,
    /// It wants to be told ahead of partitions that it is to get, to prepare for them.
    pub prepares: bool,
    /// It runs what it is granted from the grant on: there is nothing that it would register first.
    pub runs_at_once: bool,
    /// Share of partitions relative to others, 1 to `WEIGHT_MAX`.
    pub weight: u32,
    /// What the member proves itself by when it joins again.
    pub secret: SecretHash,
    /// As its process names them; at most `LABELS_MAX`.
    pub labels: BTreeMap<LabelName, String>,
    /// It asks to keep acquired grants after its lease. From feature level 3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
    /// It continues, and asks to be replaced after this long without a heartbeat. From feature level 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_max_ms: Option<u64>,
    /// The last membership of the same process. From feature level 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<MemberId>,
    /// It takes part in second opinions; see [`crate::opinion::Standing::selection`]. From feature level 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selection: Option<String>,
    /// How long a planned move waits for its release. From feature level 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_ms: Option<u64>,
    /// See [`crate::event_types`]. From feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared_types: Option<String>,
}

/// A topic as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicReport {
    pub topic: TopicName,
    pub topic_id: TopicId,
    /// 1 to `TOPIC_PARTITIONS_MAX`.
    pub partition_count: u32,
    /// Where its replicas are. Empty: the member knows nothing that the group does not.
    pub racks: ReplicaRacks,
}

/// See [`Command::ReportTopics`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportTopics {
    pub group: GroupId,
    pub member: MemberId,
    pub topics: Vec<TopicReport>,
    /// From feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub patterns: Vec<PatternReport>,
    /// Matched topics that no longer exist. From feature level 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted: BTreeSet<TopicName>,
}

/// The topics that one pattern of a member matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PatternReport {
    /// `None` for a pattern that cannot be compared across processes.
    pub id: Option<PatternId>,
    pub topics: BTreeSet<TopicName>,
    /// Those that appeared while the member's process ran.
    pub appeared: BTreeSet<TopicName>,
}

/// A hash of the name of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PatternId(pub u64);

/// See [`Command::LeaveGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveGroup {
    pub group: GroupId,
    pub member: MemberId,
    pub partitions: Vec<Release>,
    pub reason: String,
    /// Static members only: their place is kept for the next process with their instance id, this long at most. 1 to
    /// `RETURNING_WITHIN_MS_MAX`.
    pub returning_within_ms: Option<u64>,
}

/// One membership.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberRef {
    pub group: GroupId,
    pub member: MemberId,
    pub member_epoch: MemberEpoch,
}

/// A membership that is silent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SilentMember {
    pub member: MemberRef,
    /// End of its lease: its ttl after the raft leader last heard it.
    pub until: ClusterTime,
}

/// See [`Command::InstallTarget`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallTarget {
    pub group: GroupId,
    /// Group epoch that it was planned for.
    pub group_epoch: GroupEpoch,
    /// Group epoch of the target that it changes.
    pub builds_on: GroupEpoch,
    /// The lines that differ, sorted by partition.
    pub changes: Vec<TargetChange>,
    /// More changes follow for the same target, which is complete with the last of them.
    pub continues: bool,
    /// After repeated refusals: take the lines that hold although the group epoch moved on.
    pub partial: bool,
}

/// Who should own a partition from now on; nothing: nobody.
pub type TargetChange = (Partition, Option<MemberId>);

/// See [`Command::ReleasePartitions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasePartitions {
    pub group: GroupId,
    pub member: MemberId,
    pub partitions: Vec<Release>,
}

/// Release of one grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub partition: Partition,
    pub epoch: Epoch,
    /// Final next offset; the maximum of it and the committed one counts.
    pub next_offset: Option<NextOffset>,
    pub reason: ReleaseReason,
    /// What went wrong; empty where nothing did.
    pub failure: Failure,
    /// The final offset with its leader epoch, from feature level 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<LogPosition>,
    /// The offset that a sink has committed, from feature level 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home_offset: Option<HomeOffset>,
    /// From feature level 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objection: Option<Objection>,
    /// From feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished: Option<Finished>,
}

/// What went wrong with a partition at its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// For people.
    pub error: String,
    /// Name of the sink that failed.
    pub sink: Option<String>,
    /// The epoch that a resource named as current when it refused the owner's.
    pub seen_epoch: Option<Epoch>,
    /// From feature level 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
}

impl Failure {
    /// A failure of which nothing but the text is known.
    #[must_use]
    pub fn of(error: &str) -> Self {
        Self { error: error.to_owned(), ..Self::default() }
    }
}

/// Why a member let go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReleaseReason {
    /// It was asked to.
    Revoked,
    /// It stops.
    Shutdown,
    /// It stopped by itself because its lease ran out.
    LeaseLost,
    /// A sink or the coordinator refused its epoch.
    Fenced,
    /// It could not register, verify or resume.
    AcquireFailed,
    /// The service's code failed.
    HandlerFailed,
    /// It has registered its epoch at every sink and does no more, because an operator's fence holds.
    Registered,
}

/// See [`Command::AcknowledgeAcquired`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcknowledgeAcquired {
    pub group: GroupId,
    pub member: MemberId,
    pub partition: Partition,
    pub epoch: Epoch,
    pub home_initialised: bool,
    /// Where the member reads from. Nothing: it cannot read yet.
    pub resume: Option<NextOffset>,
}

/// See [`Command::AcknowledgePrepared`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AcknowledgePrepared {
    pub group: GroupId,
    pub member: MemberId,
    pub partition: Partition,
}

/// See [`Command::CommitOffsets`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitOffsets {
    pub group: GroupId,
    pub member: MemberId,
    pub commits: Vec<OffsetCommit>,
}

/// See [`Command::RewindOffset`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewindOffset {
    pub group: GroupId,
    pub member: MemberId,
    pub commit: OffsetCommit,
    /// Applied once: the same name again does nothing, whatever was committed since.
    pub request: RequestId,
}

/// See [`Command::ResetOffsets`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetOffsets {
    pub operator: OperatorContext,
    pub group: GroupId,
    /// Where each partition is to go, sorted by partition. Nothing: where it was before its last reset. No partition: all that
    /// the last reset of the group has moved go back.
    pub partitions: Vec<(Partition, Option<OffsetTarget>)>,
    /// See [`crate::reset::OffsetReset::shift`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<i64>,
}

/// See [`Command::ChangeLetters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LetterChange {
    Retry,
    Discard,
    /// From feature level 7.
    Undo,
}

/// See [`Command::AdvanceReset`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceReset {
    pub group: GroupId,
    pub member: MemberId,
    pub partition: Partition,
    pub epoch: Epoch,
    /// The operator's request.
    pub request: RequestId,
    /// Where the home is about to move; nothing: it has moved there.
    pub found: Option<OffsetMove>,
    /// The home holds a copy of the skipped record. From feature level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
}

/// One offset to commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    pub partition: Partition,
    pub epoch: Epoch,
    pub sequence: CommitSequence,
    pub next_offset: NextOffset,
    /// At most `METADATA_BYTES_MAX`.
    #[serde(with = "serde_bytes")]
    pub metadata: Vec<u8>,
    /// Kafka leader epoch of the record before the offset, from feature level 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<i32>,
}

/// One grant, by the partition and its epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GrantRef {
    pub group: GroupId,
    pub partition: Partition,
    pub epoch: Epoch,
}

/// Who asks, why, and under which name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorContext {
    pub request: RequestId,
    pub reason: String,
    pub actor: String,
}

/// See [`Command::MovePartition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePartition {
    pub operator: OperatorContext,
    pub group: GroupId,
    pub partition: Partition,
    pub to: MemberId,
    /// How long the partition stays pinned, in milliseconds. Nothing: until the pin is lifted.
    pub lasts_ms: Option<u64>,
}

/// See [`Command::RebalanceGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceGroup {
    pub operator: OperatorContext,
    pub group: GroupId,
    /// Group epoch that the target was planned for.
    pub group_epoch: GroupEpoch,
    /// The lines of the target that differ, sorted by partition.
    pub changes: Vec<TargetChange>,
    /// Whether all pins end.
    pub lift_pins: bool,
}

/// See [`Command::ChangeIntent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIntent {
    pub operator: OperatorContext,
    pub group: GroupId,
    /// Any but a pin, which [`Command::MovePartition`] makes; all may be lifted.
    pub id: IntentId,
    /// End it, in place of making it.
    pub lift: bool,
    /// Of a cap alone, at least 1: how many partitions each of the members owns at most.
    pub most: Option<u32>,
    /// How long it holds, in milliseconds. Nothing: until it is lifted.
    pub lasts_ms: Option<u64>,
}

/// See [`Command::RetryPartitions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPartitions {
    pub operator: OperatorContext,
    pub group: GroupId,
    /// What the operator named.
    pub scope: Scope,
    /// The last grant of each partition to retry. A partition with a later grant is left alone.
    pub grants: BTreeMap<Partition, Epoch>,
}

/// See [`Command::EvictMember`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictMember {
    pub operator: OperatorContext,
    pub group: GroupId,
    /// Nothing: whoever owned partitions of the group before the cluster was restored, under names that are lost.
    pub member: Option<MemberId>,
}

impl Command {
    /// The one group that it changes; nothing for what concerns several groups, or the whole cluster.
    #[must_use]
    pub const fn group(&self) -> Option<&GroupId> {
        match self {
            Self::JoinGroup(JoinGroup { group, .. })
            | Self::LeaveGroup(LeaveGroup { group, .. })
            | Self::ReportTopics(ReportTopics { group, .. })
            | Self::InstallTarget(InstallTarget { group, .. })
            | Self::ReleasePartitions(ReleasePartitions { group, .. })
            | Self::AcknowledgeAcquired(AcknowledgeAcquired { group, .. })
            | Self::AcknowledgePrepared(AcknowledgePrepared { group, .. })
            | Self::CommitOffsets(CommitOffsets { group, .. })
            | Self::RewindOffset(RewindOffset { group, .. })
            | Self::ResetOffsets(ResetOffsets { group, .. })
            | Self::AdvanceReset(AdvanceReset { group, .. })
            | Self::MovePartition(MovePartition { group, .. })
            | Self::RebalanceGroup(RebalanceGroup { group, .. })
            | Self::ChangeIntent(ChangeIntent { group, .. })
            | Self::EvictMember(EvictMember { group, .. })
            | Self::RetryPartitions(RetryPartitions { group, .. })
            | Self::AnnounceStop { group, .. }
            | Self::FenceForgotten { group, .. }
            | Self::ChangeLetters { group, .. }
            | Self::MoveLetterPosition { group, .. }
            | Self::OverrideRollout { group, .. }
            | Self::ResumeGroup { group, .. }
            | Self::DeleteGroup { group, .. }
            | Self::DeleteTopic { group, .. } => Some(group),
            Self::ExpireMembers { .. }
            | Self::MarkMembersSilent { .. }
            | Self::MarkMembersHeard { .. }
            | Self::ReserveMembers { .. }
            | Self::RevokeUnreported { .. }
            | Self::EndDue
            | Self::RaiseEpochFloor { .. }
            | Self::FoundCluster { .. }
            | Self::ChangeSettings { .. }
            | Self::RaiseFeatureLevel { .. }
            | Self::IdentifyCluster { .. }
            | Self::RecordObservations { .. }
            | Self::RecordFindings { .. }
            | Self::MarkDigest
            | Self::CompareDigest { .. } => None,
        }
    }
}
