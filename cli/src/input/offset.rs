//! Offsets and reset targets, in the spellings of `kafka-consumer-groups` and rpk.

use std::ops::Range;

use tenure_model::{NextOffset, OffsetTarget, Timestamp};

use super::time::{is_number, unix_ms, unix_time};

/// A number that is a Unix time from 2010 to 2049 may be meant as one.
const LIKELY_UNIX_SECONDS: Range<i64> = 1_262_304_000..2_524_608_000;

/// How far a log may plausibly have grown since its end was reported, in records.
pub(crate) const END_MARGIN: u64 = 1_000_000;

/// Where a reset moves offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Target(OffsetTarget),
    /// A bare number, which is an offset if it passes [`check_number`].
    Number(NextOffset),
    /// Relative to the current offset.
    Shift(i64),
}

pub(crate) fn offset(text: &str) -> Result<NextOffset, String> {
    let value = text.parse().ok().filter(|_| is_number(text));
    value.and_then(|value| NextOffset::new(value).ok()).ok_or_else(|| {
        format!("an offset is a number from 0 to {}, without a sign", NextOffset::MAX)
    })
}

/// Parses the value of `--to`.
pub(crate) fn place(text: &str) -> Result<Place, String> {
    let text = text.trim();
    match text.to_ascii_lowercase().as_str() {
        "earliest" | "start" | "beginning" => Ok(Place::Target(OffsetTarget::Earliest)),
        "latest" | "end" => Ok(Place::Target(OffsetTarget::Latest)),
        "-1" => Err(sentinel(text, "latest")),
        "-2" => Err(sentinel(text, "earliest")),
        _ if is_number(text) => offset(text).map(Place::Number),
        _ if text.strip_prefix(['+', '-']).is_some_and(is_number) => {
            text.parse().map(Place::Shift).map_err(|_| "the shift is too large".to_owned())
        }
        _ => match unix_ms(text) {
            Ok(time) => Ok(Place::Target(OffsetTarget::Since(Timestamp(time)))),
            Err(problem) => {
                Err(format!("{problem}; other targets are earliest, latest, an offset, +N and -N"))
            }
        },
    }
}

fn sentinel(text: &str, meaning: &str) -> String {
    format!(
        "ambiguous: write --to {meaning} for what {text} means in Kafka, or --shift-by {text} to go back"
    )
}

/// Refuses a bare number that is probably not meant as an offset. A reset to it would skip the whole backlog.
///
/// `reached` is the highest offset known to exist in the selected partitions, and `end` their highest end if all are known.
pub(crate) fn check_number(
    number: NextOffset,
    reached: Option<u64>,
    end: Option<u64>,
) -> Result<(), String> {
    if Some(number.get()) <= reached {
        return Ok(());
    }

    // A schedule has no end, and its offset is a time.
    let is_schedule = end.is_none()
        && reached
            .is_some_and(|offset| offset > u64::from(u32::MAX) && likely_time(offset).is_some());
    if let Some(time) = likely_time(number.get())
        && !is_schedule
    {
        return Err(format!(
            "--to {number} is ambiguous: write --to @{number} for the time {time}, or --to-offset {number} for the offset"
        ));
    }

    match end {
        Some(end) if number.get() > end.saturating_add(END_MARGIN) => Err(format!(
            "--to {number} is far beyond the end of the log, {end}: write --to latest to skip all records, or --to-offset {number}"
        )),
        Some(_) | None => Ok(()),
    }
}

pub(crate) fn likely_time(number: u64) -> Option<jiff::Timestamp> {
    unix_time(&number.to_string()).filter(|time| LIKELY_UNIX_SECONDS.contains(&time.as_second()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_number_is_a_shift_unless_kafka_gives_it_a_meaning() {
        assert_eq!(place("+10"), Ok(Place::Shift(10)));
        assert_eq!(place("-10"), Ok(Place::Shift(-10)));
        assert!(place("-1").unwrap_err().contains("--to latest"));
        assert!(place("-2").unwrap_err().contains("--to earliest"));
        assert!(offset("+10").is_err() && place("").is_err());
    }

    #[test]
    fn number_that_resembles_a_time_is_an_offset_only_within_the_log() {
        let number = offset("1798161135").unwrap();
        assert!(check_number(number, None, None).unwrap_err().contains("2026-12-25T01:12:15Z"));
        assert!(check_number(number, Some(300), Some(300)).is_err());
        assert_eq!(check_number(number, Some(1_800_000_000), None), Ok(()));
    }

    #[test]
    fn schedule_can_be_moved_to_a_later_time() {
        let later = offset("1798161135000").unwrap();
        assert_eq!(check_number(later, Some(1_798_000_000_000), None), Ok(()));
    }
}
