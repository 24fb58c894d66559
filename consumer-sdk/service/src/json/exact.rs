//! Deserializes JSON without changing a number.
//!
//! A field that declares a numeric type gets its value from the literal. For any other field, `serde_json` converts the
//! literal to a double first, and the record is rejected if that loses digits.

mod adapter;
mod fields;

use std::cell::{Cell, OnceCell};

use serde::de::{DeserializeOwned, Error, Visitor};

use self::adapter::Exact;
use super::connect::Times;
use super::number::{is_double, shown};
use super::tokens::tokens;

/// Python writes these words, which are not JSON. Their substitutes are, and they overflow every type but a float field.
const NON_FINITE: [(&str, &str); 3] =
    [("NaN", "1e999991"), ("Infinity", "1e999992"), ("-Infinity", "-1e999992")];

pub(super) fn decode<T: DeserializeOwned>(json: &[u8], times: &Times) -> Result<T, String> {
    let error = match Pass::new(json, times, false).decode() {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let Some(json) = substitute_non_finite(json).filter(|_| error.is_syntax()) else {
        return Err(error.to_string());
    };

    // An envelope is valid JSON, so this text has no times.
    Pass::new(&json, &Times::new(), true).decode().map_err(|error| {
        format!("{error}; the record contains NaN or Infinity, which only f32 and f64 accept")
    })
}

fn substitute_non_finite(json: &[u8]) -> Option<Vec<u8>> {
    let (mut result, mut copied) = (Vec::new(), 0);
    for word in tokens(json) {
        let found = NON_FINITE.iter().find(|(name, _)| name.as_bytes() == &json[word.clone()]);
        if let Some((_, substitute)) = found {
            result.extend([&json[copied..word.start], substitute.as_bytes()].concat());
            copied = word.end;
        }
    }
    (copied > 0).then(|| [&result, &json[copied..]].concat())
}

/// The state of decoding one text.
struct Pass<'a> {
    json: &'a [u8],
    times: &'a Times,
    has_substitutes: bool,
    /// The literals that a double does not hold, ordered by that double's bits.
    inexact: OnceCell<Vec<(u64, &'a str)>>,
    /// The first of them that was passed on as a double.
    rounded: Cell<Option<&'a str>>,
    /// Passes them on as a value that only an ignored field accepts.
    is_probing: Cell<bool>,
}

impl<'a> Pass<'a> {
    fn new(json: &'a [u8], times: &'a Times, has_substitutes: bool) -> Self {
        let (inexact, rounded, is_probing) = Default::default();
        Self { json, times, has_substitutes, inexact, rounded, is_probing }
    }

    fn decode<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        let value = self.deserialize()?;
        let Some(literal) = self.rounded.get() else { return Ok(value) };

        // For `flatten` and tagged enums, serde also buffers the fields that it then ignores.
        self.is_probing.set(true);
        self.deserialize::<T>().map(|_| value).map_err(|_| {
            Error::custom(format!(
                "{} would be rounded to a double: declare its field as an integer, a decimal or f64, \
                 outside of flatten and of tagged and untagged enums",
                shown(literal)
            ))
        })
    }

    fn deserialize<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        let mut deserializer = serde_json::Deserializer::from_slice(self.json);
        let value = T::deserialize(Exact { inner: &mut deserializer, pass: self })?;
        deserializer.end()?;
        Ok(value)
    }

    /// Passes a double to a field that declares no numeric type.
    fn visit_untyped<'de, V: Visitor<'de>, E: Error>(
        &self,
        float: f64,
        visitor: V,
    ) -> Result<V::Value, E> {
        let inexact = self.inexact.get_or_init(|| inexact_literals(self.json));
        if let Ok(at) = inexact.binary_search_by_key(&float.to_bits(), |(bits, _)| *bits) {
            if self.is_probing.get() {
                return visitor.visit_bytes(&[0xff]);
            }
            self.rounded.set(self.rounded.get().or(Some(inexact[at].1)));
        }
        visitor.visit_f64(float)
    }

    /// Undoes the substitution of a word.
    fn original<'b>(&self, literal: &'b str) -> &'b str {
        let found = NON_FINITE.iter().find(|(_, other)| self.has_substitutes && *other == literal);
        found.map_or(literal, |(name, _)| name)
    }
}

fn inexact_literals(json: &[u8]) -> Vec<(u64, &str)> {
    let mut found = Vec::new();
    for word in tokens(json) {
        let Ok(literal) = str::from_utf8(&json[word]) else { continue };
        // `serde_json` passes these as integers.
        if literal.parse::<u64>().is_ok() || literal.parse::<i64>().is_ok() {
            continue;
        }
        if let Ok(float) = literal.parse::<f64>()
            && !is_double(literal)
        {
            found.push((float.to_bits(), literal));
        }
    }

    found.sort_unstable();
    found
}
