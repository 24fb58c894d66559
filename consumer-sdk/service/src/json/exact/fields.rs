//! Converts a literal for a field that declares a numeric type or a time. A numeric field also accepts it in quotes.

use std::any::type_name;

use serde::de::{Error, Unexpected, Visitor};

use super::NON_FINITE;
use crate::json::TimeValue;
use crate::json::number::{Number, is_double, shown};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    I128,
    U128,
    F32,
    F64,
    RustDecimal,
    BigDecimal,
}

impl Kind {
    /// Recognizes the decimal types. They accept any value, like `serde_json::Value`, so only their names tell them apart.
    pub(super) fn of_decimal<T>() -> Option<Self> {
        match type_name::<T>() {
            "rust_decimal::decimal::Decimal" => Some(Self::RustDecimal),
            "bigdecimal::BigDecimal" => Some(Self::BigDecimal),
            _ => None,
        }
    }
}

/// Passes the JSON value `raw` to `visitor`.
pub(super) fn visit<'de, V: Visitor<'de>, E: Error>(
    kind: Kind,
    raw: &str,
    visitor: V,
) -> Result<V::Value, E> {
    let unescaped = raw.contains('\\').then(|| serde_json::from_str::<String>(raw).ok()).flatten();
    let literal = unescaped.as_deref().unwrap_or_else(|| raw.trim_matches('"'));

    match kind {
        Kind::Integer | Kind::I128 | Kind::U128 => integer(kind, raw, literal, visitor),
        Kind::F32 | Kind::F64 => float(kind, raw, literal, visitor),
        Kind::RustDecimal | Kind::BigDecimal => decimal(kind, raw, literal, visitor),
    }
}

/// Passes `time` to `visitor` as text. Types without a zone refuse an offset, and only their names tell them apart.
pub(super) fn visit_time<'de, V: Visitor<'de>, E: Error>(
    time: &TimeValue,
    visitor: V,
) -> Result<V::Value, E> {
    let name = type_name::<V::Value>();
    let is_civil = name.starts_with("jiff::civil::") || name.starts_with("chrono::naive::");

    let text = if is_civil { &time.civil } else { &time.absolute };
    visitor.visit_str(text.as_deref().ok_or_else(|| out_of_range::<E>(&time.literal))?)
}

fn integer<'de, V: Visitor<'de>, E: Error>(
    kind: Kind,
    raw: &str,
    literal: &str,
    visitor: V,
) -> Result<V::Value, E> {
    if kind == Kind::Integer
        && let Ok(value) = literal.parse()
    {
        return visitor.visit_u64(value);
    }
    let Some(number) = Number::parse(literal) else { return Err(mismatch(raw, literal, &visitor)) };

    if !number.is_integer() {
        // A visitor of the user's may accept a fraction.
        return match literal.parse() {
            Ok(value) if is_double(literal) => visitor.visit_f64(value),
            Ok(_) | Err(_) => Err(E::custom(format!("{} is not an integer", shown(literal)))),
        };
    }

    let digits = number.integer().unwrap_or_default();
    match (kind, digits.parse::<u64>(), digits.parse::<i64>()) {
        (Kind::I128, ..) => digits.parse().ok().map(|value| visitor.visit_i128(value)),
        (Kind::U128, ..) => digits.parse().ok().map(|value| visitor.visit_u128(value)),
        (_, Ok(value), _) => Some(visitor.visit_u64(value)),
        (_, _, Ok(value)) => Some(visitor.visit_i64(value)),
        _ => None,
    }
    .unwrap_or_else(|| Err(out_of_range(literal)))
}

fn float<'de, V: Visitor<'de>, E: Error>(
    kind: Kind,
    raw: &str,
    literal: &str,
    visitor: V,
) -> Result<V::Value, E> {
    let parsed =
        if kind == Kind::F32 { literal.parse::<f32>().map(f64::from) } else { literal.parse() };
    let Ok(value) = parsed else { return Err(mismatch(raw, literal, &visitor)) };

    let is_zero = || Number::parse(literal).is_some_and(|number| number.is_zero());
    if NON_FINITE.iter().any(|(name, _)| *name == literal) {
        return visitor.visit_f64(value);
    } else if !value.is_finite() || (value == 0.0 && !is_zero()) {
        return Err(out_of_range(literal));
    } else if literal.contains(['.', 'e', 'E']) || literal == "-0" {
        return visitor.visit_f64(value);
    }

    if !holds_integer(kind, literal, value) {
        let literal = shown(literal);
        return Err(E::custom(format!(
            "{literal} would be rounded to a float: declare its field as an integer or a decimal"
        )));
    }
    match (literal.parse(), literal.parse()) {
        (Ok(unsigned), _) => visitor.visit_u64(unsigned),
        (_, Ok(signed)) => visitor.visit_i64(signed),
        _ => visitor.visit_f64(value),
    }
}

fn holds_integer(kind: Kind, literal: &str, value: f64) -> bool {
    if kind == Kind::F32 && literal.len() > 7 {
        return Number::parse(literal).is_some_and(|number| number.is_notation_of(value as f32));
    }
    is_double(literal)
}

fn decimal<'de, V: Visitor<'de>, E: Error>(
    kind: Kind,
    raw: &str,
    literal: &str,
    visitor: V,
) -> Result<V::Value, E> {
    match Number::parse(literal) {
        Some(number) if kind == Kind::RustDecimal && !number.fits_96_bits() => Err(E::custom(
            format!("{} has more digits than Decimal holds: use BigDecimal", shown(literal)),
        )),
        Some(_) => visitor.visit_str(literal),
        None if raw.starts_with('"') => visitor.visit_str(literal).map_err(|_: E| {
            E::custom(format!(
                "{} is not a decimal; if Kafka Connect wrote it, set decimal.format=NUMERIC",
                shown(raw)
            ))
        }),
        None => Err(mismatch(raw, literal, &visitor)),
    }
}

fn out_of_range<E: Error>(literal: &str) -> E {
    E::custom(format!("{} is out of range for its field", shown(literal)))
}

fn mismatch<'de, E: Error>(raw: &str, literal: &str, visitor: &impl Visitor<'de>) -> E {
    let found = match raw.as_bytes().first() {
        Some(b'"') => Unexpected::Str(literal),
        Some(b'[') => Unexpected::Seq,
        Some(b'{') => Unexpected::Map,
        Some(b't' | b'f') => Unexpected::Bool(raw == "true"),
        _ => Unexpected::Other(raw),
    };
    E::invalid_type(found, visitor)
}
