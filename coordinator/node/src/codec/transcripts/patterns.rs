//! A topic appears under a pattern, is deleted, and returns. Two groups use one request ID.

use tenure_core::command::{PatternId, PatternReport};
use tenure_model::{ClusterSettings, ReplicaRacks, TopicName};

use super::*;

pub(super) fn transcript(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };
    let join = JoinGroup { topics: Vec::new(), report: Vec::new(), ..join };
    let topic: TopicName = "orders-eu".parse().unwrap();
    let found = TopicReport {
        topic: topic.clone(),
        topic_id: TopicId::from_bits(7),
        partition_count: 2,
        racks: ReplicaRacks::default(),
    };
    let report = |topics: Vec<TopicReport>, deleted: &[TopicName]| {
        let names = topics.iter().map(|report| report.topic.clone()).collect();
        let id = Some(PatternId(1));
        Command::ReportTopics(ReportTopics {
            group: join.group.clone(),
            member: join.member.clone(),
            topics,
            patterns: vec![PatternReport { id, topics: names, appeared: BTreeSet::new() }],
            deleted: deleted.iter().cloned().collect(),
        })
    };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::JoinGroup(join.clone()));
    play.step(&report(vec![], &[]));
    play.step(&report(vec![found.clone()], &[]));
    play.step(&report(vec![], std::slice::from_ref(&topic)));
    play.step(&report(vec![found], &[]));

    for group in ["first", "second"] {
        let request = "release".parse().unwrap();
        let operator = OperatorContext { request, reason: "release".into(), actor: "ci".into() };
        play.step(&Command::FenceForgotten { operator, group: group.parse().unwrap() });
    }
    play.text
}
