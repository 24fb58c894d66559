//! Random sequences of commands, right and wrong ones, against what must hold of any.

mod plans;
mod resets;
mod sequences;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use tenure_model::{
    Epoch, GroupEpoch, Index, MemberEpoch, MemberId, Partition, PartitionIndex, ReplicaRacks,
    RequestId, TopicId, TopicName,
};

use self::plans::planner_input;
use super::{commit, group, join, member, operator, topic};
use crate::command::{
    AcknowledgeAcquired, AcknowledgePrepared, ChangeIntent, CommitOffsets, EvictMember, Failure,
    GrantRef, InstallTarget, LeaveGroup, MemberRef, MovePartition, RebalanceGroup, Release,
    ReleasePartitions, ReleaseReason, ReportTopics, SilentMember, TargetChange, TopicReport,
};
use crate::deadline::Deadline;
use crate::history::{ChangeKind, Past};
use crate::intent::{IntentId, Scope, Selector};
use crate::state::{Group, Ownership};
use crate::{Applied, Command, Context, Event, Reply, State};

const MEMBERS: usize = 6;
const TOPICS: usize = 3;
const PARTITIONS: u32 = 6;

/// One step before it meets a state: what to do, and numbers to do it with.
type Step = (u8, u8, u8, u8, u8);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec((0..37_u8, any::<u8>(), any::<u8>(), any::<u8>(), any::<u8>()), 1..120)
}

/// Who owns what, followed from the events alone.
#[derive(Default)]
struct Ledger {
    owners: BTreeMap<Partition, (MemberId, Epoch, bool)>,
    grants: BTreeMap<(Partition, Epoch), MemberId>,
    highest: u64,
}

impl Ledger {
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others do not change who owns what")]
    fn follow(&mut self, event: &Event) -> Result<(), TestCaseError> {
        match event {
            Event::PartitionGranted { partition, member, epoch, .. } => {
                let before = self.owners.insert(*partition, (member.clone(), *epoch, false));
                prop_assert!(before.is_none(), "{partition} granted while {before:?} owned it");
                prop_assert!(epoch.get() > self.highest, "{epoch} after {}", self.highest);
                self.highest = epoch.get();
                let before = self.grants.insert((*partition, *epoch), member.clone());
                prop_assert!(before.is_none(), "{partition} {epoch} names two grants");
            }
            Event::PartitionRevoked { partition, member, epoch, .. } => {
                let was = self.owners.insert(*partition, (member.clone(), *epoch, true));
                prop_assert_eq!(was, Some((member.clone(), *epoch, false)));
            }
            Event::PartitionAcquired { partition, member, epoch, .. } => {
                let owner = self.owners.get(partition);
                prop_assert!(owner.is_some_and(|(m, e, _)| m == member && e == epoch));
            }
            Event::PartitionReleased { partition, member, epoch, .. } => {
                let was = self.owners.remove(partition);
                prop_assert!(was.is_some_and(|(m, e, _)| m == *member && e == *epoch));
            }
            Event::OffsetCommitted { member, commit, .. } => {
                let owner = self.owners.get(&commit.partition);
                prop_assert!(owner.is_some_and(|(m, e, _)| m == member && *e == commit.epoch));
            }
            Event::EpochFloorRaised { floor } => self.highest = self.highest.max(floor.get()),
            _ => {}
        }
        Ok(())
    }
}

#[derive(Default)]
struct World {
    state: State,
    ledger: Ledger,
    log: Vec<(Context, Command, Applied)>,
    /// How often each member id came and went; a new life has a new id.
    lives: [u32; MEMBERS],
    requests: u32,
    /// Added to the cluster time with the next command, in milliseconds.
    passed_ms: u64,
}

