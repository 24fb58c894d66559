//! Join, leave, silence, expiry, and what members say of topics.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::limits::{
    GROUP_PARTITIONS_MAX, GROUPS_MAX, MEMBERS_MAX, REASON_BYTES_MAX, RETURNING_WITHIN_MS_MAX,
    SUBSCRIPTION_TOPICS_MAX, TOPIC_PARTITIONS_MAX, TOPICS_MAX, TTL_MS_MAX, TTL_MS_MIN, WEIGHT_MAX,
};
use tenure_model::{GroupId, GroupSettings, MemberEpoch, MemberId, Partition, TopicId, TopicName};

use super::patterns::{mark_appeared, record_patterns};
use super::{Decided, Draft, Verdict, check_limit};
use crate::command::{
    Context, JoinGroup, LeaveGroup, MemberRef, ReportTopics, SilentMember, TopicReport,
};
use crate::continuity::fences_everything;
use crate::event::{Event, FreeCause, MemberJoined};
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::{Group, Member, State};

impl State {
    pub(super) fn join_group(&self, context: Context, join: &JoinGroup) -> Decided {
        check_join(join)?;
        let existing = self.groups.get(&join.group).map(AsRef::as_ref);
        let mut draft = Draft::default();
        let settings = || {
            let valid = join.settings.clone().validate();
            valid.map_err(|error| Rejection::Invalid { what: error.to_string() })
        };
        match existing {
            Some(group) if self.awaits_settings(group) => {
                let (group, settings) = (join.group.clone(), settings()?);
                draft.push(Event::GroupConfigured { group, settings });
            }
            Some(group) => check_settings(join, &group.settings)?,
            None => {
                check_limit("groups", self.groups.len() + 1, GROUPS_MAX)?;
                let (group, settings) = (join.group.clone(), settings()?);
                draft.push(Event::GroupCreated { group, settings });
            }
        }
        let gone =
            || Rejection::MemberGone { group: join.group.clone(), member: join.member.clone() };
        if existing.is_some_and(|group| group.tombstones.contains(&join.member)) {
            return Err(gone());
        }
        let record = match existing.and_then(|group| group.members.get(&join.member)) {
            Some(member) if member.absence.is_some() => return Err(gone()),
            Some(member) => rejoin(join, member, &mut draft)?,
            None if join.rejoin.is_some() => return Err(gone()),
            None => {
                if let Some(group) = existing {
                    self.withdraw_loss(join, group, &mut draft);
                }
                first_join(context, join, existing, &mut draft)?
            }
        };
        self.check_quotas(&draft)?;
        let reports = self.identify_topics(&join.group, &join.member, &join.report, &mut draft);
        let taken = self.grow_topics(&join.group, existing, &join.topics, &reports, &mut draft)?;
        // Nobody is turned away because a topic has grown that the group reads already. He reports it again.
        let is_known = existing.is_some_and(|group| {
            group.members.contains_key(&join.member)
                || reports.iter().all(|topic| group.topics.contains_key(&topic.topic_id))
        });
        if !is_known {
            taken?;
        }
        let reply = Reply::Joined {
            member_epoch: record.member_epoch,
            ttl_ms: record.ttl_ms,
            heartbeat_interval_ms: record.heartbeat_interval_ms,
        };
        Ok((reply, draft.finish(self)))
    }

    pub(super) fn report_topics(&self, report: &ReportTopics) -> Decided {
        let (group, _) = self.member(&report.group, &report.member)?;
        let mut draft = Draft::default();
        let reports =
            self.identify_topics(&report.group, &report.member, &report.topics, &mut draft);
        let taken = self.grow_topics(&report.group, Some(group), &[], &reports, &mut draft)?;

        mark_appeared(report, group, &reports, &mut draft);
        // A topic that exceeded a limit has existed all along, and must not count as new in a later report.
        if taken.is_ok() {
            record_patterns(report, group, &mut draft);
        }
        self.retire_deleted(report, group, &mut draft);

        let reply = match taken {
            Ok(()) => Reply::Done,
            Err(rejection) if draft.is_empty() => return Err(rejection),
            Err(rejection) => Reply::Verdicts(vec![Err(rejection)]),
        };
        Ok((reply, draft.finish(self)))
    }

