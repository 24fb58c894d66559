//! The built-in JSON decoder. `docs/reference/decoders.md` describes what it accepts.

mod connect;
mod document;
mod exact;
mod logical;
mod number;
mod pydantic;
#[cfg(test)]
mod tests;
mod tokens;
pub(crate) mod tree;

use serde::de::DeserializeOwned;

pub use self::connect::Payload;
use self::connect::{Envelope, Times};
pub(crate) use self::document::Document;
pub use self::logical::TimeValue;
pub use self::pydantic::{Choice, Shape};

/// Decodes the value of a record, or returns the reason for rejecting it.
pub(crate) fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, String> {
    let json = without_prefix(record)?;
    let Some(envelope) = Envelope::parse(json) else { return exact::decode(json, &Times::new()) };

    let whole = || exact::decode(json, &envelope.times()?);
    let payload = || {
        let Payload { json, times } = envelope.payload()?;
        exact::decode(json.as_bytes(), &times)
    };
    match connect::is_declared_by::<T>() {
        Some(false) => payload(),
        Some(true) => whole().or_else(|cause| payload().map_err(|_| cause)),
        None => whole().or_else(|_| payload()),
    }
}

/// The JSON of a record without its prefix, and the payload if that JSON is an envelope of Kafka Connect.
///
/// # Errors
///
/// The reason for rejecting the record.
pub fn json_parts(record: &[u8]) -> Result<(&[u8], Option<Payload>), &'static str> {
    let json = without_prefix(record)?;
    let payload = Envelope::parse(json).map(|envelope| envelope.payload()).transpose()?;
    Ok((json, payload))
}

/// Removes a byte order mark, or the schema ID of Confluent's JSON Schema serializer.
fn without_prefix(record: &[u8]) -> Result<&[u8], &'static str> {
    match record {
        [0xef, 0xbb, 0xbf, json @ ..] => Ok(json),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', 0, ..] | [0, b'{' | b'[', ..] => {
            Err("the record is UTF-16: write UTF-8, or set a decoder")
        }
        // Avro can look like a JSON number.
        [0, _, _, _, _, b'{' | b'[', ..] => Ok(&record[5..]),
        [0, _, _, _, _, ..] => {
            Err("the record starts with a schema registry ID and is not JSON: set a decoder")
        }
        json => Ok(json),
    }
}
