//! Times and durations, in the spellings of ISO 8601, `kafka-consumer-groups` and rpk.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

const TIME_FORMS: &str =
    "write a time as 2026-12-31T23:59:59Z, 2026-12-31T23:59:59+02:00, '3 hours ago' or @UNIX_TIME";
const DURATION_FORMS: &str = "write a duration as 500ms, 30s, 10m, 1h30m, 2d or PT30M";

/// Parses a time into Unix milliseconds. A time without a zone is ambiguous unless local time is UTC.
pub(crate) fn unix_ms(text: &str) -> Result<u64, String> {
    unix_ms_at(text, Timestamp::now(), &TimeZone::system())
}

/// Like [`unix_ms`], but a time without a zone is UTC.
pub(crate) fn utc_unix_ms(text: &str) -> Result<u64, String> {
    unix_ms_at(text, Timestamp::now(), &TimeZone::UTC)
}

/// Parses a duration into the Unix milliseconds of that long ago.
pub(crate) fn ago_unix_ms(text: &str) -> Result<u64, String> {
    duration(text).and_then(|_| unix_ms(text))
}

fn unix_ms_at(text: &str, now: Timestamp, local: &TimeZone) -> Result<u64, String> {
    let time = timestamp(text.trim(), now, local)?;
    u64::try_from(time.as_millisecond()).map_err(|_| format!("{time} is before 1970"))
}

fn timestamp(text: &str, now: Timestamp, local: &TimeZone) -> Result<Timestamp, String> {
    if text == "now" {
        return Ok(now);
    }

    let digits = text.strip_prefix('@').unwrap_or(text);
    if is_number(digits) {
        return unix_time(digits).ok_or_else(|| {
            format!("a Unix time has 10 digits for seconds or 13 for milliseconds; {TIME_FORMS}")
        });
    }

    if text.split_once('-').is_some_and(|(year, _)| is_number(year)) {
        return calendar_time(text, local);
    }

    let ago =
        text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(text).trim_end();
    refuse_capital_m(ago)?;
    let time = duration(ago).ok().and_then(|ago| now.checked_sub(ago).ok());
    time.ok_or_else(|| TIME_FORMS.to_owned())
}

pub(super) fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads a Unix time. The number of digits gives the unit, as in rpk.
pub(super) fn unix_time(digits: &str) -> Option<Timestamp> {
    let number: i64 = digits.parse().ok()?;
    let milliseconds = match digits.len() {
        _ if number == 0 => 0,
        10 => number * 1_000,
        13 => number,
        16 => number / 1_000,
        19 => number / 1_000_000,
        _ => return None,
    };
    Timestamp::from_millisecond(milliseconds).ok()
}

fn calendar_time(text: &str, local: &TimeZone) -> Result<Timestamp, String> {
    if let Ok(time) = text.replace(" UTC", "Z").parse() {
        return Ok(time);
    }
    // A civil time would silently drop a zone name in brackets.
    if text.contains('[') {
        return Err(format!("a zone name needs its UTC offset; {TIME_FORMS}"));
    }

    let civil: DateTime = text.parse().map_err(|error| format!("{error}; {TIME_FORMS}"))?;
    let as_utc = TimeZone::UTC.to_timestamp(civil).map_err(|error| error.to_string())?;
    let as_local = local.to_timestamp(civil).map_err(|error| error.to_string())?;
    if as_utc == as_local {
        return Ok(as_utc);
    }

    let as_local = as_local.display_with_offset(local.to_offset(as_local));
    Err(format!(
        "ambiguous without a time zone: write {as_utc} for UTC or {as_local} for local time"
    ))
}

/// Parses a positive duration with a unit into milliseconds.
pub(crate) fn duration_ms(text: &str) -> Result<u64, String> {
    match whole_ms(duration(text)?)? {
        0 => Err("the duration must be at least 1ms".to_owned()),
        milliseconds => Ok(milliseconds),
    }
}

/// Parses the value of a flag or setting whose name ends in `ms`: milliseconds, or a duration with a unit.
pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| whole_ms(duration(text)?))
}

/// Like [`milliseconds`], within `range`.
pub(crate) fn milliseconds_in(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| match milliseconds(text)? {
        value if range.contains(&value) => Ok(value),
        value => Err(format!("{value} ms is not between {} and {} ms", range.start(), range.end())),
    }
}