    /// Takes in what a member sees, and answers why what does not fit into the limits is left out. Counts only grow; what
    /// it does not see stays. A named resource that nobody wants, the member that joins included, would stay for ever, and
    /// is left out too.
    fn grow_topics(
        &self,
        id: &GroupId,
        existing: Option<&Group>,
        joining: &[TopicName],
        reports: &[TopicReport],
        draft: &mut Draft,
    ) -> Result<Verdict, Rejection> {
        let mut topic_count = existing.map_or(0, |group| group.topics.len());
        let before = existing.map_or(0, |group| group.partitions.len());
        let (mut new, mut taken) = (0, Ok(()));
        let mut grown_ids = BTreeSet::new();
        for grown in grown_topics(existing, joining, reports)? {
            let topics = topic_count + usize::from(grown.is_new);
            let more = new + grown.more as usize;
            let fits = check_limit("topics of the group", topics, TOPICS_MAX)
                .and_then(|()| {
                    check_limit("partitions of the group", before + more, GROUP_PARTITIONS_MAX)
                })
                .and_then(|()| self.check_partition_quotas(existing, more));
            if fits.is_err() {
                taken = taken.and(fits);
                continue;
            }
            (topic_count, new) = (topics, more);
            grown_ids.insert(grown.topic_id);
            draft.push(Event::TopicGrown {
                group: id.clone(),
                topic: grown.topic.clone(),
                topic_id: grown.topic_id,
                partition_count: grown.partition_count,
            });
            draft.replan(id);
        }
        // Nothing moves for a rack alone: the next plan knows them.
        for TopicReport { topic_id, racks, .. } in
            reports.iter().filter(|one| !one.racks.is_empty())
        {
            let known = existing.and_then(|group| group.topics.get(topic_id));
            let is_other = known.map_or_else(
                || grown_ids.contains(topic_id),
                |topic| topic.frozen_by.is_none() && topic.racks != *racks,
            );
            if is_other {
                let (group, topic_id, racks) = (id.clone(), *topic_id, racks.clone());
                draft.push(Event::ReplicasLocated { group, topic_id, racks });
            }
        }
        Ok(taken)
    }

    pub(super) fn leave_group(&self, leave: &LeaveGroup) -> Decided {
        let (group, member) = self.member(&leave.group, &leave.member)?;
        check_limit("bytes in the reason", leave.reason.len(), REASON_BYTES_MAX)?;
        check_return(leave, member)?;
        let mut draft = Draft::default();
        let (verdicts, released) =
            self.release(&leave.group, &leave.member, &leave.partitions, &mut draft)?;
        let rest = member.owned.iter().filter(|partition| !released.contains(partition));
        free_all((&leave.group, group), &leave.member, rest, FreeCause::Left, &mut draft);
        if let Some(returning_within_ms) = leave.returning_within_ms {
            keep_place(
                (&leave.group, group),
                &leave.member,
                member,
                returning_within_ms,
                &mut draft,
            );
        } else {
            draft.push(Event::MemberLeft {
                group: leave.group.clone(),
                member: leave.member.clone(),
                reason: leave.reason.clone(),
            });
            draft.replan(&leave.group);
        }
        Ok((Reply::Verdicts(verdicts), draft.finish(self)))
    }

    pub(super) fn announce_stop(&self, group: &GroupId, member: &MemberId) -> Decided {
        self.member(group, member)?;

        let mut draft = Draft::default();
        draft.push(Event::MemberStopping { group: group.clone(), member: member.clone() });
        draft.replan(group);
        Ok((Reply::Done, draft.finish(self)))
    }

    /// Ends memberships whose leases have run out. The raft leader names them, since it may hold an expiry back.
    pub(super) fn expire_members(&self, members: &[MemberRef]) -> (Reply, Vec<Event>) {
        self.for_each(members, |named, draft| {
            let (group, member) = self.silent_too_long(named)?;
            let all = member.owned.iter();
            free_all((&named.group, group), &named.member, all, FreeCause::Expired, draft);
            self.lose_member(named, (group, member), draft);
            draft.replan(&named.group);
            Ok(())
        })
    }

