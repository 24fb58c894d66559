//! A member: the real session machine, and a run loop beside it, in a process that crashes, sleeps and starts anew.

mod answers;
mod handler;
mod streams;
pub mod work;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_model::{
    Epoch, LabelName, MemberId, Partition, RACK_LABEL, ReplicaRacks, Takeover, Tick, TopicName,
};
use tenure_proto::v1::session_down::Down;
use tenure_sdk::Backoff;
use tenure_sdk::partition::{AfterRetries, Continuity, End, Input, LostCause, RetryPolicy};
use tenure_sdk::session::machine::{self, Act, LeaseChange, Machine, Output, Settings};
use tenure_sdk::source::TopicInfo;

use self::work::Work;
use super::clock::DriftingClock;
use super::control::Protection;
use super::network::Host;
use super::node::{address, new_clock, node_at};
use super::rng::Rng;
use super::world::{Event, LEASE, NODE_COUNT, World};

/// Longer than a run.
const CONTINUE_FOR: Duration = Duration::from_secs(3_600);

/// Every second continuing member asks to be replaced after this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// One grant.
pub type GrantKey = (Partition, Epoch);

/// What the session says to the run loop.
#[derive(Clone, Debug)]
pub enum Told {
    Granted { grant: GrantKey, member: MemberId },
    Ends { grant: GrantKey, end: End },
}

/// See the module.
#[derive(Debug)]
pub struct Member {
    pub boot: u64,
    pub is_up: bool,
    /// What waits while the process is paused.
    pub paused: Option<Vec<Event>>,
    pub clock: DriftingClock,
    machine: Option<Machine>,
    stream: Option<u64>,
    wake: u64,
    /// Id of the present membership.
    pub id: MemberId,
    /// End of the member's own lease.
    lease_ends: Option<Tick>,
    /// Ends of the leases that writes consult.
    leases: BTreeMap<GrantKey, Tick>,
    told: VecDeque<Told>,
    /// The run loop hears nothing of the session until then.
    pub deaf_until: u64,
    /// How long it hears nothing once the process is awake again, in nanoseconds.
    pub deaf_on_waking: u64,
    pub works: BTreeMap<GrantKey, Work>,
    /// True times of the join (0) and the heartbeats of the present stream.
    sent_at: BTreeMap<u64, u64>,
    /// Final offsets of releases without an answer.
    finals: BTreeMap<u64, Vec<(Partition, Epoch, u64)>>,
    /// Where calls go.
    pub leader: usize,
    /// Whether writes consult the local lease.
    pub checks_lease: bool,
    /// What is done about a handler that fails.
    pub on_error: RetryPolicy,
    pub next_id: u64,
    /// How much later leases end in a control run.
    lease_shift: Duration,
}

impl Member {
    /// A place where no process runs yet.
    #[must_use]
    pub fn absent(place: usize) -> Self {
        Self {
            boot: 0,
            is_up: false,
            paused: None,
            clock: DriftingClock::new(0, 0, 0),
            machine: None,
            stream: None,
            wake: 0,
            id: member_id(place, 0),
            lease_ends: None,
            leases: BTreeMap::new(),
            told: VecDeque::new(),
            deaf_until: 0,
            deaf_on_waking: 0,
            works: BTreeMap::new(),
            sent_at: BTreeMap::new(),
            finals: BTreeMap::new(),
            leader: 0,
            checks_lease: true,
            on_error: RetryPolicy::default(),
            next_id: 0,
            lease_shift: Duration::ZERO,
        }
    }

    /// Whether the lease of a grant is live by the member's own clock.
    #[must_use]
    pub fn is_live(&self, grant: GrantKey, now: u64) -> bool {
        self.leases.get(&grant).is_some_and(|ends_at| self.clock.show(now) < *ends_at)
    }

