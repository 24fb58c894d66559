//! What happens in an incident, and what each member's handler does with each record.

use tenure_model::Partition;

use super::rollout::{DEADLINE_MS, Rollout};
use crate::rng::Rng;

pub(super) const STEP_MS: u64 = 250;

/// The incident begins once the group has settled.
pub(super) const BEGIN_MS: u64 = 15_000;

/// When a bad release is replaced.
const REMEDY_MS: u64 = 100_000;

/// The cause of an incident. Release 1 runs at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Release 2 is rolled out, and fails every record.
    Release,
    /// The same with an error of the database, as before a migration.
    MissingColumn,
    /// The same amid [`Kind::LateRows`].
    NoisyRelease,
    /// Release 2 fails one record in twenty.
    PartialRelease,
    RejectingRelease,
    /// Release 2 fails the records that release 1 skips.
    OldSkips,
    /// Release 2 fails every record, and release 1 skips those of some partitions.
    OldSkipsSome,
    /// Release 2 fails all records of most partitions. It alone selects a type of record that appears later.
    /// All members are of 0.1.6, as in the other kinds with a new type.
    NewType,
    /// Release 2 fails every known record, and alone selects a new type that is mixed with them.
    MixedTypes,
    /// Release 3 follows the bad release 2.
    Fix,
    Rollback,
    /// Release 1 fails at a record that release 2 handles.
    FixedPoison,
    /// One member fails every record.
    Host,
    /// The same for a minute.
    HealingHost,
    Poison,
    /// All members reject all records of two partitions.
    Garbage,
    Outage,
    ShortOutages,
    Flaky,
    /// One record in a hundred fails for up to 30 s after its arrival.
    LateRows,
    /// An error handler pauses at one record in a hundred for 20 s.
    Backoff,
    SlowHost,
    /// The same, and that member alone selects a type of record that appears later.
    SlowNewType,
    ExpensivePartition,
    /// One partition is expensive for up to four minutes.
    Burst,
    /// All members are slow for that long.
    SlowDatabase,
    /// See [`Script::rollout`].
    Generated,
    /// One call of the first partition takes 100 s.
    LongCall,
    /// Every call of one member fails at its deadline.
    HangingHost,
    /// The same for a record of the first partition, on every member.
    HangingRecord,
    /// For five minutes, every call takes from 12 to 22 s.
    SlowOutage,
}

/// A further circumstance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twist {
    Nothing,
    /// An operator pins a partition to the victim.
    Pin,
    /// All members are static, and the victim restarts on a healthy host.
    Static,
    CoPartitioned,
    Batches,
    BalancedByLoad,
    /// No member takes more than one partition above its share.
    Capped,
    WitnessHangs,
    WitnessDies,
    Election,
    ElectionInTrial,
    /// It follows the verdict at once.
    ElectionAtVerdict,
    /// The member after the victim is of 0.1.5.
    OldMember,
    /// The victim is of 0.1.5.
    OldVictim,
    /// An operator turns second opinions off after the first verdict.
    SwitchedOff,
    /// The victim is of 0.1.6.
    MemberOf016,
    /// The victim continues without the coordinator while the first new pod starts, and is killed later.
    CutOff,
    /// The victim stops at the first verdict, and a pod of its release replaces it.
    RestartAtVerdict,
    /// The same at some point of the rollout.
    Restart,
    /// No process reaches the coordinator for 20 s, and they rejoin in any order.
    Rejoin,
    /// The cluster is restored from a backup, with the same effect.
    Restore,
    /// An autoscaler adds three replicas, and removes them after four minutes.
    Autoscale,
    /// Release 3 is deployed before release 2 has replaced the first.
    Superseded,
    /// Release 2 starts beside release 1, which is then drained as a standby, and restarts.
    Standby,
}

/// One incident.
#[derive(Clone, Copy, Debug)]
pub struct Script {
    pub seed: u64,
    pub kind: Kind,
    pub twist: Twist,
    pub member_count: usize,
    /// Partitions for each member.
    pub share: u32,
    /// The mean time between two records of a partition.
    pub period_ms: u64,
    pub end_ms: u64,
    /// The number of the member on the bad host.
    pub victim: usize,
    /// The duration of a transient cause.
    pub length_ms: u64,
    pub rollout: Option<Rollout>,
    /// Whether each member runs one call at a time.
    pub takes_turns: bool,
}