impl World {
    fn apply(&mut self, command: Command) -> Result<Applied, TestCaseError> {
        let index = Index(self.state.applied.0 + 1);
        let time = self.state.time.after(std::mem::take(&mut self.passed_ms));
        let proposed_at = tenure_model::Timestamp(index.0 * 7 % 50);
        let context = Context { index, time, proposed_at };
        let before = self.state.clone();
        let applied = self.state.apply(context, &command);
        self.state.invariants().map_err(TestCaseError::fail)?;
        for event in &applied.events {
            self.ledger.follow(event)?;
        }
        self.check_owners()?;
        let is_deletion =
            matches!(command, Command::DeleteGroup { .. } | Command::DeleteTopic { .. });
        // The one of which an operator's reset is done.
        let moved = if let Command::AdvanceReset(advance) = &command {
            Some(advance.partition).filter(|_| advance.found.is_none())
        } else {
            None
        };
        check_offsets(&before, &self.state, is_deletion, moved)?;
        check_grants(&self.state, &applied.events)?;
        self.check_units(&applied.events)?;
        if applied.result.is_err() {
            let State { applied, now, time, .. } = self.state;
            let untouched = State { applied, now, time, ..before };
            prop_assert_eq!(&self.state, &untouched);
        }
        self.log.push((context, command, applied.clone()));
        Ok(applied)
    }

    /// The state says of every partition what the events said.
    fn check_owners(&self) -> Result<(), TestCaseError> {
        let mut found = BTreeMap::new();
        for (partition, state) in self.group().into_iter().flat_map(|group| &group.partitions) {
            if let Some(owner) = state.ownership.owner() {
                let epoch = state.epoch.unwrap();
                found.insert(*partition, (owner.clone(), epoch, state.ownership.is_revoking()));
            }
        }
        prop_assert_eq!(&found, &self.ledger.owners);
        Ok(())
    }

    fn group(&self) -> Option<&Group> {
        self.state.groups.get(&group()).map(AsRef::as_ref)
    }

    fn name(&self, at: u8) -> MemberId {
        let at = usize::from(at) % MEMBERS;
        member(&format!("m{at}-{}", self.lives[at]))
    }

    /// The grant that is current, or a neighbour of it.
    fn grant(&self, a: u8, twist: u8) -> GrantRef {
        let partition = partition(a);
        let current = self.group().and_then(|group| group.partitions.get(&partition));
        let current = current.and_then(|state| state.epoch).map_or(1, Epoch::get);
        let epoch = match twist % 8 {
            0 => current.saturating_sub(1).max(1),
            1 => current + 1,
            _ => current,
        };
        GrantRef { group: group(), partition, epoch: Epoch::new(epoch).unwrap() }
    }

    /// The owner, or now and then somebody else.
    fn owner(&self, partition: Partition, twist: u8) -> MemberId {
        let owner = self.ledger.owners.get(&partition).map(|(owner, _, _)| owner.clone());
        owner.filter(|_| !twist.is_multiple_of(6)).unwrap_or_else(|| self.name(twist))
    }

    fn membership(&self, a: u8, twist: u8) -> MemberRef {
        let name = self.name(a);
        let known = self.group().and_then(|group| group.members.get(&name));
        let off = u64::from(twist.is_multiple_of(8));
        let epoch = MemberEpoch(known.map_or(0, |known| known.epoch.0) + off);
        MemberRef { group: group(), member: name, member_epoch: epoch }
    }

    fn operator(&mut self, twist: u8) -> crate::command::OperatorContext {
        if !twist.is_multiple_of(5) {
            self.requests += 1;
        }
        let request = RequestId::new(&format!("r{}", self.requests)).unwrap();
        crate::command::OperatorContext { request, ..operator("r") }
    }

    fn plan(&self) -> Option<Vec<TargetChange>> {
        let input = planner_input(self.group()?);
        let target = tenure_planner::plan(&input);
        Some(self.group()?.changes_to(|partition| target.get(partition)))
    }

