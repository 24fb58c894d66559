//! What operators ask for. The same request id is the same request.

use std::collections::BTreeSet;
use std::fmt;

use tenure_model::limits::REASON_BYTES_MAX;
use tenure_model::{Epoch, GroupEpoch, GroupId, MemberId, Partition};

use super::intents::set_intent;
use super::membership::free_all;
use super::opinions::clear_verdicts;
use super::ownership::find_partition;
use super::target::{check_candidate, check_changes, check_room};
use super::{Decided, Draft, Verdict, check_limit};
use crate::command::{Command, EvictMember, MovePartition, OperatorContext, RebalanceGroup};
use crate::event::{Event, FreeCause, OperatorAction};
use crate::intent::{Intent, IntentId, Scope, lift};
use crate::rejection::Rejection;
use crate::reply::{PlannedMove, Reply};
use crate::state::{Member, State};

impl State {
    pub(super) fn move_partition(&self, wish: &MovePartition) -> Decided {
        let MovePartition { operator, group: id, partition, to, lasts_ms } = wish;
        let wish = Wish {
            action: OperatorAction::Move,
            group: Some(id),
            subject: format!("{partition} to {to}{}", length(*lasts_ms)),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        let state = find_partition(id, group, *partition)?;
        check_candidate(id, group, *partition, to)?;
        if group.intents.contains_key(&IntentId::Freeze(Scope::Partition(*partition))) {
            return Err(Rejection::Invalid {
                what: format!("partition {partition} is frozen: unfreeze it first"),
            });
        }
        if group.members.get(to).is_some_and(|member| member.absence.is_some()) {
            return Err(Rejection::MemberGone { group: id.clone(), member: to.clone() });
        }
        let owner = state.ownership.owner();
        let line = group.target.get(partition);
        let stays = owner == Some(to) && !state.ownership.is_revoking() && line == Some(to);
        let pin = group.intents.get(&IntentId::Pin(*partition));
        let is_kept = pin.is_some_and(|pin| pin.to.as_ref() == Some(to) && pin.until.is_none());
        if stays && is_kept && lasts_ms.is_none() {
            let what = format!("{to} already owns {partition} and keeps it");
            return Err(Rejection::NothingToDo { what });
        }
        // What has one owner together with it moves too.
        let units = group.units();
        if !units.is_whole(*partition) {
            return Err(Rejection::Invalid {
                what: format!(
                    "not all co-partitioned topics have partition {partition}: give them the same partition count"
                ),
            });
        }
        let mut unit = units.unit(*partition);
        // The last word on a unit counts, whichever part it names.
        let elsewhere = unit.iter().filter(|part| {
            *part != partition && group.pin(**part).is_some_and(|pinned| pinned != to)
        });
        let pins: BTreeSet<IntentId> = elsewhere.map(|part| IntentId::Pin(*part)).collect();
        unit.retain(|part| {
            let stays = group.target.get(part) == Some(to) || group.paused_by(*part).is_some();
            part == partition || !stays
        });
        for part in &unit {
            check_candidate(id, group, *part, to)?;
        }
        if line != Some(to) || unit.len() > 1 {
            let more = unit.iter().filter(|part| group.target.get(part) != Some(to)).count();
            let more = u32::try_from(more).unwrap_or(u32::MAX);
            check_room(group, to, group.planned_count(to).saturating_add(more))?;
        }
        let planned_move = |part: &Partition| {
            let from = group.partitions.get(part).and_then(|state| state.ownership.owner());
            PlannedMove { partition: *part, from: from.cloned(), to: Some(to.clone()) }
        };
        let moving = unit.iter().filter(|part| !stays || *part != partition);
        let moves = moving.map(planned_move).collect();
        let group_epoch = GroupEpoch(group.epoch.0 + 1);
        let mut draft = Draft::default();
        let intent = Intent { to: Some(to.clone()), ..self.intent(operator, *lasts_ms) };
        lift(id, group, &pins, &mut draft);
        set_intent((id, group), IntentId::Pin(*partition), intent, &mut draft)?;
        for partition in unit {
            draft.push(Event::PartitionPlanned {
                group: id.clone(),
                partition,
                member: Some(to.clone()),
            });
        }
        draft.push(Event::GroupEpochRaised { group: id.clone(), group_epoch });
        if group.target_epoch == group.epoch {
            draft.push(Event::TargetConfirmed { group: id.clone(), group_epoch });
        }
        Ok(acted(operator, wish, group_epoch, moves, draft.events))
    }

    pub(super) fn rebalance_group(&self, rebalance: &RebalanceGroup) -> Decided {
        let RebalanceGroup { operator, group: id, group_epoch: given, changes, lift_pins } =
            rebalance;
        // The target is the raft leader's answer of the moment, not what the operator asks for.
        let subject = if *lift_pins { "without pins" } else { "" }.to_owned();
        let wish = Wish { action: OperatorAction::Rebalance, group: Some(id), subject };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        if *given != group.epoch {
            return Err(Rejection::StaleTarget {
                group: id.clone(),
                given: *given,
                current: group.epoch,
            });
        }
        check_changes(id, group, changes, false)?;
        let moves = changes
            .iter()
            .filter_map(|(partition, to)| {
                let from = group.partitions.get(partition)?.ownership.owner();
                (from != to.as_ref()).then(|| PlannedMove {
                    partition: *partition,
                    from: from.cloned(),
                    to: to.clone(),
                })
            })
            .collect();
        let group_epoch = GroupEpoch(group.epoch.0 + 1);
        let mut draft = Draft::default();
        clear_verdicts(id, group, &mut draft);
        if *lift_pins {
            let pins = group.pins().map(|(partition, _)| IntentId::Pin(partition)).collect();
            lift(id, group, &pins, &mut draft);
        }
        draft.push(Event::GroupEpochRaised { group: id.clone(), group_epoch });
        draft.push(Event::TargetInstalled {
            group: id.clone(),
            group_epoch,
            changes: changes.clone(),
        });
        Ok(acted(operator, wish, group_epoch, moves, draft.events))
    }

    /// Ends a membership as the end of its lease would, without waiting for it.
    pub(super) fn evict_member(&self, evict: &EvictMember) -> Decided {
        let EvictMember { operator, group: id, member } = evict;
        let subject =
            member.as_ref().map_or_else(|| "former owners".to_owned(), ToString::to_string);
        let wish = Wish { action: OperatorAction::Evict, group: Some(id), subject };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        let Some(member) = member else {
            if !group.awaits_former_leases() {
                let what = format!("group {id} does not wait for owners from before a restore");
                return Err(Rejection::NothingToDo { what });
            }
            let events = vec![Event::FormerLeasesEnded { group: id.clone() }];
            return Ok(acted(operator, wish, group.epoch, Vec::new(), events));
        };
        // One that is absent may be evicted too: its place is given up.
        let record = match group.members.get(member) {
            Some(record) => record,
            None => self.member(id, member)?.1,
        };
        let mut draft = Draft::default();
        free_all((id, group), member, record.owned.iter(), FreeCause::Evicted, &mut draft);
        draft.push(Event::MemberExpired { group: id.clone(), member: member.clone() });
        draft.replan(id);
        let group_epoch = GroupEpoch(group.epoch.0 + 1);
        Ok(acted(operator, wish, group_epoch, leaving(member, record), draft.finish(self)))
    }

    pub(super) fn raise_epoch_floor(&self, operator: &OperatorContext, floor: Epoch) -> Decided {
        let wish = Wish {
            action: OperatorAction::RaiseEpochFloor,
            group: None,
            subject: floor.get().to_string(),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        self.check_floor(floor)?;
        let mut draft = Draft::default();
        if floor.get() > self.epoch_counter {
            draft.push(Event::EpochFloorRaised { floor });
        }
        Ok(acted(operator, wish, GroupEpoch(0), Vec::new(), draft.events))
    }

    /// Lets a group go on that was halted, or else one that is paused as a whole.
    pub(super) fn resume_group(&self, operator: &OperatorContext, id: &GroupId) -> Decided {
        let wish =
            Wish { action: OperatorAction::ResumeGroup, group: Some(id), subject: String::new() };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        let mut draft = Draft::default();
        if group.halt.is_some() {
            draft.push(Event::GroupResumed { group: id.clone() });
        } else {
            lift(id, group, &BTreeSet::from([IntentId::Pause(Scope::Group)]), &mut draft);
        }
        if draft.is_empty() {
            let what = format!(
                "group {id} is neither halted nor paused as a whole: `tenure describe {id}` shows what else is paused"
            );
            return Err(Rejection::NothingToDo { what });
        }
        let group_epoch = GroupEpoch(group.epoch.0 + 1);
        draft.push(Event::GroupEpochRaised { group: id.clone(), group_epoch });
        Ok(acted(operator, wish, group_epoch, Vec::new(), draft.events))
    }

    /// Refuses to change a group that was halted, whoever asks, until an operator resumes it.
    pub(super) fn check_not_halted(&self, id: &GroupId, command: &Command) -> Verdict {
        let halt = self.groups.get(id).and_then(|group| group.halt.as_ref());
        match halt {
            Some(halt)
                if !matches!(
                    command,
                    Command::ResumeGroup { .. } | Command::DeleteGroup { .. }
                ) =>
            {
                Err(Rejection::GroupHalted { group: id.clone(), halt: halt.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The earlier answer to the same request, if it is remembered. The same id with another wish is refused.
    pub(super) fn repeated(&self, operator: &OperatorContext, wish: &Wish<'_>) -> Option<Decided> {
        let mut with_id = self.operations.iter().rev().filter(|op| op.request == operator.request);
        let earlier = with_id.find(|op| op.group.as_ref() == wish.group)?;

        let before = Wish {
            action: earlier.action,
            group: earlier.group.as_ref(),
            subject: earlier.subject.clone(),
        };
        if before != *wish {
            return Some(Err(Rejection::Invalid {
                what: format!(
                    "request id {} was used for another request ({before}): use a new ID",
                    operator.request
                ),
            }));
        }
        let reply = Reply::Operated {
            request: earlier.request.clone(),
            group_epoch: earlier.group_epoch,
            moves: earlier.moves.clone(),
        };
        Some(Ok((reply, Vec::new())))
    }
}

/// How a limited time is part of what was asked for.
pub(super) fn length(lasts_ms: Option<u64>) -> String {
    lasts_ms.map_or_else(String::new, |lasts_ms| format!(" for {lasts_ms} ms"))
}

/// Everything that `member` owns goes; the next plan says where to.
pub(super) fn leaving(member: &MemberId, record: &Member) -> Vec<PlannedMove> {
    let leaves =
        |partition: &_| PlannedMove { partition: *partition, from: Some(member.clone()), to: None };
    record.owned.iter().map(leaves).collect()
}

/// What an operator asks for: all that a repetition has to have in common with the first request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Wish<'a> {
    pub(super) action: OperatorAction,
    pub(super) group: Option<&'a GroupId>,
    /// See [`crate::state::Operation::subject`].
    pub(super) subject: String,
}

impl fmt::Display for Wish<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action.as_str())?;
        if !self.subject.is_empty() {
            write!(f, " {}", self.subject)?;
        }
        self.group.map_or(Ok(()), |group| write!(f, " in group {group}"))
    }
}

pub(super) fn check_operator(operator: &OperatorContext) -> Verdict {
    check_limit("bytes in the reason", operator.reason.len(), REASON_BYTES_MAX)?;
    check_limit("bytes in the actor", operator.actor.len(), REASON_BYTES_MAX)
}

pub(super) fn acted(
    operator: &OperatorContext,
    wish: Wish<'_>,
    group_epoch: GroupEpoch,
    moves: Vec<PlannedMove>,
    mut events: Vec<Event>,
) -> (Reply, Vec<Event>) {
    events.push(Event::OperatorActed {
        request: operator.request.clone(),
        actor: operator.actor.clone(),
        reason: operator.reason.clone(),
        action: wish.action,
        group: wish.group.cloned(),
        subject: wish.subject,
        group_epoch,
        moves: moves.clone(),
    });
    (Reply::Operated { request: operator.request.clone(), group_epoch, moves }, events)
}
