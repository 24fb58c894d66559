//! The logical types of Kafka Connect and Debezium whose JSON has no meaning without its schema.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, date};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::number::Number;

/// Converting a decimal takes quadratic time. This is about 2,400 digits.
const DECIMAL_BYTES_MAX: usize = 1000;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The meaning of a value.
pub(super) enum Logical {
    /// The digits, in plain notation.
    Decimal(String),
    Time(TimeValue),
}

/// A number whose schema names a unit of time. It stays in the JSON, because an integer field receives it unchanged.
#[derive(Debug)]
pub struct TimeValue {
    /// Its JSON Pointer, from the payload.
    pub pointer: String,
    /// The number as it is written.
    pub literal: String,
    /// ISO 8601 for a date or a time without a zone; `None` if it is out of range.
    pub civil: Option<String>,
    /// ISO 8601 for an instant or a duration; `None` if it is out of range.
    pub absolute: Option<String>,
}

/// As in [`TimeValue`].
#[derive(Default)]
struct TimeTexts {
    civil: Option<String>,
    absolute: Option<String>,
}

#[derive(Deserialize)]
struct VariableScaleDecimal {
    scale: i16,
    value: String,
}

impl Logical {
    /// Returns `None` for another type, and for a value that lacks the form of its type, such as `null`.
    pub(super) fn of(schema: &Value, raw: &RawValue, pointer: &str) -> Option<Self> {
        let time = |unit: fn(i64) -> SignedDuration, texts: fn(SignedDuration) -> TimeTexts| {
            let count = Number::parse(raw.get())?.integer().and_then(|digits| digits.parse().ok());
            let TimeTexts { civil, absolute } = count.map(unit).map(texts).unwrap_or_default();
            let literal = raw.get().to_owned();
            Some(Self::Time(TimeValue { pointer: pointer.to_owned(), literal, civil, absolute }))
        };

        match schema["name"].as_str()? {
            "org.apache.kafka.connect.data.Decimal" => {
                let scale = schema["parameters"]["scale"].as_str()?.parse().ok()?;
                decimal(&serde_json::from_str::<String>(raw.get()).ok()?, scale).map(Self::Decimal)
            }
            "io.debezium.data.VariableScaleDecimal" => {
                let VariableScaleDecimal { scale, value } = serde_json::from_str(raw.get()).ok()?;
                decimal(&value, scale).map(Self::Decimal)
            }
            "org.apache.kafka.connect.data.Date" | "io.debezium.time.Date" => time(days, day),
            "org.apache.kafka.connect.data.Time" | "io.debezium.time.Time" => {
                time(SignedDuration::from_millis, time_of_day)
            }
            "io.debezium.time.MicroTime" => time(SignedDuration::from_micros, time_of_day),
            "io.debezium.time.NanoTime" => time(SignedDuration::from_nanos, time_of_day),
            "org.apache.kafka.connect.data.Timestamp" | "io.debezium.time.Timestamp" => {
                time(SignedDuration::from_millis, timestamp)
            }
            "io.debezium.time.MicroTimestamp" => time(SignedDuration::from_micros, timestamp),
            "io.debezium.time.NanoTimestamp" => time(SignedDuration::from_nanos, timestamp),
            "io.debezium.time.MicroDuration" => time(SignedDuration::from_micros, duration),
            "io.debezium.time.NanoDuration" => time(SignedDuration::from_nanos, duration),
            _ => None,
        }
    }
}

fn days(count: i64) -> SignedDuration {
    SignedDuration::from_secs(count.saturating_mul(86_400))
}

fn day(elapsed: SignedDuration) -> TimeTexts {
    let civil = since_epoch(elapsed).map(|at| at.date().to_string());
    TimeTexts { civil, ..timestamp(elapsed) }
}

fn timestamp(elapsed: SignedDuration) -> TimeTexts {
    let at = since_epoch(elapsed);
    TimeTexts { civil: at.map(|at| at.to_string()), absolute: at.map(|at| format!("{at}Z")) }
}

/// MySQL's `TIME` can be negative or exceed a day, and then only a duration holds it.
fn time_of_day(elapsed: SignedDuration) -> TimeTexts {
    let civil = Time::midnight().checked_add(elapsed).ok().map(|time| time.to_string());
    TimeTexts { civil, ..duration(elapsed) }
}

fn duration(elapsed: SignedDuration) -> TimeTexts {
    TimeTexts { civil: Some(elapsed.to_string()), absolute: Some(elapsed.to_string()) }
}

/// `None` outside the years 1 to 9999, where Debezium puts PostgreSQL's `infinity`.
fn since_epoch(elapsed: SignedDuration) -> Option<DateTime> {
    EPOCH.checked_add(elapsed).ok().filter(|at| at.year() >= 1)
}

fn decimal(base64: &str, scale: i16) -> Option<String> {
    let bytes = STANDARD.decode(base64).ok()?;
    if bytes.len() > DECIMAL_BYTES_MAX {
        return None;
    }

    let is_negative = *bytes.first()? >= 0x80;
    let sign = if is_negative { "-" } else { "" };
    let digits = magnitude(&bytes, is_negative);
    let places = usize::from(scale.unsigned_abs());
    if scale <= 0 {
        return Some(format!("{sign}{digits}{}", "0".repeat(places)));
    }

    let digits = format!("{digits:0>width$}", width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    Some(format!("{sign}{whole}.{fraction}"))
}

/// The decimal digits of a big-endian integer in two's complement, without its sign.
fn magnitude(bytes: &[u8], is_negative: bool) -> String {
    let mut reversed = vec![0_u32];
    for (index, byte) in bytes.iter().enumerate() {
        let mut carry = u32::from(if is_negative { !byte } else { *byte });
        carry += u32::from(is_negative && index == bytes.len() - 1);
        for digit in &mut reversed {
            carry += *digit * 256;
            *digit = carry % 10;
            carry /= 10;
        }
        while carry > 0 {
            reversed.push(carry % 10);
            carry /= 10;
        }
    }
    reversed.iter().rev().filter_map(|digit| char::from_digit(*digit, 10)).collect()
}
