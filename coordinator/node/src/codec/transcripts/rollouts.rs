//! A release adds a type, is drained and accepted. A third release follows once the first has left.

use tenure_core::opinion::{Finding, Symptom, Trial, Verdict};
use tenure_core::rollout::Override;
use tenure_model::ClusterSettings;

use super::*;

pub(super) fn rollout(level: FeatureLevel) -> Play {
    let Command::JoinGroup(first) = busy_commands().remove(0) else { panic!("not a join") };
    let group = || first.group.clone();
    let name = |text: &str| text.parse::<MemberId>().unwrap();
    let join = |member: &str, types: &str| {
        Command::JoinGroup(JoinGroup {
            member: name(member),
            instance: None,
            selection: Some(types.into()),
            declared_types: Some(types.into()),
            ..first.clone()
        })
    };
    let leave = |member| {
        Command::LeaveGroup(LeaveGroup {
            group: group(),
            member: name(member),
            partitions: Vec::new(),
            reason: String::new(),
            returning_within_ms: None,
        })
    };
    let find = |member, finding| Command::RecordFindings {
        findings: vec![(group(), name(member), finding)],
    };
    let overrule = |request: &str, decision| {
        let request = request.parse().unwrap();
        let operator = OperatorContext { request, reason: "intended".into(), actor: "ops".into() };
        Command::OverrideRollout { operator, group: group(), decision }
    };

    let mut play = Play::new(level);
    play.step(&Command::FoundCluster {
        settings: ClusterSettings::default(),
        first_epoch: Epoch::FIRST,
    });
    play.step(&join("old", "a"));
    play.step(&join("drained", "ab"));

    let partition =
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
    let verdict = Verdict {
        evidence: Trial { partition, record: None, witness: name("old"), is_rejection: false },
        count: 1,
        until: Some(play.state.time),
        symptom: Some(Symptom::Setbacks { count: 30, record_count: 100 }),
    };
    play.step(&find("drained", Finding::Drained(verdict)));
    play.step(&find("drained", Finding::Hung));
    play.step(&overrule("accept", Override::AcceptRelease));
    play.step(&join("accepted", "ab"));

    play.step(&leave("old"));
    play.step(&overrule("forget", Override::ForgetTypes));
    play.step(&join("settled", "abc"));
    play.step(&find("settled", Finding::Settled));
    play.step(&join("undone", "abc"));
    assert!(play.state.member(&group(), &name("undone")).ok().is_none_or(|(_, one)| one.is_new()));

    play.step(&overrule("again", Override::AcceptRelease));
    play.step(&leave("undone"));
    play.step(&overrule("late", Override::AcceptRelease));
    play.step(&join("new", "abc"));
    play
}

#[test]
fn acceptance_ends_with_the_last_earlier_or_accepted_member() {
    let Play { state, text } = rollout(FeatureLevel(7));
    let group = state.groups.values().next().unwrap();

    let new = group.members.iter().filter(|(_, member)| member.is_new());
    assert_eq!(Vec::from_iter(new.map(|(name, _)| name.as_str())), ["new"], "{text}");
    assert!(group.members.values().all(|member| member.verdict().is_none()));
    assert_eq!(group.event_types.as_ref().unwrap().changes.len(), 1);
}

#[test]
fn rollouts_store_nothing_below_level_7() {
    let Play { state, .. } = rollout(FeatureLevel(6));
    assert!(state.groups.is_empty() && state.operations.is_empty());
}
