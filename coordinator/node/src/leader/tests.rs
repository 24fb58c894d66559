//! The machine over the real group state machine. What it proposes is applied at once, unless a test holds it back.

mod health;
mod lists;
mod loads;
mod silences;
mod static_members;

use tenure_core::command::{
    AcknowledgeAcquired, Context, InstallTarget, JoinGroup, MovePartition, OperatorContext,
    TopicReport,
};
use tenure_core::level::NEWEST;
use tenure_core::{Applied, Command};
use tenure_model::Home;
use tenure_model::{
    ClusterSettings, GroupSettings, LeaseSettings, MemberEpoch, PartitionIndex, SinkSetting,
    Timestamp, TopicId,
};
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down;

use super::member_status::Phase;
use super::messages::*;
use super::planner_input::Measured;
use super::proposals::Proposal;
use super::sessions::Report;
use super::*;

const TTL_MS: u64 = 10_000;

/// Ann, bob and others in one group, and one raft leader.
struct Rig {
    state: State,
    leader: Leader,
    now_ms: u64,
    /// Applied, not handed over yet.
    changes: Vec<Input>,
    sent: BTreeMap<SessionId, Vec<Down>>,
    ended: Vec<SessionId>,
    places: Vec<Place>,
    /// What groups were to be planned with.
    plans: Vec<Measured>,
    /// Whether a majority answers.
    has_quorum: bool,
    is_confirming: bool,
    sessions: u64,
}

struct Shape {
    ttl_ms: u64,
    prepares: bool,
    takeover: Takeover,
    member_count: usize,
    is_static: bool,
    continues: bool,
    silence_max_ms: Option<u64>,
}

const SHAPE: Shape = Shape {
    ttl_ms: TTL_MS,
    prepares: false,
    takeover: Takeover::Lease,
    member_count: 2,
    is_static: false,
    continues: false,
    silence_max_ms: None,
};

const NAMES: [&str; 12] =
    ["ann", "bob", "cec", "dan", "eve", "fay", "gus", "hal", "ida", "jon", "kim", "leo"];

fn initial() -> ClusterSettings {
    ClusterSettings { vanished_share_percent: 100, ..ClusterSettings::default() }
}

fn foundation() -> Foundation {
    Foundation { settings: initial(), first_epoch: Epoch::FIRST }
}

fn group() -> GroupId {
    "g".parse().unwrap()
}

fn partition() -> Partition {
    Partition { topic_id: TopicId::from_bits(1), index: PartitionIndex::new(0).unwrap() }
}

fn member(name: &str) -> MemberRef {
    let position = NAMES.iter().position(|known| *known == name).unwrap();
    let member_epoch = MemberEpoch(position as u64 + 1);
    MemberRef { group: group(), member: name.parse().unwrap(), member_epoch }
}

const fn at(ms: u64) -> Tick {
    Tick(1_000_000_000 + ms * 1_000_000)
}

impl Rig {
    /// Ann owns the only partition, and runs it.
    fn new() -> Self {
        Self::of(&SHAPE)
    }

