//! `drift`: a day of a group whose members are even by records, as the raft leader sees it and plans it.
//!
//! No node runs: a loop over the counting of records and the planner, one step for each minute.

use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::TAU;
use std::sync::Arc;

use tenure_coordinator::leader::meters::Meter;
use tenure_model::{LoadSettings, MemberId, Partition, PartitionIndex, TopicId, TopicName};
use tenure_planner::{Input, Loads, Member, Topic, moves, plan};

use super::{BenchError, Bound, Measured, Options, Scenario, percentile};
use tenure_sim::rng::Rng;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "drift",
    about: "moves and evenness of a group by records, in a day of waves, noise and hot spots",
    run,
};

const DAY_MINUTES: u32 = 24 * 60;

/// Until members are even after a start by number, and everything is measured.
const WARM_UP_MINUTES: u32 = 120;

/// One partition in ten minutes does as much as three usual ones more, for an hour.
const HOT_SPOT_PAUSE: u32 = 10;
const HOT_SPOT_MINUTES: u32 = 60;

/// What a group goes through.
#[derive(Clone, Copy, Debug)]
struct Day {
    /// How many members share the partitions.
    member_count: u32,
    /// Topics of 100 partitions each.
    topic_count: u32,
    /// Length after the warm-up, in minutes.
    minutes: u32,
    /// All partitions do the same, up to a noise of a tenth.
    is_equal: bool,
}

/// What became of it.
#[derive(Debug, Default)]
struct Drift {
    /// Partitions that changed their owner after the warm-up.
    move_count: u32,
    /// Those of them that had moved within the rest time of the group.
    early_count: u32,
    /// What the most loaded member did in each minute, over the mean.
    most: Vec<f64>,
}

fn run(options: &Options) -> Result<Measured, BenchError> {
    let (member_count, topic_count) = if options.is_small { (40, 10) } else { (200, 50) };
    let day = Day { member_count, topic_count, minutes: DAY_MINUTES, is_equal: false };
    let drift = live(&day)?;
    let equal = live(&Day { is_equal: true, ..day })?;
    let mut measured = Measured::default();
    measured.setup("members", member_count);
    measured.setup("partitions", topic_count * 100);
    let hours = f64::from(day.minutes) / 60.0;
    let moves_per_hour = f64::from(drift.move_count) / hours;
    measured.bounded("moves_per_hour", moves_per_hour, Bound::AtMost(150.0));
    measured.bounded("most_over_mean_p99", percentile(&drift.most, 99), Bound::AtMost(1.3));
    measured.metric("most_over_mean_p50", percentile(&drift.most, 50));
    measured.bounded("moves_within_rest", f64::from(drift.early_count), Bound::AtMost(0.0));
    measured.bounded("moves_of_equal_loads", f64::from(equal.move_count), Bound::AtMost(0.0));
    Ok(measured)
}

/// What one partition does.
struct Work {
    partition: Partition,
    topic: u32,
    /// Records in a usual minute.
    usual: f64,
    /// Comes and goes within hours; the exponent of a factor.
    drift: f64,
    hot_until: u32,
    position: u64,
    /// What its next owner has to catch up.
    left: u64,
    owner: usize,
    moved_at: Option<u32>,
}

impl Work {
    /// Records that arrive in a minute.
    fn arrive(&mut self, minute: u32, day: &Day, random: &mut Normal) -> u64 {
        let noise = 1.0 + 0.1 * random.draw();
        if day.is_equal {
            return whole(self.usual * noise);
        }
        self.drift = self.drift * 0.992 + 0.04 * random.draw();
        let phase = f64::from(minute) / f64::from(DAY_MINUTES)
            + f64::from(self.topic) / f64::from(day.topic_count);
        let wave = 1.0 + 0.6 * (TAU * phase).sin();
        let hot = if minute < self.hot_until { 3.0 * USUAL } else { 0.0 };
        whole((self.usual * self.drift.exp() * wave + hot) * noise)
    }
}

/// Records in a minute.
const USUAL: f64 = 3_000.0;

