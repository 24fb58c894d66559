//! A request to change letters is logged, repeated, and its ID is used for another change.

use tenure_core::command::{LetterChange, LetterPosition};
use tenure_model::ClusterSettings;

use super::*;

pub(super) fn transcript(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::JoinGroup(join.clone()));

    for (change, request) in [
        (LetterChange::Retry, "once"),
        (LetterChange::Retry, "once"),
        (LetterChange::Discard, "once"),
        (LetterChange::Undo, "back"),
    ] {
        let request = request.parse().unwrap();
        let operator = OperatorContext { request, reason: "fixed".into(), actor: "ops".into() };
        let group = join.group.clone();
        play.step(&Command::ChangeLetters {
            operator,
            group,
            change,
            subject: "all letters".into(),
        });
    }
    play.text
}

/// A member moves the position in a topic, and then a slower task and a stranger try to.
pub(super) fn positions(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::JoinGroup(join.clone()));

    let at = |offset| LetterPosition {
        topic_id: TopicId::from_bits(9),
        offsets: vec![NextOffset::new(offset).unwrap()],
    };
    let own = join.member.as_str();
    for (member, from, to) in
        [(own, None, 0), (own, Some(0), 7), (own, Some(0), 3), ("stranger", Some(7), 9)]
    {
        play.step(&Command::MoveLetterPosition {
            group: join.group.clone(),
            member: member.parse().unwrap(),
            from: from.map(at),
            to: at(to),
        });
    }

    let expected = (level >= FeatureLevel(8)).then(|| at(7));
    assert_eq!(play.state.group(&join.group).unwrap().letter_position, expected);
    play.text
}

#[test]
fn position_moves_only_from_level_8_for_a_member_that_has_the_current_one() {
    assert_eq!(
        [7, 8].map(|level| positions(FeatureLevel(level)).matches("+ LetterPositionMoved").count()),
        [0, 2]
    );
}

#[test]
fn request_is_logged_once_and_only_from_level_6() {
    assert!(!transcript(FeatureLevel(5)).contains("OperatorActed"));

    let text = transcript(FeatureLevel(6));
    assert_eq!(text.matches("OperatorActed").count(), 1);
    assert!(text.contains("was used for another request"), "{text}");
}

#[test]
fn undo_is_logged_only_from_level_7() {
    assert!(!transcript(FeatureLevel(6)).contains("UndoRetry"));
    assert!(transcript(FeatureLevel(7)).contains("UndoRetry"));
}