    fn of(shape: &Shape) -> Self {
        let mut state =
            State { level: NEWEST, settings: initial(), is_founded: true, ..State::default() };
        let home = if shape.continues { Home::Sink } else { Home::Coordinator };
        let mut apply = |command: Command| {
            let context = Context { index: Index(state.applied.0 + 1), ..Context::default() };
            let applied = state.apply(context, &command);
            assert!(applied.result.is_ok(), "{:?}", applied.result);
        };
        let sinks = vec![SinkSetting { name: "pg".to_owned(), enforces_epoch: true }];
        for name in &NAMES[..shape.member_count] {
            apply(Command::JoinGroup(JoinGroup {
                group: group(),
                member: name.parse().unwrap(),
                instance: (shape.is_static && *name == "ann").then(|| "x".parse().unwrap()),
                topics: vec!["t".parse().unwrap()],
                settings: GroupSettings {
                    home,
                    takeover: shape.takeover,
                    sinks: sinks.clone(),
                    ..GroupSettings::default()
                },
                ttl_ms: shape.ttl_ms,
                heartbeat_interval_ms: LeaseSettings::for_ttl(shape.ttl_ms).heartbeat_interval_ms,
                client: String::new(),
                partitions_max: None,
                report: vec![TopicReport {
                    topic: "t".parse().unwrap(),
                    topic_id: TopicId::from_bits(1),
                    partition_count: 1,
                    racks: tenure_model::ReplicaRacks::default(),
                }],
                rejoin: None,
                prepares: shape.prepares && *name == "bob",
                runs_at_once: false,
                silence_max_ms: shape.silence_max_ms,
                follows: None,
                selection: None,
                drain_ms: None,
                declared_types: None,
                continues: shape.continues,
                weight: 1,
                secret: tenure_model::SecretHash::default(),
                labels: std::collections::BTreeMap::new(),
            }));
        }
        apply(Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch: tenure_model::GroupEpoch(shape.member_count as u64),
            builds_on: tenure_model::GroupEpoch(0),
            changes: vec![(partition(), Some("ann".parse().unwrap()))],
            continues: false,
            partial: false,
        }));
        apply(Command::AcknowledgeAcquired(AcknowledgeAcquired {
            group: group(),
            member: "ann".parse().unwrap(),
            partition: partition(),
            epoch: Epoch::FIRST,
            home_initialised: false,
            resume: None,
        }));
        let leader = Leader::new(Term(1), &state, "here:1".to_owned(), foundation(), at(0));
        let mut rig = Self {
            state,
            leader,
            now_ms: 0,
            changes: vec![],
            sent: BTreeMap::new(),
            ended: vec![],
            places: vec![],
            plans: vec![],
            has_quorum: true,
            is_confirming: false,
            sessions: 0,
        };
        rig.step(vec![]);
        rig
    }

    /// The next raft leader, on a node with another clock.
    fn elect(&mut self) {
        let now = Tick(at(self.now_ms).0);
        self.leader = Leader::new(Term(2), &self.state, "there:1".to_owned(), foundation(), now);
        self.changes.clear();
        self.is_confirming = false;
        self.step(vec![]);
    }

    fn apply(&mut self, command: &Command) -> Applied {
        let index = Index(self.state.applied.0 + 1);
        let (time, proposed_at) = (self.leader.time(), Timestamp(0));
        let applied = self.state.apply(Context { index, time, proposed_at }, command);
        self.changes.push(Input::Applied { index, outcomes: vec![applied.clone()].into() });
        applied
    }

    /// Hands everything over and does what the machine wants, until it wants nothing more. Confirmations wait.
    fn step(&mut self, mut received: Vec<Input>) {
        loop {
            let mut inputs = std::mem::take(&mut self.changes);
            inputs.append(&mut received);
            for output in self.leader.handle(inputs, &self.state, at(self.now_ms)) {
                match output {
                    Output::Send { session, down } => {
                        self.sent.entry(session).or_default().push(down)
                    }
                    Output::End { session, .. } => self.ended.push(session),
                    Output::LetGo { .. } => {}
                    Output::Plan { measured, .. } => self.plans.push(measured),
                    Output::PlaceAnswered(place) => self.places.push(place),
                    Output::ConfirmLeadership => self.is_confirming = true,
                    Output::Propose(Proposal { kind, members, command }) => {
                        let outcome = self.has_quorum.then(|| self.apply(&command).result);
                        received.push(Input::ProposalEnded { kind, members, outcome });
                    }
                }
            }
            if received.is_empty() && self.changes.is_empty() {
                return;
            }
        }
    }

    /// Lets time pass; as the driver does, it calls the machine when that asks for it, and not before.
    fn pass_to(&mut self, ms: u64) {
        while self.now_ms < ms {
            let wake = self.leader.next_wake(&self.state).0.saturating_sub(at(0).0);
            self.now_ms = wake.div_ceil(1_000_000).clamp(self.now_ms + 1, ms);
            self.step(vec![]);
        }
    }

    fn open(&mut self, name: &str) -> SessionId {
        self.sessions += 1;
        let session = SessionId(self.sessions);
        let (member, receipt) = (member(name), at(self.now_ms));
        self.step(vec![Input::SessionOpened { session, member, receipt, heartbeat: None }]);
        session
    }

    /// Opens a session and lets it be answered.
    fn join(&mut self, name: &str) -> SessionId {
        let session = self.open(name);
        self.confirm();
        assert!(matches!(self.came(session).as_slice(), [Down::Joined(_)]));
        session
    }

    fn beat(&mut self, session: SessionId, sequence: u64, report: Report, takes_as_held: bool) {
        let receipt = at(self.now_ms);
        let heartbeat = Heartbeat {
            handlers: None,
            types_revision: 0,
            session,
            receipt,
            sequence,
            report,
            takes_as_held,
            setup_error: String::new(),
            checkpoints: Vec::new(),
            work: None,
        };
        self.step(vec![Input::Heartbeat(heartbeat)]);
    }

    fn begin_confirmation(&mut self) {
        self.step(vec![Input::ConfirmationAllowed]);
    }

    fn end_confirmation(&mut self, succeeded: bool) {
        if std::mem::take(&mut self.is_confirming) {
            self.step(vec![Input::LeadershipConfirmed { succeeded }]);
        }
    }

    fn confirm(&mut self) {
        self.begin_confirmation();
        self.end_confirmation(true);
    }

    /// What came down a session since the last look.
    fn came(&mut self, session: SessionId) -> Vec<Down> {
        self.sent.remove(&session).unwrap_or_default()
    }

    fn sequences(&mut self, session: SessionId) -> Vec<u64> {
        let answers = self.came(session).into_iter().filter_map(|down| match down {
            Down::HeartbeatAnswer(answer) => Some(answer.sequence),
            Down::Joined(_) | Down::Assignment(_) | Down::ActAnswer(_) | Down::Ended(_) => None,
        });
        answers.collect()
    }

    fn is_member(&self, name: &str) -> bool {
        self.state.member(&group(), &name.parse().unwrap()).is_ok()
    }

    fn move_to_bob(&mut self) {
        let operator = OperatorContext {
            request: "r1".parse().unwrap(),
            reason: "test".to_owned(),
            actor: "test".to_owned(),
        };
        let to = "bob".parse().unwrap();
        let wish =
            MovePartition { operator, group: group(), partition: partition(), to, lasts_ms: None };
        assert!(self.apply(&Command::MovePartition(wish)).result.is_ok());
        self.step(vec![]);
    }
}

