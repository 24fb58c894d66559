//! An owner is lost with records that are finished beyond its offset.

use tenure_core::fault::Observation;
use tenure_core::finished::Finished;
use tenure_model::ClusterSettings;

use super::*;
use crate::codec::{decode_snapshot, encode_snapshot};

pub(super) fn play(level: FeatureLevel) -> Play {
    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });

    // Members `a` and `b` join, and `a` runs partition 0 at epoch 1.
    for command in busy_commands().iter().take(4) {
        play.step(command);
    }

    let member = play.state.members().next().unwrap().0;
    let silent = SilentMember { member: member.clone(), until: play.state.time };
    play.step(&Command::MarkMembersSilent { members: vec![silent] });
    play.step(&Command::ExpireMembers { members: vec![member.clone()] });

    let partition =
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
    let [offset, end] = [3, 9].map(|offset| NextOffset::new(offset).unwrap());
    let finished = Finished { offset, count: 4, end, is_retried: true };
    let grant = GrantRef { group: member.group, partition, epoch: Epoch::FIRST };
    let observation = Observation::LostWith { committed: Some(offset), finished };
    play.step(&Command::RecordObservations { observations: vec![(grant, observation)] });
    play
}

#[test]
fn finished_records_survive_a_snapshot() {
    let Play { state, text } = play(NEWEST);
    assert!(text.contains("+ FinishedRecordsStored"), "{text}");
    assert_eq!(decode_snapshot(&encode_snapshot(&state)).unwrap(), state);
}
