//! Samples of each group's lag and throughput.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tenure_core::State;
use tenure_model::{GroupId, MemberId, Timestamp};
use tenure_proto::v1;

use super::trend::{RecentBacklogs, Trend};
use crate::leader::member_status::Statuses;
use crate::leader::waits::Waits;
use crate::views::heard::heard;
use crate::views::progress::{self, GroupProgress};

/// The newest samples are all retained. Older ones are thinned to one per `OLD_INTERVAL_MS`.
const RECENT_COUNT: usize = 150;
const OLD_COUNT: usize = 120;
const OLD_INTERVAL_MS: u64 = 30_000;

/// The samples of one term.
#[derive(Default)]
pub(crate) struct Series {
    pub(crate) since: Timestamp,
    groups: BTreeMap<GroupId, GroupSeries>,
}

#[derive(Default)]
struct GroupSeries {
    samples: VecDeque<v1::ActivitySample>,
    members: BTreeMap<MemberId, Trend>,
    backlogs: RecentBacklogs,
    waits: Arc<Waits>,
}

impl Series {
    pub(crate) const fn starting_at(since: Timestamp) -> Self {
        Self { since, groups: BTreeMap::new() }
    }

    /// The input of [`Self::record`]. It takes a while in a large cluster, so it needs no lock.
    pub(crate) fn measure(state: &State, statuses: &Statuses) -> Vec<(GroupId, GroupProgress)> {
        let heard = heard(state, Some(statuses));
        state
            .groups
            .iter()
            .map(|(id, group)| (id.clone(), progress::of_group(id, group, heard)))
            .collect()
    }

    /// Adds a sample of every group, and drops all other groups. `steady_ms` is the time on a monotonic clock.
    pub(crate) fn record(
        &mut self,
        groups: Vec<(GroupId, GroupProgress)>,
        time: Timestamp,
        steady_ms: u64,
        stalled_after_ms: u64,
    ) {
        let mut previous = std::mem::take(&mut self.groups);
        for (id, GroupProgress { lag, members, partitions }) in groups {
            let mut series = previous.remove(&id).unwrap_or_default();
            series.waits = Arc::new(series.waits.after(partitions, steady_ms));
            series.backlogs.expire(steady_ms);

            let mut trends = std::mem::take(&mut series.members);
            for progress in members {
                let member = progress.member.clone();
                let mut trend = trends.remove(&member).unwrap_or_default();
                trend.record(progress, steady_ms, stalled_after_ms);
                series.backlogs.follow(&mut trend, steady_ms);
                series.members.insert(member, trend);
            }

            let rates = series.members.values().filter_map(Trend::records_per_second);
            let records_per_second = rates.reduce(|sum, rate| sum + rate);
            series.push(v1::ActivitySample {
                time_unix_ms: time.0,
                lag_records: lag.map(|lag| lag.records),
                records_per_second,
                partial: lag.is_some_and(|lag| lag.unknown > 0),
            });
            self.groups.insert(id, series);
        }
    }

    /// Adds what the samples show: backlogs, and times without progress.
    pub(crate) fn add_to(&self, statuses: &mut Statuses, group: Option<&GroupId>) {
        let wanted = self.groups.iter().filter(|(id, _)| group.is_none_or(|group| group == *id));
        statuses.waits =
            wanted.map(|(id, series)| (id.clone(), Arc::clone(&series.waits))).collect();

        for (id, members) in &mut statuses.members {
            let Some(series) = self.groups.get(id) else { continue };
            for (member, status) in members {
                // The leader knows the backlog of a slow member before the samples show a trend.
                let sampled = series.members.get(member).and_then(Trend::backlog);
                status.backlog = sampled.or(status.backlog);
            }
        }
    }

    pub(crate) fn samples(&self, group: &GroupId, since: Timestamp) -> Vec<v1::ActivitySample> {
        let all = self.groups.get(group).into_iter().flat_map(|series| &series.samples);
        all.filter(|sample| sample.time_unix_ms >= since.0).copied().collect()
    }

    pub(crate) fn members(&self, group: &GroupId) -> Vec<v1::MemberActivity> {
        let all = self.groups.get(group).into_iter().flat_map(|series| &series.members);
        all.map(|(member, trend)| v1::MemberActivity {
            member: member.to_string(),
            records_per_second: trend.records_per_second(),
        })
        .collect()
    }
}

impl GroupSeries {
    fn push(&mut self, sample: v1::ActivitySample) {
        let samples = &mut self.samples;
        if is_empty(&sample) && samples.back().is_none_or(is_empty) {
            return;
        }
        samples.push_back(sample);

        // An empty sample starts a gap, so thinning keeps it.
        if let Some(aged @ 1..) = samples.len().checked_sub(RECENT_COUNT + 1)
            && !is_empty(&samples[aged])
            && samples[aged].time_unix_ms.abs_diff(samples[aged - 1].time_unix_ms) < OLD_INTERVAL_MS
        {
            samples.remove(aged);
        }
        if samples.len() > RECENT_COUNT + OLD_COUNT {
            samples.pop_front();
        }
    }
}

const fn is_empty(sample: &v1::ActivitySample) -> bool {
    sample.lag_records.is_none() && sample.records_per_second.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_samples_covers_the_last_hour() {
        let mut series = GroupSeries::default();
        for time_unix_ms in (0..=10_000_000).step_by(2_000) {
            series.push(v1::ActivitySample {
                time_unix_ms,
                lag_records: Some(1),
                ..Default::default()
            });
        }

        assert_eq!(series.samples.len(), RECENT_COUNT + OLD_COUNT);
        assert!(series.samples[0].time_unix_ms <= 10_000_000 - 3_600_000);
        assert_eq!(series.samples[OLD_COUNT].time_unix_ms, 10_000_000 - 149 * 2_000);
    }
}
