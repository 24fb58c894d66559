//! A member is drained, tested again and cleared. Then second opinions are turned off.

use tenure_core::opinion::{Finding, SETTING, Trial, Verdict};
use tenure_model::ClusterSettings;

use super::*;

pub(super) fn transcript(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };
    let join = JoinGroup { selection: Some("{}".into()), drain_ms: Some(300_000), ..join };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::JoinGroup(join.clone()));

    let partition =
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
    let evidence = Trial {
        partition,
        record: Some(NextOffset::new(41).unwrap()),
        witness: "witness".parse().unwrap(),
        is_rejection: false,
    };
    let drained = Finding::Drained(Verdict {
        evidence,
        count: 1,
        until: Some(play.state.time),
        symptom: None,
    });
    for finding in [drained.clone(), Finding::Retested, Finding::Cleared, drained] {
        let findings = vec![(join.group.clone(), join.member.clone(), finding)];
        play.step(&Command::RecordFindings { findings });
    }

    let request = "off".parse().unwrap();
    let operator = OperatorContext { request, reason: "audit".into(), actor: "ops".into() };
    play.step(&Command::ChangeSettings { operator, changes: vec![(SETTING.into(), 0)] });
    play.text
}
