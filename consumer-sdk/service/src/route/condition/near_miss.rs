//! Recognizes a record that fails a condition only because of how its producer writes a header or a field.
//!
//! A mistake here makes a dead letter and never calls a handler, so the rules are generous.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Condition, header};
use crate::json::tree::{Content, Tree};
use crate::route::delivery::Delivery;

/// How many strings, arrays and objects around a value are opened.
const WRAPPERS_MAX: u8 = 4;

/// Precede the name of a CloudEvents attribute that is a header: in Kafka, HTTP and AMQP.
const CLOUD_EVENTS: [&str; 4] = ["ce_", "ce-", "cloudEvents_", "cloudEvents:"];

/// The headers in which Spring names the producer's class of a value, and of the elements of a list.
const JAVA_CLASS: [&str; 2] = ["__TypeId__", "__ContentTypeId__"];

/// Whether `condition` holds, or would if the record were written differently.
pub(crate) fn nearly_holds(condition: &Condition, record: &Delivery) -> bool {
    match condition {
        Condition::Header(name, values) if JAVA_CLASS.contains(&name.as_str()) => {
            let classes: Vec<_> = values.iter().map(|class| without_package(class)).collect();
            let is_class = |found: &str| JAVA_CLASS.iter().any(|name| is_same_name(found, name));
            in_headers(record, is_class, &classes)
        }
        Condition::Header(name, values) => {
            let wanted: Vec<_> = values.iter().map(Vec::as_slice).collect();
            let bare = attribute(name).unwrap_or(name);
            let is_named = |found: &str| {
                is_same_name(found, name) || is_same_name(attribute(found).unwrap_or(found), bare)
            };
            in_headers(record, is_named, &wanted)
                || (bare != name && is_structured(record) && in_value(record, bare, &wanted))
        }
        Condition::Field(path, values) => {
            let wanted: Vec<_> = values.iter().map(String::as_bytes).collect();
            let is_named = |found: &str| attribute(found).is_some_and(|it| is_same_name(it, path));
            record.value.is_some()
                && (in_value(record, path, &wanted) || in_headers(record, is_named, &wanted))
        }
    }
}

/// The CloudEvents attribute that the header `name` holds.
fn attribute(name: &str) -> Option<&str> {
    CLOUD_EVENTS.iter().find_map(|prefix| {
        let (start, rest) = name.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some(rest)
    })
}

/// A producer often has the same class in another package.
fn without_package(class: &[u8]) -> &[u8] {
    let name = class.rsplit(|byte| *byte == b'.').next();
    name.filter(|name| name.first().is_some_and(u8::is_ascii_uppercase)).unwrap_or(class)
}

/// Whether the record is a CloudEvent whose attributes are in its value. Many producers omit the content type.
fn is_structured(record: &Delivery) -> bool {
    header(record, "content-type").is_some_and(|kind| kind.starts_with(b"application/cloudevents"))
        || in_value(record, "specversion", &[b"1.0", b"0.3"])
}

fn in_headers(record: &Delivery, is_named: impl Fn(&str) -> bool, wanted: &[&[u8]]) -> bool {
    let named = record.headers.iter().filter(|(found, _)| is_named(found));
    named.filter_map(|(_, value)| value.as_deref()).any(|found| resembles_any(found, wanted))
}

fn in_value(record: &Delivery, path: &str, wanted: &[&[u8]]) -> bool {
    in_json(&record.document().whole, path, wanted, WRAPPERS_MAX)
}

