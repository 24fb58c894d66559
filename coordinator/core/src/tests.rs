//! Scripts in, text out. Each line of a script is one entry, `command -> what came of it`.
//!
//! The group is `g`, the topic `t` unless another is named; `7` is its partition 7, `u/7` that of the topic u, and
//! `t#2/7` that of a second life of t; `lock/0` is a named resource. The first entry has index 1.

mod bisection;
mod continuity;
mod deadlines;
mod deletion;
mod faults;
mod finished;
mod frozen;
mod history;
mod home_offsets;
mod intents;
mod legacy;
mod losses;
mod membership;
mod offsets;
mod operator;
mod ownership;
mod patterns;
mod prepare;
mod property;
mod records;
mod resets;
mod resources;
mod restore;
mod topic_identity;
mod units;
mod words;

use std::fmt::Write as _;

use tenure_model::{
    CommitSequence, Epoch, GroupEpoch, GroupId, GroupSettings, Home, Index, InstanceId, LabelName,
    LoadSettings, MemberEpoch, MemberId, NextOffset, OffsetMove, Partition, PartitionIndex,
    ReplicaRacks, RequestId, SecretHash, SinkSetting, Timestamp, TopicId, TopicName,
};

use crate::command::{
    AcknowledgeAcquired, AcknowledgePrepared, AdvanceReset, ChangeIntent, CommitOffsets,
    EvictMember, Failure, GrantRef, InstallTarget, JoinGroup, LeaveGroup, MemberRef, MovePartition,
    OffsetCommit, OperatorContext, RebalanceGroup, Release, ReleasePartitions, ReleaseReason,
    ReportTopics, ResetOffsets, RewindOffset, SilentMember, TargetChange, TopicReport,
};
use crate::deadline::Deadline;
use crate::event::FreeCause;
use crate::intent::{Intent, IntentId, Scope, Selector};
use crate::reset::ResetStage;
use crate::{Applied, Command, Context, Event, Reply, State};
use resets::{advance, place};
use words::{describe, readable};

/// Runs the part before each `->` and compares the part after it.
fn check(script: &str) {
    let mut run = Run::default();
    let mut found = String::new();
    let mut want = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, answer) = line.split_once(" ->").unwrap_or((line, ""));
        writeln!(want, "{command} ->{answer}").unwrap();
        writeln!(found, "{command} -> {}", run.line(command.trim())).unwrap();
    }
    assert!(found == want, "found:\n{found}\nwanted:\n{want}");
}

#[derive(Default)]
struct Run {
    state: State,
    /// Added to the cluster time with the next entry, in milliseconds.
    passed_ms: u64,
}

impl Run {
    /// Runs the lines of `script` at a feature level.
    fn at_level(level: u32, script: &str) -> Self {
        let mut run = Self::default();
        run.state.level = tenure_model::FeatureLevel(level);
        run.lines(script);
        run
    }

    /// Runs lines that are separated by `;` and must succeed.
    fn lines(&mut self, script: &str) {
        for line in script.split(';') {
            let result = self.line(line);
            assert!(!result.contains("no: "), "{line}: {result}");
        }
    }

    fn line(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let answer = match words.as_slice() {
            ["pass", length_ms] => {
                self.passed_ms = length_ms.parse().unwrap();
                describe(&self.apply(&Command::EndDue))
            }
            // Silent for long enough, in one entry.
            ["expire", rest @ ..] => {
                self.end_leases(rest, |members| Command::ExpireMembers { members })
            }
            ["reserve", length_ms, rest @ ..] => {
                let returning_within_ms = length_ms.parse().unwrap();
                self.end_leases(rest, |members| Command::ReserveMembers {
                    members,
                    returning_within_ms,
                })
            }
            ["verify", name, at, epoch_text] => {
                let grant = (partition(at), epoch(epoch_text));
                match self.state.check_owner(&group(), &member(name), grant.0, grant.1) {
                    Ok(_) => "owner".to_owned(),
                    Err(rejection) => format!("no: {rejection}"),
                }
            }
            ["show", name] => self.show(name),
            ["due"] => self.due(),
            _ => {
                let command = self.command(&words);
                let applied = self.apply(&command);
                describe(&applied)
            }
        };
        readable(&answer)
    }

