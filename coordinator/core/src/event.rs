//! What happened. Events are the only thing that changes the state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_model::{
    ClusterSettings, ClusterTime, Epoch, FeatureLevel, GroupEpoch, GroupId, GroupSettings,
    InstanceId, LabelName, LoadSettings, MemberEpoch, MemberId, NextOffset, Partition,
    ReplicaRacks, RequestId, SecretHash, TopicId, TopicName,
};

use crate::bisection::Bisection;
use crate::command::{
    Failure, LetterPosition, OffsetCommit, PatternId, ReleaseReason, TargetChange,
};
use crate::fault::{Divergence, LogPosition};
use crate::finished::Finished;
use crate::history::ChangeKind;
use crate::home_offset::HomeOffset;
use crate::intent::{Intent, IntentId};
use crate::lineage::ClusterId;
use crate::loss::Loss;
use crate::opinion::Finding;
use crate::reply::PlannedMove;
use crate::reset::OffsetReset;
use crate::rollout::Override;

/// One change of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    GroupCreated {
        group: GroupId,
        settings: GroupSettings,
    },
    /// Everything that the coordinator knows of it is gone, offsets included. Epochs go on from where they are.
    GroupRemoved {
        group: GroupId,
    },
    /// The first member of a group that a fence has created brings its settings.
    GroupConfigured {
        group: GroupId,
        settings: GroupSettings,
    },
    /// An operator is about to register `epoch` for the partitions that the group has forgotten.
    ForgottenFenced {
        group: GroupId,
        epoch: Epoch,
    },
    /// An operator has looked at what halted the group.
    GroupResumed {
        group: GroupId,
    },
    MemberJoined(Box<MemberJoined>),
    /// The session was taken up again with new wishes (subscription, cap, client, lengths).
    MemberUpdated(Box<MemberJoined>),
    MemberLeft {
        group: GroupId,
        member: MemberId,
        reason: String,
    },
    /// Its lease has ended, or an operator ended it.
    MemberExpired {
        group: GroupId,
        member: MemberId,
    },
    /// Follows [`Event::MemberExpired`] if the lease ran out.
    LossRecorded {
        group: GroupId,
        member: MemberId,
        loss: Loss,
    },
    /// The process of a lost member has joined again as `successor`.
    LossWithdrawn {
        group: GroupId,
        member: MemberId,
        successor: MemberId,
    },
    /// It owns nothing any more; its lines of the target wait for the next process with its instance id.
    MemberAbsent {
        group: GroupId,
        member: MemberId,
        returning_within_ms: u64,
    },
    /// `to` has the lines of `from` in the target now. `from` leaves right after it.
    MemberReplaced {
        group: GroupId,
        from: MemberId,
        to: MemberId,
    },
    /// Its lease lasts until then, in cluster time, unless it is heard before.
    MemberSilenced {
        group: GroupId,
        member: MemberId,
        until: ClusterTime,
    },
    MemberHeard {
        group: GroupId,
        member: MemberId,
    },
    MemberDrained {
        group: GroupId,
        member: MemberId,
        draining: bool,
    },
    /// The member is draining, and waits for its successors.
    MemberStopping {
        group: GroupId,
        member: MemberId,
    },
    /// A trial of one of the member's partitions, or a verdict on it, has started or ended.
    MemberJudged {
        group: GroupId,
        member: MemberId,
        finding: Finding,
    },
    TopicGrown {
        group: GroupId,
        topic: TopicName,
        topic_id: TopicId,
        partition_count: u32,
    },
    /// Replicas of a topic are in other racks than the group knew.
    ReplicasLocated {
        group: GroupId,
        topic_id: TopicId,
        racks: ReplicaRacks,
    },
    /// One life of a topic is gone, with its partitions and their offsets.
    TopicRemoved {
        group: GroupId,
        topic_id: TopicId,
        /// Its name and id are remembered: a later life is in use.
        stays_known: bool,
    },
    /// Sets the target's line of one partition.
    PartitionPlanned {
        group: GroupId,
        partition: Partition,
        member: Option<MemberId>,
    },
    GroupEpochRaised {
        group: GroupId,
        group_epoch: GroupEpoch,
    },
    /// Partitions of the group are weighed in another way, or others are read together.
    GroupWeighed {
        group: GroupId,
        load: LoadSettings,
        co_partitioned: Vec<TopicName>,
    },
    TargetInstalled {
        group: GroupId,
        group_epoch: GroupEpoch,
        changes: Vec<TargetChange>,
    },
    /// The target is valid for this group epoch too.
    TargetConfirmed {
        group: GroupId,
        group_epoch: GroupEpoch,
    },
    IntentSet {
        group: GroupId,
        id: IntentId,
        intent: Intent,
    },
    IntentLifted {
        group: GroupId,
        id: IntentId,
    },
    PartitionGranted {
        group: GroupId,
        partition: Partition,
        member: MemberId,
        epoch: Epoch,
    },
    /// The member is told to prepare; the owner goes on meanwhile.
    PreparationBegun {
        group: GroupId,
        partition: Partition,
        member: MemberId,
    },
    /// The owner may be asked now.
    PreparationReady {
        group: GroupId,
        partition: Partition,
        member: MemberId,
    },
    /// The partition goes elsewhere.
    PreparationCalledOff {
        group: GroupId,
        partition: Partition,
        member: MemberId,
    },
    PartitionAcquired {
        group: GroupId,
        partition: Partition,
        member: MemberId,
        epoch: Epoch,
        home_initialised: bool,
        /// Where it reads from. Nothing: it reads nothing, or not yet.
        resume: Option<NextOffset>,
    },
    PartitionRevoked {
        group: GroupId,
        partition: Partition,
        member: MemberId,
        epoch: Epoch,
    },
    PartitionReleased {
        group: GroupId,
        partition: Partition,
        member: MemberId,
        epoch: Epoch,
        cause: FreeCause,
    },
    /// Its owner failed: there is no grant before a back-off has ended.
    PartitionBackedOff {
        group: GroupId,
        partition: Partition,
        member: MemberId,
        failure: Failure,
    },
    BackoffEnded {
        group: GroupId,
        partition: Partition,
    },
    OffsetCommitted {
        group: GroupId,
        member: MemberId,
        commit: OffsetCommit,
        /// Set where it was a rewind.
        rewind: Option<RequestId>,
    },
    /// An operator wants the offset moved, an owner has come further with that, or it is taken back.
    OffsetResetChanged {
        group: GroupId,
        partition: Partition,
        reset: Option<OffsetReset>,
    },
    /// The partition is not granted again until its offset is reset.
    PartitionStopped {
        group: GroupId,
        partition: Partition,
        divergence: Divergence,
    },
    /// The owner committed records, which ends the back-off of a failing handler.
    PartitionProgressed {
        group: GroupId,
        partition: Partition,
    },
    PositionStored {
        group: GroupId,
        partition: Partition,
        position: LogPosition,
    },
    HomeOffsetStored {
        group: GroupId,
        partition: Partition,
        offset: HomeOffset,
    },
    LetterPositionMoved {
        group: GroupId,
        position: LetterPosition,
    },
    FinishedRecordsStored {
        group: GroupId,
        partition: Partition,
        epoch: Epoch,
        finished: Finished,
    },
    /// A trial begins. `None`: the search has ended.
    BisectionChanged {
        group: GroupId,
        bisection: Option<Box<Bisection>>,
    },
    TrialExtended {
        group: GroupId,
        until: ClusterTime,
    },
    /// The partition is quarantined for the `count`th time in a row since a bisection found it.
    PartitionBlamed {
        group: GroupId,
        partition: Partition,
        count: u32,
    },
    /// A member reports another ID for a topic than the group reads. `None`: it agrees again.
    TopicDisputed {
        group: GroupId,
        member: MemberId,
        topic: TopicName,
        topic_id: Option<TopicId>,
    },
    /// The brokers report an ID for a topic whose ID was derived from its name.
    TopicIdentified {
        group: GroupId,
        topic_id: TopicId,
        broker_id: TopicId,
    },
    /// A retired ID of a topic is read again, with its offsets. All others are retired.
    TopicReinstated {
        group: GroupId,
        topic_id: TopicId,
    },
    /// The group has run with a pattern.
    PatternRecorded {
        group: GroupId,
        pattern: PatternId,
    },
    /// A topic appeared under a pattern, so all its partitions start at their earliest record.
    TopicAppeared {
        group: GroupId,
        topic_id: TopicId,
    },
    /// A matched topic no longer exists. It is retired, and keeps its offsets.
    TopicDeleted {
        group: GroupId,
        topic_id: TopicId,
    },
    ClusterFounded {
        settings: ClusterSettings,
        first_epoch: Epoch,
    },
    /// Another incarnation begins with the state of an earlier one. Nothing is granted in a group before the leases that
    /// may have been given meanwhile have ended.
    ClusterRestored {
        first_epoch: Epoch,
    },
    /// Leases from before the cluster was restored have ended.
    FormerLeasesEnded {
        group: GroupId,
    },
    SettingsChanged {
        settings: ClusterSettings,
    },
    OpinionsSwitched {
        are_off: bool,
    },
    EpochFloorRaised {
        floor: Epoch,
    },
    FeatureLevelRaised {
        level: FeatureLevel,
    },
    ClusterIdentified {
        id: ClusterId,
    },
    OperatorActed {
        request: RequestId,
        actor: String,
        reason: String,
        action: OperatorAction,
        group: Option<GroupId>,
        /// See [`crate::state::Operation::subject`].
        subject: String,
        group_epoch: GroupEpoch,
        moves: Vec<PlannedMove>,
    },
    RolloutOverridden {
        group: GroupId,
        decision: Override,
    },
}