/// Lives through a day, from an assignment that is even by number.
///
/// # Errors
///
/// None that a day can have: names and indices are small.
fn live(day: &Day) -> Result<Drift, BenchError> {
    let mut random = Normal(Rng::new(17));
    let settings = LoadSettings::records();
    let (mut input, mut works) = start(day, &mut random)?;
    let members: Vec<MemberId> = input.members.keys().cloned().collect();
    let places: BTreeMap<MemberId, usize> = members.iter().cloned().zip(0..).collect();
    let (mut meter, mut drift) = (Meter::default(), Drift::default());
    for minute in 0..WARM_UP_MINUTES + day.minutes {
        let is_counted = minute >= WARM_UP_MINUTES;
        if minute % HOT_SPOT_PAUSE == 0 {
            let hot = random.0.position(works.len());
            works[hot].hot_until = minute + HOT_SPOT_MINUTES;
        }
        let mut done = vec![0_u64; members.len()];
        for work in &mut works {
            let mut records =
                work.arrive(minute, day, &mut random) + std::mem::take(&mut work.left);
            if minute > 0 && work.moved_at == Some(minute - 1) {
                // It stood still for a moment.
                work.left = records / 10;
                records -= work.left;
            }
            work.position += records;
            done[work.owner] += records;
            meter.hear(work.partition, work.position);
        }
        meter.look();
        if is_counted {
            let mean = done.iter().sum::<u64>() as f64 / done.len() as f64;
            drift.most.push(done.iter().max().copied().unwrap_or(0) as f64 / mean);
        }
        let is_resting = |work: &&Work| {
            let moved_at = work.moved_at.map(|at| u64::from(minute - at) * 60_000);
            moved_at.is_some_and(|since_ms| since_ms < settings.rest_ms)
        };
        let resting: BTreeSet<Partition> =
            works.iter().filter(is_resting).map(|work| work.partition).collect();
        let of = meter.loads(members.len());
        if of.is_empty() {
            continue;
        }
        input.loads = Some(Loads {
            of,
            act_percent: 100 + settings.slack_percent,
            repair_percent: 100 + settings.slack_percent / 2,
            resting: resting.clone(),
            moves_max: Some(settings.moves_per_minute),
        });
        for step in moves(&input.current, &plan(&input)) {
            let to = step.to.ok_or("a plan leaves a partition without an owner")?;
            let work = works.iter_mut().find(|work| work.partition == step.partition);
            let work = work.ok_or("a plan names an unknown partition")?;
            if is_counted {
                drift.move_count += 1;
                drift.early_count += u32::from(resting.contains(&step.partition));
            }
            (work.owner, work.moved_at) = (places[&to], Some(minute));
            input.current.insert(step.partition, to);
        }
    }
    Ok(drift)
}

/// A group that is even by the number of partitions, and what these do.
fn start(day: &Day, random: &mut Normal) -> Result<(Input, Vec<Work>), BenchError> {
    let mut input = Input { group: "drift".to_owned(), ..Input::default() };
    let names: Result<BTreeSet<TopicName>, _> =
        (0..day.topic_count).map(|topic| TopicName::new(&format!("t{topic}"))).collect();
    let names = Arc::new(names?);
    for member in 0..day.member_count {
        let member = MemberId::new(&format!("m{member}"))?;
        let topics = Arc::clone(&names);
        input.members.insert(member, Member { topics, weight: 1, ..Member::default() });
    }
    for name in &*names {
        let topic = Topic::new(name.clone(), 100);
        input.topics.insert(TopicId::of_name(name), topic);
    }
    let members: Vec<MemberId> = input.members.keys().cloned().collect();
    let mut works = Vec::new();
    for (topic, topic_id) in (0..).zip(input.topics.keys()) {
        for index in (0..100).filter_map(PartitionIndex::new) {
            let partition = Partition { topic_id: *topic_id, index };
            let owner = works.len() % members.len();
            input.current.insert(partition, members[owner].clone());
            let usual = if day.is_equal { USUAL } else { USUAL * (0.7 * random.draw()).exp() };
            works.push(Work {
                partition,
                topic,
                usual,
                drift: 0.0,
                hot_until: 0,
                position: 0,
                left: 0,
                owner,
                moved_at: None,
            });
        }
    }
    Ok((input, works))
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number of records")]
fn whole(records: f64) -> u64 {
    records.max(0.0) as u64
}

/// Draws from about a normal distribution.
struct Normal(Rng);

impl Normal {
    fn draw(&mut self) -> f64 {
        let sum: u64 = (0..12).map(|_| self.0.below(1_000_000)).sum();
        sum as f64 / 1e6 - 6.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Six hours of a fifth of the group that the scenario has.
    #[test]
    fn members_stay_even_through_waves_and_hot_spots_and_noise_moves_nothing() {
        let day = Day { member_count: 40, topic_count: 10, minutes: 360, is_equal: false };
        let drift = live(&day).unwrap();
        assert!(drift.move_count > 0 && drift.move_count <= 30 * 6, "{} moves", drift.move_count);
        assert_eq!(drift.early_count, 0);
        let most = percentile(&drift.most, 99);
        assert!(most <= 1.3, "the most loaded member does {most} times the mean");
        assert_eq!(live(&Day { is_equal: true, ..day }).unwrap().move_count, 0);
    }
}