    fn apply(&mut self, command: &Command) -> Applied {
        self.apply_at(Index(self.state.applied.0 + 1), command)
    }

    fn apply_at(&mut self, index: Index, command: &Command) -> Applied {
        let time = self.state.time.after(std::mem::take(&mut self.passed_ms));
        let context = Context { index, time, proposed_at: Timestamp(index.0 * 1_000) };
        let before = self.state.clone();
        let applied = self.state.apply(context, command);
        if applied.result.is_err() {
            let (now, time) = (self.state.now, self.state.time);
            let untouched = State { applied: index, now, time, ..before };
            assert_eq!(self.state, untouched, "a rejection changes nothing");
        }
        self.state.invariants().unwrap();
        applied
    }

    fn end_leases(
        &mut self,
        names: &[&str],
        end: impl FnOnce(Vec<MemberRef>) -> Command,
    ) -> String {
        let members = self.memberships(names);
        let until = self.state.time;
        let silent = members.iter().cloned().map(|member| SilentMember { member, until });
        let index = Index(self.state.applied.0 + 1);
        self.apply_at(index, &Command::MarkMembersSilent { members: silent.collect() });
        describe(&self.apply_at(index, &end(members)))
    }

    fn show(&self, name: &str) -> String {
        match self.state.assignment(&group(), &member(name)) {
            Err(rejection) => format!("no: {rejection}"),
            Ok(assignment) => {
                let mut text = format!("version {}", assignment.version);
                for line in &assignment.partitions {
                    let flags = [
                        (line.revoking, " revoking"),
                        (line.home_initialised, " initialised"),
                        (line.starts_at_earliest, " from earliest"),
                    ];
                    write!(text, "; {} {}", line.partition, line.epoch).unwrap();
                    for (_, flag) in flags.iter().filter(|(set, _)| *set) {
                        text.push_str(flag);
                    }
                }
                for line in &assignment.preparing {
                    let owner = line.owner.as_ref().map_or("nobody", MemberId::as_str);
                    let offset = line.committed.map_or_else(String::new, |at| format!(" at {at}"));
                    write!(text, "; prepares {} of {owner}{offset}", line.partition).unwrap();
                }
                text
            }
        }
    }

    /// What the raft leader has to do, and when.
    fn due(&self) -> String {
        let state = &self.state;
        let mut lines = Vec::new();
        lines.extend(state.groups_to_plan().map(|(_, epoch)| format!("plan for {epoch}")));
        let groups = state.groups.values();
        lines.extend(groups.flat_map(|group| group.deadlines.iter()).map(|(deadline, end)| {
            let (what, of) = match deadline {
                Deadline::Drain(of) => ("drain", of.to_string()),
                Deadline::Acquire(of) => ("acquire", of.to_string()),
                Deadline::Prepare(of) => ("prepare", of.to_string()),
                Deadline::Backoff(of) => ("back off", of.to_string()),
                Deadline::Return(of) => ("return", of.to_string()),
                Deadline::FormerLeases => ("former leases", "the group".to_owned()),
                Deadline::Retention => ("retention", "of the group".to_owned()),
                Deadline::Intents => ("intents", "of operators".to_owned()),
                Deadline::Trial => ("trial", "of suspects".to_owned()),
            };
            format!("{what} {of} within {}ms", end.since(state.time))
        }));
        lines.extend(state.members().filter_map(|(named, member)| {
            let left = member.silent_until?.since(state.time);
            Some(format!("{} silent for {left}ms more", named.member))
        }));
        if lines.is_empty() { "nothing".to_owned() } else { lines.join("; ") }
    }

    fn group_epoch(&self) -> GroupEpoch {
        self.state.groups.get(&group()).map_or(GroupEpoch(0), |group| group.epoch)
    }

    fn membership(&self, text: &str) -> MemberRef {
        let (name, given) = text.split_once('@').map_or((text, None), |(n, e)| (n, Some(e)));
        let known = self.state.groups.get(&group()).and_then(|g| g.members.get(&member(name)));
        let member_epoch = given
            .map(|given| MemberEpoch(given.parse().unwrap()))
            .or_else(|| known.map(|known| known.epoch))
            .unwrap_or_default();
        MemberRef { group: group(), member: member(name), member_epoch }
    }

