//! Lists that are told in full, and those that an answer leaves out.

use super::super::member_status::Held;
use super::*;

pub(super) fn running(partition: Partition, epoch: Epoch) -> Held {
    Held {
        partition,
        epoch,
        phase: Phase::Running,
        position: 0,
        phase_ms: 0,
        error: String::new(),
        still_ms: 0,
        end_offset: None,
        fault: None,
        committed: None,
        hindrance: None,
        failed_runs: 0,
        window: None,
    }
}

/// Lets a member say something; the version of the answer, and whether its list is left out.
fn ask(rig: &mut Rig, session: SessionId, report: Report, takes_as_held: bool) -> (u64, bool) {
    rig.beat(session, 1, report, takes_as_held);
    rig.confirm();
    answer(rig, session)
}

fn answer(rig: &mut Rig, session: SessionId) -> (u64, bool) {
    let came = rig.came(session);
    let Some(Down::HeartbeatAnswer(answer)) = came.last() else { panic!("{came:?}") };
    match (&answer.assignment, answer.as_held) {
        (Some(assignment), 0) => (assignment.version, false),
        (None, version) if version > 0 => (version, true),
        _ => panic!("both or none: {answer:?}"),
    }
}

/// Ann's list as it is, and its version.
fn list(rig: &Rig) -> (Vec<Held>, u64) {
    let assignment = rig.state.assignment(&group(), &"ann".parse().unwrap()).unwrap();
    let held = assignment.partitions.iter();
    let held = held.map(|assigned| running(assigned.partition, assigned.epoch)).collect();
    (held, assignment.version.0)
}

/// What a heartbeat says beside a list of one running partition, whether it takes an answer without a list, and
/// whether it gets one.
fn cases(held: &[Held], version: u64) -> Vec<(&'static str, Report, bool, bool)> {
    let other = Partition { index: PartitionIndex::new(1).unwrap(), ..partition() };
    let later = Epoch::new(2).unwrap();
    let list = |grants: &[(Partition, Epoch)]| {
        Report::List(grants.iter().map(|(partition, epoch)| running(*partition, *epoch)).collect())
    };
    let as_listed = |version, positions| {
        let lags = vec![];
        Report::AsListed { version: Index(version), positions, lags, uncommitted: vec![] }
    };
    let here = (partition(), Epoch::FIRST);
    vec![
        ("exactly it", Report::List(held.to_vec()), true, true),
        ("of an older version", Report::List(held.to_vec()), false, false),
        ("nothing", list(&[]), true, false),
        ("another epoch", list(&[(partition(), later)]), true, false),
        ("another partition", list(&[(other, Epoch::FIRST)]), true, false),
        ("one more", list(&[here, (other, later)]), true, false),
        ("the list in short", as_listed(version, vec![7]), true, true),
        ("another list in short", as_listed(version - 1, vec![8]), true, false),
        ("a longer list in short", as_listed(version, vec![8, 9]), true, false),
    ]
}

/// Whether a list is left out for what a heartbeat says.
type Comparison<'a> = &'a dyn Fn(&Report, bool) -> bool;

/// The first case in which the list is left out and must not be, or the other way round.
fn first_wrong(
    held: &[Held],
    version: u64,
    mut is_left_out: impl FnMut(Report, bool) -> bool,
) -> Option<&'static str> {
    let mut cases = cases(held, version).into_iter();
    let wrong = cases.find(|(_, said, takes, wanted)| is_left_out(said.clone(), *takes) != *wanted);
    wrong.map(|(what, ..)| what)
}

#[test]
fn list_is_left_out_for_exactly_what_the_heartbeat_named_and_for_nothing_else() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    let (held, version) = list(&rig);
    let wrong = first_wrong(&held, version, |report, takes_as_held| {
        let (of_answer, is_left_out) = ask(&mut rig, ann, report, takes_as_held);
        assert_eq!(of_answer, version);
        is_left_out
    });
    assert_eq!(wrong, None);
    let statuses = rig.leader.statuses(Some(&group()), &rig.state);
    let held = &statuses.members[&group()][&member("ann").member].held;
    let known: Vec<_> = held.iter().map(|held| (held.epoch, held.position)).collect();
    assert_eq!(known, [(Epoch::FIRST, 7)], "what was said in short, and understood");
}