/// A process, numbered in the order of the starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Process {
    pub(super) number: usize,
    pub(super) release: u8,
    /// Its ordinal in a StatefulSet.
    pub(super) place: usize,
    pub(super) started_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) partition: Partition,
    pub(super) arrival_ms: u64,
    /// From 0 to 999.
    pub(super) lot: u64,
    /// The same, independent of `lot`.
    pub(super) noise_lot: u64,
    /// One record of a partition in two minutes is, and at most one in five.
    pub(super) is_rare: bool,
    /// Its event type.
    pub(super) kind: char,
}

/// The result of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    Handled,
    Failed,
    DatabaseError,
    Paused,
    Rejected,
    Deferred,
    Skipped,
    Unselected,
    /// It is unselected, and becomes a letter.
    Kept,
}

impl Script {
    /// Draws a group of 2 to 6 members with a record every 1, 5 or 30 s in each partition, for ten minutes.
    #[must_use]
    pub fn draw(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::new(seed.wrapping_mul(31).wrapping_add(kind as u64));
        let member_count = 2 + rng.position(5);
        Self {
            seed: rng.draw(),
            kind,
            twist: if rng.chance(33) { Twist::Election } else { Twist::Nothing },
            member_count,
            share: [1, 2, 3, 4][rng.position(4)],
            period_ms: [1_000, 5_000, 30_000][rng.position(3)],
            end_ms: BEGIN_MS + 600_000,
            victim: rng.position(member_count),
            length_ms: rng.within(5_000, 120_000),
            rollout: None,
            takes_turns: false,
        }
    }

    /// Three members with nine partitions, each of which receives a record per second.
    #[must_use]
    pub fn busy(kind: Kind, twist: Twist, seed: u64, seconds: u64) -> Self {
        let drawn = Self::draw(kind, seed);
        let end_ms = BEGIN_MS + seconds * 1_000;
        Self {
            twist,
            member_count: 3,
            share: 3,
            period_ms: 1_000,
            end_ms,
            victim: drawn.victim % 3,
            ..drawn
        }
    }

    pub(super) fn partition_count(self) -> u32 {
        self.share * u32::try_from(self.member_count).expect("a group is small")
    }

    /// Whether members report their running calls, and moves wait for those.
    pub(super) const fn reports_calls(self) -> bool {
        self.rollout.is_some() || self.takes_turns
    }

    pub(super) fn topic_count(self) -> u128 {
        1 + u128::from(self.twist == Twist::CoPartitioned)
    }

    /// The release that the Deployment names.
    pub(super) const fn release_at(self, now_ms: u64) -> u8 {
        match self.kind {
            _ if now_ms < BEGIN_MS => 1,
            Kind::Fix if now_ms >= REMEDY_MS => 3,
            Kind::Rollback if now_ms >= REMEDY_MS => 1,
            kind if kind as u8 <= Kind::FixedPoison as u8 => 2,
            _ => 1,
        }
    }

    pub(super) fn restarts_victim_at(self, now_ms: u64) -> bool {
        self.rollout.is_none() && self.twist == Twist::Static && now_ms == REMEDY_MS
    }

    pub(super) const fn is_guilty(self, process: Process) -> bool {
        if let Some(rollout) = &self.rollout {
            return rollout.is_guilty(process);
        }

        match self.kind {
            Kind::Host
            | Kind::HealingHost
            | Kind::HangingHost
            | Kind::SlowHost
            | Kind::SlowNewType => process.number == self.victim,
            Kind::FixedPoison => process.release == 1,
            _ => process.release == 2,
        }
    }

    /// Whether the process alone selects the new type of record.
    pub(super) const fn selects_more(self, process: Process) -> bool {
        matches!(self.kind, Kind::NewType | Kind::MixedTypes | Kind::SlowNewType)
            && self.is_guilty(process)
    }