    fn command(&self, words: &[&str]) -> Command {
        let group = group();
        match words {
            ["join", name, rest @ ..] => Command::JoinGroup(join(name, rest)),
            ["sees", name, rest @ ..] => Command::ReportTopics(ReportTopics {
                group,
                member: member(name),
                topics: rest.iter().map(|text| report(text)).collect(),
                patterns: Vec::new(),
                deleted: std::collections::BTreeSet::new(),
            }),
            ["matches", name, rest @ ..] => Command::ReportTopics(patterns::matches(name, rest)),
            ["leave", name, rest @ ..] => Command::LeaveGroup(LeaveGroup {
                group,
                member: member(name),
                partitions: releases(rest),
                reason: String::new(),
                returning_within_ms: None,
            }),
            ["leave-for", returning_within_ms, name, rest @ ..] => {
                Command::LeaveGroup(LeaveGroup {
                    group,
                    member: member(name),
                    partitions: releases(rest),
                    reason: String::new(),
                    returning_within_ms: Some(returning_within_ms.parse().unwrap()),
                })
            }
            ["expire-now", rest @ ..] => Command::ExpireMembers { members: self.memberships(rest) },
            ["silent", name, left_ms] => {
                let member = self.membership(name);
                let until = self.state.time.after(left_ms.parse().unwrap());
                Command::MarkMembersSilent { members: vec![SilentMember { member, until }] }
            }
            ["heard", rest @ ..] => Command::MarkMembersHeard { members: self.memberships(rest) },
            ["target", rest @ ..] => self.install(self.group_epoch(), rest, false),
            ["target-for", epoch, rest @ ..] => {
                self.install(GroupEpoch(epoch.parse().unwrap()), rest, false)
            }
            ["lines-for", epoch, rest @ ..] => {
                self.install(GroupEpoch(epoch.parse().unwrap()), rest, true)
            }
            ["release", name, rest @ ..] => Command::ReleasePartitions(ReleasePartitions {
                group,
                member: member(name),
                partitions: releases(rest),
            }),
            ["acquired", name, at, epoch_text, rest @ ..] => {
                let (home, from) = match rest {
                    ["home"] => (true, None),
                    ["from", from] => (true, Some(next_offset(from))),
                    _ => (false, None),
                };
                Command::AcknowledgeAcquired(AcknowledgeAcquired {
                    group,
                    member: member(name),
                    partition: partition(at),
                    epoch: epoch(epoch_text),
                    home_initialised: home,
                    resume: from,
                })
            }
            ["stopping", name] => Command::AnnounceStop { group, member: member(name) },
            ["prepared", name, at] => Command::AcknowledgePrepared(preparation(name, at)),
            ["rewind", request, name, to] => Command::RewindOffset(RewindOffset {
                group,
                member: member(name),
                commit: commit(to),
                request: RequestId::new(request).unwrap(),
            }),
            ["reset", request, to, rest @ ..] => Command::ResetOffsets(ResetOffsets {
                shift: None,
                operator: operator(request),
                group,
                partitions: rest.iter().map(|text| place(text, to)).collect(),
            }),
            ["found", request, name, at, from, to] => Command::AdvanceReset(AdvanceReset {
                found: Some(OffsetMove {
                    from: (*from != "none").then(|| next_offset(from)),
                    to: next_offset(to),
                }),
                ..advance(request, name, at)
            }),
            ["moved", request, name, at] => Command::AdvanceReset(advance(request, name, at)),
            ["commit", name, rest @ ..] => Command::CommitOffsets(CommitOffsets {
                group,
                member: member(name),
                commits: rest.iter().map(|text| commit(text)).collect(),
            }),
            ["unreported", rest @ ..] => Command::RevokeUnreported { grants: grants(rest) },
            ["delete-group", request] => {
                Command::DeleteGroup { operator: operator(request), group }
            }
            ["delete-topic", request, name] => {
                Command::DeleteTopic { operator: operator(request), group, topic: topic(name) }
            }
            ["resume", request] => Command::ResumeGroup { operator: operator(request), group },
            ["settings", request, rest @ ..] => Command::ChangeSettings {
                operator: operator(request),
                changes: rest.iter().map(|text| setting(text)).collect(),
            },
            ["move", request, at, to] => Command::MovePartition(MovePartition {
                operator: operator(request),
                group,
                partition: partition(at),
                to: member(to),
                lasts_ms: None,
            }),
            [verb @ ("rebalance" | "rebalance-unpinned"), request, rest @ ..] => {
                Command::RebalanceGroup(RebalanceGroup {
                    operator: operator(request),
                    group,
                    group_epoch: self.group_epoch(),
                    changes: self.changes(rest),
                    lift_pins: *verb == "rebalance-unpinned",
                })
            }
            ["evict", request, rest @ ..] => Command::EvictMember(EvictMember {
                operator: operator(request),
                group,
                member: rest.first().map(|name| member(name)),
            }),
            ["floor", request, floor] => {
                Command::RaiseEpochFloor { operator: operator(request), floor: epoch(floor) }
            }
            [verb, request, rest @ ..] => {
                let (id, lift, rest) = intent(verb, rest);
                let number = |word: &str| {
                    let at = rest.iter().position(|found| *found == word)?;
                    Some(rest[at + 1].parse::<u64>().unwrap())
                };
                Command::ChangeIntent(ChangeIntent {
                    operator: operator(request),
                    group,
                    id,
                    lift,
                    most: number("at").map(|most| most.try_into().unwrap()),
                    lasts_ms: number("for"),
                })
            }
            _ => panic!("no such command: {words:?}"),
        }
    }

