//! The envelope that Kafka Connect's `JsonConverter` writes with `schemas.enable=true`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::de::{DeserializeOwned, Deserializer, Error, Visitor, value};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::Value;
use serde_json::value::RawValue;

use super::logical::{Logical, TimeValue};

/// Each time has a copy of its pointer, so a long key above a long array would take quadratic memory.
const POINTER_BYTES_MAX: usize = 1000;

thread_local! {
    /// The last schema with its text. Parsing it would be most of a record's cost, and consecutive records repeat it.
    static LAST_SCHEMA: RefCell<(String, Rc<Value>)> = RefCell::default();
}

/// The payload of an envelope.
#[derive(Debug)]
pub struct Payload {
    /// Its JSON, with each Base64 decimal replaced by its digits in quotes.
    pub json: String,
    /// Its dates, times and durations, by their offsets in `json`.
    pub times: BTreeMap<usize, TimeValue>,
}

/// The times of a JSON text, by their offsets in it.
pub(super) type Times = BTreeMap<usize, TimeValue>;

pub(super) struct Envelope<'a> {
    json: &'a [u8],
    schema: Rc<Value>,
    payload: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Members<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Option<Self> {
        let first_key = json.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
        first_key.strip_prefix(br#""schema""#)?;

        let Members { schema, payload } = serde_json::from_slice(json).ok()?;
        let schema = LAST_SCHEMA.with_borrow_mut(|last| {
            if last.0 != schema.get() {
                *last =
                    (schema.get().to_owned(), Rc::new(serde_json::from_str(schema.get()).ok()?));
            }
            Some(Rc::clone(&last.1))
        })?;

        let has_schema = schema.is_null() || schema["type"].is_string();
        has_schema.then_some(Self { json, schema, payload })
    }

    /// The times, by their offsets in the whole envelope.
    pub(super) fn times(&self) -> Result<Times, &'static str> {
        let mut times = Times::new();
        for (raw, logical) in self.search()? {
            if let Logical::Time(time) = logical {
                times.insert(offset_in(self.json, raw), time);
            }
        }
        Ok(times)
    }

    pub(super) fn payload(&self) -> Result<Payload, &'static str> {
        let source = self.payload.get();
        let mut json = String::new();
        let mut times = Times::new();
        let mut copied = 0;

        for (raw, logical) in self.search()? {
            let start = offset_in(source.as_bytes(), raw);
            json.push_str(&source[copied..start]);
            copied = start + raw.get().len();

            match logical {
                Logical::Decimal(digits) => json.extend(["\"", &digits, "\""]),
                Logical::Time(time) => {
                    times.insert(json.len(), time);
                    json.push_str(raw.get());
                }
            }
        }

        json.push_str(&source[copied..]);
        Ok(Payload { json, times })
    }

    /// The values that have a logical type, in the order of the text.
    fn search(&self) -> Result<Vec<(&'a RawValue, Logical)>, &'static str> {
        let mut search = Search::default();
        search.visit(&self.schema, self.payload)?;
        search.found.sort_by_key(|(raw, _)| offset_in(self.json, raw));
        Ok(search.found)
    }
}

/// The position of `part`, which was borrowed from `json`.
pub(super) fn offset_in(json: &[u8], part: &RawValue) -> usize {
    part.get().as_ptr().addr() - json.as_ptr().addr()
}

/// Collects the values of a payload that have a logical type.
#[derive(Default)]
struct Search<'a> {
    /// The JSON Pointer of the current value.
    pointer: String,
    found: Vec<(&'a RawValue, Logical)>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, schema: &Value, raw: &'a RawValue) -> Result<(), &'static str> {
        match Logical::of(schema, raw, &self.pointer) {
            Some(Logical::Time(_)) if self.pointer.len() > POINTER_BYTES_MAX => {
                return Err("the keys that lead to a date or a time have more than 1,000 bytes");
            }
            Some(logical) => self.found.push((raw, logical)),
            None => self.visit_children(schema, raw)?,
        }
        Ok(())
    }

    fn visit_children(&mut self, schema: &Value, raw: &'a RawValue) -> Result<(), &'static str> {
        match schema["type"].as_str() {
            Some("struct") => {
                let mut members = members(raw);
                schema["fields"].as_array().into_iter().flatten().try_for_each(|field| {
                    let found = field["field"].as_str().and_then(|name| members.remove_entry(name));
                    found.map_or(Ok(()), |(name, member)| self.enter(&name, field, member))
                })
            }
            Some("array") => {
                items(raw).try_for_each(|(at, item)| self.enter(&at, &schema["items"], item))
            }
            Some("map") if raw.get().starts_with('{') => members(raw)
                .iter()
                .try_for_each(|(key, value)| self.enter(key, &schema["values"], value)),
            // A map whose keys are not strings is an array of pairs.
            Some("map") => items(raw).try_for_each(|(at, pair)| {
                items(pair).zip(["keys", "values"]).try_for_each(|((side, part), name)| {
                    self.descend(&format!("{at}/{side}"), &schema[name], part)
                })
            }),
            _ => Ok(()),
        }
    }

    fn enter(&mut self, key: &str, schema: &Value, raw: &'a RawValue) -> Result<(), &'static str> {
        // Most fields have neither a logical type nor children.
        if schema["name"].is_null() && !raw.get().starts_with(['{', '[']) {
            return Ok(());
        }
        self.descend(&key.replace('~', "~0").replace('/', "~1"), schema, raw)
    }

    /// `steps` is a part of a JSON Pointer.
    fn descend(
        &mut self,
        steps: &str,
        schema: &Value,
        raw: &'a RawValue,
    ) -> Result<(), &'static str> {
        let length = self.pointer.len();
        self.pointer.extend(["/", steps]);
        let result = self.visit(schema, raw);
        self.pointer.truncate(length);
        result
    }
}

/// The members of an object. Any other value has none.
fn members(raw: &RawValue) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(raw.get()).unwrap_or_default()
}

/// The items of an array with their indexes. Any other value has none.
fn items(raw: &RawValue) -> impl Iterator<Item = (String, &RawValue)> {
    let items: Vec<&RawValue> = serde_json::from_str(raw.get()).unwrap_or_default();
    items.into_iter().enumerate().map(|(at, item)| (at.to_string(), item))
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
