//! JSON numbers as they are written.

use std::fmt::LowerExp;

/// A number without its notation: `digits` times ten to the power of `exponent`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Number {
    is_negative: bool,
    /// No leading or trailing zeros; empty for zero.
    digits: String,
    exponent: i64,
}

impl Number {
    /// Returns `None` unless `literal` is a decimal number.
    pub(super) fn parse(literal: &str) -> Option<Self> {
        let unsigned = literal.strip_prefix('-').unwrap_or(literal);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if whole.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let digits = all.trim_matches('0').to_owned();
        if digits.is_empty() {
            return Some(Self { is_negative: false, digits, exponent: 0 });
        }

        let shift = signed(all.trim_end_matches('0').len()) - signed(whole.len());
        Some(Self { is_negative: literal.starts_with('-'), digits, exponent: exponent - shift })
    }

    pub(super) fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// The plain notation of an integer; `None` beyond 4,300 digits, which is Python's limit.
    pub(super) fn integer(&self) -> Option<String> {
        let zeros = usize::try_from(self.exponent).ok();
        let zeros = zeros.filter(|zeros| self.digits.len() + zeros <= 4300)?;
        let sign = if self.is_negative { "-" } else { "" };
        Some(format!("{sign}{:0>1}{}", self.digits, "0".repeat(zeros)))
    }

    /// Whether this is `float` in its shortest notation, or rounded to as many digits as this has.
    pub(super) fn is_notation_of(&self, float: impl LowerExp) -> bool {
        /// The exact expansion of a double has no more digits.
        const DIGITS_MAX: usize = 767;

        let precision = self.digits.len().clamp(1, DIGITS_MAX) - 1;
        let equals = |text: String| Self::parse(&text).as_ref() == Some(self);
        equals(format!("{float:e}")) || equals(format!("{float:.precision$e}"))
    }

    /// Whether `rust_decimal` holds it: 96 bits, with at most 28 digits after the point.
    pub(super) fn fits_96_bits(&self) -> bool {
        let unscaled = Self {
            is_negative: false,
            digits: self.digits.clone(),
            exponent: self.exponent.max(0),
        };
        let unscaled = unscaled.integer().and_then(|text| text.parse::<u128>().ok());
        self.exponent >= -28 && unscaled.is_some_and(|unscaled| unscaled < 1 << 96)
    }
}

fn signed(length: usize) -> i64 {
    i64::try_from(length).expect("a length is at most isize::MAX")
}

/// Whether `literal` has so few digits that a double holds them all.
pub(super) fn is_short(literal: &str) -> bool {
    literal.len() <= 15 && !literal.contains(['e', 'E'])
}

/// Whether a producer can have written `literal` for a double, so that a double loses none of it.
pub(super) fn is_double(literal: &str) -> bool {
    if is_short(literal) {
        return true;
    }
    let Ok(float) = literal.parse::<f64>() else { return false };

    // Most producers write the shortest notation, as serde_json does.
    if serde_json::to_string(&float).is_ok_and(|shortest| shortest == literal) {
        return true;
    }
    let Some(number) = Number::parse(literal) else { return false };

    // Before version 19, Java can be one off in the last digit of a large double.
    let is_large = literal.contains(['e', 'E']) && number.digits.len() == 17 && float.abs() >= 1e19;
    float.is_finite() && (is_large || number.is_notation_of(float))
}

/// Shortens a literal for a message.
pub(super) fn shown(literal: &str) -> String {
    match literal.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", &literal[..end]),
        None => literal.to_owned(),
    }
}
