//! What is true of every state that [`State::apply`] can reach.

use std::collections::BTreeSet;

use tenure_model::limits::{
    GRANT_HISTORY_MAX, GROUP_PARTITIONS_MAX, GROUPS_MAX, INTENTS_MAX, LABEL_SETS_MAX, MEMBERS_MAX,
    OPERATOR_HISTORY_MAX, PATTERNS_MAX, TOMBSTONES_MAX, TOPICS_MAX,
};
use tenure_model::{GroupId, Partition};

use crate::deadline::Deadline;
use crate::records::Records;
use crate::state::{Group, PartitionState, Sizes, State};

impl State {
    /// Checks every invariant.
    ///
    /// # Errors
    ///
    /// The first one that is broken, in words.
    pub fn invariants(&self) -> Result<(), String> {
        ensure(self.groups.len() <= GROUPS_MAX, || "too many groups".to_owned())?;
        ensure(self.operations.len() <= OPERATOR_HISTORY_MAX, || "too many operations".to_owned())?;
        self.changes.check(self.applied)?;
        let first = self.groups.iter();
        let first = first.filter_map(|(id, group)| Some((group.first_deadline()?, id.clone())));
        ensure(self.first_deadlines == first.collect(), || {
            "the first deadlines are not those of the groups".to_owned()
        })?;
        let mut sizes = Sizes::default();
        self.groups.values().for_each(|group| sizes.replace(Sizes::default(), group.sizes()));
        ensure(self.sizes == sizes, || "the sizes are not those of the groups".to_owned())?;
        self.groups.iter().try_for_each(|(id, group)| self.group_invariants(id, group))
    }

    pub(crate) fn group_invariants(&self, id: &GroupId, group: &Group) -> Result<(), String> {
        let check = || {
            check_limits(group)?;
            check_members(group)?;
            check_target(group)?;
            for (partition, state) in &group.partitions {
                check_partition(group, *partition, state, self.epoch_counter)
                    .map_err(|broken| format!("partition {partition}: {broken}"))?;
            }
            check_deadlines(group)?;
            let mut rebuilt = group.clone();
            rebuilt.rebuild_derived();
            ensure(rebuilt.derived == group.derived, || {
                "derived look-ups differ from what they follow from".to_owned()
            })
        };
        check().map_err(|broken: String| format!("group {id}: {broken}"))
    }
}

fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(broken()) }
}

fn check_limits(group: &Group) -> Result<(), String> {
    ensure(group.members.len() <= MEMBERS_MAX, || "too many members".to_owned())?;
    ensure(group.tombstones.len() <= TOMBSTONES_MAX, || "too many tombstones".to_owned())?;
    ensure(group.losses.len() <= group.tombstones.len(), || "too many losses".to_owned())?;
    ensure(group.intents.len() <= INTENTS_MAX, || "too many intents".to_owned())?;
    ensure(group.topics.len() <= TOPICS_MAX, || "too many topics".to_owned())?;
    ensure(group.patterns.len() <= PATTERNS_MAX, || "too many patterns".to_owned())?;
    ensure(group.label_sets.known.len() <= MEMBERS_MAX + LABEL_SETS_MAX, || {
        "too many sets of labels".to_owned()
    })?;
    ensure(group.partitions.len() <= GROUP_PARTITIONS_MAX, || "too many partitions".to_owned())
}

fn check_members(group: &Group) -> Result<(), String> {
    // There may be many of them: not once for each member.
    let undead = group.tombstones.iter().find(|name| group.members.contains_key(*name));
    ensure(undead.is_none(), || format!("{undead:?} is alive and gone"))?;
    for (name, member) in &group.members {
        let set = group.label_sets.known.get(&member.labels);
        ensure(set.is_some_and(|set| set.id == member.label_set), || {
            format!("the labels of {name} are not those of its set")
        })?;
        let is_drained = group.drains(member.selectors(name), &BTreeSet::new());
        ensure(member.draining || !is_drained, || {
            format!("{name} is drained, and gets partitions")
        })?;
        let is_absent = member.absence.is_some();
        ensure(!is_absent || (member.instance.is_some() && member.owned.is_empty()), || {
            format!("{name} is absent, and not static or still an owner")
        })?;
        for partition in &member.owned {
            let owner = group.partitions.get(partition).and_then(|state| state.ownership.owner());
            ensure(owner == Some(name), || {
                format!("{name} counts {partition} as its own, whose owner is {owner:?}")
            })?;
        }
    }
    Ok(())
}

