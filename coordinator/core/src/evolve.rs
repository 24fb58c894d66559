//! From events to the next state. Decides nothing, and cannot fail: an event that would break an invariant halts its
//! group instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_model::limits::{
    OPERATION_MOVES_MAX, OPERATOR_HISTORY_MAX, PATTERNS_MAX, REWINDS_MAX, TOMBSTONES_MAX,
};
use tenure_model::{
    Epoch, GroupId, MemberId, Partition, PartitionIndex, ReplicaRacks, RequestId, TopicId,
    TopicName,
};

use crate::command::OffsetCommit;
use crate::continuity::FormerOwner;
use crate::deadline::{Deadline, OUTAGE_BACKOFF_MS_MAX, Timing};
use crate::event::{Event, MemberJoined};
use crate::fault::LogPosition;
use crate::history::PastFinding;
use crate::intent::IntentId;
use crate::lineage::Lineage;
use crate::opinion::{FINDINGS_MAX, Finding, Standing};
use crate::records::{LabelSetId, Records};
use crate::rollout::Override;
use crate::shared_map::SharedSet;
use crate::state::{
    Absence, Committed, Group, Halt, Member, Operation, Ownership, PartitionState, Preparation,
    Sizes, State, Topic,
};

impl State {
    pub(crate) fn evolve(&mut self, event: &Event) {
        self.record_change(event);
        match event {
            Event::GroupCreated { group, settings } => {
                let created = Group { settings: settings.clone(), ..Group::default() };
                self.groups.insert(group.clone(), Arc::new(created));
                if self.time < self.former_leases_end {
                    self.await_former_leases(group, self.former_leases_end);
                }
            }
            Event::GroupConfigured { group, settings } => self.change_group(group, |group, _| {
                group.settings.clone_from(settings);
                Ok(())
            }),
            Event::ForgottenFenced { group, .. } => self.change_group(group, |group, _| {
                group.has_forgotten_owner = false;
                Ok(())
            }),
            Event::GroupRemoved { group } => {
                if let Some(removed) = self.groups.remove(group) {
                    self.sizes.replace(removed.sizes(), Sizes::default());
                    if let Some(end) = removed.first_deadline() {
                        self.first_deadlines.remove(&(end, group.clone()));
                    }
                }
            }
            Event::MemberJoined(joined) => self.add_member(joined),
            Event::MemberUpdated(joined) => self.update_member(joined),
            Event::MemberLeft { group, member, .. } => self.remove_member(group, member, false),
            Event::MemberExpired { group, member } => self.remove_member(group, member, true),
            Event::LossRecorded { group, member, loss } => self.change_group(group, |group, _| {
                group.losses.insert(member.clone(), loss.clone());
                Ok(())
            }),
            Event::LossWithdrawn { group, member, successor } => {
                self.change_group(group, |group, _| {
                    if let Some(loss) = group.losses.get_mut(member) {
                        loss.successor = Some(successor.clone());
                    }
                    Ok(())
                });
            }
            Event::MemberAbsent { group, member, returning_within_ms } => {
                self.change_member(group, member, |member| {
                    member.absence = Some(Absence { returning_within_ms: *returning_within_ms });
                    member.silent_until = None;
                    member.draining = false;
                });
            }
            Event::MemberReplaced { group, from, to } => {
                self.change_group(group, |group, _| {
                    group.replace_member(from, to);
                    group.inherit_loans(from, to);
                    Ok(())
                });
            }
            Event::MemberSilenced { group, member, until } => {
                self.change_member(group, member, |member| member.silent_until = Some(*until));
            }
            Event::MemberHeard { group, member } => {
                self.change_member(group, member, |member| member.silent_until = None);
            }
            Event::MemberDrained { group, member, draining } => {
                self.change_member(group, member, |member| member.draining = *draining);
            }
            Event::MemberStopping { group, member } => {
                self.change_member(group, member, |member| member.draining = true);
            }
            Event::MemberJudged { group, member, finding } => self.judge(group, member, finding),
            Event::RolloutOverridden { group, decision } => {
                self.change_group(group, |group, timing| {
                    match decision {
                        Override::AcceptRelease => group.accept_release(timing.now),
                        Override::ForgetTypes => group.forget_types(),
                    }
                    Ok(())
                })
            }
            Event::TopicGrown { group, topic, topic_id, partition_count } => {
                self.change_group(group, |group, _| {
                    group.grow_topic(topic, *topic_id, *partition_count);
                    Ok(())
                });
            }
            Event::ReplicasLocated { group, topic_id, racks } => {
                self.change_group(group, |group, _| {
                    if let Some(topic) = group.topics.get_mut(topic_id) {
                        topic.racks.clone_from(racks);
                    }
                    Ok(())
                });
            }
            Event::TopicRemoved { group, topic_id, stays_known } => {
                self.change_group(group, |group, timing| {
                    let mut own =
                        group.partitions.iter().filter(|(at, _)| at.topic_id == *topic_id);
                    let is_current =
                        group.topics.get(topic_id).is_some_and(|topic| topic.frozen_by.is_none());
                    group.has_forgotten_owner |=
                        is_current && own.any(|(_, state)| state.former_owner.is_some());

                    let removed = group.remove_topic(*topic_id, timing);
                    if let Some(topic) = removed.filter(|_| *stays_known) {
                        group.topics.insert(*topic_id, Topic { partition_count: 0, ..topic });
                    }
                    Ok(())
                });
            }
            Event::PartitionPlanned { group, partition, member } => {
                self.change_group(group, |group, timing| {
                    group.change_partition(*partition, timing, |_, target| {
                        match member {
                            Some(member) => target.insert(*partition, member.clone()),
                            None => target.remove(partition),
                        };
                        Ok(())
                    })
                });
            }
            Event::GroupWeighed { group, load, co_partitioned } => {
                self.change_group(group, |group, _| {
                    group.settings.load = *load;
                    group.settings.co_partitioned.clone_from(co_partitioned);
                    Ok(())
                });
            }
            Event::GroupEpochRaised { group, group_epoch } => {
                self.change_group(group, |group, _| {
                    group.epoch = *group_epoch;
                    Ok(())
                });
            }
            Event::TargetInstalled { group, group_epoch, changes } => {
                self.change_group(group, |group, timing| {
                    group.target_epoch = *group_epoch;
                    changes.iter().try_for_each(|(partition, member)| {
                        group.change_partition(*partition, timing, |_, target| {
                            match member {
                                Some(member) => target.insert(*partition, member.clone()),
                                None => target.remove(partition),
                            };
                            Ok(())
                        })
                    })
                });
            }
            Event::TargetConfirmed { group, group_epoch } => {
                self.change_group(group, |group, _| {
                    group.target_epoch = *group_epoch;
                    Ok(())
                });
            }
            Event::IntentSet { group, id, intent } => self.change_group(group, |group, timing| {
                let before = group.retention();
                group.note_if_unmatched(id);
                group.intents.insert(id.clone(), intent.clone());
                group.follow_intents();
                group.follow_deadlines([before], [group.retention()], timing);
                if *id == IntentId::Fence {
                    let registered =
                        group.partitions.iter().filter(|(_, state)| state.is_registered());
                    for partition in registered.map(|(partition, _)| *partition).collect::<Vec<_>>()
                    {
                        group.change_partition(partition, timing, |state, _| {
                            state.forget_registration();
                            Ok(())
                        })?;
                    }
                }
                Ok(())
            }),
            Event::IntentLifted { group, id } => self.change_group(group, |group, timing| {
                let before = group.retention();
                let lifted = group.intents.remove(id);
                if let IntentId::Drain(selector) = id {
                    group.unmatched_drains.remove(selector);
                }
                if lifted.is_some_and(|intent| intent.until.is_some()) {
                    group.follow_intents();
                }
                group.follow_deadlines([before], [group.retention()], timing);
                Ok(())
            }),
            Event::GroupResumed { group } => self.change_group(group, |group, _| {
                group.halt = None;
                Ok(())
            }),
            Event::PartitionGranted { group, partition, member, epoch } => {
                self.grant(group, *partition, member, *epoch);
            }
            Event::PreparationBegun { group, partition, member } => {
                let preparation = Preparation { member: member.clone(), ready: false };
                self.change_preparation(group, *partition, member, Some(Box::new(preparation)));
            }
            Event::PreparationReady { group, partition, .. } => {
                self.change_partition(group, *partition, |state| {
                    if let Some(preparation) = &mut state.preparation {
                        preparation.ready = true;
                    }
                });
            }
            Event::PreparationCalledOff { group, partition, member } => {
                self.change_preparation(group, *partition, member, None);
            }
            Event::PartitionAcquired { group, partition, home_initialised, resume, .. } => {
                let incarnation = self.incarnation;
                self.change_partition(group, *partition, |state| {
                    state.home_initialised |= home_initialised;
                    state.former_owner = None;
                    if let Some(resume) = resume {
                        state.begin_records(*resume, incarnation);
                        state.home_offset = None;
                    }
                    if let Ownership::Held { acquired, .. } = &mut state.ownership {
                        *acquired = true;
                        state.note_acquired();
                    }
                });
            }
            Event::PartitionRevoked { group, partition, member, .. } => {
                self.change_ownership(group, *partition, member, |state| {
                    state.ownership = Ownership::Revoking { member: member.clone() };
                    Ok(())
                });
            }
            Event::PartitionReleased { group, partition, member, cause, .. } => {
                let ended = self.moment();
                let past_max = self.past_grants_max(group);
                let is_sparse = !self.old_history_keeps_empty_grants();
                let owner = self.groups.get(group).and_then(|group| group.members.get(member));
                let label_set = owner.map(|owner| owner.label_set).unwrap_or_default();
                let continues = owner.is_some_and(|owner| owner.continues);
                self.change_ownership(group, *partition, member, |state| {
                    if is_sparse {
                        state.drop_empty_grant(past_max);
                    }
                    state.end_grant((ended, *cause), label_set, past_max);
                    state.ownership = Ownership::Free;
                    state.freed_by = Some(*cause);
                    state.blame_count = 0;
                    state.doubt_home_offset(*cause);
                    state.note_former_owner(*cause, continues);
                    // A handler that drained in order has stopped failing.
                    let has_recovered = cause.is_orderly()
                        && state.has_failing_handler()
                        && !state.is_backing_off();
                    if state.is_registered() || has_recovered {
                        state.failed_acquires = None;
                    }
                    Ok(())
                });
            }
            Event::PartitionBackedOff { group, partition, member, failure } => {
                self.change_partition(group, *partition, |state| {
                    let failed = state.failed_acquires.get_or_insert_default();
                    failed.count = failed.count.saturating_add(1);
                    failed.members.insert(member.clone());
                    failed.last.clone_from(failure);
                    failed.backing_off = true;
                });
            }
            Event::BackoffEnded { group, partition } => {
                self.change_group(group, |group, timing| group.end_backoff(*partition, timing));
            }
            Event::OffsetCommitted { group, commit, rewind, .. } => {
                self.commit(group, commit, rewind.as_ref());
            }
            Event::OffsetResetChanged { group, partition, reset } => {
                let home = self.groups.get(group).map(|group| group.settings.home);
                let incarnation = self.incarnation;
                let keeps_home_offset = self.keeps_home_offsets(group);
                let keeps_finished = !self.old_metadata_is_opaque();
                self.change_partition(group, *partition, |state| {
                    if let Some(reset) = reset.as_ref().filter(|_| keeps_home_offset) {
                        state.reset_home_offset(reset.stage);
                    }
                    state.set_reset(
                        reset.as_ref(),
                        home.unwrap_or_default(),
                        incarnation,
                        keeps_finished,
                    );
                });
            }
            Event::PartitionStopped { group, partition, divergence } => {
                self.change_partition(group, *partition, |state| {
                    state.divergence = Some(Box::new(*divergence))
                });
            }
            Event::PartitionProgressed { group, partition } => {
                self.change_partition(group, *partition, |state| state.failed_acquires = None);
            }
            Event::PositionStored { group, partition, position } => {
                self.change_partition(group, *partition, |state| {
                    state.position = Some(Box::new(*position))
                });
            }
            Event::HomeOffsetStored { group, partition, offset } => {
                self.change_partition(group, *partition, |state| state.home_offset = Some(*offset));
            }
            Event::FinishedRecordsStored { group, partition, epoch, finished } => {
                self.change_partition(group, *partition, |state| {
                    state.store_finished(*epoch, *finished)
                });
            }
            Event::BisectionChanged { group, bisection } => {
                self.change_group(group, |group, timing| {
                    group.bisection.clone_from(bisection);
                    group.deadlines.clear(&Deadline::Trial);
                    let trial = bisection.as_ref().map(|_| Deadline::Trial);
                    group.follow_deadlines([None], [trial], timing);
                    Ok(())
                });
            }
            Event::TrialExtended { group, until } => self.change_group(group, |group, _| {
                group.deadlines.set(Deadline::Trial, *until);
                Ok(())
            }),
            Event::LetterPositionMoved { group, position } => {
                self.change_group(group, |group, _| {
                    group.letter_position = Some(position.clone());
                    Ok(())
                })
            }
            Event::PartitionBlamed { group, partition, count } => {
                self.change_partition(group, *partition, |state| state.blame_count = *count);
            }
            Event::TopicDisputed { group, member, topic, topic_id } => {
                self.change_member(group, member, |member| {
                    match topic_id {
                        Some(topic_id) => member.disputed_topics.insert(topic.clone(), *topic_id),
                        None => member.disputed_topics.remove(topic),
                    };
                });
            }
            Event::TopicIdentified { group, topic_id, broker_id } => {
                self.change_group(group, |group, _| {
                    group
                        .topics
                        .entry(*topic_id)
                        .and_modify(|topic| topic.broker_id = Some(*broker_id));
                    Ok(())
                })
            }
            Event::TopicReinstated { group, topic_id } => self.change_group(group, |group, _| {
                group.reinstate_topic(*topic_id);
                Ok(())
            }),
            Event::PatternRecorded { group, pattern } => self.change_group(group, |group, _| {
                if group.patterns.len() >= PATTERNS_MAX {
                    group.patterns.pop_front();
                }
                group.patterns.push_back(*pattern);
                Ok(())
            }),
            Event::TopicAppeared { group, topic_id } => self.change_group(group, |group, _| {
                if let Some(topic) = group.topics.get_mut(topic_id) {
                    topic.initial_partition_count = 0;
                }
                Ok(())
            }),
            Event::TopicDeleted { group, topic_id } => {
                let now = self.time;
                self.change_group(group, |group, _| {
                    if let Some(topic) = group.topics.get_mut(topic_id) {
                        topic.frozen_by = Some(*topic_id);
                        topic.deleted_at = Some(now);
                    }
                    Ok(())
                });
            }
            Event::ClusterFounded { settings, first_epoch } => {
                self.is_founded = true;
                self.settings = *settings;
                self.begin_incarnation(*first_epoch);
            }
            Event::ClusterRestored { first_epoch } => {
                self.begin_incarnation(*first_epoch);
                self.forget_what_may_be_over();
                self.mark_all_former_owners();
                self.await_all_former_leases();
            }
            Event::FormerLeasesEnded { group } => {
                self.change_group(group, |group, _| {
                    group.deadlines.clear(&Deadline::FormerLeases);
                    Ok(())
                });
            }
            Event::ClusterIdentified { id } => {
                self.lineage = Some(Lineage::new(*id, self.incarnation))
            }
            Event::SettingsChanged { settings } => self.settings = *settings,
            Event::OpinionsSwitched { are_off } => self.has_opinions_off = *are_off,
            Event::EpochFloorRaised { floor } => {
                self.epoch_counter = self.epoch_counter.max(floor.get());
            }
            Event::FeatureLevelRaised { level } => self.level = *level,
            Event::OperatorActed { .. } => self.remember(event),
        }
        self.shorten_drains(event);
    }

