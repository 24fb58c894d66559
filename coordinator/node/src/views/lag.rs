//! How far groups are behind the ends of their partitions, from what owners and reporters say.

use std::collections::BTreeMap;

use tenure_core::state::{Group, PartitionState};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{GroupId, MemberId, Partition};
use tenure_proto::convert::{Malformed, at_most, name, next_offset, partition};
use tenure_proto::v1;

use super::heard::{Heard, committed, held_by, is_reading};
use crate::leader::member_status::Held;
use crate::leader::reported_ends::ReportedEnd;

/// How long a report says how far a group is behind that goes on. Reports come every 10 s.
const REPORT_HOLDS_MS: u64 = 60_000;

/// An older end offset is no evidence that nothing waits.
const END_FRESH_MS: u64 = 25_000;

/// Reads a report.
pub(crate) fn ends(
    wire: &v1::ReportEndsRequest,
) -> Result<(GroupId, Vec<(Partition, ReportedEnd)>), Malformed> {
    at_most("ends", wire.ends.len(), REQUEST_PARTITIONS_MAX)?;
    let ends = wire.ends.iter().map(|end| {
        let position = end.position.map(|position| next_offset("ends.position", position));
        let reported = ReportedEnd {
            end_offset: next_offset("ends.end_offset", end.end_offset)?.get(),
            position: position.transpose()?.map(tenure_model::NextOffset::get),
            waiting_ms: end.waiting_ms,
            age_ms: 0,
        };
        Ok((partition("ends.partition", end.partition.as_ref())?, reported))
    });
    Ok((name("group", &wire.group)?, ends.collect::<Result<_, Malformed>>()?))
}

/// The lag of each partition of one group of which it is known.
pub(super) struct Lags<'a> {
    group: &'a Group,
    known: BTreeMap<Partition, v1::Lag>,
}

impl<'a> Lags<'a> {
    pub(super) fn new(id: &GroupId, group: &'a Group, heard: Heard<'_>) -> Self {
        let Some(statuses) = heard.statuses else { return Self { group, known: BTreeMap::new() } };
        let members = statuses.members.get(id).into_iter().flatten();
        let members = members.filter(|(name, _)| !is_silent(group, name));
        let reported = statuses.ends.get(id);
        let held = members.flat_map(|(_, status)| status.held.iter()).filter(|held| {
            let has_end = held.end_offset.is_some() || reported.is_some();
            let found = || group.partitions.get(&held.partition);
            has_end
                && shows_lag(held)
                && found().is_some_and(|found| found.epoch == Some(held.epoch))
        });
        let held: BTreeMap<Partition, &Held> = held.map(|held| (held.partition, held)).collect();
        if held.is_empty() && reported.is_none() {
            return Self { group, known: BTreeMap::new() };
        }
        let known = group.partitions.iter().filter_map(|(partition, found)| {
            let reported = reported.and_then(|reported| reported.get(partition));
            Some((*partition, lag(found, held.get(partition).copied(), reported)?))
        });
        Self { group, known: known.collect() }
    }

    pub(super) fn of(&self, partition: Partition) -> Option<v1::Lag> {
        self.known.get(&partition).copied()
    }

    /// Of several partitions together; nothing where it is not known of any.
    pub(super) fn sum<'p>(
        &self,
        partitions: impl IntoIterator<Item = &'p Partition>,
    ) -> Option<v1::Lag> {
        let (mut sum, mut unknown, mut all_timed) = (None, 0, true);
        if self.known.is_empty() {
            return None;
        }
        for partition in partitions {
            match self.known.get(partition) {
                Some(lag) => {
                    let sum: &mut v1::Lag = sum.get_or_insert_default();
                    sum.records = sum.records.saturating_add(lag.records);
                    sum.waiting_ms = sum.waiting_ms.max(lag.waiting_ms);
                    all_timed &= lag.waiting_ms.is_some();
                    sum.age_ms = sum.age_ms.max(lag.age_ms);
                }
                None => unknown += u32::from(has_records(self.group, *partition)),
            }
        }

        // The longest known wait is a lower bound, but a zero would hide the partitions whose wait is unknown.
        let sum = sum?;
        let waiting_ms = sum.waiting_ms.filter(|ms| *ms > 0 || (all_timed && unknown == 0));
        Some(v1::Lag { unknown, waiting_ms, ..sum })
    }
}

/// Whether it has records for the group to read: a name that is owned has none, and those of an earlier life of a topic
/// are gone.
pub(super) fn has_records(group: &Group, partition: Partition) -> bool {
    let topic = group.topics.get(&partition.topic_id);
    topic.is_some_and(|topic| topic.frozen_by.is_none() && !topic.is_resource(partition.topic_id))
}

