//! A generated rollout: its release, its traffic, and the noise that no release causes.

use super::script::{Attempt, Kind, Process, Record, Script, Twist};
use crate::rng::Rng;

/// Release 2 is deployed once the group has a past.
pub(super) const DEPLOY_MS: u64 = 180_000;

/// The default deadline of a call.
pub(super) const DEADLINE_MS: u64 = 300_000;

/// How release 2 differs from release 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    Good,
    Fails,
    Hangs,
    Rejects,
    Defers,
    /// It rejects on purpose, so the operator accepts it.
    Stricter,
    /// It handles the records at which release 1 has begun to fail.
    FixesFailure,
    FixesHang,
    FixesByRejecting,
    AddsType,
    RenamesType,
    /// It drops a type that the group has always had.
    RemovesType,
    /// It has lost its validation, and fails at the records that release 1 rejects.
    FailsAtInvalid,
    /// It subscribes only to a topic that does not exist.
    Misspells,
    /// There is no release 2.
    Unchanged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Noise {
    Calm,
    /// The first calls of each process take up to 25 s.
    WarmUp,
    /// In a third of the partitions, a call takes from 4 s to 4 minutes every two minutes.
    HeavyTail,
    /// Every two minutes, a record of each partition fails 60% of its attempts.
    Flaky,
    /// In a third of the partitions, a record fails for up to 25 s every two minutes.
    LateRows,
    Poison,
    /// All records of one partition are deferred.
    Tenant,
    /// For up to 40 s in every four minutes, half of all records are rejected.
    Bursts,
    /// In such periods, all attempts fail.
    Outages,
    /// Every call takes about 20 s. Neither this nor the next occurs with a bad release.
    LongCalls,
    /// As `Tenant`, from some point of the rollout on.
    NewTenant,
    /// As `Outages`, and the handlers defer.
    DeferredOutages,
    /// For a minute, 40% of the records of one partition are invalid.
    Import,
    /// From some point on, half of the attempts in one partition are deferred, whatever their record.
    Throttled,
    /// From some point on, all records of one of twelve partitions are invalid.
    Garbage,
}

#[derive(Clone, Copy, Debug)]
pub struct Rollout {
    pub release: Release,
    pub noise: Noise,
    /// The records that the fault affects, of a thousand.
    pub affected: u64,
    /// The records that every release rejects, of a thousand.
    pub invalid: u64,
    /// Of the whole group.
    pub records_per_minute: u64,
    /// When the twist, the poison record or the new tenant occurs.
    pub event_ms: u64,
    /// When release 1 breaks, if release 2 is a fix.
    pub broken_ms: u64,
    pub keeps_letters: bool,
    /// When a release that changes types is rolled back, if at all. Its type is still produced after that.
    pub undo_after_ms: Option<u64>,
    pub seed: u64,
}

impl Release {
    pub(super) const fn is_bad(self) -> bool {
        matches!(
            self,
            Self::Fails
                | Self::Hangs
                | Self::Rejects
                | Self::Defers
                | Self::FailsAtInvalid
                | Self::Misspells
        )
    }

    pub(super) const fn changes_types(self) -> bool {
        matches!(self, Self::AddsType | Self::RenamesType | Self::RemovesType)
    }

    const fn is_fix(self) -> bool {
        matches!(self, Self::FixesFailure | Self::FixesHang | Self::FixesByRejecting)
    }
}