fn check_target(group: &Group) -> Result<(), String> {
    ensure(group.target_epoch <= group.epoch, || "the target is ahead of its group".to_owned())?;
    for (partition, member) in group.pins() {
        ensure(group.members.contains_key(member), || {
            format!("{partition} is pinned to {member}, who is gone")
        })?;
    }
    let is_current = group.target_epoch == group.epoch;
    for (partition, member) in &group.target {
        ensure(group.partitions.contains_key(partition), || {
            format!("the target names the unknown partition {partition}")
        })?;
        ensure(!is_current || group.may_own(member, *partition), || {
            format!("the current target gives {partition} to {member}, who may not own it")
        })?;
    }
    let count: usize = group.topics.values().map(|topic| topic.partition_count as usize).sum();
    ensure(count == group.partitions.len(), || {
        format!("topics have {count} partitions, the group {}", group.partitions.len())
    })
}

/// Exactly the deadlines run that follow from partitions and members.
fn check_deadlines(group: &Group) -> Result<(), String> {
    let of_partitions = group.partitions.iter();
    let of_partitions = of_partitions.flat_map(|(partition, state)| state.deadlines(*partition));
    let of_members = group.members.iter().map(|(name, member)| member.deadline(name));
    let has_end = group.intents.values().any(|intent| intent.until.is_some());
    let trial = group.bisection.as_ref().map(|_| Deadline::Trial);
    let of_group = [group.retention(), has_end.then_some(Deadline::Intents), trial];
    let running = of_partitions.chain(of_members).chain(of_group);
    let wanted: BTreeSet<Deadline> = running.flatten().collect();
    let found: BTreeSet<Deadline> =
        group.deadlines.iter().map(|(found, _)| found.clone()).collect();
    // It follows from nothing else in the group.
    let wanted = wanted.into_iter().chain(found.get(&Deadline::FormerLeases).cloned()).collect();
    ensure(found == wanted, || format!("the deadlines {found:?} run, and not {wanted:?}"))
}

fn check_partition(
    group: &Group,
    partition: Partition,
    state: &PartitionState,
    epoch_counter: u64,
) -> Result<(), String> {
    let drawn = state.epoch.map_or(0, tenure_model::Epoch::get);
    ensure(drawn <= epoch_counter, || format!("epoch {drawn} was never drawn"))?;
    if let Some(owner) = state.ownership.owner() {
        ensure(state.epoch.is_some(), || "it is owned without an epoch".to_owned())?;
        let backing_off = state.is_backing_off() && !state.ownership.is_revoking();
        ensure(!backing_off, || "it is owned, not revoking, and backs off".to_owned())?;
        let counts =
            group.members.get(owner).is_some_and(|member| member.owned.contains(&partition));
        ensure(counts, || format!("its owner {owner} does not count it as its own"))?;
    }
    check_grants(state)?;
    if let Some(committed) = &state.committed {
        ensure(committed.epoch.get() <= drawn, || {
            format!("its offset was committed at {}, after its last grant", committed.epoch)
        })?;
        ensure(state.home_initialised, || "it has an offset and no initialised home".to_owned())?;
    }
    Ok(())
}

/// Grants follow each other: each ends before the next begins, under a lower epoch.
fn check_grants(state: &PartitionState) -> Result<(), String> {
    let Some(past) = &state.past else { return Ok(()) };
    ensure(past.grants.len() <= GRANT_HISTORY_MAX, || "too many past grants".to_owned())?;
    let is_possible = |records: &Records| match records {
        Records { first: None, next } => next.is_none(),
        Records { first, next } => next.is_none() || first <= next,
    };
    let impossible = past.grants.iter().find(|grant| !is_possible(&grant.records));
    ensure(impossible.is_none(), || format!("nobody can handle such records: {impossible:?}"))?;
    let mut free_since = past.forgotten;
    let mut last = None;
    for grant in &past.grants {
        ensure(Some(grant.epoch) > last, || format!("{} is out of order", grant.epoch))?;
        ensure(free_since <= grant.granted && grant.granted <= grant.ended, || {
            format!("the grant at {} overlaps the one before", grant.epoch)
        })?;
        (free_since, last) = (grant.ended, Some(grant.epoch));
    }
    let is_owned = state.ownership.owner().is_some();
    ensure(!is_owned || (state.epoch > last && free_since <= state.granted), || {
        "its grant overlaps the one before".to_owned()
    })
}