/// The last heartbeat of a silent member is no evidence of the present lag.
fn is_silent(group: &Group, member: &MemberId) -> bool {
    group.members.get(member).is_some_and(|member| member.silent_until.is_some())
}

/// While a partition restarts, its owner knows only the records that were already waiting.
fn shows_lag(held: &Held) -> bool {
    let range = held.committed.zip(held.end_offset);
    is_reading(held.phase) || range.is_some_and(|(committed, end)| committed.get() < end)
}

/// The lag of one partition, without a pass over its group.
pub(super) fn of_partition(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    found: &PartitionState,
    heard: Heard<'_>,
) -> Option<v1::Lag> {
    let owner = found.ownership.owner().filter(|owner| !is_silent(group, owner));
    let report = owner.and_then(|owner| heard.report(id, owner));
    let held = report.and_then(|report| held_by(report, partition, found));
    let reported = heard.statuses?.ends.get(id).and_then(|ends| ends.get(&partition));
    lag(found, held.as_ref().filter(|held| shows_lag(held)), reported)
}

/// The later of the owner's end and a reporter's fresh one counts. A partition without an owner stays where it was.
fn lag(
    found: &PartitionState,
    held: Option<&Held>,
    reported: Option<&ReportedEnd>,
) -> Option<v1::Lag> {
    let position = held.map(Held::offset).or_else(|| committed(found, None));
    let position = position.or_else(|| reported?.position)?;
    let end = held.and_then(Held::current_end);
    let (end, age_ms) = match (end, reported) {
        // An owner may know only the end of its last fetch.
        (Some(end), Some(newer)) if newer.end_offset > end && newer.age_ms < END_FRESH_MS => {
            (newer.end_offset, newer.age_ms)
        }
        (Some(end), _) => (end, 0),
        (None, Some(reported)) => (reported.end_offset, reported.age_ms),
        (None, None) => return None,
    };
    let progress = match held.filter(|held| is_reading(held.phase)) {
        Some(held) => held.progress(),
        None => position.saturating_add(found.finished_count(position)),
    };
    let records = end.saturating_sub(progress);
    if records == 0 && age_ms >= END_FRESH_MS {
        return None;
    }

    let waiting_ms = match reported {
        _ if records == 0 => Some(0),
        Some(reported) if reported.position == Some(position) => {
            reported.waiting_ms.map(|waiting_ms| waiting_ms.saturating_add(reported.age_ms))
        }
        // It went on since then, as the end did: what was reported holds for a while.
        Some(reported) if reported.age_ms <= REPORT_HOLDS_MS => reported.waiting_ms,
        Some(_) | None => None,
    };
    Some(v1::Lag { records, waiting_ms, age_ms, unknown: 0 })
}

#[cfg(test)]
mod tests {
    use tenure_core::state::{Committed, Ownership, Topic};
    use tenure_model::{CommitSequence, Epoch, NextOffset, PartitionIndex, Timestamp, TopicId};

    use super::*;
    use crate::leader::member_status::{MemberStatus, Phase, Statuses};