/// Follows `path`, also into arrays, into strings that hold JSON, and into Connect's envelope.
fn in_json(json: &Tree, path: &str, wanted: &[&[u8]], wrappers: u8) -> bool {
    let inside = |json: &Tree| wrappers > 0 && in_json(json, path, wanted, wrappers - 1);

    match json.content() {
        Content::Object(members) => members.iter().any(|(name, value)| {
            let is_payload = name == "payload" && json.member("schema").is_some();
            let is_found = after_name(path, name).is_some_and(|rest| match rest {
                "" => resembles_any(&value.text, wanted),
                rest => in_json(value, rest, wanted, wrappers),
            });
            is_found || (is_payload && inside(value))
        }),
        Content::Array(items) => items.iter().any(inside),
        Content::String(text) => {
            inside(&Tree::new(text.clone()))
                || STANDARD.decode(text).is_ok_and(|bytes| inside(&Tree::new(bytes)))
        }
        Content::Other => false,
    }
}

/// The rest of `path` after the member `name`, which may contain dots itself.
fn after_name<'p>(path: &'p str, name: &str) -> Option<&'p str> {
    let mut ends = path.match_indices('.').map(|(at, _)| at).chain([path.len()]);
    let end = ends.find(|end| is_same_name(&path[..*end], name))?;
    Some(path.get(end + 1..).unwrap_or_default())
}

fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase())
    }
    letters(one).eq(letters(other))
}

fn resembles_any(found: &[u8], wanted: &[&[u8]]) -> bool {
    let text = Tree::new(as_text(found));
    let resembles_text = |wanted: &str| {
        is_binary_integer(found, wanted) || resembles(&text, wanted.trim_matches('"'), WRAPPERS_MAX)
    };
    wanted.iter().any(|wanted| found == *wanted || str::from_utf8(wanted).is_ok_and(resembles_text))
}

/// Removes the framing of a string in AMQP, in Java's serialization, and in UTF-16.
fn as_text(bytes: &[u8]) -> String {
    let unframed = match bytes {
        [0xa1 | 0xa3, _, text @ ..]
        | [0xac, 0xed, 0, 5, b't', _, _, text @ ..]
        | [0xff, 0xfe, text @ ..]
        | [0xfe, 0xff, text @ ..] => text,
        _ => bytes,
    };
    String::from_utf8_lossy(unframed).replace(['\0', '\u{feff}'], "")
}

fn is_binary_integer(found: &[u8], wanted: &str) -> bool {
    let is_same = |number: i64| {
        let bytes = number.to_le_bytes().into_iter().take(found.len());
        bytes.clone().eq(found.iter().copied()) || bytes.rev().eq(found.iter().copied())
    };
    [4, 8].contains(&found.len()) && wanted.parse().is_ok_and(is_same)
}

/// Looks for `wanted` inside of quotes, arrays, objects and lists.
fn resembles(found: &Tree, wanted: &str, wrappers: u8) -> bool {
    let inside = |found: &Tree| wrappers > 0 && resembles(found, wanted, wrappers - 1);
    let text = String::from_utf8_lossy(&found.text);

    is_same_value(&text, wanted)
        || match found.content() {
            Content::Object(members) => members.iter().any(|(_, value)| inside(value)),
            Content::Array(items) => items.iter().any(inside),
            Content::String(text) => inside(&Tree::new(text.clone())),
            Content::Other => text.split([';', ',']).any(|part| is_same_value(part, wanted)),
        }
}

fn is_same_value(found: &str, wanted: &str) -> bool {
    let (found, wanted) = (found.trim(), wanted.trim());
    found.eq_ignore_ascii_case(wanted)
        || is_same_number(found, wanted)
        || is_qualified(found, wanted)
}

fn is_same_number(one: &str, other: &str) -> bool {
    if let (Ok(one), Ok(other)) = (one.parse::<i128>(), other.parse::<i128>()) {
        return one == other;
    }
    let both = one.parse::<f64>().ok().zip(other.parse::<f64>().ok());
    both.is_some_and(|(one, other)| one.total_cmp(&other).is_eq())
}

/// Only the name of a class counts, because `user.created` is another type than `created`.
fn is_qualified(found: &str, class: &str) -> bool {
    class.starts_with(char::is_uppercase)
        && found.strip_suffix(class).is_some_and(|scope| scope.ends_with(['.', ':', '$', '+']))
}
