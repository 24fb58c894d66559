//! Decides how a number must be written so that pydantic reads it unchanged.

use serde::de::IgnoredAny;

use super::Choice;
use crate::json::TimeValue;
use crate::json::number::{Number, is_double, is_short};

const OUT_OF_RANGE: &str = "is out of range for its field";

/// The text that replaces a token, if any, or the problem that rejects its record.
type Replacement = Result<Option<String>, &'static str>;

/// The number in `token`, which may have quotes, unless every field reads it unchanged.
pub(super) fn doubtful(token: &[u8]) -> Option<&str> {
    let literal = token.strip_prefix(b"\"").and_then(|it| it.strip_suffix(b"\"")).unwrap_or(token);
    if !literal.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')) {
        return None;
    }

    // A decimal must keep the zero of `19.90`.
    let literal = str::from_utf8(literal).ok()?;
    let is_safe = is_short(literal) && (is_integer(literal) || !literal.ends_with('0'));
    (!is_safe && serde_json::from_str::<IgnoredAny>(literal).is_ok()).then_some(literal)
}

/// `time` is the meaning that Kafka Connect's schema gives to the number.
pub(super) fn replacement(
    literal: &str,
    has_quotes: bool,
    time: Option<&TimeValue>,
    field: &[&Choice],
) -> Replacement {
    let has = |kinds: &[&str]| field.iter().any(|choice| kinds.contains(&&*choice.kind));

    if let Some(time) = time.filter(|_| field.iter().any(|choice| choice.is_time())) {
        let text = if has(&["absolute"]) { &time.absolute } else { &time.civil };
        return Ok(quoted(text.as_deref().ok_or(OUT_OF_RANGE)?));
    }
    if has_quotes {
        let is_float = has(&["float"]) && !has(&["int", "decimal", "str", "any"]);
        return if is_float { for_float(literal).map(|_| None) } else { Ok(None) };
    }
    if is_integer(literal) && (has(&["int", "any"]) || !has(&["float"])) {
        return Ok(None);
    }

    if has(&["decimal"]) {
        // In quotes, it could select another member of a union, or surprise a validator.
        let is_shared =
            has(&["float", "str", "any"]) || field.iter().any(|choice| choice.is_preprocessed);
        for_decimal(literal, is_shared, has(&["str", "any"]))
    } else if has(&["float"]) {
        for_float(literal)
    } else if has(&["any"]) {
        for_untyped(literal)
    } else if has(&["int"]) {
        for_integer(literal)
    } else {
        Ok(None)
    }
}

fn for_decimal(literal: &str, is_shared: bool, takes_text: bool) -> Replacement {
    // pydantic prints a double as Rust does, and a validator as serde_json does. They round a tie differently.
    let survives = |float: f64| {
        let texts = [format!("{float:e}"), serde_json::json!(float).to_string()];
        texts.iter().all(|text| Number::parse(text) == Number::parse(literal))
    };
    if is_shared && double(literal).is_ok_and(survives) {
        return Ok(None);
    }

    if takes_text {
        return Err("would be rounded to a double: remove str and Any from the type of its field");
    }
    Ok(quoted(literal))
}

fn for_float(literal: &str) -> Replacement {
    double(literal)?;
    if is_integer(literal) && !is_double(literal) {
        return Err("would be rounded to a float: declare its field as int or Decimal");
    }

    // pydantic 2.7 refuses an integer of more than 64 bits as a float.
    Ok(is_integer(literal).then(|| format!("{literal}.0")))
}

fn for_untyped(literal: &str) -> Replacement {
    if is_double(literal) {
        return Ok(None);
    }

    double(literal)?;
    Err("would be rounded to a double: declare its field as Decimal or float")
}

fn for_integer(literal: &str) -> Replacement {
    /// A double holds every integer below this.
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;

    let number = Number::parse(literal).ok_or(OUT_OF_RANGE)?;
    let float = literal.parse().unwrap_or(f64::INFINITY);
    match number.is_integer() {
        // pydantic rejects every fraction that it sees.
        false if float.fract() == 0.0 => Err("is not an integer"),
        true if float.abs() >= EXACT_MAX => number.integer().map(Some).ok_or(OUT_OF_RANGE),
        false | true => Ok(None),
    }
}

/// Fails on an overflow, and on an underflow to zero.
fn double(literal: &str) -> Result<f64, &'static str> {
    let is_zero = || Number::parse(literal).is_some_and(|number| number.is_zero());
    let is_in_range = |float: &f64| float.is_finite() && (*float != 0.0 || is_zero());
    literal.parse().ok().filter(is_in_range).ok_or(OUT_OF_RANGE)
}

fn is_integer(literal: &str) -> bool {
    literal.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
}

fn quoted(text: &str) -> Option<String> {
    Some(["\"", text, "\""].concat())
}