fn none() -> Report {
    Report::List(vec![])
}

#[test]
fn heartbeat_waits_for_a_confirmation_that_began_after_its_receipt() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    rig.beat(ann, 1, none(), false);
    rig.begin_confirmation();
    rig.beat(ann, 2, none(), false);
    assert!(rig.came(ann).is_empty());
    rig.end_confirmation(true);
    assert_eq!(rig.sequences(ann), [1]);
    // The confirmation is lost; a later heartbeat takes the place of the one before it.
    rig.begin_confirmation();
    rig.beat(ann, 3, none(), false);
    rig.end_confirmation(false);
    rig.confirm();
    assert_eq!(rig.sequences(ann), [3]);
}

#[test]
fn silent_member_ends_within_one_look_after_its_ttl_whatever_that_is_l05() {
    for ttl_ms in [1_000, 10_000, 20_000, 30_000] {
        let mut rig = Rig::of(&Shape { ttl_ms, ..SHAPE });
        let ann = rig.open("ann");
        // Between two looks.
        rig.pass_to(ttl_ms / 3 + 7);
        rig.beat(ann, 1, none(), false);
        let last = rig.now_ms;
        while rig.is_member("ann") {
            rig.pass_to(rig.now_ms + 20);
        }
        let lived = rig.now_ms - last;
        assert!((ttl_ms..=ttl_ms + 60).contains(&lived), "ttl {ttl_ms}: ended after {lived}");
        assert_eq!(rig.ended, [ann]);
    }
}

#[test]
fn silent_member_is_answered_once_the_log_says_that_it_was_heard() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    rig.pass_to(4_100);
    assert!(rig.state.groups[&group()].members[&member("ann").member].silent_until.is_some());
    rig.has_quorum = false;
    rig.beat(ann, 1, none(), false);
    rig.confirm();
    assert!(
        rig.came(ann).is_empty(),
        "the log calls it silent: the next raft leader may expire it"
    );
    rig.has_quorum = true;
    rig.pass_to(4_400);
    assert!(rig.came(ann).is_empty(), "a confirmation has to begin after it");
    rig.confirm();
    assert_eq!(rig.sequences(ann), [1]);
}

#[test]
fn next_raft_leader_goes_on_with_the_lease_of_a_silent_member() {
    let mut rig = Rig::new();
    rig.pass_to(5_000);
    rig.elect();
    rig.pass_to(9_900);
    assert!(rig.is_member("ann"));
    rig.pass_to(10_100);
    assert!(!rig.is_member("ann"));
}

#[test]
fn time_without_a_majority_counts_against_nobody() {
    let mut rig = Rig::new();
    rig.has_quorum = false;
    rig.pass_to(60_000);
    rig.has_quorum = true;
    let ann = rig.open("ann");
    rig.pass_to(60_500);
    assert!(rig.is_member("ann") && rig.is_member("bob"));
    rig.confirm();
    assert!(matches!(rig.came(ann).as_slice(), [Down::Joined(_)]));
}

#[test]
fn deadline_goes_on_over_elections_that_come_often() {
    let mut rig = Rig::new();
    rig.open("ann");
    rig.move_to_bob();
    let owner = |rig: &Rig| rig.state.partition(&group(), partition()).unwrap().ownership.clone();
    for round in 1..=6 {
        let sessions = [rig.open("ann"), rig.open("bob")];
        rig.pass_to(round * 5_000 - 1);
        for session in sessions {
            rig.beat(session, round, none(), false);
        }
        assert!(owner(&rig).is_revoking(), "after {} ms", rig.now_ms);
        rig.elect();
    }
    rig.open("bob");
    rig.pass_to(36_000);
    assert_eq!(
        owner(&rig).owner().unwrap().as_str(),
        "bob",
        "drained after 30 s and an interval each"
    );
}

