//! Prints dead letters and deferred records.

use serde_json::{Value, json};

use super::store::{Content, Letter};
use super::{Selection, TargetArgs};
use crate::render::{Output, Table, line, shown, structured, time};

/// A list shows this much of a key and of a reason.
const KEY_CHARS: usize = 24;
const REASON_CHARS: usize = 100;

pub(super) fn list(target: &TargetArgs, selection: &Selection, letters: &[Letter], total: u64) {
    if target.output != Output::Table {
        let letters: Vec<_> = letters.iter().map(fields).collect();
        return structured(target.output, &json!({ "total": total, "letters": letters }));
    }
    if letters.is_empty() {
        return line(format_args!("no {} of {} matches", selection.noun(), target.group));
    }

    let when = if selection.deferred { "DUE" } else { "REJECTED" };
    let mut table = Table::new(&["ID", "PARTITION", when, "KEY", "REASON"]);
    for letter in letters {
        table.row(vec![
            letter.id.clone(),
            format!("{}/{}", letter.topic, letter.partition),
            time(letter.time_ms.unsigned_abs()),
            shorten(&text(letter.key.as_deref()), KEY_CHARS),
            shorten(&letter.reason, REASON_CHARS),
        ]);
    }
    table.print();

    let omitted = total.saturating_sub(letters.len() as u64);
    if omitted > 0 {
        line(format_args!("and {omitted} more; raise --limit or narrow the selection"));
    }
}

pub(super) fn letter(output: Output, letter: &Letter, content: &Content) {
    let headers: Vec<(String, Option<String>)> =
        serde_json::from_str(&content.headers).unwrap_or_default();
    let headers = headers.iter().map(|(name, digits)| (name, digits.as_deref().map(from_hex)));

    if output != Output::Table {
        let header = |(name, value): (_, Option<Vec<u8>>)| json!({ "name": name, "value": bytes(value.as_deref()) });
        let mut fields = fields(letter);
        fields["value"] = bytes(content.value.as_deref());
        fields["headers"] = headers.map(header).collect();
        return structured(output, &fields);
    }

    let field = |name: &str, value: &str| line(format_args!("{name:<10} {}", shown(value)));
    field("id", &letter.id);
    field("partition", &format!("{}/{}", letter.topic, letter.partition));
    field("offset", &letter.offset.to_string());
    field(letter.attempts.map_or("rejected", |_| "due"), &time(letter.time_ms.unsigned_abs()));
    if let Some(attempts) = letter.attempts {
        field("attempts", &attempts.to_string());
    }
    field("reason", &letter.reason);
    field("key", &text(letter.key.as_deref()));
    for (name, value) in headers {
        field("header", &format!("{name}: {}", text(value.as_deref())));
    }
    field("value", &text(content.value.as_deref()));
}

fn fields(letter: &Letter) -> Value {
    let Letter { id, topic, partition, offset, key, reason, time_ms, attempts, is_skipped } =
        letter;
    let mut fields = json!({
        "id": id,
        "topic": topic,
        "partition": partition,
        "offset": offset,
        "key": bytes(key.as_deref()),
        "reason": reason,
        "skipped": is_skipped,
    });
    match attempts {
        Some(attempts) => {
            (fields["due_ms"], fields["attempts"]) = (json!(time_ms), json!(attempts))
        }
        None => fields["rejected_ms"] = json!(time_ms),
    }
    fields
}

/// A string, or an object with the key `hex` for bytes that are not UTF-8.
fn bytes(bytes: Option<&[u8]>) -> Value {
    let convert =
        |bytes| str::from_utf8(bytes).map_or_else(|_| json!({ "hex": to_hex(bytes) }), Value::from);
    bytes.map_or(Value::Null, convert)
}

fn text(bytes: Option<&[u8]>) -> String {
    let convert =
        |bytes| str::from_utf8(bytes).map_or_else(|_| format!("0x{}", to_hex(bytes)), Into::into);
    bytes.map_or_else(|| "-".to_owned(), convert)
}

fn shorten(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

pub(super) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(digits: &str) -> Vec<u8> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    digits.as_bytes().chunks(2).filter_map(byte).collect()
}