/// A member's record as its join says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberJoined {
    pub group: GroupId,
    pub member: MemberId,
    pub member_epoch: MemberEpoch,
    pub instance: Option<InstanceId>,
    pub topics: Vec<TopicName>,
    pub ttl_ms: u64,
    pub heartbeat_interval_ms: u64,
    pub client: String,
    pub partitions_max: Option<u32>,
    pub prepares: bool,
    pub runs_at_once: bool,
    pub weight: u32,
    pub secret: SecretHash,
    pub labels: BTreeMap<LabelName, String>,
    pub continues: bool,
    pub silence_max_ms: Option<u64>,
    pub selection: Option<String>,
    pub drain_ms: Option<u64>,
    pub declared_types: Option<String>,
    pub follows: Option<MemberId>,
}

/// Why a partition became free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FreeCause {
    /// The owner let go.
    Released(ReleaseReason),
    /// The owner's lease ran out.
    Expired,
    /// The owner left.
    Left,
    /// An operator evicted the owner.
    Evicted,
    /// The drain deadline passed.
    DrainDeadline,
    /// The acquire deadline passed.
    AcquireDeadline,
}

impl FreeCause {
    /// Whether the owner released the partition on request or at its shutdown.
    pub(crate) const fn is_orderly(self) -> bool {
        matches!(self, Self::Released(ReleaseReason::Revoked | ReleaseReason::Shutdown))
    }
}

