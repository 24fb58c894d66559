//! What partitions do, from positions in heartbeats.

use std::sync::Arc;

use tenure_core::command::{Failure, Release, ReleasePartitions, ReleaseReason, ReportTopics};
use tenure_core::state::Ownership;
use tenure_model::LoadSettings;

use super::super::member_status::Held;
use super::super::meters::Meter;
use super::lists::running;
use super::*;

fn at_index(index: u32) -> Partition {
    Partition { topic_id: TopicId::from_bits(1), index: PartitionIndex::new(index).unwrap() }
}

#[test]
fn pause_of_a_move_and_what_its_next_owner_catches_up_are_no_load() {
    let mut meter = Meter::default();
    // 100 records a minute each. The first moves: it stands still for a minute and is twice as fast in the next.
    for minute in 0..=6 {
        let moved = [0, 100, 200, 200, 400, 500, 600][minute];
        meter.hear(at_index(0), moved);
        meter.hear(at_index(1), minute as u64 * 100);
        let known: Vec<u64> = meter.records().map(|(_, records)| records).collect();
        assert!(known.is_empty() || minute == 6, "nothing is known before a whole window");
        meter.look();
    }
    let known: Vec<u64> = meter.records().map(|(_, records)| records).collect();
    assert_eq!(known, [500, 500]);
}

#[test]
fn idle_group_has_no_loads_and_an_idle_partition_of_a_busy_one_weighs_something() {
    let mut meter = Meter::default();
    let look = |meter: &mut Meter, records: u64| {
        for minute in 0..=5 {
            (0..4).for_each(|at| meter.hear(at_index(at), 0));
            meter.hear(at_index(4), minute * records);
            meter.look();
        }
    };
    look(&mut meter, 100);
    assert!(meter.loads(2).is_empty(), "500 records of two members are noise");
    let mut meter = Meter::default();
    look(&mut meter, 1_000);
    let loads: Vec<u64> = meter.loads(2).into_values().collect();
    assert_eq!(loads, [126, 126, 126, 126, 5_126]);
}

/// Ann has five partitions, bob one; each of ann's is as busy as the one of bob.
fn uneven_rig(load: LoadSettings) -> Rig {
    let mut rig = Rig::new();
    let group_state = Arc::make_mut(rig.state.groups.get_mut(&group()).unwrap());
    group_state.settings.load = load;
    let grown = TopicReport {
        topic: "t".parse().unwrap(),
        topic_id: TopicId::from_bits(1),
        partition_count: 6,
        racks: tenure_model::ReplicaRacks::default(),
    };
    let report = Command::ReportTopics(ReportTopics {
        group: group(),
        member: "ann".parse().unwrap(),
        topics: vec![grown],
        patterns: Vec::new(),
        deleted: std::collections::BTreeSet::new(),
    });
    assert!(rig.apply(&report).result.is_ok());
    let owner = |index| if index < 5 { "ann" } else { "bob" };
    let found = &rig.state.groups[&group()];
    let install = InstallTarget {
        group: group(),
        group_epoch: found.epoch,
        builds_on: found.target_epoch,
        changes: (1..6).map(|at| (at_index(at), Some(owner(at).parse().unwrap()))).collect(),
        continues: false,
        partial: false,
    };
    assert!(rig.apply(&Command::InstallTarget(install)).result.is_ok());
    acquire_all(&mut rig);
    rig.step(vec![]);
    rig.plans.clear();
    rig
}

/// Owners do at once what they are asked to: else partitions are taken back at a deadline, and planned again.
fn acquire_all(rig: &mut Rig) {
    let before = rig.state.groups[&group()].partitions.clone();
    for (partition, found) in &before {
        let Ownership::Revoking { member } = &found.ownership else { continue };
        let (partition, member, epoch) = (*partition, member.clone(), found.epoch.unwrap());
        let (reason, failure) = (ReleaseReason::Revoked, Failure::default());
        let release = Release {
            partition,
            epoch,
            next_offset: None,
            reason,
            failure,
            position: None,
            home_offset: None,
            objection: None,
            finished: None,
        };
        let release = ReleasePartitions { group: group(), member, partitions: vec![release] };
        assert!(rig.apply(&Command::ReleasePartitions(release)).result.is_ok());
    }
    let granted = rig.state.groups[&group()].partitions.clone();
    for (partition, found) in &granted {
        let acquired = AcknowledgeAcquired {
            group: group(),
            member: found.ownership.owner().unwrap().clone(),
            partition: *partition,
            epoch: found.epoch.unwrap(),
            home_initialised: false,
            resume: None,
        };
        assert!(rig.apply(&Command::AcknowledgeAcquired(acquired)).result.is_ok());
    }
}