    /// As [`State::expire_members`], for static members whose places are kept.
    pub(super) fn reserve_members(
        &self,
        members: &[MemberRef],
        returning_within_ms: u64,
    ) -> (Reply, Vec<Event>) {
        self.for_each(members, |named, draft| {
            let (group, member) = self.silent_too_long(named)?;
            if member.instance.is_none() {
                return Err(Rejection::Invalid {
                    what: format!("{} has no instance id: no place is kept", named.member),
                });
            }
            check_return_length(returning_within_ms)?;
            let all = member.owned.iter();
            free_all((&named.group, group), &named.member, all, FreeCause::Expired, draft);
            if !self.old_reservation_is_no_loss() {
                self.quarantine(named, (group, member), draft);
            }
            keep_place((&named.group, group), &named.member, member, returning_within_ms, draft);
            Ok(())
        })
    }

    /// Notes until when the leases of members last that the raft leader does not hear. A nearer end counts.
    pub(super) fn mark_members_silent(&self, members: &[SilentMember]) -> (Reply, Vec<Event>) {
        self.for_each(members, |SilentMember { member: named, until }, draft| {
            let (_, member) = self.membership(named)?;
            if member.silent_until.is_some_and(|known| known <= *until) {
                return Err(nothing_to_do(named, "is silent already"));
            }
            let (group, member) = (named.group.clone(), named.member.clone());
            draft.push(Event::MemberSilenced { group, member, until: *until });
            Ok(())
        })
    }

    pub(super) fn mark_members_heard(&self, members: &[MemberRef]) -> (Reply, Vec<Event>) {
        self.for_each(members, |named, draft| {
            let (_, member) = self.membership(named)?;
            if member.silent_until.is_none() {
                return Err(nothing_to_do(named, "is not silent"));
            }
            draft.push(Event::MemberHeard {
                group: named.group.clone(),
                member: named.member.clone(),
            });
            Ok(())
        })
    }

    /// One verdict for each line. A line that stands there twice counts once.
    fn for_each<T: Ord>(
        &self,
        lines: &[T],
        decide: impl Fn(&T, &mut Draft) -> Verdict,
    ) -> (Reply, Vec<Event>) {
        let mut draft = Draft::default();
        let mut seen = BTreeSet::new();
        let verdicts = lines
            .iter()
            .map(|line| if seen.insert(line) { decide(line, &mut draft) } else { Ok(()) })
            .collect();
        (Reply::Verdicts(verdicts), draft.finish(self))
    }

    /// The member that `named` means, if the log says that it is silent and its lease has run out.
    fn silent_too_long(&self, named: &MemberRef) -> Result<(&Group, &Member), Rejection> {
        let (group, member) = self.membership(named)?;
        match member.silent_until {
            Some(until) if until <= self.time => Ok((group, member)),
            Some(until) => Err(nothing_to_do(
                named,
                &format!("has a lease for {} ms more", until.since(self.time)),
            )),
            None => Err(nothing_to_do(named, "is not silent")),
        }
    }

    /// The member that `named` means, if it is still that membership.
    fn membership(&self, named: &MemberRef) -> Result<(&Group, &Member), Rejection> {
        let (group, member) = self.member(&named.group, &named.member)?;
        check_member_epoch(named.member_epoch, member.epoch, || named.member.clone())?;
        Ok((group, member))
    }
}

/// Frees what `member` owns.
pub(crate) fn free_all<'a>(
    (id, group): (&GroupId, &Group),
    member: &MemberId,
    owned: impl Iterator<Item = &'a Partition>,
    cause: FreeCause,
    draft: &mut Draft,
) {
    for partition in owned {
        let Some(epoch) = group.partitions.get(partition).and_then(|state| state.epoch) else {
            continue;
        };
        draft.push(Event::PartitionReleased {
            group: id.clone(),
            partition: *partition,
            member: member.clone(),
            epoch,
            cause,
        });
    }
}

