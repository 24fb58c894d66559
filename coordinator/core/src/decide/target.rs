//! Targets, as the planner computed them.

use std::collections::BTreeMap;

use tenure_model::{GroupId, MemberId, Partition, TopicId};

use super::{Decided, Draft, Verdict};
use crate::command::{InstallTarget, TargetChange};
use crate::event::Event;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::{Group, State};

impl State {
    pub(super) fn install_target(&self, install: &InstallTarget) -> Decided {
        let group = self.group(&install.group)?;
        let is_current = install.group_epoch == group.epoch;
        let stale = |given, current| Rejection::StaleTarget {
            group: install.group.clone(),
            given,
            current,
        };
        let is_late =
            install.group_epoch >= group.target_epoch && install.group_epoch < group.epoch;
        if !(is_current || install.partial && is_late) {
            return Err(stale(install.group_epoch, group.epoch));
        }
        if install.builds_on != group.target_epoch {
            return Err(stale(install.builds_on, group.target_epoch));
        }
        let changes = if is_current {
            check_changes(&install.group, group, &install.changes, install.continues)?;
            install.changes.clone()
        } else {
            check_order(&install.changes)?;
            changes_that_hold(group, &install.changes)
        };
        let group_epoch = if install.continues { group.target_epoch } else { install.group_epoch };
        let mut draft = Draft::default();
        let is_new =
            |(partition, member): &TargetChange| group.target.get(partition) != member.as_ref();
        if group_epoch != group.target_epoch || changes.iter().any(is_new) {
            let group = install.group.clone();
            draft.push(Event::TargetInstalled { group, group_epoch, changes });
        }
        Ok((Reply::Done, draft.finish(self)))
    }
}

/// Checks changes that are planned for the present: each of them, and once the target is complete that it gives nobody
/// what it may not own.
pub(super) fn check_changes(
    id: &GroupId,
    group: &Group,
    changes: &[TargetChange],
    continues: bool,
) -> Verdict {
    check_order(changes)?;
    let mut gains = Gains::default();
    for (partition, member) in changes {
        if !group.partitions.contains_key(partition) {
            return Err(Rejection::UnknownPartition { group: id.clone(), partition: *partition });
        }
        if let Some(member) = member {
            check_candidate(id, group, *partition, member)?;
        }
        gains.add(group, *partition, member.as_ref());
    }
    for member in gains.0.keys() {
        let gain = gains.of(member);
        if gain > 0 {
            check_room(group, member, group.planned_count(member).saturating_add_signed(gain))?;
        }
    }
    if continues { Ok(()) } else { check_rest(group, changes, &gains) }
}

/// Refuses a target that leaves partitions with members that may not own them any more.
fn check_rest(group: &Group, changes: &[TargetChange], gains: &Gains<'_>) -> Verdict {
    for (member, planned) in &group.derived.planned {
        for (topic_id, count) in &planned.by_topic {
            let gain = gains.0.get(member).and_then(|topics| topics.get(topic_id)).unwrap_or(&0);
            if count.saturating_add_signed(*gain) > 0 && !group.may_own_of(member, *topic_id) {
                return Err(Rejection::Invalid {
                    what: format!(
                        "the target leaves partitions of topic {topic_id} with {member}, who may not own them"
                    ),
                });
            }
        }
    }
    // Those that are paused with their topic are counted there. A pause of one partition is one of its whole unit.
    let units = group.units();
    for partition in group.paused_alone().flat_map(|paused| units.unit(paused)) {
        let line = changes.binary_search_by_key(&partition, |(changed, _)| *changed);
        let owner = line.map_or_else(|_| group.target.get(&partition), |at| changes[at].1.as_ref());
        if let Some(member) = owner {
            return Err(Rejection::Invalid {
                what: format!("the target leaves {partition} with {member}, although it is paused"),
            });
        }
    }
    Ok(())
}

/// How many partitions more of each topic changes give to members.
#[derive(Default)]
struct Gains<'a>(BTreeMap<&'a MemberId, BTreeMap<TopicId, i32>>);

