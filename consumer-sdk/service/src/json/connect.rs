//! The envelope that Kafka Connect's `JsonConverter` writes with `schemas.enable=true`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeOwned, Deserializer, Error, Visitor, value};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::Value;
use serde_json::value::RawValue;

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// Converting a decimal takes quadratic time. This is about 2,400 digits.
const DECIMAL_BYTES_MAX: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Envelope<'a> {
    schema: Value,
    #[serde(borrow)]
    payload: &'a RawValue,
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Option<Self> {
        let first_key = json.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
        first_key.strip_prefix(br#""schema""#)?;

        let envelope: Self = serde_json::from_slice(json).ok()?;
        (envelope.schema.is_null() || envelope.schema["type"].is_string()).then_some(envelope)
    }

    /// The payload, with each Base64 decimal replaced by its digits in quotes.
    pub(super) fn payload(&self) -> Cow<'a, str> {
        convert(&self.schema, self.payload)
    }
}

fn convert<'a>(schema: &Value, raw: &'a RawValue) -> Cow<'a, str> {
    let converted = match schema["type"].as_str() {
        Some("bytes") if schema["name"] == DECIMAL => decimal(schema, raw),
        Some("array") => array(&schema["items"], raw),
        Some("map") => object(raw, |_| &schema["values"]),
        Some("struct") => object(raw, |name| field(schema, name)),
        _ => None,
    };
    converted.map_or(Cow::Borrowed(raw.get()), Cow::Owned)
}

fn field<'s>(schema: &'s Value, name: &str) -> &'s Value {
    let mut fields = schema["fields"].as_array().into_iter().flatten();
    fields.find(|field| field["field"] == name).unwrap_or(&Value::Null)
}

fn array(schema: &Value, raw: &RawValue) -> Option<String> {
    let items: Vec<&RawValue> = serde_json::from_str(raw.get()).ok()?;
    let items: Vec<_> = items.into_iter().map(|item| convert(schema, item)).collect();
    Some(format!("[{}]", items.join(",")))
}

fn object<'s>(raw: &RawValue, schema_of: impl Fn(&str) -> &'s Value) -> Option<String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(raw.get()).ok()?;
    let mut texts = Vec::new();
    for (name, member) in members {
        let member = convert(schema_of(&name), member);
        texts.push(format!("{}:{member}", Value::String(name)));
    }
    Some(format!("{{{}}}", texts.join(",")))
}

fn decimal(schema: &Value, raw: &RawValue) -> Option<String> {
    let scale: i16 = schema["parameters"]["scale"].as_str()?.parse().ok()?;
    let bytes = STANDARD.decode(serde_json::from_str::<String>(raw.get()).ok()?).ok()?;
    if bytes.len() > DECIMAL_BYTES_MAX {
        return None;
    }

    let is_negative = *bytes.first()? >= 0x80;
    let (sign, digits) = (if is_negative { "-" } else { "" }, magnitude(&bytes, is_negative));
    let places = usize::from(scale.unsigned_abs());
    if scale <= 0 {
        return Some(format!("\"{sign}{digits}{}\"", "0".repeat(places)));
    }

    let digits = format!("{digits:0>width$}", width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    Some(format!("\"{sign}{whole}.{fraction}\""))
}

/// The decimal digits of a big-endian integer in two's complement, without its sign.
fn magnitude(bytes: &[u8], is_negative: bool) -> String {
    let mut reversed = vec![0_u32];
    for (index, byte) in bytes.iter().enumerate() {
        let mut carry = u32::from(if is_negative { !byte } else { *byte });
        carry += u32::from(is_negative && index == bytes.len() - 1);
        for digit in &mut reversed {
            carry += *digit * 256;
            (*digit, carry) = (carry % 10, carry / 10);
        }
        while carry > 0 {
            reversed.push(carry % 10);
            carry /= 10;
        }
    }
    reversed.iter().rev().filter_map(|digit| char::from_digit(*digit, 10)).collect()
}

/// Whether the struct `T` has a field of the envelope; `None` if `T` does not list its fields.
pub(super) fn is_declared_by<T: DeserializeOwned>() -> Option<bool> {
    let mut fields = None;
    drop(T::deserialize(FieldNames(&mut fields)));
    Some(fields?.iter().any(|name| ["schema", "payload"].contains(name)))
}

/// Records the fields that a type requests, and fails.
struct FieldNames<'a>(&'a mut Option<&'static [&'static str]>);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, value::Error> {
        Err(Error::custom("no input"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, value::Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, value::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, value::Error> {
        *self.0 = Some(fields);
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}