    fn judge(&mut self, group: &GroupId, member: &MemberId, finding: &Finding) {
        let past =
            PastFinding { at: self.moment(), member: member.clone(), finding: finding.clone() };
        self.change_group(group, |group, timing| {
            group.apply_finding(member, finding, timing);
            if finding.is_routine() {
                return Ok(());
            }

            if group.findings.len() >= FINDINGS_MAX {
                group.findings.pop_front();
            }
            group.findings.push_back(Arc::new(past));
            Ok(())
        });
    }

    fn add_member(&mut self, joined: &MemberJoined) {
        let is_new = || {
            let group = self.groups.get(&joined.group);
            group.is_some_and(|group| group.admits_as_new(self.time))
        };
        let mut member = Member {
            epoch: joined.member_epoch,
            instance: joined.instance.clone(),
            topics: joined.topics.clone(),
            ttl_ms: joined.ttl_ms,
            heartbeat_interval_ms: joined.heartbeat_interval_ms,
            client: joined.client.clone(),
            partitions_max: joined.partitions_max,
            prepares: joined.prepares,
            runs_at_once: joined.runs_at_once,
            weight: joined.weight,
            secret: joined.secret,
            labels: joined.labels.clone(),
            label_set: LabelSetId::default(),
            draining: false,
            joined_at: self.now,
            assignment_version: self.applied,
            owned: SharedSet::default(),
            silent_until: None,
            absence: None,
            disputed_topics: BTreeMap::new(),
            continues: joined.continues,
            silence_max_ms: joined.silence_max_ms,
            standing: joined.selection.as_deref().map(|text| Standing::new(text, is_new())),
            drain_ms: joined.drain_ms,
            selection_id: None,
            inherited_epoch: None,
        };
        let resumes = !self.old_joins_are_starts();
        self.change_group(&joined.group, |group, timing| {
            let before = group.retention();
            if resumes {
                group.resume(&mut member, joined, timing.now);
            }
            member.label_set = group.label_set(&member.labels, member.assignment_version);
            group.members.insert(joined.member.clone(), member);
            for selector in joined.selectors() {
                group.unmatched_drains.remove(&selector);
            }
            group.follow_deadlines([before], [group.retention()], timing);
            Ok(())
        });
        self.declare_types(joined);
    }