    /// The epoch under which it believes to hold a partition.
    #[must_use]
    pub fn holds(&self, partition: Partition, now: u64) -> Option<Epoch> {
        let now = self.clock.show(now);
        let held =
            self.leases.iter().find(|((held, _), ends_at)| *held == partition && now < **ends_at);
        held.map(|((_, epoch), _)| *epoch)
    }

    /// What is left of the member's own lease; nothing when it has none.
    #[must_use]
    pub fn lease_left(&self, now: u64) -> Option<Duration> {
        let left = self.lease_ends?.since(self.clock.show(now));
        (!left.is_zero()).then_some(left)
    }

    /// Whether its acquired grants outlive its lease.
    #[must_use]
    pub fn may_continue(&self) -> bool {
        self.machine.as_ref().is_some_and(Machine::may_continue)
    }

    /// The grants that it will keep without a coordinator.
    pub fn continuing(&self, now: u64) -> impl Iterator<Item = GrantKey> {
        let beyond_any_lease = self.clock.show(now).after(CONTINUE_FOR / 2);
        let leases = self.leases.iter().filter(move |(_, ends_at)| **ends_at > beyond_any_lease);
        leases.map(|(grant, _)| *grant)
    }

    /// As the SDK's lease tells it.
    fn continuity(&self, now: u64) -> Continuity {
        match self.machine.as_ref().filter(|machine| machine.may_continue()) {
            None => Continuity::Off,
            Some(machine) if machine.is_connected() && self.lease_left(now).is_some() => {
                Continuity::Connected
            }
            Some(_) => Continuity::CutOff,
        }
    }

    /// Whether it takes a grant through its first steps.
    #[must_use]
    pub fn is_acquiring(&self) -> bool {
        self.works.values().any(Work::is_acquiring)
    }
}

fn member_id(place: usize, boot: u64) -> MemberId {
    MemberId::new(&format!("m{place}-{boot}")).expect("a name")
}

fn rack(rng: &mut Rng) -> String {
    format!("r{}", rng.below(3))
}

impl World {
    /// Whether an event is of the process that runs now.
    pub fn is_of_member(&self, member: usize, boot: u64) -> bool {
        self.members[member].is_up && self.members[member].boot == boot
    }

    /// Starts a member's process under a new member id.
    pub fn start_member(&mut self, member: usize) {
        if self.members[member].is_up {
            return;
        }
        let boot = self.members[member].boot + 1;
        let mut fresh = Member::absent(member);
        fresh.boot = boot;
        fresh.is_up = true;
        fresh.clock = new_clock(self.now, &mut self.rng);
        fresh.id = member_id(member, boot);
        fresh.checks_lease = self.rng.chance(60);
        fresh.on_error = self.retry_policy();
        if self.plan.without == Some(Protection::ClockDrift) {
            fresh.lease_shift = Duration::from_millis(LEASE.clock_drift_max_ms);
        }
        let mut settings = self.group_settings.clone();
        if self.plan.without == Some(Protection::DrainOutlastsLease) {
            settings.takeover = Takeover::Fence;
        }
        let is_static = member < self.static_count;
        let mut is_new = || self.plan.has_continuing_members() && self.rng.chance(70);
        let (continues, hands_over) = (is_new(), is_new());
        fresh.machine = Some(Machine::new(Settings {
            coordinators: (0..NODE_COUNT).map(address).collect(),
            group: self.group.clone(),
            member: fresh.id.clone(),
            instance: is_static.then(|| format!("i{member}").parse().expect("a name")),
            returning_within: (is_static && self.rng.chance(50)).then_some(Duration::from_secs(2)),
            topics: vec![self.topic.clone()],
            settings,
            lease: self.settings.cluster_settings.lease(),
            partitions_max: None,
            client: String::new(),
            rejoin: true,
            prepares: self.plan.is_warm,
            selection: None,
            declared_types: None,
            drain: Duration::ZERO,
            continue_for: if continues { CONTINUE_FOR } else { Duration::ZERO },
            silence_max: if member.is_multiple_of(2) { SILENCE_MAX } else { Duration::ZERO },
            hands_over,
            weight: 1,
            labels: self.labels(),
            secret: tenure_sdk::session::Secret::new([7; 32]),
            seed: self.rng.draw(),
        }));
        self.members[member] = fresh;
        let partition_count = u32::try_from(self.partitions.len()).expect("a small number");
        // Replicas are elsewhere now and then, and a source does not always know where.
        let racks = (0..partition_count).map(|_| {
            let count = self.rng.below(3);
            (0..count).map(|_| rack(&mut self.rng)).collect()
        });
        let racks = ReplicaRacks::new(racks.collect::<Vec<_>>());
        let (topic, topic_id) = (self.topic.clone(), self.topic_id);
        let topics = vec![TopicInfo { topic, topic_id, partition_count, racks }];
        self.act_of(member, Act::ReportTopics { topics });
        self.check_setup(member);
        if self.rng.chance(10) {
            // A pattern has found one more topic, which nobody has reported yet.
            let topics = vec![self.topic.clone(), TopicName::new("u").expect("a name")];
            let delay = self.rng.millis(1_000, 20_000);
            self.after(delay, Event::Act { member, boot, act: Act::Subscribe { topics } });
        }
    }

