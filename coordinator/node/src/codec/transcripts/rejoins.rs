//! A forgotten group is fenced. Its member returns, is lost, and rejoins.

use tenure_model::ClusterSettings;

use super::*;

pub(super) fn transcript(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };
    let request = "fence".parse().unwrap();
    let operator = OperatorContext { request, reason: "lost data".into(), actor: "ops".into() };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::FenceForgotten { operator, group: join.group.clone() });
    play.step(&Command::JoinGroup(join.clone()));

    let member = play.state.members().next().unwrap().0;
    let silent = SilentMember { member: member.clone(), until: play.state.time };
    play.step(&Command::MarkMembersSilent { members: vec![silent] });
    play.step(&Command::ExpireMembers { members: vec![member] });

    let (member, follows) = ("again".parse().unwrap(), Some(join.member.clone()));
    play.step(&Command::JoinGroup(JoinGroup {
        member,
        follows,
        silence_max_ms: Some(3_000),
        ..join
    }));
    play.text
}