/// What an operator did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperatorAction {
    Move,
    Rebalance,
    Unpin,
    Freeze,
    Unfreeze,
    Pause,
    Resume,
    Drain,
    Undrain,
    Cordon,
    Uncordon,
    Cap,
    Uncap,
    Fence,
    Unfence,
    Evict,
    ResetOffsets,
    RaiseEpochFloor,
    ChangeSettings,
    ResumeGroup,
    DeleteGroup,
    DeleteTopic,
    RetryLetters,
    DiscardLetters,
    UndoRetry,
    AcceptRelease,
    ForgetTypes,
}

impl OperatorAction {
    /// The action's text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Rebalance => "rebalance",
            Self::Unpin => "unpin",
            Self::Freeze => "freeze",
            Self::Unfreeze => "unfreeze",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Drain => "drain",
            Self::Undrain => "undrain",
            Self::Cordon => "cordon",
            Self::Uncordon => "uncordon",
            Self::Cap => "cap",
            Self::Uncap => "uncap",
            Self::Fence => "fence",
            Self::Unfence => "unfence",
            Self::Evict => "evict",
            Self::ResetOffsets => "reset-offsets",
            Self::RaiseEpochFloor => "raise-epoch-floor",
            Self::ChangeSettings => "change-settings",
            Self::ResumeGroup => "resume-group",
            Self::DeleteGroup => "delete-group",
            Self::DeleteTopic => "delete-topic",
            Self::RetryLetters => "retry-letters",
            Self::DiscardLetters => "discard-letters",
            Self::UndoRetry => "undo-retry",
            Self::AcceptRelease => "accept-release",
            Self::ForgetTypes => "forget-types",
        }
    }
}