#[test]
fn every_weaker_comparison_of_lists_is_noticed() {
    let (held, version) = list(&Rig::new());
    let count = |said: &Report| match said {
        Report::List(held) => held.len(),
        Report::AsListed { positions, .. } => positions.len(),
    };
    let of_version = |said: &Report| match said {
        Report::List(_) => true,
        Report::AsListed { version: given, .. } => given.0 == version,
    };
    let epochs = |said: &Report| match said {
        Report::List(found) => {
            found.iter().map(|held| held.epoch).eq(held.iter().map(|held| held.epoch))
        }
        Report::AsListed { positions, .. } => positions.len() == held.len(),
    };
    let weaker: [(&str, Comparison<'_>); 4] = [
        ("another epoch", &|said, takes| takes && count(said) == held.len() && of_version(said)),
        ("nothing", &|said, takes| takes && of_version(said)),
        ("another partition", &|said, takes| takes && epochs(said) && of_version(said)),
        ("of an older version", &|said, _| *said == Report::List(held.clone())),
    ];
    for (missed, weaker) in weaker {
        let wrong = first_wrong(&held, version, |said, takes| weaker(&said, takes));
        assert_eq!(wrong, Some(missed));
    }
}

#[test]
fn list_that_changes_before_the_answer_is_told_in_full() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    let (held, before) = list(&rig);
    rig.beat(ann, 1, Report::List(held.clone()), true);
    rig.move_to_bob();
    rig.confirm();
    let (version, is_left_out) = answer(&mut rig, ann);
    assert!(version > before && !is_left_out, "revoked meanwhile");
    // The same partitions under the same epochs, one of them revoked: what remains of the drain is told each time.
    assert_eq!(ask(&mut rig, ann, Report::List(held), true), (version, false));
}

#[test]
fn list_with_something_to_prepare_for_is_told_in_full() {
    let mut rig = Rig::of(&Shape { prepares: true, ..SHAPE });
    let bob = rig.join("bob");
    assert!(ask(&mut rig, bob, none(), true).1, "it owns nothing and says so");
    rig.move_to_bob();
    for _ in 0..2 {
        assert!(!ask(&mut rig, bob, none(), true).1, "it is to prepare");
    }
}

#[test]
fn heartbeat_of_an_earlier_session_is_not_answered_on_a_later_one() {
    let mut rig = Rig::new();
    let first = rig.join("ann");
    rig.beat(first, 1, none(), true);
    rig.begin_confirmation();
    let later = rig.open("ann");
    rig.end_confirmation(false);
    rig.confirm();
    assert!(matches!(rig.came(later).as_slice(), [Down::Joined(_)]), "nothing but the join");
}

#[test]
fn heartbeat_names_its_grants_in_one_form_and_only_offsets_that_can_be() {
    let said = |held: usize, positions: Vec<u64>| {
        let beat = v1::Heartbeat {
            held: vec![v1::HeldPartition::default(); held],
            as_listed: Some(v1::HeldAsListed {
                version: 5,
                positions,
                lags: vec![],
                uncommitted: vec![],
            }),
            ..v1::Heartbeat::default()
        };
        crate::session::validate::report(beat).map_err(|malformed| malformed.to_string())
    };
    let short = Report::AsListed {
        version: Index(5),
        positions: vec![1, u64::MAX >> 1],
        lags: vec![],
        uncommitted: vec![],
    };
    assert_eq!(said(0, vec![1, u64::MAX >> 1]), Ok(short));
    let both = said(1, vec![1]).unwrap_err();
    assert_eq!(both, "heartbeat.as_listed: conflicts with heartbeat.held: set only one");
    let offset = said(0, vec![u64::MAX]).unwrap_err();
    assert!(offset.starts_with("heartbeat.as_listed.positions: "), "{offset}");
    let many = said(0, vec![1; tenure_model::limits::REQUEST_PARTITIONS_MAX + 1]).unwrap_err();
    assert!(many.contains("at most 10000 are allowed"), "{many}");
}