    fn memberships(&self, words: &[&str]) -> Vec<MemberRef> {
        words.iter().map(|text| self.membership(text)).collect()
    }

    fn install(&self, group_epoch: GroupEpoch, lines: &[&str], partial: bool) -> Command {
        let builds_on =
            self.state.group(&group()).map_or(GroupEpoch(0), |group| group.target_epoch);
        let (changes, continues) = (self.changes(lines), false);
        Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch,
            builds_on,
            changes,
            continues,
            partial,
        })
    }

    /// What a whole target changes; in the order of the script where there is no such group.
    fn changes(&self, lines: &[&str]) -> Vec<TargetChange> {
        let target = target(lines);
        if !target.is_sorted_by(|(one, _), (next, _)| one < next) {
            return target.into_iter().map(|(at, member)| (at, Some(member))).collect();
        }
        let Ok(group) = self.state.group(&group()) else { return Vec::new() };
        let owner = |partition: &Partition| {
            target.iter().find(|(named, _)| named == partition).map(|(_, member)| member)
        };
        let mut changes = group.changes_to(owner);
        // Also what the group does not know.
        let is_strange =
            |(partition, _): &&(Partition, MemberId)| !group.partitions.contains_key(partition);
        let strange = target.iter().filter(is_strange);
        changes.extend(strange.map(|(partition, member)| (*partition, Some(member.clone()))));
        changes.sort_unstable_by_key(|(partition, _)| *partition);
        changes
    }
}

fn group() -> GroupId {
    GroupId::new("g").unwrap()
}

fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

/// `t`, or `t#2` for the second life of t. Names that begin with `lock` are resources.
fn life(text: &str) -> (TopicName, TopicId) {
    match text.split_once('#') {
        None if text.starts_with("lock") => (topic(text), TopicId::of_name(&topic(text))),
        Some((name, "derived")) => (topic(name), TopicId::of_name(&topic(name))),
        None => (topic(text), TopicId::of_text(&format!("{text}:1"))),
        Some((name, life)) => {
            (topic(name), TopicId::of_name(&topic(&format!("{name}:life:{life}"))))
        }
    }
}

fn partition(text: &str) -> Partition {
    let (name, index) = text.split_once('/').unwrap_or(("t", text));
    let index = PartitionIndex::new(index.parse().unwrap()).unwrap();
    Partition { topic_id: life(name).1, index }
}

fn epoch(text: &str) -> Epoch {
    Epoch::new(text.trim_start_matches('e').parse().unwrap()).unwrap()
}

fn operator(request: &str) -> OperatorContext {
    OperatorContext {
        request: RequestId::new(request).unwrap(),
        reason: "because".to_owned(),
        actor: "ops".to_owned(),
    }
}