/// What whoever follows the state has to look at again after an event.
#[derive(Clone, Copy, Debug, Default)]
pub struct Affects<'a> {
    /// Member whose membership, assignment or preparations differ.
    pub member: Option<&'a MemberId>,
    /// Partition that may be granted or revoked now.
    pub partition: Option<Partition>,
    /// Member that may have more room than before, or may own more.
    pub candidate: Option<&'a MemberId>,
    /// Partitions may have another target, or a promise to a member with a cap may be void.
    pub targets: Option<Targets<'a>>,
    /// Whether the group needs a plan may differ.
    pub plans: bool,
}

/// How many targets an event changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Targets<'a> {
    /// All of the group.
    All,
    /// These, and that of the event's own partition; it matters to others only where members have caps.
    Some(&'a [TargetChange]),
}

impl Event {
    /// The group that it changes; nothing for what concerns the whole cluster.
    #[must_use]
    pub const fn group(&self) -> Option<&GroupId> {
        match self {
            Self::MemberJoined(joined) | Self::MemberUpdated(joined) => Some(&joined.group),
            Self::GroupCreated { group, .. }
            | Self::GroupWeighed { group, .. }
            | Self::GroupRemoved { group }
            | Self::GroupResumed { group }
            | Self::MemberLeft { group, .. }
            | Self::MemberExpired { group, .. }
            | Self::MemberAbsent { group, .. }
            | Self::MemberReplaced { group, .. }
            | Self::MemberSilenced { group, .. }
            | Self::MemberHeard { group, .. }
            | Self::MemberDrained { group, .. }
            | Self::MemberStopping { group, .. }
            | Self::MemberJudged { group, .. }
            | Self::RolloutOverridden { group, .. }
            | Self::GroupConfigured { group, .. }
            | Self::ForgottenFenced { group, .. }
            | Self::LossRecorded { group, .. }
            | Self::LossWithdrawn { group, .. }
            | Self::TopicGrown { group, .. }
            | Self::ReplicasLocated { group, .. }
            | Self::TopicRemoved { group, .. }
            | Self::PartitionPlanned { group, .. }
            | Self::GroupEpochRaised { group, .. }
            | Self::TargetInstalled { group, .. }
            | Self::TargetConfirmed { group, .. }
            | Self::IntentSet { group, .. }
            | Self::IntentLifted { group, .. }
            | Self::PartitionGranted { group, .. }
            | Self::PreparationBegun { group, .. }
            | Self::PreparationReady { group, .. }
            | Self::PreparationCalledOff { group, .. }
            | Self::PartitionAcquired { group, .. }
            | Self::PartitionRevoked { group, .. }
            | Self::PartitionReleased { group, .. }
            | Self::PartitionBackedOff { group, .. }
            | Self::BackoffEnded { group, .. }
            | Self::PartitionStopped { group, .. }
            | Self::PartitionProgressed { group, .. }
            | Self::PositionStored { group, .. }
            | Self::HomeOffsetStored { group, .. }
            | Self::FinishedRecordsStored { group, .. }
            | Self::BisectionChanged { group, .. }
            | Self::TrialExtended { group, .. }
            | Self::PartitionBlamed { group, .. }
            | Self::LetterPositionMoved { group, .. }
            | Self::TopicDisputed { group, .. }
            | Self::TopicIdentified { group, .. }
            | Self::TopicReinstated { group, .. }
            | Self::PatternRecorded { group, .. }
            | Self::TopicAppeared { group, .. }
            | Self::TopicDeleted { group, .. }
            | Self::FormerLeasesEnded { group }
            | Self::OffsetCommitted { group, .. }
            | Self::OffsetResetChanged { group, .. } => Some(group),
            Self::ClusterFounded { .. }
            | Self::ClusterIdentified { .. }
            | Self::ClusterRestored { .. }
            | Self::SettingsChanged { .. }
            | Self::OpinionsSwitched { .. }
            | Self::EpochFloorRaised { .. }
            | Self::FeatureLevelRaised { .. } => None,
            Self::OperatorActed { group, .. } => group.as_ref(),
        }
    }