impl Script {
    /// Draws a rollout to 1 to 10 replicas. A bad release meets 10 or 100 records per second, and others also fewer.
    #[must_use]
    pub fn rollout(release: Release, seed: u64) -> Self {
        use Noise::{
            Bursts, Calm, Flaky, HeavyTail, LateRows, LongCalls, NewTenant, Outages, Poison,
            Tenant, WarmUp,
        };
        use Twist::{
            Autoscale, Batches, Capped, CoPartitioned, CutOff, Election, MemberOf016, Nothing, Pin,
            Rejoin, Restart, Restore, Static, Superseded,
        };

        let mut rng = Rng::new(seed.wrapping_mul(37).wrapping_add(release as u64));
        let twists = [
            Nothing,
            Nothing,
            Election,
            Election,
            Batches,
            Pin,
            Static,
            CoPartitioned,
            Capped,
            MemberOf016,
            CutOff,
        ];
        let twist = rng.choose(&twists);
        // These twists end an old pod, and the gate needs one that remains.
        let count_min = 1 + usize::from(matches!(twist, Static | CutOff));
        let member_count = rng.choose(&[1, 2, 2, 3, 3, 5, 10]).max(count_min);
        let usual_ms = member_count as u64 * 70_000;

        let noises = [
            Calm, WarmUp, HeavyTail, Flaky, LateRows, Poison, Tenant, Bursts, Outages, LongCalls,
            NewTenant,
        ];
        let noise_count = noises.len() - if release == Release::Good { 0 } else { 2 };
        let rates = [600, 6_000, 60, 3];
        let shares = if release == Release::FixesByRejecting { [50, 300] } else { [300, 1_000] };
        let is_undone = release.changes_types() && rng.chance(50);

        let rollout = Rollout {
            release,
            noise: rng.choose(&noises[..noise_count]),
            affected: rng.choose(&shares),
            invalid: rng.choose(&[0, 0, 1, 10]),
            records_per_minute: rng.choose(&rates[..if release.is_bad() { 2 } else { 4 }]),
            event_ms: DEPLOY_MS + rng.below(usual_ms),
            broken_ms: DEPLOY_MS - rng.choose(&[10_000, 70_000, 120_000]),
            keeps_letters: rng.chance(70),
            undo_after_ms: is_undone.then(|| rng.within(20_000, usual_ms + 60_000)),
            seed: rng.draw(),
        };
        let drawn = Self::draw(Kind::Generated, rng.draw());
        let victim = rng.position(member_count);
        let mut script = Self { twist, member_count, victim, rollout: Some(rollout), ..drawn };

        if matches!(twist, Nothing | Election) && rng.chance(60) {
            script.twist = rng.choose(&[Rejoin, Restore, Autoscale, Superseded, Restart]);
            script.member_count = member_count.max(1 + usize::from(script.twist == Restart));
        }
        if twist != Capped && rng.chance(20) {
            let noise = rng.choose(&[Noise::DeferredOutages, Noise::Import, Noise::Throttled]);
            script.rollout = Some(Rollout { noise, ..rollout });
        }
        script
    }
}

