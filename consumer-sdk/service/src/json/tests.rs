use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use bigdecimal::BigDecimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use jiff::SignedDuration;
use rust_decimal::Decimal;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::*;

#[derive(Deserialize)]
struct Record<T> {
    v: T,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Tagged {
    A { v: f64 },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Status {
    Created,
    Paid,
}

#[derive(Deserialize)]
struct Declared<T> {
    payload: Record<T>,
}

type Instant = DateTime<Utc>;

#[derive(Deserialize)]
struct Event {
    v: Instant,
    sent: Instant,
}

/// Reads a duration as `jiff` does with its feature `serde`.
struct Span(SignedDuration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Self(SignedDuration::ZERO))
    }
}

impl Visitor<'_> for Span {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        text.parse().map(Self).map_err(E::custom)
    }
}

fn joined<T: Debug>(items: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(items.into_iter().map(|item| format!("{item:?}"))).join(" ")
}

fn field<T: DeserializeOwned>(record: &[u8]) -> Result<T, String> {
    decode::<Record<T>>(record).map(|record| record.v)
}

fn unescape(text: &str) -> Vec<u8> {
    let mut parts = text.split(r"\x");
    let mut bytes = Vec::from(parts.next().unwrap());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    bytes
}

/// Returns the decoded value and the expected one in the same notation.
fn both(kind: &str, record: &[u8], expected: &str) -> Result<(String, String), String> {
    fn parsed<T: Debug + std::str::FromStr>(found: T, expected: &str) -> (String, String) {
        (format!("{:?}", Some(found)), format!("{:?}", expected.parse::<T>().ok()))
    }
    let text = |found: String| (found, expected.to_owned());

    Ok(match kind {
        "int" => parsed(field::<i64>(record)?, expected),
        "wide" => parsed(field::<i128>(record)?, expected),
        "float" => parsed(field::<f64>(record)?, expected),
        "single" => parsed(field::<f32>(record)?, expected),
        "any" => parsed(field::<Value>(record)?, expected),
        "string" => text(field(record)?),
        "money" => text(field::<Decimal>(record)?.to_string()),
        "decimal" => text(field::<BigDecimal>(record)?.to_plain_string()),
        "time" => parsed(field::<Instant>(record)?, expected),
        "local" => parsed(field::<NaiveDateTime>(record)?, expected),
        "date" => parsed(field::<NaiveDate>(record)?, expected),
        "clock" => parsed(field::<NaiveTime>(record)?, expected),
        "span" => parsed(field::<Span>(record)?.0, expected),
        "times" => text(joined(field::<Vec<Option<Instant>>>(record)?.into_iter().flatten())),
        "dates" => text(joined(field::<BTreeMap<String, NaiveDate>>(record)?.values())),
        "pairs" => text(joined(field::<Vec<[Instant; 2]>>(record)?.concat())),
        "event" => text(joined(decode(record).map(|Event { v, sent }| [v, sent])?)),
        "enveloped time" => parsed(decode::<Declared<Instant>>(record)?.payload.v, expected),
        "list" => {
            let items = field::<Vec<Decimal>>(record)?;
            text(Vec::from_iter(items.iter().map(Decimal::to_string)).join(" "))
        }
        "optional" => text(field::<Option<i64>>(record)?.map_or("none".into(), |v| v.to_string())),
        "enum" => text(format!("{:?}", field::<Status>(record)?).to_uppercase()),
        "bool" => parsed(field::<bool>(record)?, expected),
        "ints" => text(format!("{:?}", field::<Vec<i64>>(record)?)),
        "floats" => text(format!("{:?}", field::<Vec<f64>>(record)?)),
        "envelope" => parsed(decode::<Declared<i64>>(record)?.payload.v, expected),
        "tagged" => parsed(decode(record).map(|Tagged::A { v }| v)?, expected),
        _ => panic!("unknown type {kind}"),
    })
}

#[test]
fn records_of_real_producers_are_decoded_exactly_or_rejected() {
    let lines = include_str!("cases.txt").lines();
    let mut failures = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let columns = Vec::from_iter(line.split(" | "));
        let is_whole = columns[1].starts_with(['{', '\\']);
        let record =
            if is_whole { columns[1].into() } else { format!(r#"{{"v":{}}}"#, columns[1]) };
        let expected = String::from_utf8(unescape(columns[2])).unwrap();

        match (both(columns[0], &unescape(&record), &expected), expected.strip_prefix('!')) {
            (Ok((found, expected)), None) if found == expected => {}
            (Err(reason), Some(part)) if reason.contains(part) => {}
            (result, _) => failures.push(format!("{line}\n    {result:?}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn long_key_above_times_is_rejected_instead_of_copied_for_each() {
    let schema = r#"{"type":"map","values":{"type":"int32","name":"io.debezium.time.Date"}}"#;
    let record = format!(r#"{{"schema":{schema},"payload":{{"{}":1}}}}"#, "k".repeat(1000));

    assert!(json_parts(record.as_bytes()).unwrap_err().contains("1,000 bytes"));
}

#[test]
fn every_double_arrives_unchanged() {
    let doubles = (1..5000_u64).map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    for double in doubles.filter(|double| double.is_finite()) {
        for text in [format!("{double:?}"), format!("{double:.16e}"), format!("{double}")] {
            assert_eq!(decode::<f64>(text.as_bytes()), Ok(double));
            assert_eq!(decode::<Value>(text.as_bytes()).unwrap().as_f64(), Some(double));
        }
    }
}

#[test]
fn shapes_without_inexact_numbers_are_decoded_as_by_serde_json() {
    #[derive(Debug, Deserialize, PartialEq)]
    enum Variant {
        Unit,
        Newtype(u8),
        Tuple(i16, f32),
        Struct { id: Option<u128> },
    }
    type Shapes = (Vec<Variant>, BTreeMap<i32, char>, (), bool, Value);

    let json = br#"[["Unit", {"Newtype": 1}, {"Tuple": [-2, 0.5]}, {"Struct": {"id": 3}}], {"-4": "x"}, null, true, [1.5]]"#;
    assert_eq!(decode::<Shapes>(json).unwrap(), serde_json::from_slice(json).unwrap());
    assert_eq!(field::<Box<RawValue>>(br#"{"v": [1.10e400]}"#).unwrap().get(), "[1.10e400]");
    assert!(decode::<Value>("[".repeat(100_000).as_bytes()).unwrap_err().contains("recursion"));
}