    /// Most members say in which rack they run.
    fn labels(&mut self) -> BTreeMap<LabelName, String> {
        if self.rng.chance(30) {
            return BTreeMap::new();
        }
        let label = LabelName::new(RACK_LABEL).expect("a name");
        BTreeMap::from([(label, rack(&mut self.rng))])
    }

    /// Ends a member's process in an orderly way: its handlers have some time, then it leaves.
    pub fn shut_down_member(&mut self, member: usize) {
        let (boot, length) = (self.members[member].boot, self.rng.millis(0, 1_000));
        if self.members[member].machine.as_ref().is_some_and(Machine::may_hand_over) {
            // Its partitions are revoked; the leave ends those that are not.
            self.act_of(member, Act::Stopping);
            let act = Act::Leave { reason: "shutdown".to_owned() };
            return self.after(length * 3, Event::Act { member, boot, act });
        }
        let deadline = self.members[member].clock.show(self.now + length);
        let grants: Vec<GrantKey> = self.members[member].works.keys().copied().collect();
        for grant in grants {
            self.feed_work(member, grant, Input::End(End::Shutdown { deadline }));
        }
        let act = Act::Leave { reason: "shutdown".to_owned() };
        self.after(length * 2, Event::Act { member, boot, act });
    }

    fn retry_policy(&mut self) -> RetryPolicy {
        let then = match self.rng.below(3) {
            0 => AfterRetries::Release,
            1 if !self.home_is_coordinator() => AfterRetries::DeadLetterAtHome,
            _ => AfterRetries::DeadLetter,
        };
        let backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_millis(200) };
        let retries = u32::try_from(self.rng.below(3)).expect("a small number");
        RetryPolicy { retries, backoff, then }
    }

    /// Ends a member's process without a word.
    pub fn crash_member(&mut self, member: usize) {
        let found = &mut self.members[member];
        found.is_up = false;
        found.paused = None;
        found.leases.clear();
        found.works.clear();
        found.lease_ends = None;
        if let Some(stream) = found.stream.take() {
            self.give_up(stream);
        }
    }

    /// The run loop, or an operator, says something to the session.
    pub fn act_of(&mut self, member: usize, act: Act) {
        self.feed(member, machine::Input::Act(act));
    }

    /// Hands an input to the session machine and does what it wants.
    fn feed(&mut self, member: usize, mut input: machine::Input) {
        if self.plan.without == Some(Protection::FormerOwnerMarked)
            && let machine::Input::Received(message) = &mut input
            && let Some(Down::Joined(joined)) = &mut message.down
        {
            // The node has dropped the request from the join.
            joined.may_continue = true;
        }
        let now = self.members[member].clock.show(self.now);
        let Some(machine) = &mut self.members[member].machine else { return };
        self.oracle.inputs.count_session(&input);
        let outputs = machine.handle(input, now);
        for output in outputs {
            self.apply_output(member, output, now);
        }
        let found = &mut self.members[member];
        let Some(machine) = &found.machine else { return };
        let Some(next) = machine.next_wake() else { return };
        found.wake += 1;
        let (boot, wake) = (found.boot, found.wake);
        let at = found.clock.when(next).max(self.now);
        self.at(at, Event::Wake { member, boot, wake });
    }

    /// The machine wants the time.
    pub fn wake(&mut self, member: usize, boot: u64, wake: u64) {
        if self.is_of_member(member, boot) && self.members[member].wake == wake {
            self.feed(member, machine::Input::Tick);
        }
    }

    fn apply_output(&mut self, member: usize, output: Output, now: Tick) {
        match output {
            Output::Connect { address } => self.connect(member, &address),
            Output::Disconnect => {
                if let Some(stream) = self.members[member].stream.take() {
                    self.give_up(stream);
                }
            }
            Output::Send(up) => self.send_of(member, up),
            Output::Joined { member: id, .. } => self.members[member].id = id,
            Output::LeaderFound { address } => {
                if let Some(node) = node_at(&address) {
                    self.members[member].leader = node;
                }
            }
            Output::LeaseEnds { at } => {
                let shift = self.members[member].lease_shift;
                self.members[member].lease_ends = at.map(|at| at.after(shift));
            }
            Output::Prepare(preparing) => self.prepare(member, preparing.partition),
            Output::PreparationEnded { .. } | Output::LeaseAtRisk { .. } | Output::LeaseRenewed => {
            }
            // Nodes in a simulation have no key.
            Output::Signed { .. } => {}
            Output::Granted(granted) => {
                let grant = (granted.partition, granted.epoch);
                let ends_at = granted.ends_at.after(self.members[member].lease_shift);
                self.members[member].leases.insert(grant, ends_at);
                self.say(|| format!("{} is told of {} {}", granted.member, grant.0, grant.1));
                let told = Told::Granted { grant, member: granted.member };
                self.tell(member, told, 0);
            }
            Output::Lease { partition, epoch, change } => {
                self.move_lease(member, (partition, epoch), change, now);
            }
            Output::Revoked { partition, epoch, deadline } => {
                let end = End::Revoked { deadline };
                self.tell(member, Told::Ends { grant: (partition, epoch), end }, 0);
            }
            Output::Lost { partition, epoch, cause } => {
                self.oracle.count_refusal(match cause {
                    LostCause::LeaseEnded => "member: lease ended",
                    LostCause::Gone => "member: not assigned",
                    LostCause::Fenced { .. } | LostCause::FencedBySink { .. } => "member: fenced",
                    LostCause::MembershipEnded(_)
                    | LostCause::FenceHolds
                    | LostCause::Acquire(_)
                    | LostCause::Source(_)
                    | LostCause::Handler(_)
                    | LostCause::Sink(_) => "member: ended",
                });
                let shift = self.members[member].lease_shift;
                let late = if cause == LostCause::LeaseEnded { shift } else { Duration::ZERO };
                let late = u64::try_from(late.as_nanos()).unwrap_or(0);
                let end = End::Lost { cause };
                self.tell(member, Told::Ends { grant: (partition, epoch), end }, late);
            }
            Output::Ended { .. } => {
                self.say(|| format!("member {member} has ended"));
                self.crash_member(member);
                let delay = self.rng.millis(300, 3_000);
                self.after(delay, Event::StartMember { member });
            }
        }
    }

    /// The run loop loads what it needs for a partition that is to come: quickly, slowly, in vain, or for ever.
    fn prepare(&mut self, member: usize, partition: Partition) {
        if self.rng.chance(15) {
            return;
        }
        let length =
            if self.rng.chance(70) { self.rng.millis(5, 300) } else { self.rng.millis(300, 4_000) };
        let (boot, fails) = (self.members[member].boot, self.rng.chance(20));
        self.after(length, Event::Prepared { member, boot, partition, fails });
    }

    /// A preparation has ended; what became of its partition meanwhile the session knows.
    pub fn prepared(&mut self, member: usize, boot: u64, partition: Partition, fails: bool) {
        if self.is_of_member(member, boot) {
            let error = fails.then(|| "state is not to be had".to_owned());
            self.act_of(member, Act::Prepared { partition, error });
        }
    }

    fn move_lease(&mut self, member: usize, grant: GrantKey, change: LeaseChange, now: Tick) {
        let found = &mut self.members[member];
        let shift = found.lease_shift;
        match change {
            // As the SDK's lease: one that ran out or was stopped is never extended.
            LeaseChange::Extended(at) => {
                if let Some(ends_at) = found.leases.get_mut(&grant)
                    && *ends_at > now
                {
                    *ends_at = at.after(shift).max(*ends_at);
                }
            }
            LeaseChange::Shortened(at) => {
                if let Some(ends_at) = found.leases.get_mut(&grant) {
                    *ends_at = at.after(shift).min(*ends_at);
                }
            }
            LeaseChange::Stopped => {
                let outlives = !shift.is_zero()
                    && found.works.contains_key(&grant)
                    && found.leases.get(&grant).is_some_and(|ends_at| *ends_at > now);
                if !outlives {
                    found.leases.remove(&grant);
                }
            }
        }
    }

    fn connect(&mut self, member: usize, address: &str) {
        if let Some(stream) = self.members[member].stream.take() {
            self.give_up(stream);
        }
        let node = node_at(address).expect("an address of this cluster");
        let boot = self.members[member].boot;
        let stream = self.network.open((member, boot), (node, self.nodes[node].boot));
        self.members[member].stream = Some(stream);
        self.members[member].sent_at.clear();
        let delay = if self.reaches(member, node) {
            self.network.delay(Host::Member(member), Host::Node(node), &mut self.rng)
                + self.network.delay(Host::Node(node), Host::Member(member), &mut self.rng)
        } else if self.nodes[node].is_up {
            900_000_000
        } else {
            2_000_000
        };
        self.after(delay, Event::Connected { member, boot, stream });
    }

    /// The attempt at a connection has ended.
    pub fn connected(&mut self, member: usize, boot: u64, stream: u64) {
        if !self.is_of_member(member, boot) || self.members[member].stream != Some(stream) {
            return;
        }
        let Some(found) = self.network.streams.get(&stream) else { return };
        let (node, node_boot) = (found.node, found.node_boot);
        if self.reaches(member, node) && self.nodes[node].boot == node_boot {
            self.feed(member, machine::Input::Connected);
        } else {
            self.members[member].stream = None;
            self.network.streams.remove(&stream);
            self.feed(member, machine::Input::ConnectFailed { error: "no answer".to_owned() });
        }
    }

    /// The session says something to the run loop, which hears of it a little later.
    fn tell(&mut self, member: usize, told: Told, late: u64) {
        let delay = late
            + if self.rng.chance(95) {
                self.rng.within(20_000, 3_000_000)
            } else {
                self.rng.millis(3, 200)
            };
        let boot = self.members[member].boot;
        self.members[member].told.push_back(told);
        self.after(delay, Event::Told { member, boot });
    }

    /// The run loop takes the next word of the session.
    pub fn told(&mut self, member: usize, boot: u64) {
        if !self.is_of_member(member, boot) {
            return;
        }
        let deaf_until = self.members[member].deaf_until;
        if self.now < deaf_until {
            self.at(deaf_until, Event::Told { member, boot });
            return;
        }
        let Some(told) = self.members[member].told.pop_front() else { return };
        match told {
            Told::Granted { grant, member: id } => self.begin_work(member, grant, id),
            Told::Ends { grant, end } => self.feed_work(member, grant, Input::End(end)),
        }
    }
}