impl Rollout {
    /// The types that a release selects, one letter each. It produces the last.
    pub(super) const fn types(&self, release: u8) -> &'static str {
        match (self.release, release) {
            (Release::AddsType, 2) | (Release::RenamesType | Release::RemovesType, 1) => "or",
            (Release::AddsType, 3) => "ort",
            (Release::RenamesType, _) => "os",
            _ => "o",
        }
    }

    /// Three records in ten have the type that changes, and one has a type that no release selects.
    pub(super) fn draw_type(&self, producers: &[u8], rng: &mut Rng) -> char {
        match rng.below(10) {
            0 => 'x',
            1..=3 if self.release == Release::RemovesType => 'r',
            1..=3 if !producers.is_empty() => {
                self.types(rng.choose(producers)).chars().last().unwrap_or('o')
            }
            _ => 'o',
        }
    }

    /// The mean time between two records of each partition. The busiest has up to 60 times the traffic of another.
    pub(super) fn periods_ms(&self, count: usize) -> Vec<u64> {
        let mut rng = Rng::new(self.seed);
        let skew = rng.choose(&[1, 10, 100]);
        let weight = |at: usize| rng.within(1, 6) * if at.is_multiple_of(3) { skew } else { 10 };
        let weights = Vec::from_iter((0..count).map(weight));

        let total: u64 = weights.iter().sum();
        let least_ms = if self.noise == Noise::LongCalls { 40_000 } else { 1 };
        let period =
            |weight: &u64| (60_000 * total / weight / self.records_per_minute).max(least_ms);
        weights.iter().map(period).collect()
    }

    pub(super) const fn is_guilty(&self, process: Process) -> bool {
        match process.release {
            1 => self.release.is_fix(),
            _ => self.release.is_bad() || matches!(self.release, Release::Stricter),
        }
    }

    pub(super) fn attempt(
        &self,
        process: Process,
        record: Record,
        rng: &mut Rng,
        now_ms: u64,
    ) -> Attempt {
        if !self.types(process.release).contains(record.kind) {
            return Attempt::Unselected;
        }

        match (self.release, self.is_guilty(process)) {
            _ if !self.is_affected(record) => {}
            (Release::Rejects | Release::Stricter, true)
            | (Release::FixesByRejecting | Release::FailsAtInvalid, false) => {
                return Attempt::Rejected;
            }
            (Release::Defers, true) => return Attempt::Deferred,
            (_, true) => return Attempt::Failed,
            (_, false) => {}
        }

        let index = record.partition.index.get();
        let is_after_event = record.arrival_ms >= self.event_ms;
        let is_victim = is_after_event && u64::from(index) == self.seed % 3;
        let is_imported = is_victim && record.arrival_ms < self.event_ms + 60_000;
        let is_early = now_ms < record.arrival_ms + 3_000 + 22 * record.noise_lot;
        match self.noise {
            Noise::Flaky if record.is_rare && rng.chance(60) => Attempt::Failed,
            Noise::LateRows if record.is_rare && index.is_multiple_of(3) && is_early => {
                Attempt::Failed
            }
            Noise::Poison if index == 0 && is_after_event => Attempt::Failed,
            Noise::Outages if self.is_in_window(now_ms) => Attempt::Failed,
            Noise::Tenant if index == 1 => Attempt::Deferred,
            Noise::NewTenant if index == 1 && is_after_event => Attempt::Deferred,
            Noise::Bursts if self.is_in_window(now_ms) && record.noise_lot < 500 => {
                Attempt::Rejected
            }
            Noise::DeferredOutages if self.is_in_window(now_ms) => Attempt::Deferred,
            Noise::Import if is_imported && record.noise_lot < 400 => Attempt::Rejected,
            Noise::Throttled if is_victim && rng.chance(50) => Attempt::Deferred,
            Noise::Garbage if is_after_event && u64::from(index) == self.seed % 12 => {
                Attempt::Rejected
            }
            _ if record.noise_lot < self.invalid => Attempt::Rejected,
            _ => Attempt::Handled,
        }
    }

    /// The duration of a call that starts at `start_ms`.
    pub(super) fn cost_ms(&self, process: Process, record: Record, start_ms: u64) -> u64 {
        let hangs = matches!(self.release, Release::Hangs | Release::FixesHang);
        if hangs && self.is_guilty(process) && self.is_affected(record) {
            return DEADLINE_MS;
        }

        let warm_ms = process.started_ms + 4_000 + self.seed % 21_000;
        match self.noise {
            Noise::WarmUp if start_ms < warm_ms => warm_ms - start_ms,
            Noise::LongCalls => 8_000 + 28 * record.noise_lot,
            Noise::HeavyTail
                if record.is_rare && record.partition.index.get().is_multiple_of(3) =>
            {
                (4_000_000 / (record.noise_lot + 1)).min(240_000)
            }
            _ => 1,
        }
    }

    const fn is_affected(&self, record: Record) -> bool {
        record.lot < self.affected && record.arrival_ms >= self.broken_ms
    }

    const fn is_in_window(&self, now_ms: u64) -> bool {
        let shifted_ms = now_ms + self.seed % 240_000;
        shifted_ms % 240_000 < Rng::new(self.seed ^ (shifted_ms / 240_000)).within(5_000, 40_000)
    }
}