/// Keeps the place of a static member. The target goes on to name it, unless an operator drains it.
fn keep_place(
    (id, group): (&GroupId, &Group),
    name: &MemberId,
    member: &Member,
    returning_within_ms: u64,
    draft: &mut Draft,
) {
    draft.push(Event::MemberAbsent {
        group: id.clone(),
        member: name.clone(),
        returning_within_ms,
    });
    if group.drains(member.selectors(name), &BTreeSet::new()) {
        draft.push(Event::MemberDrained {
            group: id.clone(),
            member: name.clone(),
            draining: true,
        });
        draft.replan(id);
    }
}

/// Refuses a return of a member that nothing would tell from another.
fn check_return(leave: &LeaveGroup, member: &Member) -> Verdict {
    let Some(returning_within_ms) = leave.returning_within_ms else { return Ok(()) };
    if member.instance.is_none() {
        return Err(Rejection::Invalid {
            what: format!(
                "member {} has no instance ID, so its partitions cannot be reserved: leave permanently, or join with one",
                leave.member
            ),
        });
    }
    check_return_length(returning_within_ms)
}

fn check_return_length(returning_within_ms: u64) -> Verdict {
    if (1..=RETURNING_WITHIN_MS_MAX).contains(&returning_within_ms) {
        return Ok(());
    }
    Err(Rejection::Invalid {
        what: format!(
            "returning_within_ms is {returning_within_ms}: use 1 to {RETURNING_WITHIN_MS_MAX}"
        ),
    })
}

fn nothing_to_do(named: &MemberRef, what: &str) -> Rejection {
    Rejection::NothingToDo { what: format!("{} {what}", named.member) }
}

fn check_member_epoch(
    given: MemberEpoch,
    current: MemberEpoch,
    member: impl FnOnce() -> MemberId,
) -> Verdict {
    if given == current {
        Ok(())
    } else {
        Err(Rejection::StaleMember { member: member(), given, current })
    }
}

/// Checks what the state must never take in, whoever checked before.
fn check_join(join: &JoinGroup) -> Verdict {
    check_limit("topics in the subscription", join.topics.len(), SUBSCRIPTION_TOPICS_MAX)?;
    check_limit("bytes in client", join.client.len(), REASON_BYTES_MAX)?;
    let problem = if !(TTL_MS_MIN..=TTL_MS_MAX).contains(&join.ttl_ms) {
        format!("ttl_ms is {}: use {TTL_MS_MIN} to {TTL_MS_MAX}", join.ttl_ms)
    } else if join.heartbeat_interval_ms == 0 || join.heartbeat_interval_ms > join.ttl_ms / 3 {
        format!(
            "heartbeat_interval_ms is {}: use 1 to {}, a third of ttl_ms",
            join.heartbeat_interval_ms,
            join.ttl_ms / 3
        )
    } else if join.partitions_max == Some(0) {
        "partitions_max is 0: omit it, or use at least 1".to_owned()
    } else if !(1..=WEIGHT_MAX).contains(&join.weight) {
        format!("weight is {}: use 1 to {WEIGHT_MAX}", join.weight)
    } else if let Err(error) = join.settings.load.validate() {
        error.to_string()
    } else if let Err(error) = join.settings.check_together(&join.topics) {
        error.to_string()
    } else {
        return Ok(());
    };
    Err(Rejection::Invalid { what: problem })
}

fn check_settings(join: &JoinGroup, existing: &GroupSettings) -> Verdict {
    let mut given = join.settings.clone();
    given.sinks.sort();
    let sinks = |settings: &GroupSettings| {
        let names: Vec<String> = settings
            .sinks
            .iter()
            .map(|sink| {
                let kind = if sink.enforces_epoch { "fenced" } else { "not fenced" };
                format!("{} ({kind})", sink.name)
            })
            .collect();
        format!("[{}]", names.join(", "))
    };
    let (setting, existing, given) = if given.home != existing.home {
        ("home", existing.home.as_str().to_owned(), given.home.as_str().to_owned())
    } else if given.takeover != existing.takeover {
        ("takeover", existing.takeover.as_str().to_owned(), given.takeover.as_str().to_owned())
    } else if given.sinks != existing.sinks {
        ("sinks", sinks(existing), sinks(&given))
    } else {
        return Ok(());
    };
    Err(Rejection::SettingsConflict { group: join.group.clone(), setting, existing, given })
}