#[test]
fn revoke_is_pushed_and_its_remaining_drain_counts_from_the_receipt_that_is_answered() {
    // In the second round the raft leader sleeps before it answers: time that it does not count makes no drain longer.
    for sleeps_ms in [500, 60_000] {
        let mut rig = Rig::new();
        let (ann, bob) = (rig.join("ann"), rig.join("bob"));
        rig.pass_to(1_000);
        rig.move_to_bob();
        let remaining = |assignment: &v1::Assignment| {
            assert!(assignment.partitions[0].revoking);
            assignment.partitions[0].drain_remaining_ms
        };
        let came = rig.came(ann);
        let [Down::Assignment(pushed)] = came.as_slice() else { panic!("{came:?}") };
        assert_eq!(remaining(pushed), 30_000);
        assert!(rig.came(bob).is_empty(), "nothing of its own changed");
        rig.pass_to(3_000);
        rig.beat(ann, 1, none(), false);
        rig.begin_confirmation();
        rig.now_ms += sleeps_ms;
        rig.end_confirmation(true);
        let came = rig.came(ann);
        let [Down::HeartbeatAnswer(answer)] = came.as_slice() else { panic!("{came:?}") };
        assert_eq!(remaining(answer.assignment.as_ref().unwrap()), 28_000);
    }
}

#[test]
fn later_session_of_a_member_takes_the_place_of_the_earlier() {
    let mut rig = Rig::new();
    let first = rig.open("ann");
    assert!(matches!(rig.came(first).as_slice(), [Down::Joined(_)]), "its entry confirmed enough");
    rig.beat(first, 1, none(), false);
    rig.begin_confirmation();
    let second = rig.open("ann");
    rig.end_confirmation(true);
    assert!(rig.came(first).is_empty());
    assert!(matches!(rig.came(second).as_slice(), [Down::Joined(_)]));
}

#[test]
fn running_grant_that_heartbeats_leave_out_is_asked_for() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    let held = lists::running(partition(), Epoch::FIRST);
    let is_asked =
        |rig: &Rig| rig.state.partition(&group(), partition()).unwrap().ownership.is_revoking();
    // Left out at 1 s, named at 3 s, left out from 5 s on: two intervals and the slack are 7 s.
    for (sequence, ms, held) in [
        (1, 1_000, vec![]),
        (2, 3_000, vec![held]),
        (3, 5_000, vec![]),
        (4, 8_000, vec![]),
        (5, 11_000, vec![]),
    ] {
        rig.pass_to(ms);
        rig.beat(ann, sequence, Report::List(held), false);
        rig.confirm();
    }
    rig.pass_to(11_980);
    assert!(!is_asked(&rig));
    rig.pass_to(12_040);
    assert!(is_asked(&rig));
}

#[test]
fn cluster_is_founded_with_the_settings_of_its_first_raft_leader() {
    let settings = ClusterSettings { ttl_ms: 9_000, ..initial() };
    let foundation = Foundation { settings, first_epoch: Epoch::FIRST };
    let mut leader =
        Leader::new(Term(1), &State::default(), "here:1".to_owned(), foundation, at(0));
    let outputs = leader.handle(vec![], &State::default(), at(0));
    let [Output::Propose(proposal)] = outputs.as_slice() else { panic!("{outputs:?}") };
    assert_eq!(proposal.command, Command::FoundCluster { settings, first_epoch: Epoch::FIRST });
}

#[test]
fn machine_looks_at_the_whole_state_where_changes_are_missing() {
    let mut rig = Rig::new();
    let ann = rig.join("ann");
    rig.move_to_bob();
    rig.came(ann);
    let released = tenure_core::command::ReleasePartitions {
        group: group(),
        member: "ann".parse().unwrap(),
        partitions: vec![tenure_core::command::Release {
            partition: partition(),
            epoch: Epoch::FIRST,
            next_offset: None,
            reason: tenure_core::command::ReleaseReason::Revoked,
            failure: tenure_core::command::Failure::default(),
            position: None,
            home_offset: None,
            objection: None,
            finished: None,
        }],
    };
    rig.apply(&Command::ReleasePartitions(released));
    rig.changes.clear();
    rig.step(vec![]);
    let came = rig.came(ann);
    assert!(
        matches!(came.as_slice(), [Down::Assignment(list)] if list.partitions.is_empty()),
        "{came:?}"
    );
}
