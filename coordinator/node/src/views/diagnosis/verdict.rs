//! The verdict on a group, which `tenure why`, `tenure groups`, the web UI and the metrics all show.

use std::collections::BTreeSet;

use tenure_model::{MemberId, Partition};
use tenure_proto::v1;

use super::{Diagnosis, Known, Problem};
use crate::leader::member_status::Held;
use crate::naming::partition_name;

/// How many suspicious partitions of each kind are diagnosed.
const SUSPECTS_MAX: usize = 100;

/// The health of a group or partition whose most severe problem is `diagnosis`.
pub(in crate::views) fn health(diagnosis: Option<&Diagnosis>) -> v1::Health {
    match diagnosis {
        None => v1::Health::Healthy,
        Some(found) if found.problem == Problem::NotReported => v1::Health::Unknown,
        Some(found) if found.passes() => v1::Health::Notice,
        Some(_) => v1::Health::Problem,
    }
}

impl Known<'_> {
    /// The most severe problem of the group; `None` if it is healthy.
    pub(in crate::views) fn verdict(&self) -> Option<Diagnosis> {
        if let Some(diagnosis) = self.of_group() {
            return Some(diagnosis);
        }

        let group = self.group;
        let mut all = Vec::new();
        for partition in self.suspects() {
            let found = group.partitions.get(&partition);
            all.extend(found.and_then(|found| self.of_partition(partition, found)));
        }
        all.extend(group.members.iter().filter_map(|(name, member)| self.of_member(name, member)));
        all.extend([self.of_refused_join(), self.of_moves(), self.of_work()].into_iter().flatten());
        all.extend(
            [self.of_skips(), self.of_unserved_rows(), self.of_forgotten()].into_iter().flatten(),
        );
        all.extend(self.of_awaited_topics());
        all.extend(self.of_topic_limit());
        all.extend(self.of_unprotected_types());
        all.extend(self.of_slow_letter().or_else(|| self.of_removed_letters()));
        all.extend(self.of_retried_letters().or_else(|| self.of_stored_letters()));
        self.with_unfenced_writes(all.into_iter().min())
    }

    /// Partitions that may have a problem. Each kind has its own limit, so that many harmless ones hide no other.
    fn suspects(&self) -> BTreeSet<Partition> {
        let group = self.group;
        let (mut failed, mut unsettled) = (Vec::new(), Vec::new());
        for (partition, found) in group.partitions.iter().filter(|(at, _)| !group.is_deleted(**at))
        {
            if found.failed_acquires.is_some() || found.is_stopped() {
                failed.push(*partition);
            } else if unsettled.len() < SUSPECTS_MAX
                && (!found.runs()
                    || found.preparation.is_some()
                    || self.lost_owners(found).is_some())
            {
                unsettled.push(*partition);
            }
            if failed.len() == SUSPECTS_MAX {
                break;
            }
        }

        let mut suspects = BTreeSet::from_iter(failed.into_iter().chain(unsettled));
        suspects.extend(group.quarantined().take(SUSPECTS_MAX));
        suspects.extend(self.longest_waits().into_iter().take(SUSPECTS_MAX));
        let is_hindered = |held: &Held| held.hindrance.is_some() && !held.waits_for_turn();
        suspects.extend(self.reported(|held| !held.error.is_empty() || is_hindered(held)));
        suspects.extend(self.reported(|held| held.blocked().is_some()));
        let is_still = |held: &Held| held.still_ms >= self.stall_bound_ms();
        suspects.extend(self.reported(|held| is_still(held) && !held.waits_for_turn()));
        suspects.extend(self.reported(|held| is_still(held) && held.waits_for_turn()));
        suspects.extend(
            self.reported(|held| held.end_offset.is_none() || !held.phase.should_advance()),
        );
        suspects.extend(self.blocking());
        suspects.extend(self.unreported());
        suspects
    }

    fn reported(&self, is_suspect: impl Fn(&Held) -> bool) -> Vec<Partition> {
        let reports = self.group.members.keys().filter_map(|name| self.heard.report(self.id, name));
        let held = reports.flat_map(|report| report.held.iter()).filter(|held| is_suspect(held));
        held.map(|held| held.partition).take(SUSPECTS_MAX).collect()
    }

    /// The partitions whose suspect call has the only turn of its member.
    fn blocking(&self) -> Vec<Partition> {
        let has_concern = |name: &MemberId| {
            self.heard.status(self.id, name).is_some_and(|status| status.concern.is_some())
        };
        let members = self.group.members.iter().filter(|(name, _)| has_concern(name));
        let owned =
            members.flat_map(|(name, member)| member.owned.iter().map(move |at| (name, *at)));

        let blocks = |(owner, at): &(&MemberId, Partition)| {
            self.blocking_ms(&partition_name(self.state, self.id, *at), owner).is_some()
        };
        owned.filter(blocks).map(|(_, at)| at).take(SUSPECTS_MAX).collect()
    }

    /// Partitions of members whose last heartbeat does not list all that they own.
    fn unreported(&self) -> Vec<Partition> {
        let members = self.group.members.iter().filter(|(name, member)| {
            let held = self.heard.report(self.id, name).map_or(0, |report| report.held.len());
            held < member.owned.len()
        });
        members.flat_map(|(_, member)| &member.owned).copied().take(SUSPECTS_MAX).collect()
    }
}