    fn install(&self, behind: u64, partial: bool) -> Option<Command> {
        let found = self.group()?;
        Some(Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch: GroupEpoch(found.epoch.0.saturating_sub(behind)),
            builds_on: found.target_epoch,
            changes: self.plan()?,
            continues: false,
            partial,
        }))
    }

    fn command(&mut self, (kind, a, b, c, d): Step) -> Option<Command> {
        Some(match kind {
            0..=2 => self.join(a, b, c, d),
            3 => Command::ReportTopics(ReportTopics {
                group: group(),
                member: self.name(a),
                topics: vec![report(b, c)],
                patterns: Vec::new(),
                deleted: std::collections::BTreeSet::new(),
            }),
            4 => self.leave(a, b, c),
            5 => {
                let members = vec![self.membership(a, b)];
                if c.is_multiple_of(2) {
                    Command::ReserveMembers { members, returning_within_ms: 10_000 }
                } else {
                    Command::ExpireMembers { members }
                }
            }
            6 => {
                let member = self.membership(a, b);
                let until = self.state.time.after(u64::from(c % 4) * 1_000);
                Command::MarkMembersSilent { members: vec![SilentMember { member, until }] }
            }
            7 => Command::MarkMembersHeard { members: vec![self.membership(a, b)] },
            8..=10 => self.install(0, false)?,
            11 => self.install(u64::from(a % 4), b.is_multiple_of(2))?,
            12 => self.random_target(a, b, c),
            13 | 14 => self.release(a, b, c, d),
            15 => self.release_revoked(a)?,
            16 | 17 => {
                let GrantRef { partition, epoch, .. } = self.grant(a, b);
                Command::AcknowledgeAcquired(AcknowledgeAcquired {
                    group: group(),
                    member: self.owner(partition, c),
                    partition,
                    epoch,
                    home_initialised: d.is_multiple_of(2),
                    resume: d.is_multiple_of(2).then(|| resets::offset(d)),
                })
            }
            18 | 19 => self.commit(a, b, c, d),
            20 => Command::RevokeUnreported { grants: vec![self.grant(a, b), self.grant(c, b)] },
            21 | 22 => {
                self.passed_ms = u64::from(c) * 200;
                Command::EndDue
            }
            23 => Command::MovePartition(MovePartition {
                operator: self.operator(c),
                group: group(),
                partition: partition(a),
                to: self.name(b),
                lasts_ms: (d.is_multiple_of(4)).then_some(3_000),
            }),
            24 | 31 | 32 => {
                let id = self.intent(a, d);
                let is_cap = matches!(id, IntentId::Cap(_));
                let lift = b.is_multiple_of(3);
                Command::ChangeIntent(ChangeIntent {
                    operator: self.operator(c),
                    group: group(),
                    id,
                    lift,
                    most: (is_cap && !lift).then(|| u32::from(b % 5)),
                    lasts_ms: (c.is_multiple_of(4)).then_some(3_000),
                })
            }
            25 | 26 => {
                let of = partition(a);
                let state = self.group().and_then(|group| group.partitions.get(&of));
                let waits = state.and_then(|state| state.preparation.as_ref());
                let member = waits.map_or_else(|| self.name(b), |waits| waits.member.clone());
                Command::AcknowledgePrepared(AcknowledgePrepared {
                    group: group(),
                    member,
                    partition: of,
                })
            }
            28 => Command::DeleteTopic {
                operator: self.operator(c),
                group: group(),
                topic: topic_at(a).0,
            },
            29 => Command::DeleteGroup { operator: self.operator(c), group: group() },
            30 => Command::EvictMember(EvictMember {
                operator: self.operator(c),
                group: group(),
                member: (!b.is_multiple_of(8)).then(|| self.name(a)),
            }),
            33 => self.reset(a, b, c, d),
            34..=36 => self.advance_reset(a, b, c, d),
            _ if d.is_multiple_of(3) => Command::RaiseEpochFloor {
                operator: self.operator(c),
                floor: Epoch::new(u64::from(a) + 1).unwrap(),
            },
            _ => {
                let changes = self.plan()?;
                let group_epoch = self.group()?.epoch;
                let operator = self.operator(c);
                let group = group();
                let lift_pins = d.is_multiple_of(2);
                Command::RebalanceGroup(RebalanceGroup {
                    operator,
                    group,
                    group_epoch,
                    changes,
                    lift_pins,
                })
            }
        })
    }

    fn intent(&self, a: u8, d: u8) -> IntentId {
        let scope = || match a % 7 {
            0 => Scope::Group,
            1 => Scope::Topic(topic_at(a).0),
            _ => Scope::Partition(partition(a)),
        };
        let members = || match d / 6 % 3 {
            0 => Selector::Member(self.name(a)),
            1 => Selector::Instance(instance(a % 4)),
            _ => rack(a),
        };
        match d % 6 {
            _ if d / 6 % 7 == 6 => IntentId::Fence,
            0 => IntentId::Pin(partition(a)),
            1 => IntentId::Freeze(scope()),
            2 => IntentId::Pause(scope()),
            3 => IntentId::Drain(members()),
            4 => IntentId::Cordon(members()),
            _ => IntentId::Cap(members()),
        }
    }

    fn join(&mut self, a: u8, b: u8, c: u8, d: u8) -> Command {
        let at = usize::from(a) % MEMBERS;
        let is_gone = self.group().is_some_and(|group| {
            let is_away = group.members.get(&self.name(a)).is_some_and(|m| m.absence.is_some());
            is_away || group.tombstones.contains(&self.name(a))
        });
        if is_gone && !d.is_multiple_of(8) {
            self.lives[at] += 1;
        }
        let mut wish = join(self.name(a).as_str(), &[]);
        wish.topics = (0..TOPICS)
            .filter(|at| b & (1 << at) != 0)
            .map(|at| topic(&format!("t{at}")))
            .collect();
        if wish.topics.is_empty() {
            wish.topics.push(topic("t0"));
        }
        // Three of four places are static; one of them may be found taken.
        let place = at as u8 + u8::from(d.is_multiple_of(16));
        wish.instance = (at % 4 != 3).then(|| instance(place));
        if let Selector::Label { name, value } = rack(a) {
            wish.labels.insert(name, value);
        }
        if let Some(known) = self.group().and_then(|group| group.members.get(&self.name(a)))
            && !d.is_multiple_of(16)
        {
            wish.instance.clone_from(&known.instance);
        }
        wish.partitions_max = (c.is_multiple_of(3)).then(|| u32::from(c / 3) % 5 + 1);
        wish.report = vec![report(c, d)];
        wish.ttl_ms += u64::from(d % 2) * 1_000;
        wish.prepares = d.is_multiple_of(3);
        wish.weight = u32::from(b % 3) + 1;
        if c % 4 == 1 && wish.topics.len() > 1 {
            wish.settings.co_partitioned.clone_from(&wish.topics);
        }
        if d.is_multiple_of(7) {
            wish.rejoin = Some(self.membership(a, b).member_epoch);
        }
        Command::JoinGroup(wish)
    }

    fn leave(&self, a: u8, b: u8, c: u8) -> Command {
        let name = self.name(a);
        let is_static = self.group().is_some_and(|group| {
            group.members.get(&name).is_some_and(|member| member.instance.is_some())
        });
        let owned = self.ledger.owners.iter().filter(|(_, (owner, _, _))| *owner == name);
        let partitions = owned
            .take(usize::from(b % 4))
            .map(|(partition, (_, epoch, _))| release(*partition, *epoch, ReleaseReason::Shutdown))
            .collect();
        Command::LeaveGroup(LeaveGroup {
            group: group(),
            member: name,
            partitions,
            reason: String::new(),
            returning_within_ms: (is_static && c.is_multiple_of(2)).then_some(10_000),
        })
    }

    fn random_target(&self, a: u8, b: u8, c: u8) -> Command {
        let group_epoch = self.group().map_or(GroupEpoch(0), |group| group.epoch);
        let lines: BTreeMap<Partition, MemberId> = (0..c % 8)
            .map(|at| (partition(a.wrapping_add(at)), self.name(b.wrapping_add(at))))
            .collect();
        Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch,
            builds_on: self.group().map_or(GroupEpoch(0), |group| group.target_epoch),
            changes: lines.into_iter().map(|(at, member)| (at, Some(member))).collect(),
            continues: c.is_multiple_of(3),
            partial: c.is_multiple_of(2),
        })
    }

    fn release(&self, a: u8, b: u8, c: u8, d: u8) -> Command {
        let GrantRef { partition, epoch, .. } = self.grant(a, b);
        let reason = [
            ReleaseReason::Revoked,
            ReleaseReason::Shutdown,
            ReleaseReason::LeaseLost,
            ReleaseReason::Fenced,
            ReleaseReason::AcquireFailed,
            ReleaseReason::HandlerFailed,
            ReleaseReason::Registered,
        ][usize::from(d) % 7];
        let mut first = release(partition, epoch, reason);
        first.next_offset = (c.is_multiple_of(2)).then(|| super::next_offset(&c.to_string()));
        Command::ReleasePartitions(ReleasePartitions {
            group: group(),
            member: self.owner(partition, c),
            partitions: vec![first.clone(), first],
        })
    }

    /// One member does what it was asked to.
    fn release_revoked(&self, a: u8) -> Option<Command> {
        let owners = self.ledger.owners.iter();
        let revoking: Vec<_> = owners.filter(|(_, (_, _, is_revoking))| *is_revoking).collect();
        let (_, (member, _, _)) = *revoking.get(usize::from(a) % revoking.len().max(1))?;
        let member = member.clone();
        let partitions = revoking
            .iter()
            .filter(|(_, (owner, _, _))| *owner == member)
            .map(|(partition, (_, epoch, _))| release(**partition, *epoch, ReleaseReason::Revoked))
            .collect();
        Some(Command::ReleasePartitions(ReleasePartitions { group: group(), member, partitions }))
    }

    fn commit(&self, a: u8, b: u8, c: u8, d: u8) -> Command {
        let commits: Vec<_> = [(a, d), (a.wrapping_add(1), d), (a, d.wrapping_add(c))]
            .into_iter()
            .map(|(at, offset)| {
                let GrantRef { partition, epoch, .. } = self.grant(at, b);
                let mut line = commit(&format!("0@e1#{}:{offset}", c % 16));
                (line.partition, line.epoch) = (partition, epoch);
                line
            })
            .collect();
        let member = self.owner(commits[0].partition, c);
        Command::CommitOffsets(CommitOffsets { group: group(), member, commits })
    }

    /// An owner that has not acquired yet does so.
    fn acquiring(&self) -> Option<Command> {
        let (partition, state) =
            self.group()?.partitions.iter().find(|(_, state)| state.is_acquiring())?;
        Some(Command::AcknowledgeAcquired(AcknowledgeAcquired {
            group: group(),
            member: state.ownership.owner()?.clone(),
            partition: *partition,
            epoch: state.epoch?,
            home_initialised: false,
            resume: Some(resets::offset(0)),
        }))
    }

    /// Whether something ends that is not the group itself.
    fn has_deadlines(&self) -> bool {
        let deadlines = self.group().into_iter().flat_map(|group| group.deadlines.iter());
        deadlines.into_iter().any(|(deadline, _)| *deadline != Deadline::Retention)
    }

    /// Everybody does its part until nothing is left to do.
    fn settle(&mut self) -> Result<(), TestCaseError> {
        // Whatever target the steps left behind, an odd one included.
        if let Some(install) = self.install(0, false) {
            prop_assert_eq!(self.apply(install)?.result, Ok(Reply::Done));
        }
        for _ in 0..100 {
            let due = self.state.groups_to_plan().next().is_some();
            let acquiring = self.acquiring();
            let install = if due { self.install(0, false) } else { None };
            if let Some(install) = install {
                let applied = self.apply(install)?;
                prop_assert_eq!(applied.result, Ok(Reply::Done), "a plan for now is taken");
            } else if let Some(acquired) = acquiring {
                prop_assert_eq!(self.apply(acquired)?.result, Ok(Reply::Done));
            } else if let Some(release) = self.release_revoked(0) {
                prop_assert!(self.apply(release)?.result.is_ok());
            } else if self.has_deadlines() {
                self.passed_ms = 100_000;
                prop_assert!(self.apply(Command::EndDue)?.result.is_ok());
            } else {
                return Ok(());
            }
        }
        Err(TestCaseError::fail("does not settle"))
    }
}

