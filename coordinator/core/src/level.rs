//! Which rules decide: the feature level of the state, and the list of all rules that have changed since the first.
//!
//! Two replicas that decide one command by different rules have different states for good. So a changed rule never
//! just replaces the old one:
//!
//! 1. [`NEWEST`] rises by one, once per release that changes anything.
//! 2. The rule becomes a variant of `Rule` with the level that it holds from.
//! 3. A command or a field that older nodes cannot decode gets a line in [`minimum_level`].
//! 4. The old behavior moves to [`crate::old_rules`], where it stays, because stored logs are decided again.
//!
//! The same holds for what is stored: at one level, one state has one stored form.

use tenure_model::FeatureLevel;

use crate::command::{Command, JoinGroup, LetterChange};
use crate::decide::{Decided, Verdict};
use crate::event::Event;
use crate::fault::Observation;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

/// The highest level whose rules this build knows.
pub const NEWEST: FeatureLevel = FeatureLevel(if cfg!(feature = "next-level") { 9 } else { 8 });

/// The lowest level at which this build serves requests. Below it, a node only replays its log and raises the level.
pub const OLDEST_SERVED: FeatureLevel = FeatureLevel(8);

/// A rule that is not what it was at the first level.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// The cluster has an ID.
    ClusterId,
    /// The wall clock of the state follows a Raft leader whose clock is well behind it.
    ClockCorrection,
    /// Faults and leader epochs are stored. A diverged log stops its partition, the back-off after an outage is capped, and
    /// that of a failing handler grows until there is progress.
    Faults,
    /// A topic's ID changes only when all its subscribers report the same new one.
    TopicIdentity,
    /// A quarantine starts short and doubles with each further lost owner.
    GrowingQuarantine,
    /// A full history drops grants without records first.
    SparseHistory,
    /// The offsets that owners commit in a sink are kept while nobody reads the partition, and a reset can be relative.
    HomeOffsets,
    /// Of several partitions that may crash their owners, half is granted at a time. Static members count as lost owners.
    Bisection,
    /// A group remembers which of its drains have never matched a member.
    UnmatchedDrains,
    /// Members may continue without the coordinator, and may announce their shutdown.
    Continuity,
    /// A member that rejoins withdraws the loss of its last membership, and a continuing one may ask to be replaced early.
    Rejoins,
    /// A fence can cover partitions and groups that the cluster has forgotten.
    ForgottenFences,
    /// A group remembers its patterns, and which matched topics were deleted. A subscription may be empty.
    Patterns,
    /// Each group has its own request IDs.
    GroupRequests,
    /// A partition can be tried on another member, and a member can be drained as a result. A member may declare how long
    /// a planned move waits for it.
    SecondOpinions,
    /// A skip stores its record as a dead letter, and requests to change letters are logged.
    Letters,
    /// An operator can take back a retry of letters.
    UndoneRetries,
    /// A group remembers its event types and which members are new. A move need not wait for a hung member.
    Rollouts,
    /// A group has a position in its topic of dead letters.
    LetterPositions,
    /// Records that are finished beyond an offset are remembered, and only a backward move clears their metadata.
    FinishedRecords,
    /// A process keeps its age and standing when it rejoins, a restart adds no type, and a running selection is never evicted.
    Departures,
    /// No witness rejects a record that its lender rejects.
    RejectionTrials,
    /// An offset committed without metadata keeps the metadata committed before it.
    #[cfg(feature = "next-level")]
    KeptMetadata,
}

impl Rule {
    /// The level from which on it is decided the new way.
    const fn since(self) -> FeatureLevel {
        match self {
            Self::ClusterId
            | Self::ClockCorrection
            | Self::Faults
            | Self::TopicIdentity
            | Self::GrowingQuarantine
            | Self::SparseHistory => FeatureLevel(2),
            Self::HomeOffsets | Self::Bisection | Self::UnmatchedDrains | Self::Continuity => {
                FeatureLevel(3)
            }
            Self::Rejoins | Self::ForgottenFences => FeatureLevel(4),
            Self::Patterns | Self::GroupRequests => FeatureLevel(5),
            Self::SecondOpinions | Self::Letters => FeatureLevel(6),
            Self::UndoneRetries | Self::Rollouts => FeatureLevel(7),
            Self::LetterPositions
            | Self::FinishedRecords
            | Self::Departures
            | Self::RejectionTrials => FeatureLevel(8),
            #[cfg(feature = "next-level")]
            Self::KeptMetadata => FeatureLevel(9),
        }
    }
}