/// `t=4`, or `t=4@a+b,c` with the racks of the replicas of its first partitions.
fn report(text: &str) -> TopicReport {
    let (text, sets) = text.split_once('@').unwrap_or((text, ""));
    let (name, count) = text.split_once('=').unwrap();
    let (topic, topic_id) = life(name);
    let set =
        |set: &str| set.split('+').filter(|rack| !rack.is_empty()).map(str::to_owned).collect();
    let racks = ReplicaRacks::new(sets.split(',').map(set));
    TopicReport { topic, topic_id, partition_count: count.parse().unwrap(), racks }
}

/// `0=ann`.
fn target(words: &[&str]) -> Vec<(Partition, MemberId)> {
    let line = |text: &&str| {
        let (at, name) = text.split_once('=').unwrap();
        (partition(at), member(name))
    };
    words.iter().map(line).collect()
}

/// `7@e1`.
fn grant(text: &str) -> GrantRef {
    let (at, epoch_text) = text.split_once('@').unwrap();
    GrantRef { group: group(), partition: partition(at), epoch: epoch(epoch_text) }
}

fn grants(words: &[&str]) -> Vec<GrantRef> {
    words.iter().map(|text| grant(text)).collect()
}

/// `7@e1:42`, then `revoked` (the default), `shutdown`, `lost`, `fenced`, `acquire-failed`, `handler-failed` or `registered`.
fn releases(words: &[&str]) -> Vec<Release> {
    let mut releases: Vec<Release> = Vec::new();
    for word in words {
        let reason = match *word {
            "revoked" => ReleaseReason::Revoked,
            "shutdown" => ReleaseReason::Shutdown,
            "lost" => ReleaseReason::LeaseLost,
            "fenced" => ReleaseReason::Fenced,
            "acquire-failed" => ReleaseReason::AcquireFailed,
            "handler-failed" => ReleaseReason::HandlerFailed,
            "registered" => ReleaseReason::Registered,
            text => {
                let (text, offset) =
                    text.split_once(':').map_or((text, None), |(g, offset)| (g, Some(offset)));
                let GrantRef { partition, epoch, .. } = grant(text);
                releases.push(Release {
                    partition,
                    epoch,
                    next_offset: offset.map(next_offset),
                    reason: ReleaseReason::Revoked,
                    failure: Failure::of("sink is away"),
                    position: None,
                    home_offset: None,
                    objection: None,
                    finished: None,
                });
                continue;
            }
        };
        releases.last_mut().unwrap().reason = reason;
    }
    releases
}

fn next_offset(text: &str) -> NextOffset {
    NextOffset::new(text.parse().unwrap()).unwrap()
}

/// `7@e1#1:42`, or `7@e1#1:42:note` with metadata.
fn commit(text: &str) -> OffsetCommit {
    let (at, rest) = text.split_once('@').unwrap();
    let (epoch_text, rest) = rest.split_once('#').unwrap();
    let mut rest = rest.splitn(3, ':');
    let (partition, epoch) = (partition(at), epoch(epoch_text));
    let sequence = CommitSequence(rest.next().unwrap().parse().unwrap());
    let next_offset = next_offset(rest.next().unwrap());
    let metadata = rest.next().unwrap_or("").as_bytes().to_vec();
    OffsetCommit { partition, epoch, sequence, next_offset, metadata, leader_epoch: None }
}