impl<'a> Gains<'a> {
    fn add(&mut self, group: &'a Group, partition: Partition, to: Option<&'a MemberId>) {
        for (member, gain) in [(group.target.get(&partition), -1), (to, 1)] {
            if let Some(member) = member {
                *self.0.entry(member).or_default().entry(partition.topic_id).or_default() += gain;
            }
        }
    }

    fn of(&self, member: &MemberId) -> i32 {
        self.0.get(member).map_or(0, |topics| topics.values().sum())
    }
}

/// Refuses a member that may not own `partition`, and says why.
pub(super) fn check_candidate(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    member: &MemberId,
) -> Verdict {
    let unknown = || Rejection::UnknownPartition { group: id.clone(), partition };
    let topic = group.topics.get(&partition.topic_id).ok_or_else(unknown)?;
    if topic.frozen_by.is_some() && !group.is_fenced() {
        return Err(Rejection::Invalid {
            what: format!(
                "partition {partition} belongs to a previous topic ID of {}: name a partition of the current topic",
                topic.name
            ),
        });
    }
    let Some(record) = group.members.get(member) else {
        return Err(Rejection::UnknownMember { group: id.clone(), member: member.clone() });
    };
    if record.draining {
        return Err(Rejection::Invalid {
            what: format!("member {member} is draining: undrain it, or name another"),
        });
    }
    if let Some(pause) = group.paused_by(partition) {
        return Err(Rejection::Invalid {
            what: format!(
                "partition {partition} has no owner because of the {pause}: resume it first"
            ),
        });
    }
    if !group.may_take(member, partition) {
        return Err(Rejection::Invalid {
            what: format!("member {member} is cordoned: uncordon it, or name another"),
        });
    }
    if !record.subscribes_to(&topic.name) {
        return Err(Rejection::Invalid {
            what: format!("member {member} does not subscribe to topic {}", topic.name),
        });
    }
    Ok(())
}

/// Refuses more partitions than `member` takes.
pub(super) fn check_room(group: &Group, member: &MemberId, count: u32) -> Verdict {
    match group.partitions_max(member) {
        Some(limit) if count > limit => Err(Rejection::LimitReached {
            what: format!("partitions of member {member}: {count}"),
            limit: u64::from(limit),
        }),
        Some(_) | None => Ok(()),
    }
}

fn check_order(changes: &[TargetChange]) -> Verdict {
    if changes.is_sorted_by(|(one, _), (next, _)| one < next) {
        Ok(())
    } else {
        Err(Rejection::Invalid { what: "target is not sorted, or has a partition twice".into() })
    }
}

/// The changes of a late target that still hold. Where one does not, the earlier line stays: taking the partition away for
/// a plan that is due again would only open a gap.
fn changes_that_hold(group: &Group, changes: &[TargetChange]) -> Vec<TargetChange> {
    let mut gains = Gains::default();
    let mut kept = Vec::new();
    for (partition, member) in changes {
        let line = group.target.get(partition);
        let Some(member) = member else {
            if line.is_some() && group.paused_by(*partition).is_some() {
                gains.add(group, *partition, None);
                kept.push((*partition, None));
            }
            continue;
        };
        // Pinned or frozen since the plan was made, where the earlier line can stay.
        let is_bound = line.is_some_and(|line| group.may_own(line, *partition))
            && (group.pin(*partition).is_some_and(|to| to != member)
                || group.frozen_by(*partition).is_some());
        let count = group.planned_count(member).saturating_add_signed(gains.of(member) + 1);
        let is_new = line != Some(member);
        let is_there = group.partitions.contains_key(partition);
        if is_new
            && !is_bound
            && is_there
            && group.may_own(member, *partition)
            && group.may_take(member, *partition)
            && check_room(group, member, count).is_ok()
        {
            gains.add(group, *partition, Some(member));
            kept.push((*partition, Some(member.clone())));
        }
    }
    kept
}