/// The lowest level at which `command` is accepted.
#[must_use]
#[allow(clippy::wildcard_enum_match_arm, reason = "the other commands exist at every level")]
pub fn minimum_level(command: &Command) -> FeatureLevel {
    let rule = match command {
        Command::JoinGroup(join) => return minimum_level_of_join(join),
        Command::IdentifyCluster { .. } => Rule::ClusterId,
        Command::RecordObservations { observations }
            if observations.iter().any(|(_, one)| matches!(one, Observation::LostWith { .. })) =>
        {
            Rule::FinishedRecords
        }
        Command::RecordObservations { .. } | Command::RetryPartitions(_) => Rule::Faults,
        Command::ResetOffsets(reset) if reset.shift.is_some() => Rule::HomeOffsets,
        Command::AnnounceStop { .. } => Rule::Continuity,
        Command::FenceForgotten { .. } => Rule::ForgottenFences,
        Command::ReportTopics(report)
            if !report.patterns.is_empty() || !report.deleted.is_empty() =>
        {
            Rule::Patterns
        }
        Command::RecordFindings { findings }
            if findings.iter().any(|(.., one)| one.trial().is_some_and(|it| it.is_rejection)) =>
        {
            Rule::RejectionTrials
        }
        Command::RecordFindings { .. } => Rule::SecondOpinions,
        Command::ChangeSettings { changes, .. }
            if changes.iter().any(|(name, _)| name == crate::opinion::SETTING) =>
        {
            Rule::SecondOpinions
        }
        Command::ChangeLetters { change: LetterChange::Undo, .. } => Rule::UndoneRetries,
        Command::ChangeLetters { .. } => Rule::Letters,
        Command::MoveLetterPosition { .. } => Rule::LetterPositions,
        Command::OverrideRollout { .. } => Rule::Rollouts,
        _ => return FeatureLevel::FIRST,
    };
    rule.since()
}

fn minimum_level_of_join(join: &JoinGroup) -> FeatureLevel {
    if join.declared_types.is_some() {
        Rule::Rollouts.since()
    } else if join.selection.is_some() || join.drain_ms.is_some() {
        Rule::SecondOpinions.since()
    } else if join.topics.is_empty() {
        Rule::Patterns.since()
    } else if join.follows.is_some() || join.silence_max_ms.is_some() {
        Rule::Rejoins.since()
    } else if join.continues {
        Rule::Continuity.since()
    } else {
        FeatureLevel::FIRST
    }
}

/// Set by the negative control of the upgrade tests: changed rules hold whatever the level.
#[cfg(feature = "next-level")]
#[doc(hidden)]
pub static GATE_REMOVED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

impl State {
    /// Whether `rule` is decided the new way.
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        #[cfg(feature = "next-level")]
        if rule.since() == NEWEST && GATE_REMOVED.load(std::sync::atomic::Ordering::Relaxed) {
            return true;
        }
        self.level >= rule.since()
    }

    /// Rejects a command that the current level lacks.
    pub(crate) fn check_level(&self, command: &Command) -> Verdict {
        let level = minimum_level(command);
        if level <= self.level {
            return Ok(());
        }
        let what = format!("this requires feature level {level}: upgrade all nodes");
        Err(Rejection::Invalid { what })
    }

    pub(crate) fn raise_feature_level(&self, level: FeatureLevel) -> Decided {
        if level <= self.level {
            let what = format!("the feature level is {} already", self.level);
            return Err(Rejection::NothingToDo { what });
        }
        Ok((Reply::Done, vec![Event::FeatureLevelRaised { level }]))
    }
}