fn release(partition: Partition, epoch: Epoch, reason: ReleaseReason) -> Release {
    Release {
        partition,
        epoch,
        next_offset: None,
        reason,
        failure: Failure::default(),
        position: None,
        home_offset: None,
        objection: None,
        finished: None,
    }
}

fn instance(at: u8) -> tenure_model::InstanceId {
    tenure_model::InstanceId::new(&format!("i{at}")).unwrap()
}

/// The label of the members at `at`, of which there are two kinds.
fn rack(at: u8) -> Selector {
    let (name, value) = super::label(&format!("rack=r{}", usize::from(at) % MEMBERS % 2));
    Selector::Label { name, value }
}

fn topic_at(at: u8) -> (TopicName, TopicId) {
    let name = topic(&format!("t{}", usize::from(at) % TOPICS));
    let topic_id = TopicId::of_name(&name);
    (name, topic_id)
}

fn partition(a: u8) -> Partition {
    let index = PartitionIndex::new(u32::from(a / 3) % PARTITIONS).unwrap();
    Partition { topic_id: topic_at(a).1, index }
}

/// A quarter of the members know nothing of racks, and the others do not agree.
fn report(a: u8, b: u8) -> TopicReport {
    let (topic, topic_id) = topic_at(a);
    let partition_count = u32::from(b) % PARTITIONS + 1;
    let rack = |index: u32| BTreeSet::from([format!("r{}", (u32::from(b / 4) + index) % 3)]);
    let known = (0..partition_count).filter(|_| !b.is_multiple_of(4));
    TopicReport { topic, topic_id, partition_count, racks: ReplicaRacks::new(known.map(rack)) }
}