    fn declare_types(&mut self, joined: &MemberJoined) {
        let Some(text) = &joined.declared_types else { return };
        let is_old_rule = self.old_joins_are_starts();
        self.change_group(&joined.group, |group, timing| {
            group.declare_types(joined, text, is_old_rule, timing.now);
            Ok(())
        });
    }

    fn update_member(&mut self, joined: &MemberJoined) {
        self.change_member(&joined.group, &joined.member, |member| {
            member.topics.clone_from(&joined.topics);
            member.disputed_topics.retain(|topic, _| joined.topics.contains(topic));
            member.ttl_ms = joined.ttl_ms;
            member.heartbeat_interval_ms = joined.heartbeat_interval_ms;
            member.client.clone_from(&joined.client);
            member.partitions_max = joined.partitions_max;
            member.prepares = joined.prepares;
            member.runs_at_once = joined.runs_at_once;
            member.weight = joined.weight;
            member.continues = joined.continues;
            member.silence_max_ms = joined.silence_max_ms;
            member.drain_ms = joined.drain_ms;
            if member.standing.is_none() {
                member.standing =
                    joined.selection.as_deref().map(|text| Standing::new(text, false));
            }
        });
        self.declare_types(joined);
    }

    fn remove_member(&mut self, group: &GroupId, member: &MemberId, is_lost: bool) {
        let may_resume = !self.old_joins_are_starts();
        self.change_group(group, |group, timing| {
            if may_resume {
                group.note_departure(member, is_lost, timing.now);
            }
            group.note_last_selection(member);
            group.end_acceptance_with(member);
            let before = group.members.remove(member).and_then(|record| record.deadline(member));
            group.follow_deadlines([before, None], [None, group.retention()], timing);
            group.end_intents_of(member);
            if group.tombstones.len() >= TOMBSTONES_MAX
                && let Some(oldest) = group.tombstones.pop_front()
            {
                group.losses.remove(&oldest);
                group.departures.remove(&oldest);
            }
            group.tombstones.push_back(member.clone());
            Ok(())
        });
    }

