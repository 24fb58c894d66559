//! Prints dead letters and deferred records.

use serde_json::{Value, json};
use tenure_proto::v1;

use super::store::{Change, Content, Letter};
use super::{ChangeArgs, ListArgs, Listing, Selection};
use crate::render::{Output, Table, count, line, shown, structured, time};

/// A list shows this much of a key and of a reason.
const KEY_CHARS: usize = 24;
const REASON_CHARS: usize = 100;

pub(super) fn list(args: &ListArgs, listing: &Listing) {
    let ListArgs { target, selection, .. } = args;
    let Listing { letters, reasons, total, next_page, notices } = listing;
    if target.output != Output::Table {
        let mut result = json!({ "total": total, "next_page": next_page, "notices": notices });
        if args.by_reason {
            result["reasons"] = reasons
                .iter()
                .map(|(reason, count)| json!({ "reason": reason, "count": count }))
                .collect();
        } else {
            result["letters"] = letters.iter().map(fields).collect();
        }
        return structured(target.output, &result);
    }
    if letters.is_empty() && reasons.is_empty() {
        return line(format_args!("no {} of {} matches", selection.noun(), target.group));
    }

    let listed: u64 = if args.by_reason {
        reasons_table(reasons);
        reasons.iter().map(|(_, count)| count).sum()
    } else {
        letters_table(selection, letters);
        letters.len() as u64
    };

    let omitted = total.saturating_sub(listed);
    if let Some(token) = next_page {
        line(format_args!("{listed} of {total}; continue with --page={}", shown(token)));
    } else if omitted > 0 && args.page.is_none() {
        line(format_args!("and {omitted} more; raise --limit or narrow the selection"));
    }
    for notice in notices {
        line(format_args!("note: {notice}"));
    }
}

fn reasons_table(reasons: &[(String, u64)]) {
    let mut table = Table::new(&["COUNT", "REASON"]);
    for (reason, count) in reasons {
        table.row(vec![count.to_string(), shorten(reason, REASON_CHARS)]);
    }
    table.print();
}

fn letters_table(selection: &Selection, letters: &[Letter]) {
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
}

pub(super) fn change(args: &ChangeArgs, change: Change, result: &v1::ChangeLettersResponse) {
    let ChangeArgs { target, selection, dry_run, .. } = args;
    let v1::ChangeLettersResponse { changed, left, skipped, repeated, .. } = *result;
    if target.output != Output::Table {
        let fields = json!({
            "changed": changed,
            "left": left,
            "skipped": skipped,
            "dry_run": dry_run,
            "request_id": (!result.request_id.is_empty()).then_some(&result.request_id),
            "repeated": repeated,
        });
        return structured(target.output, &fields);
    }

    let group = &target.group;
    let verb = match (change, dry_run) {
        (Change::Retry, true) => "would make due",
        (Change::Retry, false) => "made due",
        (Change::Discard, true) => "would discard",
        (Change::Discard, false) => "discarded",
    };
    line(format_args!("{verb}: {} of {group}", count(changed, selection.noun())));

    if repeated {
        line(
            "the request was repeated, as after an election, and this omits what its earlier attempts have changed",
        );
    }
    if left > 0 && change == Change::Retry && !selection.deferred {
        line(format_args!(
            "left in place: {}, because the group's offset is before them",
            count(left, selection.noun())
        ));
    }
    if skipped > 0 {
        line(format_args!(
            "left in place: {}, which only --id selects",
            count(skipped, "skipped record")
        ));
    }
    if changed > 0 && change == Change::Retry && !dry_run {
        line(format_args!(
            "next: the service retries them; if they remain, `tenure why {group}` shows whether their partition is stopped"
        ));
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
        fields["notices"] = json!(content.notices);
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
    for notice in &content.notices {
        field("note", notice);
    }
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