/// Heartbeats of both for so many minutes, a thousand records a minute in each partition.
fn work(rig: &mut Rig, minutes: std::ops::Range<u64>) {
    let sessions = ["ann", "bob"].map(|name| (rig.join(name), name));
    go_on(rig, sessions, minutes);
}

fn go_on(rig: &mut Rig, sessions: [(SessionId, &str); 2], minutes: std::ops::Range<u64>) {
    for beat in minutes.start * 20..minutes.end * 20 {
        rig.pass_to(beat * 3_000);
        for (session, name) in sessions {
            let held = rig.state.groups[&group()].partitions.iter().filter_map(|(at, found)| {
                let Ownership::Held { member, .. } = &found.ownership else { return None };
                let running = running(*at, found.epoch.unwrap());
                (member.as_str() == name).then(|| Held { position: beat * 50, ..running })
            });
            let held = held.collect();
            rig.beat(session, beat, Report::List(held), false);
        }
        rig.confirm();
    }
}

#[test]
fn new_raft_leader_plans_for_load_after_a_whole_window_and_never_where_all_count_alike() {
    let mut rig = uneven_rig(LoadSettings::records());
    work(&mut rig, 0..5);
    assert_eq!(rig.plans, []);
    work(&mut rig, 5..8);
    let Measured { loads, moves_max, .. } = rig.plans.first().expect("ann does too much").clone();
    assert_eq!((loads.len(), moves_max), (6, Some(20)));
    let question = planner_input::question(&rig.state, &group(), rig.plans[0].clone()).unwrap();
    let [Command::InstallTarget(install)] = &question.answer(false)[..] else { panic!() };
    assert_eq!(install.changes.len(), 2, "ann keeps three: {install:?}");
    let statuses = rig.leader.statuses(None, &rig.state);
    let rate = |name: &str| statuses.members[&group()][&name.parse().unwrap()].records_per_second;
    assert!(matches!((rate("ann"), rate("bob")), (Some(82..=85), Some(16..=17))));

    rig.elect();
    rig.plans.clear();
    work(&mut rig, 8..13);
    assert_eq!(rig.plans, [], "the next raft leader has to see a whole window itself");

    let mut rig = uneven_rig(LoadSettings::default());
    work(&mut rig, 0..8);
    assert_eq!(
        rig.plans,
        [Measured::default()],
        "unequal counts are planned once, and not for load"
    );
}

#[test]
fn group_that_has_made_all_its_moves_and_is_uneven_still_is_reported() {
    for (moves_per_minute, is_reported) in [(1, true), (20, false)] {
        let mut rig = uneven_rig(LoadSettings { moves_per_minute, ..LoadSettings::records() });
        let sessions = ["ann", "bob"].map(|name| (rig.join(name), name));
        let mut reports = Vec::new();
        for minute in 0..10 {
            go_on(&mut rig, sessions, minute..minute + 1);
            if let Some(asked) = rig.plans.pop() {
                let question = planner_input::question(&rig.state, &group(), asked).unwrap();
                for command in question.answer(false) {
                    assert!(rig.apply(&command).result.is_ok());
                }
                acquire_all(&mut rig);
                rig.step(vec![]);
            }
            let statuses = rig.leader.statuses(None, &rig.state);
            reports.push(statuses.held_up.contains(&group()));
        }
        assert_eq!(reports.contains(&true), is_reported, "{moves_per_minute}: {reports:?}");
        assert!(!reports[9], "it is even in the end: {reports:?}");
    }
}
