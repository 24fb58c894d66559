//! The target options of `tenure offsets reset`, and what they mean for each partition.

use std::collections::HashMap;
use std::path::PathBuf;

use clap::Args;
use tenure_model::{NextOffset, OffsetTarget, Timestamp};
use tenure_proto::v1;

use crate::client::lookup::only_partition;
use crate::client::reset::Targets;
use crate::error::Failure;
use crate::input::offset::{END_MARGIN, Place, check_number, likely_time, offset, place};
use crate::input::offset_file::FileOffsets;
use crate::input::time::{ago_unix_ms, utc_unix_ms};
use crate::render::tables::name_of;

const TARGET: &str = "Target (choose one)";

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct TargetArgs {
    /// earliest (or start), latest (or end), an offset, a shift as +N or -N, or a time as 2026-12-31T23:59:59Z,
    /// '3 hours ago' or @UNIX_TIME.
    #[arg(long, help_heading = TARGET, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    to: Option<Place>,
    /// Move forward by this many records, or back if negative, from the committed offset of each partition.
    #[arg(long, help_heading = TARGET, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// File with lines of TOPIC,PARTITION,OFFSET, from `tenure offsets export` or `kafka-consumer-groups --export`;
    /// - for the standard input.
    #[arg(long, visible_alias = "to-file", help_heading = TARGET, value_name = "FILE")]
    pub(super) from_file: Option<PathBuf>,
    /// This offset, even if it resembles a Unix time. An offset outside the log becomes the nearest end.
    #[arg(long, help_heading = TARGET, value_name = "OFFSET", value_parser = offset)]
    to_offset: Option<NextOffset>,
    /// This time. Without a zone it is UTC, as in `kafka-consumer-groups`.
    #[arg(long, help_heading = TARGET, value_name = "TIME", value_parser = utc_unix_ms)]
    to_datetime: Option<u64>,
    /// This long ago, such as 30m or PT30M.
    #[arg(long, help_heading = TARGET, value_name = "DURATION", value_parser = ago_unix_ms)]
    by_duration: Option<u64>,
    /// Same as --to earliest.
    #[arg(long, help_heading = TARGET)]
    to_earliest: bool,
    /// Same as --to latest.
    #[arg(long, help_heading = TARGET)]
    to_latest: bool,
}

impl TargetArgs {
    /// `None` with `--from-file`.
    pub(super) fn place(&self) -> Option<Place> {
        let time = self.to_datetime.or(self.by_duration);
        let target = time
            .map(Timestamp)
            .map(OffsetTarget::Since)
            .or(self.to_offset.map(OffsetTarget::At))
            .or(self.to_earliest.then_some(OffsetTarget::Earliest))
            .or(self.to_latest.then_some(OffsetTarget::Latest));

        self.to.or(self.shift_by.map(Place::Shift)).or(target.map(Place::Target))
    }
}

/// Expands Kafka's `orders:0,1` and rpk's `orders,refunds` into names of partitions and topics.
pub(super) fn topic_names(text: &str) -> Vec<String> {
    match text.rsplit_once(':') {
        Some((topic, indexes)) => {
            indexes.split(',').map(|index| format!("{topic}/{index}")).collect()
        }
        None => text.split(',').map(str::to_owned).collect(),
    }
}

/// The target of each partition. A retried shift keeps its `earlier` targets.
pub(super) fn of_place(
    place: Place,
    group: &str,
    partitions: &[v1::PartitionInfo],
    earlier: &Targets,
) -> Result<Targets, Failure> {
    if let Place::Number(number) = place {
        let reached = partitions
            .iter()
            .filter_map(|info| info.end_offset.max(info.committed).max(info.position))
            .max();
        let end = reached.filter(|_| partitions.iter().all(|info| info.end_offset.is_some()));
        check_number(number, reached, end).map_err(Failure::usage)?;
    }

    let mut targets = Targets::new();
    for info in partitions {
        let Some(partition) = &info.partition else { continue };
        let to = match (place, earlier.get(partition).copied()) {
            (Place::Shift(0..), Some(to @ OffsetTarget::At(_)))
            | (Place::Shift(..0), Some(to @ OffsetTarget::BackTo(_))) => to,
            (Place::Shift(_), _) if info.replaced => continue,
            (Place::Shift(shift), _) => shifted(group, info, shift)?,
            (Place::Target(to), _) => to,
            (Place::Number(number), _) => OffsetTarget::At(number),
        };
        targets.insert(partition.clone(), to);
    }
    Ok(targets)
}

fn shifted(group: &str, info: &v1::PartitionInfo, shift: i64) -> Result<OffsetTarget, Failure> {
    let Some(from) = info.committed else {
        return Err(unknown_offsets(group, &name_of(info)));
    };
    let to = NextOffset::new(from.saturating_add_signed(shift)).map_err(Failure::usage)?;
    Ok(if shift < 0 { OffsetTarget::BackTo(to) } else { OffsetTarget::At(to) })
}

pub(super) fn unknown_offsets(group: &str, names: &str) -> Failure {
    Failure::failed(format!(
        "the offset of {names} is unknown: none is committed, or a sink stores it and no owner has reported it"
    ))
    .next(format!(
        "`tenure offsets export {group} --sink URL` reads the offsets from the database; or name only the other partitions"
    ))
}

/// Refuses a Unix time in place of an offset: it would be clamped to the end of the log, and skip all records.
fn check_not_a_time(info: &v1::PartitionInfo, next: NextOffset) -> Result<(), Failure> {
    let is_beyond_end =
        info.end_offset.is_some_and(|end| next.get() > end.saturating_add(END_MARGIN));
    match likely_time(next.get()).filter(|_| is_beyond_end) {
        None => Ok(()),
        Some(time) => Err(Failure::usage(format!(
            "the offset {next} of {} is far beyond the end of the log, and resembles the time {time}",
            name_of(info)
        ))
        .next(format!("the file takes only offsets; for the time, use --to @{next}"))),
    }
}

/// The targets that a file lists. Unless the user `selected` partitions, every line must match one.
pub(super) fn of_file(
    offsets: &FileOffsets,
    group: &str,
    partitions: &[v1::PartitionInfo],
    selected: bool,
) -> Result<Targets, Failure> {
    let mut by_name: HashMap<(&str, u32), Vec<&v1::PartitionInfo>> = HashMap::new();
    for info in partitions.iter().filter(|info| !info.replaced) {
        let Some(partition) = &info.partition else { continue };
        for topic in [&info.topic, &partition.topic_id] {
            by_name.entry((topic, partition.index)).or_default().push(info);
        }
    }

    let mut targets = Targets::new();
    for ((topic, index), next) in offsets {
        let found = by_name.remove(&(topic.as_str(), *index)).unwrap_or_default();
        if selected && found.is_empty() {
            continue;
        }
        let info = only_partition(group, &format!("{topic}/{index}"), &found)?;
        check_not_a_time(info, *next)?;
        targets.insert(info.partition.clone().unwrap_or_default(), OffsetTarget::At(*next));
    }
    Ok(targets)
}
