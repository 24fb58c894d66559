//! Finds what limits a member that is behind, from its handler times.

use std::ops::RangeInclusive;

use tenure_model::Partition;

use crate::leader::handler_times::Slowness;
use crate::leader::member_status::MemberStatus;

/// A partition with this share of its owner's lag is hot.
const HOT_PERCENT: u64 = 80;

/// A process that uses this share of its processors is full.
const FULL_PERCENT: u64 = 80;

/// A process with this load is limited to one processor, by Python's interpreter lock or by a runtime with one thread.
const ONE_THREAD_PERCENT: RangeInclusive<u32> = 90..=130;

/// A partition with a backlog that spends less of its time in handlers waits for something else.
const OCCUPIED_PERCENT: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bottleneck {
    SlowMember(Slowness),
    HotPartition,
    Processor {
        percent: u32,
    },
    /// The member runs one call at a time, and partitions wait for their turn.
    Turn,
    /// The concurrency of `before` steps, which is per process.
    BeforeSteps {
        record_us: u64,
    },
    /// The handler of the partition is always running.
    Handlers {
        record_us: u64,
    },
    /// Partitions wait for a connection, a commit or Kafka.
    OutsideHandlers {
        occupied_percent: u64,
    },
    /// The member reports no handler times.
    Unknown,
}

/// `largest` is the partition with most of the member's `lag`.
pub(super) fn find(status: &MemberStatus, largest: Partition, lag: u64) -> Bottleneck {
    let held = status.held.iter().find(|held| held.partition == largest);
    let largest_lag = held.map_or(0, |held| held.lag());
    let is_hot = largest_lag.saturating_mul(100) >= lag.saturating_mul(HOT_PERCENT);

    // One expensive partition also raises its owner's mean time.
    if let Some(slowness) = status.slowness.filter(|_| !is_hot || status.held.len() == 1) {
        return Bottleneck::SlowMember(slowness);
    }

    // A member's only partition has all its lag, however even the partitions are.
    let measured = measure(status, largest);
    let waits_alone =
        status.held.len() == 1 && matches!(measured, Some(Bottleneck::Handlers { .. }));
    if is_hot && !waits_alone {
        return Bottleneck::HotPartition;
    }
    measured.unwrap_or(Bottleneck::Unknown)
}

fn measure(status: &MemberStatus, largest: Partition) -> Option<Bottleneck> {
    let report = status.handlers.as_ref()?;
    let percent = report.cpu_percent;
    let is_full = u64::from(percent) * 100 > u64::from(report.cpu_percent_max) * FULL_PERCENT;
    // Such a member uses one processor at most, whatever its language.
    if !is_full && status.work.as_ref().is_some_and(|work| work.turn_limits_rate()) {
        return Some(Bottleneck::Turn);
    }
    if is_full || ONE_THREAD_PERCENT.contains(&percent) {
        return Some(Bottleneck::Processor { percent });
    }

    let time = report.partitions.get(&largest).or(report.partitions.values().next())?;
    let record_us = time.record_us()?;
    let occupied_percent = time.handler_us.checked_div(time.window_ms)? / 10;
    Some(if occupied_percent >= OCCUPIED_PERCENT {
        Bottleneck::Handlers { record_us }
    } else if time.before_us > time.handler_us {
        Bottleneck::BeforeSteps { record_us }
    } else {
        Bottleneck::OutsideHandlers { occupied_percent }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::leader::handler_times::{HandlerReport, HandlerTime};

    /// The bottleneck of a member on four processors, whose partition has had 100 records in 10 s.
    fn measured(cpu_percent: u32, handler_us: u64, before_us: u64) -> Option<Bottleneck> {
        let partition =
            Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
        let time = HandlerTime { window_ms: 10_000, records: 100, handler_us, before_us };
        let report = HandlerReport {
            partitions: [(partition, time)].into(),
            cpu_percent,
            cpu_percent_max: 400,
            ..HandlerReport::default()
        };

        let status = MemberStatus { handlers: Some(Arc::new(report)), ..MemberStatus::default() };
        measure(&status, partition)
    }

    #[test]
    fn process_is_full_on_all_its_processors_or_on_one_thread() {
        for percent in [100, 321] {
            assert_eq!(measured(percent, 9_000_000, 0), Some(Bottleneck::Processor { percent }));
        }
    }

    #[test]
    fn process_with_idle_processors_is_limited_where_its_time_goes() {
        let handlers = Bottleneck::Handlers { record_us: 90_000 };
        assert_eq!(measured(200, 9_000_000, 0), Some(handlers));

        let steps = Bottleneck::BeforeSteps { record_us: 90_000 };
        assert_eq!(measured(20, 1_000_000, 8_000_000), Some(steps));

        let outside = Bottleneck::OutsideHandlers { occupied_percent: 10 };
        assert_eq!(measured(20, 1_000_000, 0), Some(outside));
    }
}
