//! The built-in JSON decoder. `docs/reference/decoders.md` describes what it accepts.

mod connect;
mod exact;
mod number;
#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;

use self::connect::Envelope;

/// Decodes the value of a record, or returns the reason for rejecting it.
pub(crate) fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, String> {
    let json = without_prefix(record)?;
    let Some(envelope) = Envelope::parse(json) else { return exact::decode(json) };
    let payload = || exact::decode(envelope.payload().as_bytes());

    match connect::is_declared_by::<T>() {
        Some(false) => payload(),
        Some(true) => exact::decode(json).or_else(|cause| payload().map_err(|_| cause)),
        None => exact::decode(json).or_else(|_| payload()),
    }
}

/// The undecoded JSON of a record, without a prefix or an envelope.
pub(crate) fn document(record: &[u8]) -> Result<Box<serde_json::value::RawValue>, String> {
    let json = without_prefix(record)?;
    let parsed = match Envelope::parse(json) {
        Some(envelope) => serde_json::from_str(&envelope.payload()),
        None => serde_json::from_slice(json),
    };
    parsed.map_err(|error| error.to_string())
}

/// The JSON of a record without its prefix, and the payload if that JSON is an envelope of Kafka Connect.
///
/// # Errors
///
/// The reason for rejecting the record.
pub fn json_parts(record: &[u8]) -> Result<(&[u8], Option<String>), &'static str> {
    let json = without_prefix(record)?;
    Ok((json, Envelope::parse(json).map(|envelope| envelope.payload().into_owned())))
}

/// Removes a byte order mark, or the schema ID of Confluent's JSON Schema serializer.
pub(crate) fn without_prefix(record: &[u8]) -> Result<&[u8], &'static str> {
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