fn whole_ms(duration: Duration) -> Result<u64, String> {
    u64::try_from(duration.as_millis()).map_err(|_| "the duration is too long".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if is_number(text) {
        return Err(format!(
            "the unit is missing: write {text}s for seconds or {text}m for minutes"
        ));
    }
    refuse_capital_m(text)?;

    // The parser would read the time of day `12:00:00`, and `+2h`, as that long ago.
    if text.contains([':', '+']) {
        return Err(DURATION_FORMS.to_owned());
    }

    text.parse().ok().and_then(until_now).ok_or_else(|| DURATION_FORMS.to_owned())
}

/// The duration of a span that ends now, which determines the days of its months and years. `None` if it is negative.
fn until_now(span: Span) -> Option<Duration> {
    let now = Timestamp::now().to_zoned_datetime(TimeZone::UTC);
    let start = now.checked_sub(span).ok()?;
    now.duration_since(&start).try_into().ok()
}

/// `M` means minutes after the `T` of `PT30M`. Elsewhere, it can stand for months.
fn refuse_capital_m(text: &str) -> Result<(), String> {
    let mut units = text.split(|char: char| !char.is_alphabetic());
    if text.contains(['T', 't']) || !units.any(|unit| unit == "M") {
        return Ok(());
    }

    let text = text.trim_start_matches('P');
    let (minutes, months) = (text.replace('M', "m"), text.replace('M', "months"));
    Err(format!("M is ambiguous: write {minutes} for minutes or {months} for months"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_709_294_400_000;

    fn parse(text: &str, local: &TimeZone) -> Result<u64, String> {
        unix_ms_at(text, "2024-03-01T14:00:00Z".parse().unwrap(), local)
    }

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    #[test]
    fn all_spellings_of_one_instant_agree() {
        for text in [
            "2024-03-01T12:00:00Z",
            "2024-03-01 12:00:00 UTC",
            "2024-03-01T14:00:00.000+02:00",
            "2024-03-01T14:00:00.000+0200",
            "2024-03-01T14:00:00.000+02",
            "2024-03-01T17:30:00+05:30",
            "2024-03-01T04:00:00-08:00",
            "1709294400",
            "@1709294400",
            "1709294400000",
            "1709294400000000",
            "1709294400000000000",
            "2 hours ago",
            "2h",
            "-2h",
            "PT120M",
        ] {
            assert_eq!(parse(text, &berlin()), Ok(NOON_MS), "{text}");
        }
    }

    #[test]
    fn time_without_a_zone_is_accepted_only_where_local_time_is_utc() {
        assert_eq!(parse("2024-03-01 12:00", &TimeZone::UTC), Ok(NOON_MS));
        assert_eq!(parse("2024-03-01", &TimeZone::UTC), Ok(NOON_MS - 12 * 3_600_000));

        let error = parse("2024-03-01 12:00", &berlin()).unwrap_err();
        assert!(
            error.contains("2024-03-01T12:00:00Z for UTC or 2024-03-01T12:00:00+01:00"),
            "{error}"
        );
    }

    #[test]
    fn other_text_is_not_a_time() {
        for text in [
            "",
            "+10",
            "-10",
            "3600",
            "20240301",
            "20240301120000",
            "2024-02-30",
            "1969-12-31",
            "30M ago",
            "12:00:00",
            "+2h",
            "2024-03-01T12:00[Asia/Tokyo]",
            "99999 years ago",
        ] {
            assert!(parse(text, &TimeZone::UTC).is_err(), "{text}");
        }
    }

    #[test]
    fn duration_needs_an_unambiguous_unit() {
        for text in ["90m", "1h30m", "1h 30min", "1.5h", "PT1H30M", "P0DT1H30M0S"] {
            assert_eq!(duration_ms(text), Ok(5_400_000), "{text}");
        }
        for text in ["", "30", "0s", "-5s", "P1M", "1h30M"] {
            assert!(duration_ms(text).is_err(), "{text}");
        }
        assert!(duration_ms("30M").unwrap_err().contains("30m for minutes or 30months for months"));
    }

    #[test]
    fn months_and_years_follow_the_calendar() {
        let days = |text| duration_ms(text).unwrap() / 86_400_000;

        assert_eq!(days("2 weeks"), 14);
        assert!((28..=31).contains(&days("1months")));
        assert!((365..=366).contains(&days("1y")));
    }

    #[test]
    fn millisecond_flag_takes_a_number_or_a_unit() {
        let parse = milliseconds_in(1..=5_000);
        assert_eq!((parse("5000"), parse("5s")), (Ok(5_000), Ok(5_000)));
        assert!(parse("6s").is_err() && parse("0").is_err());
    }
}