    fn grant(&mut self, group: &GroupId, partition: Partition, member: &MemberId, epoch: Epoch) {
        let is_new = epoch.get() > self.epoch_counter;
        self.epoch_counter = self.epoch_counter.max(epoch.get());
        let granted = self.moment();
        let only_registers =
            self.groups.get(group).is_some_and(|group| group.needs_registration(partition));
        self.change_ownership(group, partition, member, |state| {
            if let Some(owner) = state.ownership.owner() {
                return Err(format!(
                    "{partition} would be granted to {member} while {owner} owns it"
                ));
            }
            if !is_new {
                return Err(format!(
                    "{partition} would be granted at {epoch}, which was given before"
                ));
            }
            state.ownership = Ownership::Held { member: member.clone(), acquired: false };
            state.epoch = Some(epoch);
            state.granted = granted;
            state.records = Records::default();
            state.preparation = None;
            if only_registers {
                state.former_owner = Some(FormerOwner::BeingFenced);
            }
            Ok(())
        });
    }

    fn commit(&mut self, group: &GroupId, commit: &OffsetCommit, rewind: Option<&RequestId>) {
        // Neither deadlines nor look-ups depend on offsets, and this is the most frequent event.
        let partitions =
            self.groups.get_mut(group).map(|group| &mut Arc::make_mut(group).partitions);
        if let Some(state) = partitions.and_then(|found| found.get_mut(&commit.partition)) {
            if let Some(committed) = &state.committed
                && commit.next_offset < committed.next_offset
                && rewind.is_none()
            {
                let (partition, known) = (commit.partition, committed.next_offset);
                let what = format!(
                    "the offset of {partition} would move back from {known} without a rewind"
                );
                self.change_group(group, |_, _| Err(what));
                return;
            }
            state.home_initialised = true;
            let next_offset = commit.next_offset;
            match commit.leader_epoch {
                Some(leader_epoch) => {
                    state.position = Some(Box::new(LogPosition { next_offset, leader_epoch }))
                }
                None => {
                    drop(state.position.take_if(|position| {
                        rewind.is_some() || position.next_offset != next_offset
                    }))
                }
            }
            if state.recovers_at(next_offset) {
                state.failed_acquires = None;
            }
            if let (Some(before), Some(_)) = (&state.committed, rewind) {
                state.rewind_records(before.next_offset, commit.next_offset);
            }
            let before = state.committed.take();
            let mut rewinds = before.map(|committed| committed.rewinds).unwrap_or_default();
            if let Some(rewind) = rewind {
                let forgotten = (rewinds.len() + 1).saturating_sub(REWINDS_MAX);
                rewinds = rewinds.iter().skip(forgotten).chain([rewind]).cloned().collect();
            }
            state.committed = Some(Committed {
                rewinds,
                next_offset: commit.next_offset,
                epoch: commit.epoch,
                sequence: commit.sequence,
                metadata: commit.metadata.clone(),
            });
        }
    }