    /// What has to be looked at again.
    #[must_use]
    pub fn affects(&self) -> Affects<'_> {
        let nothing = Affects::default();
        match self {
            Self::MemberJoined(joined) | Self::MemberUpdated(joined) => Affects {
                member: Some(&joined.member),
                candidate: Some(&joined.member),
                plans: true,
                ..nothing
            },
            Self::MemberLeft { member, .. }
            | Self::MemberExpired { member, .. }
            | Self::MemberAbsent { member, .. } => {
                Affects { member: Some(member), plans: true, ..nothing }
            }
            Self::MemberSilenced { member, .. }
            | Self::MemberHeard { member, .. }
            | Self::PartitionRevoked { member, .. }
            | Self::PartitionGranted { member, .. }
            | Self::PreparationBegun { member, .. }
            | Self::PreparationCalledOff { member, .. } => {
                Affects { member: Some(member), ..nothing }
            }
            Self::MemberDrained { member, .. } => Affects { candidate: Some(member), ..nothing },
            Self::PreparationReady { member, partition, .. } => {
                Affects { member: Some(member), partition: Some(*partition), ..nothing }
            }
            Self::PartitionReleased { member, partition, .. } => Affects {
                member: Some(member),
                partition: Some(*partition),
                candidate: Some(member),
                ..nothing
            },
            Self::BackoffEnded { partition, .. } => {
                Affects { partition: Some(*partition), ..nothing }
            }
            Self::PartitionPlanned { partition, .. } => Affects {
                partition: Some(*partition),
                targets: Some(Targets::Some(&[])),
                ..nothing
            },
            Self::TargetInstalled { changes, .. } => {
                Affects { targets: Some(Targets::Some(changes)), plans: true, ..nothing }
            }
            // Members may have more room, or less; what was paused or fenced may be free, and its line of the target still good;
            // and what waited for another partition may not have to any more.
            Self::IntentSet { id: IntentId::Cap(_) | IntentId::Fence, .. }
            | Self::IntentLifted {
                id: IntentId::Cap(_) | IntentId::Pause(_) | IntentId::Fence,
                ..
            }
            | Self::GroupResumed { .. }
            | Self::BisectionChanged { .. }
            | Self::GroupWeighed { .. }
            | Self::TopicReinstated { .. }
            | Self::TopicDeleted { .. }
            | Self::FormerLeasesEnded { .. } => {
                Affects { targets: Some(Targets::All), plans: true, ..nothing }
            }
            Self::GroupRemoved { .. }
            | Self::GroupEpochRaised { .. }
            | Self::TargetConfirmed { .. } => Affects { plans: true, ..nothing },
            Self::GroupCreated { .. }
            | Self::MemberReplaced { .. }
            | Self::MemberStopping { .. }
            | Self::MemberJudged { .. }
            | Self::RolloutOverridden { .. }
            | Self::OpinionsSwitched { .. }
            | Self::GroupConfigured { .. }
            | Self::ForgottenFenced { .. }
            | Self::LossRecorded { .. }
            | Self::LossWithdrawn { .. }
            | Self::TopicGrown { .. }
            | Self::ReplicasLocated { .. }
            | Self::TopicRemoved { .. }
            | Self::IntentSet { .. }
            | Self::IntentLifted { .. }
            | Self::PartitionAcquired { .. }
            | Self::PartitionBackedOff { .. }
            | Self::PartitionStopped { .. }
            | Self::PartitionProgressed { .. }
            | Self::PositionStored { .. }
            | Self::HomeOffsetStored { .. }
            | Self::FinishedRecordsStored { .. }
            | Self::TrialExtended { .. }
            | Self::PartitionBlamed { .. }
            | Self::LetterPositionMoved { .. }
            | Self::TopicDisputed { .. }
            | Self::TopicIdentified { .. }
            | Self::PatternRecorded { .. }
            | Self::TopicAppeared { .. }
            | Self::OffsetCommitted { .. }
            | Self::OffsetResetChanged { .. }
            | Self::ClusterFounded { .. }
            | Self::ClusterIdentified { .. }
            | Self::ClusterRestored { .. }
            | Self::SettingsChanged { .. }
            | Self::EpochFloorRaised { .. }
            | Self::FeatureLevelRaised { .. }
            | Self::OperatorActed { .. } => nothing,
        }
    }

    /// How watchers and the history are told of it; nothing of offsets and of what only prepares a change.
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "a new event is told only if somebody says how"
    )]
    pub(crate) fn as_change(&self) -> Option<ChangeKind> {
        Some(match self {
            Self::PartitionGranted { partition, member, epoch, .. } => {
                ChangeKind::Granted { partition: *partition, member: member.clone(), epoch: *epoch }
            }
            Self::PartitionAcquired { partition, member, epoch, .. } => ChangeKind::Acquired {
                partition: *partition,
                member: member.clone(),
                epoch: *epoch,
            },
            Self::PartitionRevoked { partition, member, epoch, .. } => {
                ChangeKind::Revoked { partition: *partition, member: member.clone(), epoch: *epoch }
            }
            Self::PartitionReleased { partition, member, epoch, cause, .. } => {
                ChangeKind::Released {
                    partition: *partition,
                    member: member.clone(),
                    epoch: *epoch,
                    cause: *cause,
                }
            }
            Self::MemberJoined(joined) => {
                ChangeKind::MemberJoined { member: joined.member.clone() }
            }
            Self::MemberLeft { member, .. } => ChangeKind::MemberLeft { member: member.clone() },
            Self::MemberExpired { member, .. } => {
                ChangeKind::MemberExpired { member: member.clone() }
            }
            Self::MemberDrained { member, draining, .. } => {
                ChangeKind::MemberDrained { member: member.clone(), draining: *draining }
            }
            Self::MemberStopping { member, .. } => {
                ChangeKind::MemberDrained { member: member.clone(), draining: true }
            }
            Self::MemberJudged { member, finding, .. } if !finding.is_routine() => {
                ChangeKind::Judged { member: member.clone(), finding: Box::new(finding.clone()) }
            }
            Self::GroupRemoved { .. } => ChangeKind::GroupRemoved,
            Self::OperatorActed { request, action, .. } => {
                ChangeKind::Operated { request: request.clone(), action: *action }
            }
            _ => return None,
        })
    }
}