    /// `None` for a member of 0.1.6 or earlier, whose types only loans protect.
    pub(super) fn declared_types(self, process: Process) -> Option<&'static str> {
        let is_old = matches!(self.kind, Kind::NewType | Kind::MixedTypes | Kind::SlowNewType)
            || (self.twist == Twist::MemberOf016 && process.number == self.victim)
            || self.is_of_0_1_5(process);
        (!is_old).then(|| self.rollout.map_or("", |rollout| rollout.types(process.release)))
    }

    pub(super) const fn is_of_0_1_5(self, process: Process) -> bool {
        match self.twist {
            Twist::OldMember => process.number == (self.victim + 1) % self.member_count,
            Twist::OldVictim => process.number == self.victim,
            _ => false,
        }
    }

    pub(super) fn attempt(
        self,
        process: Process,
        record: Record,
        rng: &mut Rng,
        now_ms: u64,
    ) -> Attempt {
        if let Some(rollout) = &self.rollout {
            return rollout.attempt(process, record, rng, now_ms);
        }

        let Some(since_ms) = now_ms.checked_sub(BEGIN_MS) else { return Attempt::Handled };
        let is_guilty = self.is_guilty(process);
        let index = record.partition.index.get();
        let age_ms = now_ms - record.arrival_ms;
        let is_new_type = |from_ms| record.lot < 100 && record.arrival_ms >= BEGIN_MS + from_ms;

        let fails = match self.kind {
            Kind::MissingColumn if is_guilty => return Attempt::DatabaseError,
            Kind::RejectingRelease if is_guilty => return Attempt::Rejected,
            Kind::Garbage if index < 2 => return Attempt::Rejected,
            Kind::OldSkips if record.lot < 100 && !is_guilty => return Attempt::Skipped,
            Kind::OldSkipsSome if index.is_multiple_of(3) && !is_guilty => return Attempt::Skipped,
            Kind::NewType if is_new_type(55_000) && !is_guilty => return Attempt::Unselected,
            Kind::SlowNewType if is_new_type(170_000) && !is_guilty => return Attempt::Unselected,
            Kind::MixedTypes if is_new_type(15_000) && !is_guilty => return Attempt::Unselected,
            Kind::Backoff if record.lot < 10 && age_ms < 20_000 => return Attempt::Paused,

            Kind::OldSkipsSome | Kind::Release | Kind::Fix | Kind::Rollback | Kind::Host => {
                is_guilty
            }
            Kind::NewType => is_guilty && !index.is_multiple_of(3),
            Kind::MixedTypes => is_guilty && !is_new_type(15_000),
            Kind::OldSkips => record.lot < 100,
            Kind::PartialRelease => is_guilty && record.lot < 50,
            Kind::HealingHost => is_guilty && since_ms < 60_000,
            Kind::Poison | Kind::FixedPoison => index == 0 && process.release == 1,
            Kind::HangingHost | Kind::HangingRecord => self.hangs(process, record),
            Kind::Outage => since_ms < self.length_ms,
            Kind::ShortOutages => {
                since_ms % 90_000 < Rng::new(self.seed ^ (since_ms / 90_000)).within(3_000, 40_000)
            }
            Kind::Flaky => rng.chance(10 + self.seed % 51),
            Kind::LateRows | Kind::NoisyRelease => {
                is_guilty || (record.lot < 10 && age_ms < (record.lot + 1) * 3_000)
            }
            _ => false,
        };
        if fails { Attempt::Failed } else { Attempt::Handled }
    }

    fn hangs(self, process: Process, record: Record) -> bool {
        let is_affected = match self.kind {
            Kind::HangingHost => self.is_guilty(process),
            Kind::HangingRecord => record.partition.index.get() == 0,
            _ => false,
        };
        is_affected && record.arrival_ms >= BEGIN_MS
    }

    /// The duration of one attempt.
    pub(super) fn cost_ms(self, process: Process, record: Record, now_ms: u64) -> u64 {
        let is_first = record.partition.index.get() == 0;
        let lasts = now_ms < BEGIN_MS + 2 * self.length_ms;
        let is_slow = match self.kind {
            Kind::SlowHost | Kind::SlowNewType => self.is_guilty(process),
            Kind::ExpensivePartition => is_first,
            Kind::Burst => is_first && lasts,
            Kind::SlowDatabase => lasts,
            Kind::LongCall if is_first && record.arrival_ms == BEGIN_MS => return 100_000,
            Kind::SlowOutage if (BEGIN_MS..BEGIN_MS + 300_000).contains(&now_ms) => {
                return 12_000 + 10 * record.lot;
            }
            _ if self.hangs(process, record) => return DEADLINE_MS,
            _ => return 5,
        };

        let factor = if is_slow && now_ms >= BEGIN_MS { 5 + self.seed % 16 } else { 1 };
        (250 + record.lot / 5) * factor
    }
}