/// No offset moves back but that of `moved`, and none vanishes unless it is deleted.
fn check_offsets(
    before: &State,
    after: &State,
    is_deletion: bool,
    moved: Option<Partition>,
) -> Result<(), TestCaseError> {
    for (id, group) in &before.groups {
        for (partition, state) in &group.partitions {
            let now = after.groups.get(id).and_then(|group| group.partitions.get(partition));
            let Some(now) = now else {
                let offset = state.committed.as_ref().map(|committed| committed.next_offset.get());
                prop_assert!(is_deletion || offset.unwrap_or(0) == 0, "{partition} is forgotten");
                continue;
            };
            prop_assert!(now.epoch >= state.epoch, "the epoch of {partition} fell");
            prop_assert!(now.home_initialised >= state.home_initialised);
            if let Some(committed) = state.committed.as_ref().filter(|_| moved != Some(*partition))
            {
                let now = now.committed.as_ref();
                prop_assert!(now.is_some_and(|now| now.next_offset >= committed.next_offset));
            }
        }
    }
    Ok(())
}

/// Who is granted a partition lives, wants it, is not draining, and is within its cap.
fn check_grants(state: &State, events: &[Event]) -> Result<(), TestCaseError> {
    let mut granted = BTreeSet::new();
    for event in events {
        if let Event::PartitionGranted { group, partition, member, .. } = event {
            let group = &state.groups[group];
            let may = group.may_be_granted(member, *partition);
            prop_assert!(may, "{member} may not be granted {partition}");
            prop_assert!(group.may_take(member, *partition), "{member} is cordoned");
            granted.insert((group.partitions_max(member), group.members[member].owned.len()));
        }
    }
    for (cap, owned) in granted {
        prop_assert!(cap.is_none_or(|cap| owned <= cap as usize), "{owned} of {cap:?}");
    }
    Ok(())
}

