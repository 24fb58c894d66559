//! A group's only member crashes whenever it owns partition 0.

use tenure_model::{ClusterSettings, GroupId};

use super::*;

/// Enough for a quarantine and its first retry.
const MEMBER_COUNT: u32 = 12;

/// Entries after which a member that has not crashed stops the run.
const IDLE_ENTRIES_MAX: u32 = 30;

pub(super) fn transcript(level: FeatureLevel, partition_count: u32) -> String {
    let mut play = Play::new(level);
    let settings = ClusterSettings { quarantine_ms: 96_000, ..ClusterSettings::default() };
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });

    for number in 0..MEMBER_COUNT {
        let member = join(&mut play, number, partition_count);
        for _ in 0..IDLE_ENTRIES_MAX {
            plan(&mut play, &member.member);
            if owns_first_partition(&play.state) {
                break;
            }
            play.step(&Command::EndDue);
        }

        let silent = SilentMember { member: member.clone(), until: play.state.time };
        play.step(&Command::MarkMembersSilent { members: vec![silent] });
        play.step(&Command::ExpireMembers { members: vec![member] });
    }
    play.text
}

fn group() -> GroupId {
    "g".parse().unwrap()
}

fn join(play: &mut Play, number: u32, partition_count: u32) -> MemberRef {
    let Command::JoinGroup(mut join) = busy_commands().remove(0) else { panic!("not a join") };
    join.member = format!("m{number}").parse().unwrap();
    join.report[0].partition_count = partition_count;
    join.report[0].racks = tenure_model::ReplicaRacks::default();
    play.step(&Command::JoinGroup(join));
    play.state.members().next().unwrap().0
}

/// Assigns every partition that is not paused to `member`, if a plan is due.
fn plan(play: &mut Play, member: &MemberId) {
    let found = &play.state.groups[&group()];
    if found.target_epoch == found.epoch {
        return;
    }

    let install = InstallTarget {
        group: group(),
        group_epoch: found.epoch,
        builds_on: found.target_epoch,
        changes: found.changes_to(|partition| found.may_own(member, *partition).then_some(member)),
        continues: false,
        partial: false,
    };
    play.step(&Command::InstallTarget(install));
}

fn owns_first_partition(state: &State) -> bool {
    state.groups[&group()].partitions.values().next().unwrap().ownership.owner().is_some()
}