fn record_of(join: &JoinGroup, member_epoch: MemberEpoch) -> MemberJoined {
    let topics: BTreeSet<TopicName> = join.topics.iter().cloned().collect();
    let continues = join.continues && fences_everything(&join.settings);
    MemberJoined {
        group: join.group.clone(),
        member: join.member.clone(),
        member_epoch,
        instance: join.instance.clone(),
        topics: topics.into_iter().collect(),
        ttl_ms: join.ttl_ms,
        heartbeat_interval_ms: join.heartbeat_interval_ms,
        client: join.client.clone(),
        partitions_max: join.partitions_max,
        prepares: join.prepares,
        runs_at_once: join.runs_at_once,
        weight: join.weight,
        secret: join.secret,
        labels: join.labels.clone(),
        continues,
        silence_max_ms: join.silence_max_ms.filter(|ms| continues && *ms < join.ttl_ms),
        selection: join.selection.clone(),
        drain_ms: join.drain_ms,
        declared_types: join.declared_types.clone(),
        follows: join.follows.clone(),
    }
}

fn first_join(
    context: Context,
    join: &JoinGroup,
    existing: Option<&Group>,
    draft: &mut Draft,
) -> Result<MemberJoined, Rejection> {
    let earlier = existing.and_then(|group| group.instance(join.instance.as_ref()?));
    if let (Some((member, record)), Some(instance)) = (earlier, &join.instance)
        && record.absence.is_none()
    {
        let (instance, member) = (instance.clone(), member.clone());
        return Err(Rejection::InstanceInUse { instance, member });
    }
    if let (Some(group), None) = (existing, earlier) {
        check_limit("members of the group", group.members.len() + 1, MEMBERS_MAX)?;
    }
    let record = record_of(join, MemberEpoch(context.index.0));
    draft.push(Event::MemberJoined(Box::new(record.clone())));
    if let Some((member, _)) = earlier {
        let group = join.group.clone();
        draft.push(Event::MemberReplaced {
            group: group.clone(),
            from: member.clone(),
            to: join.member.clone(),
        });
        let reason = format!("returned as {}", join.member);
        draft.push(Event::MemberLeft { group, member: member.clone(), reason });
    }
    if existing.is_some_and(|group| group.drains(record.selectors(), &BTreeSet::new())) {
        let (group, member) = (join.group.clone(), join.member.clone());
        draft.push(Event::MemberDrained { group, member, draining: true });
    }
    let GroupSettings { load, co_partitioned, .. } = &join.settings;
    // Who takes a lock by single calls says nothing of how records are shared.
    let decides = !join.runs_at_once;
    if existing.filter(|_| decides).is_some_and(|group| {
        group.settings.load != *load || group.settings.co_partitioned != *co_partitioned
    }) {
        let (group, load, co_partitioned) = (join.group.clone(), *load, co_partitioned.clone());
        draft.push(Event::GroupWeighed { group, load, co_partitioned });
    }
    draft.replan(&join.group);
    Ok(record)
}