/// One partition is paused before its topic is read together with another: both are without an owner then.
#[test]
fn target_that_leaves_a_part_of_a_paused_unit_with_a_member_is_refused() {
    let joined = [(0, 2, 0, 119, 1), (24, 38, 1, 0, 44), (0, 26, 0, 96, 17), (8, 0, 0, 0, 0)];
    let read_together = [(0, 0, 5, 185, 15), (12, 0, 0, 56, 0)];
    run([&joined[..], &read_together].concat()).unwrap();
}

/// The member has one of two topics when they become co-partitioned.
#[test]
fn group_settles_although_a_cordoned_member_has_part_of_a_unit() {
    let owning = [(0, 26, 10, 0, 0), (0, 72, 6, 91, 129), (8, 0, 0, 0, 0)];
    let cordoned = [(24, 152, 1, 0, 46)];
    let co_partitioned = [(0, 8, 0, 164, 1), (0, 3, 54, 253, 1)];

    let mut world = run([&owning[..], &cordoned, &co_partitioned].concat()).unwrap();
    world.settle().unwrap();
}

fn run(steps: Vec<Step>) -> Result<World, TestCaseError> {
    let mut world = World::default();
    for step in steps {
        if let Some(command) = world.command(step) {
            world.apply(command)?;
        }
    }
    Ok(world)
}