    fn remember(&mut self, event: &Event) {
        let Event::OperatorActed {
            request,
            actor,
            reason,
            action,
            group,
            subject,
            group_epoch,
            moves,
        } = event
        else {
            return;
        };
        if self.operations.len() >= OPERATOR_HISTORY_MAX {
            self.operations.pop_front();
        }
        self.operations.push_back(Arc::new(Operation {
            request: request.clone(),
            index: self.applied,
            time: self.now,
            actor: actor.clone(),
            reason: reason.clone(),
            action: *action,
            group: group.clone(),
            subject: subject.clone(),
            group_epoch: *group_epoch,
            moves: moves.iter().take(OPERATION_MOVES_MAX).cloned().collect(),
        }));
    }

    /// Changes a group. What a broken invariant would damage stays as it is, and the group is halted: on every
    /// replica, since all apply the same entry to the same state.
    pub(crate) fn change_group(
        &mut self,
        id: &GroupId,
        change: impl FnOnce(&mut Group, Timing<'_>) -> Result<(), String>,
    ) {
        let outage_backoff_ms_max =
            self.old_outage_backoff_ms_max().unwrap_or(OUTAGE_BACKOFF_MS_MAX);
        let Some(shared) = self.groups.get_mut(id) else {
            debug_assert!(false, "an event names a group that exists, not {id}");
            return;
        };
        let group = Arc::make_mut(shared);
        let (before, size_before) = (group.first_deadline(), group.sizes());
        let timing = Timing { now: self.time, settings: &self.settings, outage_backoff_ms_max };
        if let Err(what) = change(group, timing) {
            #[cfg(not(test))]
            debug_assert!(false, "invariant broken in group {id}: {what}");
            group.halt.get_or_insert(Halt { index: self.applied, what });
        }
        self.sizes.replace(size_before, group.sizes());
        let after = group.first_deadline();
        if before != after {
            if let Some(before) = before {
                self.first_deadlines.remove(&(before, id.clone()));
            }
            if let Some(after) = after {
                self.first_deadlines.insert((after, id.clone()));
            }
        }
    }

    fn change_member(&mut self, id: &GroupId, name: &MemberId, change: impl FnOnce(&mut Member)) {
        self.change_group(id, |group, timing| {
            let member = group.members.get_mut(name);
            let member =
                member.ok_or_else(|| format!("an event names {name}, who is no member"))?;
            let before = member.deadline(name);
            change(member);
            let after = member.deadline(name);
            group.follow_deadlines([before], [after], timing);
            Ok(())
        });
    }

    fn change_partition(
        &mut self,
        id: &GroupId,
        partition: Partition,
        change: impl FnOnce(&mut PartitionState),
    ) {
        self.change_group(id, |group, timing| {
            group.change_partition(partition, timing, |state, _| {
                change(state);
                Ok(())
            })
        });
    }

    /// Changes who prepares for a partition, and says to `member` that its assignment is another. It may be gone.
    fn change_preparation(
        &mut self,
        id: &GroupId,
        partition: Partition,
        member: &MemberId,
        preparation: Option<Box<Preparation>>,
    ) {
        let index = self.applied;
        self.change_group(id, |group, timing| {
            if let Some(record) = group.members.get_mut(member) {
                record.assignment_version = index;
            }
            group.change_partition(partition, timing, |state, _| {
                state.preparation = preparation;
                Ok(())
            })
        });
    }

    /// Changes who may write: says when, and to `member` that its assignment is another.
    fn change_ownership(
        &mut self,
        id: &GroupId,
        partition: Partition,
        member: &MemberId,
        change: impl FnOnce(&mut PartitionState) -> Result<(), String>,
    ) {
        let (index, now) = (self.applied, self.now);
        self.change_group(id, |group, timing| {
            let mut is_owner = false;
            group.change_partition(partition, timing, |state, _| {
                change(state)?;
                state.changed_at = index;
                state.changed_time = now;
                is_owner = state.ownership.owner() == Some(member);
                Ok(())
            })?;
            let record = group.members.get_mut(member);
            let record =
                record.ok_or_else(|| format!("an event names {member}, who is no member"))?;
            record.assignment_version = index;
            if is_owner {
                record.owned.insert(partition);
            } else {
                record.owned.remove(&partition);
            }
            Ok(())
        });
    }
}

impl Group {
    fn grow_topic(&mut self, name: &TopicName, topic_id: TopicId, partition_count: u32) {
        let mut is_later_life = false;
        if !self.topics.contains_key(&topic_id) {
            for topic in self.topics.values_mut().filter(|topic| topic.name == *name) {
                is_later_life = true;
                topic.frozen_by.get_or_insert(topic_id);
            }
        }
        let topic = self.topics.entry(topic_id).or_insert_with(|| Topic {
            name: name.clone(),
            partition_count: 0,
            initial_partition_count: if is_later_life { 0 } else { partition_count },
            frozen_by: None,
            racks: ReplicaRacks::default(),
            broker_id: None,
            deleted_at: None,
        });
        let new = topic.partition_count..partition_count;
        topic.partition_count = topic.partition_count.max(partition_count);
        let new = new.filter_map(|index| {
            let partition = Partition { topic_id, index: PartitionIndex::new(index)? };
            Some((partition, PartitionState::default()))
        });
        self.partitions.extend(new);
    }