/// A join of a live member: a retry, or a session that is taken up again. It is the same membership.
fn rejoin(join: &JoinGroup, member: &Member, draft: &mut Draft) -> Result<MemberJoined, Rejection> {
    member.check_secret(&join.member, join.secret)?;
    if let Some(given) = join.rejoin {
        check_member_epoch(given, member.epoch, || join.member.clone())?;
    }
    if join.instance != member.instance {
        return Err(Rejection::Invalid {
            what: format!("instance id of the live member {} cannot change", join.member),
        });
    }
    let mut record = record_of(join, member.epoch);
    // Operators name members by labels: those of the first join count.
    record.labels.clone_from(&member.labels);
    // The member may still count on the longer lease.
    record.ttl_ms = record.ttl_ms.max(member.ttl_ms);
    record.continues |= member.continues;
    record.heartbeat_interval_ms = record.heartbeat_interval_ms.max(member.heartbeat_interval_ms);
    if member.silent_until.is_some() {
        draft.push(Event::MemberHeard { group: join.group.clone(), member: join.member.clone() });
    }
    let plans_differ = record.topics != member.topics
        || record.partitions_max != member.partitions_max
        || record.weight != member.weight;
    let rest_differs = record.ttl_ms != member.ttl_ms
        || record.heartbeat_interval_ms != member.heartbeat_interval_ms
        || record.client != member.client
        || record.prepares != member.prepares
        || record.continues != member.continues
        || record.silence_max_ms != member.silence_max_ms
        || record.drain_ms != member.drain_ms
        || (record.selection.is_some() && member.standing.is_none())
        || (record.declared_types.is_some() && member.selection_id.is_none())
        || record.runs_at_once != member.runs_at_once;
    if plans_differ || rest_differs {
        draft.push(Event::MemberUpdated(Box::new(record.clone())));
    }
    if plans_differ {
        draft.replan(&join.group);
    }
    Ok(record)
}

/// A topic that has more partitions than the group knows.
struct Grown<'a> {
    topic: &'a TopicName,
    topic_id: TopicId,
    partition_count: u32,
    /// Partitions that the group does not know.
    more: u32,
    is_new: bool,
}

/// What has grown of what a member sees.
fn grown_topics<'a>(
    existing: Option<&'a Group>,
    joining: &[TopicName],
    reports: &'a [TopicReport],
) -> Result<Vec<Grown<'a>>, Rejection> {
    let mut largest: BTreeMap<TopicId, (&TopicName, u32)> = BTreeMap::new();
    for report in reports {
        if !(1..=TOPIC_PARTITIONS_MAX).contains(&report.partition_count) {
            return Err(Rejection::Invalid {
                what: format!(
                    "partition count of topic {} is {}: use 1 to {TOPIC_PARTITIONS_MAX}",
                    report.topic, report.partition_count
                ),
            });
        }
        let known = existing.and_then(|group| group.topics.get(&report.topic_id));
        let slot = largest
            .entry(report.topic_id)
            .or_insert((known.map_or(&report.topic, |topic| &topic.name), 0));
        if slot.0 != &report.topic {
            return Err(Rejection::Invalid {
                what: format!(
                    "topic id {} is known as {}, not {}: report it under its name",
                    report.topic_id, slot.0, report.topic
                ),
            });
        }
        slot.1 = slot.1.max(report.partition_count);
    }
    let mut grown = Vec::new();
    for (topic_id, (topic, count)) in largest {
        let known = existing.and_then(|group| group.topics.get(&topic_id));
        let before = known.map_or(0, |topic| topic.partition_count);
        // A member with an old look at a topic that was created anew changes nothing.
        if count <= before || known.is_some_and(|topic| topic.frozen_by.is_some()) {
            continue;
        }
        let is_wanted = || {
            let mut members = existing.into_iter().flat_map(|group| group.members.values());
            joining.contains(topic) || members.any(|member| member.subscribes_to(topic))
        };
        if known.is_none() && count == 1 && topic_id == TopicId::of_name(topic) && !is_wanted() {
            continue;
        }
        let is_topic = || {
            let mut topics = existing.into_iter().flat_map(|group| group.topics.values());
            topics.any(|other| other.name == *topic && other.frozen_by.is_none())
        };
        // It would count as the later life of that topic, which nobody would read any more.
        if known.is_none() && count == 1 && topic_id == TopicId::of_name(topic) && is_topic() {
            if joining.contains(topic) {
                return Err(Rejection::Invalid {
                    what: format!(
                        "{topic} is a topic of the group: choose another name for the lock or schedule"
                    ),
                });
            }
            continue;
        }
        let (more, is_new) = (count - before, known.is_none());
        grown.push(Grown { topic, topic_id, partition_count: count, more, is_new });
    }
    Ok(grown)
}
