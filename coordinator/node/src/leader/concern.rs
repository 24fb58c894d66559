//! The results of the judgement of members, as plans and diagnoses use them.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::event_types::SelectionId;
use tenure_core::opinion::Outcome;
use tenure_model::{ClusterTime, MemberId, Partition};

/// How many running members one healthy member substitutes for. Beyond that, overloading it is the greater risk.
pub(super) const SUBSTITUTIONS_MAX: usize = 3;

/// The first probation, in TTLs. A faulty member looks healthy while it owns nothing, and each test can stall partitions
/// for a TTL or two, so tests must be rare.
const PROBATION_TTLS: u64 = 12;

/// How often a probation doubles.
pub(super) const PROBATION_DOUBLINGS: usize = 3;

/// Why plans prefer other members. `docs/operate/health.md` has the same rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// It fails or hangs at a record that has not also failed elsewhere, or one of its partitions is on trial.
    Suspect,
    /// Another member has handled one of its partitions much faster.
    Slow,
    /// It joined during a crash loop.
    Probation { until: ClusterTime },
    /// It cannot use its source or a sink.
    Unavailable,
    /// It has been unable to reach its source for a while.
    CutOff,
    /// It does clearly worse than the settled members.
    Failing,
    /// It closed its connection.
    Disconnected,
    /// It died in a crash loop. A successor with its instance ID must not inherit its partitions.
    Crashed,
}

/// The members of one group about which there is a concern.
pub type Concerns = BTreeMap<MemberId, Concern>;

/// How unfit a member is as an owner. One of a lower grade substitutes for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grade {
    Healthy,
    Doubtful,
    Slow,
    Impaired,
    Failing,
    Down,
}

/// Which partitions a member loses if it has substitutes. It gets no new ones in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loses {
    Nothing,
    /// Those that it has not acquired.
    Unacquired,
    /// Those whose next owner cannot lose a record that it does not select.
    Lent,
    All,
}

impl Concern {
    /// What it means for plans.
    pub(super) const fn effect(self) -> (Grade, Loses) {
        match self {
            Self::Suspect => (Grade::Doubtful, Loses::Nothing),
            Self::Slow => (Grade::Slow, Loses::Lent),
            Self::Probation { .. } => (Grade::Impaired, Loses::Nothing),
            Self::Unavailable => (Grade::Impaired, Loses::Unacquired),
            Self::CutOff => (Grade::Impaired, Loses::All),
            Self::Failing => (Grade::Failing, Loses::Lent),
            Self::Disconnected => (Grade::Down, Loses::Nothing),
            Self::Crashed => (Grade::Down, Loses::All),
        }
    }

    /// Whether it leads to trials, or follows from them.
    pub(super) const fn is_about_handlers(self) -> bool {
        matches!(self, Self::Suspect | Self::Slow | Self::Failing)
    }

    /// Whether an operator's rebalance ends it.
    pub const fn ends_with_rebalance(self) -> bool {
        matches!(self, Self::Probation { .. } | Self::Slow | Self::Failing)
    }
}

/// What a plan must know about the health of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    pub concerns: Concerns,
    /// Partitions that fail at a record. Only a trial moves them away from a running owner.
    pub failing: BTreeSet<Partition>,
    /// Partitions that wait for their turn behind a suspect call and should move, each with its owner.
    pub blocked: BTreeMap<Partition, MemberId>,
    /// Members with a backlog.
    pub behind: BTreeSet<MemberId>,
    /// The selections of which the owner of a partition needs one.
    pub needs: BTreeMap<Partition, BTreeSet<SelectionId>>,
}

/// The state of the second opinion on a failing record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opinion {
    /// It will be tried on another member if it keeps failing.
    Due,
    /// Another record has recovered since its last attempt, so the next one may succeed.
    Outdated,
    Given {
        witness: MemberId,
        outcome: Outcome,
    },
    Impossible(Obstacle),
}

/// Why a record is not tried on another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The cluster or the owner has second opinions off, or does not support them.
    Off,
    /// An operator has decided where the partition belongs.
    Intent,
    NoWitness,
}

/// The duration of a probation that follows `earlier_count` others.
pub(super) fn probation_ms(ttl_ms: u64, earlier_count: usize) -> u64 {
    (ttl_ms * PROBATION_TTLS) << earlier_count.min(PROBATION_DOUBLINGS)
}