    fn reinstate_topic(&mut self, topic_id: TopicId) {
        let Some(name) = self.topics.get(&topic_id).map(|topic| topic.name.clone()) else { return };
        for (id, topic) in self.topics.iter_mut().filter(|(_, topic)| topic.name == name) {
            topic.frozen_by = (*id != topic_id).then_some(topic_id);
            topic.deleted_at = topic.deleted_at.filter(|_| *id != topic_id);
        }
    }

    fn remove_topic(&mut self, topic_id: TopicId, timing: Timing<'_>) -> Option<Topic> {
        let topic = self.topics.remove(&topic_id)?;
        for index in (0..topic.partition_count).filter_map(PartitionIndex::new) {
            let partition = Partition { topic_id, index };
            self.unindex_partition(partition);
            if let Some(state) = self.partitions.remove(&partition) {
                self.follow_deadlines(state.deadlines(partition), [None, None], timing);
            }
            self.target.remove(&partition);
        }
        self.end_intents_on(topic_id, &topic.name);
        Some(topic)
    }

    /// Lines of the target and pins of `from` are those of `to` now.
    fn replace_member(&mut self, from: &MemberId, to: &MemberId) {
        let pins = self.intents.values_mut().filter_map(|intent| intent.to.as_mut());
        for member in self.target.values_mut().chain(pins) {
            if member == from {
                member.clone_from(to);
            }
        }
        self.rebuild_derived();
    }

    /// The partition may be granted again. Who failed is avoided further on, unless everybody has.
    fn end_backoff(&mut self, partition: Partition, timing: Timing<'_>) -> Result<(), String> {
        let everywhere = self.all_failed(partition);
        let is_here = |member: &MemberId| !everywhere && self.members.contains_key(member);
        let failed =
            self.partitions.get(&partition).and_then(|state| state.failed_acquires.as_ref());
        let members = failed.map(|failed| failed.members.iter().filter(|member| is_here(member)));
        let members: BTreeSet<MemberId> = members.into_iter().flatten().cloned().collect();
        self.change_partition(partition, timing, |state, _| {
            if let Some(failed) = &mut state.failed_acquires {
                failed.backing_off = false;
                failed.members = members;
            }
            Ok(())
        })
    }
}
