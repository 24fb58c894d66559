//! A request to change letters is logged, repeated, and its ID is used for another change.

use tenure_core::command::LetterChange;
use tenure_model::ClusterSettings;

use super::*;

pub(super) fn transcript(level: FeatureLevel) -> String {
    let Command::JoinGroup(join) = busy_commands().remove(0) else { panic!("not a join") };

    let mut play = Play::new(level);
    let settings = ClusterSettings::default();
    play.step(&Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
    play.step(&Command::JoinGroup(join.clone()));

    for change in [LetterChange::Retry, LetterChange::Retry, LetterChange::Discard] {
        let request = "once".parse().unwrap();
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

#[test]
fn request_is_logged_once_and_only_from_level_6() {
    assert!(!transcript(FeatureLevel(5)).contains("OperatorActed"));

    let text = transcript(NEWEST);
    assert_eq!(text.matches("OperatorActed").count(), 1);
    assert!(text.contains("was used for another request"), "{text}");
}