    fn partition(index: u32) -> Partition {
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(index).unwrap() }
    }

    fn held(epoch: Epoch) -> Held {
        Held {
            partition: partition(0),
            epoch,
            phase: Phase::Running,
            position: 90,
            phase_ms: 0,
            error: String::new(),
            still_ms: 0,
            end_offset: Some(100),
            fault: None,
            committed: None,
            hindrance: None,
            failed_runs: 0,
            window: None,
        }
    }

    fn reported(position: Option<u64>, waiting_ms: Option<u64>) -> ReportedEnd {
        ReportedEnd { end_offset: 70, position, waiting_ms, age_ms: 4_000 }
    }

    const fn lag(records: u64, waiting_ms: Option<u64>, age_ms: u64) -> v1::Lag {
        v1::Lag { records, waiting_ms, age_ms, unknown: 0 }
    }

    /// A group of three partitions: `ann` owns the first, whose offset is committed as 50 as is that of the second.
    fn check(
        held: Held,
        ends: &[(u32, ReportedEnd)],
        want: [Option<v1::Lag>; 3],
        sum: Option<v1::Lag>,
    ) {
        let id: GroupId = "billing".parse().unwrap();
        let mut group = Group::default();
        let topic = Topic {
            name: "orders".parse().unwrap(),
            partition_count: 3,
            initial_partition_count: 3,
            frozen_by: None,
            racks: tenure_model::ReplicaRacks::default(),
            broker_id: None,
            deleted_at: None,
        };
        group.topics.insert(partition(0).topic_id, topic);
        for index in 0..3 {
            let mut found =
                PartitionState { epoch: Some(Epoch::FIRST), ..PartitionState::default() };
            if index == 0 {
                let member = "ann".parse().unwrap();
                found.ownership = Ownership::Held { member, acquired: true };
            }
            found.committed = (index < 2).then(|| Committed {
                next_offset: NextOffset::new(50).unwrap(),
                epoch: Epoch::FIRST,
                sequence: CommitSequence(1),
                metadata: Vec::new(),
                rewinds: Box::default(),
            });
            group.partitions.insert(partition(index), found);
        }
        let status =
            MemberStatus { held: vec![held].into(), has_reported: true, ..MemberStatus::default() };
        let ends = ends.iter().map(|(index, end)| (partition(*index), *end)).collect();
        let statuses = Statuses {
            members: [(id.clone(), [("ann".parse().unwrap(), status)].into())].into(),
            ends: [(id.clone(), ends)].into(),
            ..Statuses::default()
        };
        let heard =
            Heard { statuses: Some(&statuses), now: Timestamp(0), stalled_after_ms: 30_000 };
        let lags = Lags::new(&id, &group, heard);
        assert_eq!([0, 1, 2].map(|index| lags.of(partition(index))), want);
        assert_eq!(lags.sum(group.partitions.keys()), sum);
    }

    #[test]
    fn owner_is_believed_and_what_nobody_tells_is_not_known() {
        let of_owner = lag(10, None, 0);
        let sum = v1::Lag { unknown: 2, ..of_owner };
        check(held(Epoch::FIRST), &[], [Some(of_owner), None, None], Some(sum));
        // A heartbeat of an earlier grant says nothing of this one.
        check(held(Epoch::FIRST.next().unwrap()), &[], [None; 3], None);
    }

    #[test]
    fn lag_counts_records_that_are_read_and_not_committed() {
        let held = Held { committed: NextOffset::new(60).ok(), ..held(Epoch::FIRST) };
        let of_owner = lag(40, None, 0);
        check(held, &[], [Some(of_owner), None, None], Some(v1::Lag { unknown: 2, ..of_owner }));
    }

    #[test]
    fn restarting_partition_keeps_its_lag_but_never_shows_zero() {
        let restarting = |committed| Held {
            phase: Phase::Resuming,
            committed: NextOffset::new(committed).ok(),
            ..held(Epoch::FIRST)
        };
        let known = lag(40, None, 0);
        check(
            restarting(60),
            &[],
            [Some(known), None, None],
            Some(v1::Lag { unknown: 2, ..known }),
        );
        check(restarting(100), &[], [None; 3], None);
    }

    #[test]
    fn fresh_end_of_a_reporter_replaces_an_earlier_one_of_the_owner() {
        for (age_ms, known) in [(4_000, lag(210, None, 4_000)), (END_FRESH_MS, lag(10, None, 0))] {
            let ends = [(0, ReportedEnd { end_offset: 300, age_ms, ..reported(None, None) })];
            let sum = v1::Lag { unknown: 2, ..known };
            check(held(Epoch::FIRST), &ends, [Some(known), None, None], Some(sum));
        }
    }

    #[test]
    fn old_report_does_not_show_that_nothing_waits() {
        let blind = || Held { end_offset: None, ..held(Epoch::FIRST) };
        let (fresh, none) = (reported(Some(70), None), lag(0, Some(0), 4_000));
        let sum = v1::Lag { unknown: 2, waiting_ms: None, ..none };
        check(blind(), &[(0, fresh)], [Some(none), None, None], Some(sum));
        check(blind(), &[(0, ReportedEnd { age_ms: END_FRESH_MS, ..fresh })], [None; 3], None);
    }

    #[test]
    fn lag_without_an_owner_is_that_of_the_last_report_and_grows_older() {
        let ends = [
            (0, reported(Some(60), Some(3_000))),
            (1, reported(Some(50), Some(9_000))),
            (2, reported(Some(20), None)),
        ];
        let want = [lag(10, Some(3_000), 0), lag(20, Some(13_000), 4_000), lag(50, None, 4_000)];
        check(held(Epoch::FIRST), &ends, want.map(Some), Some(lag(80, Some(13_000), 4_000)));
        // What is old says nothing of a partition that went on.
        let old = ReportedEnd { age_ms: 90_000, ..ends[0].1 };
        let sum = v1::Lag { unknown: 2, ..lag(10, None, 0) };
        check(held(Epoch::FIRST), &[(0, old)], [Some(lag(10, None, 0)), None, None], Some(sum));
        // Where nobody knows what the group has read, the end alone says nothing.
        let end_only = [(2, reported(None, None))];
        check(held(Epoch::FIRST), &end_only, [Some(lag(10, None, 0)), None, None], Some(sum));
    }
}