/// `ann`, `instance i1` or `label rack=r1`; also gives what follows.
fn selector<'a>(words: &'a [&'a str]) -> (Selector, &'a [&'a str]) {
    match words {
        ["instance", instance, rest @ ..] => {
            (Selector::Instance(InstanceId::new(instance).unwrap()), rest)
        }
        ["label", text, rest @ ..] => {
            let (name, value) = label(text);
            (Selector::Label { name, value }, rest)
        }
        [name, rest @ ..] => (Selector::Member(member(name)), rest),
        [] => panic!("nobody is named"),
    }
}

/// `drain ann`, `pause topic t`, `unfreeze 7`, …; also gives whether it is lifted, and what follows.
fn intent<'a>(verb: &str, words: &'a [&'a str]) -> (IntentId, bool, &'a [&'a str]) {
    let members = |kind: fn(Selector) -> IntentId, lift| {
        let (members, rest) = selector(words);
        (kind(members), lift, rest)
    };
    let partitions = |kind: fn(Scope) -> IntentId, lift| match words {
        ["all", rest @ ..] => (kind(Scope::Group), lift, rest),
        ["topic", name, rest @ ..] => (kind(Scope::Topic(topic(name))), lift, rest),
        [at, rest @ ..] => (kind(Scope::Partition(partition(at))), lift, rest),
        [] => panic!("nothing is named"),
    };
    match verb {
        "fence" | "unfence" => (IntentId::Fence, verb == "unfence", words),
        "unpin" => (IntentId::Pin(partition(words[0])), true, &words[1..]),
        "freeze" | "unfreeze" => partitions(IntentId::Freeze, verb == "unfreeze"),
        "pause" | "go-on" => partitions(IntentId::Pause, verb == "go-on"),
        "drain" | "undrain" => members(IntentId::Drain, verb == "undrain"),
        "cordon" | "uncordon" => members(IntentId::Cordon, verb == "uncordon"),
        "cap" | "uncap" => members(IntentId::Cap, verb == "uncap"),
        _ => panic!("no such command: {verb} {words:?}"),
    }
}

/// `rack=r1`.
fn label(text: &str) -> (LabelName, String) {
    let (name, value) = text.split_once('=').unwrap();
    (LabelName::new(name).unwrap(), value.to_owned())
}

/// `join NAME [secret N] [wants t,u] [together t,u] [cap N] [instance X] [ttl MS] [heartbeat MS] [client X] [rejoin N] [home sink] [sinks X]
/// [sees t=4]`.
fn join(name: &str, words: &[&str]) -> JoinGroup {
    let mut join = JoinGroup {
        group: group(),
        member: member(name),
        instance: None,
        topics: vec![topic("t")],
        settings: GroupSettings::default(),
        ttl_ms: 10_000,
        heartbeat_interval_ms: 3_000,
        client: String::new(),
        partitions_max: None,
        report: Vec::new(),
        rejoin: None,
        prepares: false,
        runs_at_once: false,
        silence_max_ms: None,
        follows: None,
        selection: None,
        drain_ms: None,
        declared_types: None,
        continues: false,
        weight: 1,
        secret: SecretHash::default(),
        labels: std::collections::BTreeMap::new(),
    };
    for pair in words.chunks(2) {
        let value = pair[1];
        match pair[0] {
            "wants" if value == "nothing" => join.topics = Vec::new(),
            "wants" => join.topics = value.split(',').map(topic).collect(),
            "cap" => join.partitions_max = Some(value.parse().unwrap()),
            "instance" => join.instance = Some(InstanceId::new(value).unwrap()),
            "ttl" => join.ttl_ms = value.parse().unwrap(),
            "heartbeat" => join.heartbeat_interval_ms = value.parse().unwrap(),
            "client" => join.client = value.to_owned(),
            "label" => join.labels.extend([label(value)]),
            "rejoin" => join.rejoin = Some(MemberEpoch(value.parse().unwrap())),
            "home" => {
                assert_eq!(value, "sink");
                join.settings.home = Home::Sink;
            }
            "sinks" => {
                let sink = |name: &str| SinkSetting { name: name.to_owned(), enforces_epoch: true };
                join.settings.sinks = value.split(',').map(sink).collect();
            }
            "even-by" => {
                assert_eq!(value, "records");
                join.settings.load = LoadSettings::records();
            }
            "together" => {
                join.settings.co_partitioned = value.split(',').map(topic).collect();
            }
            "secret" => join.secret = SecretHash([value.parse().unwrap(); 32]),
            "weight" => join.weight = value.parse().unwrap(),
            "prepares" => join.prepares = value == "yes",
            "continues" => join.continues = value == "yes",
            "follows" => join.follows = Some(member(value)),
            "drain" => join.drain_ms = Some(value.parse().unwrap()),
            "silence" => join.silence_max_ms = Some(value.parse().unwrap()),
            "runs" => join.runs_at_once = value == "at-once",
            "sees" => join.report.push(report(value)),
            word => panic!("no such part of a join: {word}"),
        }
    }
    join
}

/// `ttl_ms=4000`.
fn setting(text: &str) -> (String, u64) {
    let (name, value) = text.split_once('=').unwrap();
    (name.to_owned(), value.parse().unwrap())
}

fn preparation(name: &str, at: &str) -> AcknowledgePrepared {
    AcknowledgePrepared { group: group(), member: member(name), partition: partition(at) }
}
