//! Prints dead letters and deferred records.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tenure_model::limits::NAME_BYTES_MAX;
use tenure_proto::v1;

use super::route::Route;
use super::{Change, ChangeArgs, ListArgs, Selection};
use crate::client::operator::print_confirm;
use crate::render::{Output, Table, complain, count, line, shown, structured, time};

/// A list shows this much of a key and of a reason.
const KEY_CHARS: usize = 24;
const REASON_CHARS: usize = 100;

pub(super) fn list(route: &Route, args: &ListArgs, listing: &v1::ListLettersResponse) {
    let ListArgs { target, selection, .. } = args;
    let v1::ListLettersResponse { letters, reasons, total, database, topic, .. } = listing;
    let next_page = Some(&listing.next_page_token).filter(|token| !token.is_empty());
    let notices = notices(listing);

    if target.output != Output::Table {
        let mut result = json!({ "total": total, "next_page": next_page, "notices": notices });
        if args.by_reason {
            result["reasons"] = reasons
                .iter()
                .map(|group| json!({ "reason": group.reason, "count": group.count }))
                .collect();
        } else {
            result["letters"] = letters.iter().map(fields).collect();
        }
        return with_route(target.output, result, route, database);
    }

    note_route(route, database, topic);
    if letters.is_empty() && reasons.is_empty() {
        line(format_args!("no {} of {} matches", selection.noun(), target.group));
        return note_pattern(selection);
    }

    let listed: u64 = if args.by_reason {
        reasons_table(reasons);
        reasons.iter().map(|group| group.count).sum()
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

/// Prints `result` with the keys that name its route.
fn with_route(output: Output, mut result: Value, route: &Route, database: &str) {
    result["route"] = json!(route.kind());
    result["database"] = json!(route.database(database));
    result["route_notice"] = json!(route.notice);
    structured(output, &result);
}

fn note_pattern(selection: &Selection) {
    if selection.matching.as_ref().is_some_and(|text| text.contains('#')) {
        complain("note: # stands for a number only in a whole reason, as --by-reason prints it");
    }
}

fn note_route(route: &Route, database: &str, topic: &str) {
    let notice = route.notice.as_ref().map(|notice| format!("; {notice}")).unwrap_or_default();
    complain(format_args!("note: {}{notice}", route.describe(database, topic)));
}

/// A long reason ends without a mark, so that each printed one can be passed to `--matching`.
fn reasons_table(reasons: &[v1::ReasonCount]) {
    let mut table = Table::new(&["COUNT", "REASON"]);
    for v1::ReasonCount { reason, count, .. } in reasons {
        let start = &reason[..reason.floor_char_boundary(NAME_BYTES_MAX)];
        table.row(vec![count.to_string(), start.to_owned()]);
    }
    table.print();
}

fn letters_table(selection: &Selection, letters: &[v1::Letter]) {
    let when = if selection.deferred { "DUE" } else { "REJECTED" };
    let mut table = Table::new(&["ID", "PARTITION", when, "KEY", "REASON"]);
    for letter in letters {
        table.row(vec![
            letter.id.clone(),
            format!("{}/{}", letter.topic, letter.partition),
            time(letter.time_unix_ms),
            shorten(&text(data(letter.key.as_ref())), KEY_CHARS),
            shorten(&letter.reason, REASON_CHARS),
        ]);
    }
    table.print();
}

pub(super) fn change(
    route: &Route,
    args: &ChangeArgs,
    change: Change,
    result: &v1::ChangeLettersResponse,
) {
    let ChangeArgs { target, selection, dry_run, .. } = args;
    let v1::ChangeLettersResponse { changed, left, skipped, repeated, rejected, .. } = *result;
    let is_in_topic = !result.topic.is_empty();
    if target.output != Output::Table {
        let fields = json!({
            "changed": changed,
            "left": left,
            "skipped": skipped,
            "rejected": is_in_topic.then_some(rejected),
            "dry_run": dry_run,
            "confirm": result.confirm,
            "request_id": (!result.request_id.is_empty()).then_some(&result.request_id),
            "repeated": repeated,
        });
        return with_route(target.output, fields, route, &result.database);
    }

    note_route(route, &result.database, &result.topic);
    let group = &target.group;
    let verb = match (change, dry_run) {
        (Change::Retry, true) if is_in_topic => "would retry",
        (Change::Retry, false) if is_in_topic => "retried",
        (Change::Retry, true) => "would queue for a retry",
        (Change::Retry, false) => "queued for a retry",
        (Change::Undo, true) => "would turn into dead letters",
        (Change::Undo, false) => "turned into dead letters",
        (Change::Discard, true) => "would discard",
        (Change::Discard, false) => "discarded",
    };
    line(format_args!("{verb}: {} of {group}", count(changed, args.noun(change))));

    if changed == 0 {
        note_pattern(selection);
    }
    if repeated {
        line("the request has run before, and this omits what it changed then");
    }
    if left > 0 && change == Change::Retry && !selection.deferred {
        line(format_args!(
            "left in place: {}, because the group's offset is before them",
            count(left, selection.noun())
        ));
    }
    if skipped > 0 && is_in_topic {
        line(format_args!("among them: {}", count(skipped, "skipped record")));
    } else if skipped > 0 {
        line(format_args!(
            "left in place: {}, which only --id selects",
            count(skipped, "skipped record")
        ));
    }
    if rejected > 0 {
        line(format_args!(
            "failed again: {}, which `tenure letters list {group}` shows",
            count(rejected, "dead letter")
        ));
    }
    if changed > 0 && change == Change::Retry && !dry_run && !is_in_topic {
        line(format_args!(
            "next: the service retries them; `tenure why {group}` shows how many remain, and `tenure letters undo` takes them back"
        ));
    }
    print_confirm(&result.confirm);
}

pub(super) fn letter(
    route: &Route,
    output: Output,
    letter: &v1::Letter,
    page: &v1::ListLettersResponse,
) {
    let value = data(letter.value.as_ref());
    if output != Output::Table {
        let header = |header: &v1::LetterHeader| json!({ "name": header.name, "value": bytes(header.value.as_deref()) });
        let mut fields = fields(letter);
        fields["value"] = bytes(value);
        fields["headers"] = letter.headers.iter().map(header).collect();
        fields["notices"] = json!(notices(page));
        return with_route(output, fields, route, &page.database);
    }

    note_route(route, &page.database, &page.topic);
    let field = |name: &str, value: &str| line(format_args!("{name:<10} {}", shown(value)));
    field("id", &letter.id);
    field("partition", &format!("{}/{}", letter.topic, letter.partition));
    field("offset", &letter.offset.to_string());
    field(letter.attempts.map_or("rejected", |_| "due"), &time(letter.time_unix_ms));
    if let Some(attempts) = letter.attempts {
        field("attempts", &attempts.to_string());
    }
    field("reason", &letter.reason);
    field("key", &text(data(letter.key.as_ref())));
    for v1::LetterHeader { name, value } in &letter.headers {
        field("header", &format!("{name}: {}", text(value.as_deref())));
    }
    field("value", &text(value));
    for notice in notices(page) {
        field("note", &notice);
    }
}

fn fields(letter: &v1::Letter) -> Value {
    let mut fields = json!({
        "id": letter.id,
        "topic": letter.topic,
        "partition": letter.partition,
        "offset": letter.offset,
        "key": bytes(data(letter.key.as_ref())),
        "reason": letter.reason,
        "skipped": letter.skipped,
    });
    match letter.attempts {
        Some(attempts) => {
            fields["due_ms"] = json!(letter.time_unix_ms);
            fields["attempts"] = json!(attempts);
        }
        None => fields["rejected_ms"] = json!(letter.time_unix_ms),
    }
    fields
}

/// What the letters of a page lack.
fn notices(page: &v1::ListLettersResponse) -> Vec<String> {
    let is_cut = |part: &v1::Excerpt| part.size_bytes > part.data.len() as u64;
    let mut notices = Vec::new();
    for letter in &page.letters {
        let possible = [
            (
                page.records_withheld,
                "the service withholds keys, headers, values and the details of errors without TENURE_REPORT_RECORDS=on",
            ),
            (
                page.reasons_withheld,
                "the service withholds reasons because of TENURE_REPORT_REASONS=off",
            ),
            (letter.reason_cut, "a long reason is cut"),
            (letter.key.as_ref().is_some_and(is_cut), "a long key is cut"),
            (letter.headers_omitted, "the headers are too large, and are omitted"),
        ];
        notices.extend(
            possible.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()),
        );

        if let Some(value) = &letter.value
            && is_cut(value)
        {
            notices.push(format!(
                "the value is cut to {} of {} bytes",
                value.data.len(),
                value.size_bytes
            ));
        }
    }

    let mut seen = BTreeSet::new();
    notices.retain(|notice| seen.insert(notice.clone()));
    notices
}

fn data(excerpt: Option<&v1::Excerpt>) -> Option<&[u8]> {
    excerpt.map(|excerpt| excerpt.data.as_slice())
}

/// A string, or an object with the key `hex` for bytes that are not UTF-8.
fn bytes(bytes: Option<&[u8]>) -> Value {
    let convert = |bytes| {
        str::from_utf8(bytes).map_or_else(|_| json!({ "hex": hex::encode(bytes) }), Value::from)
    };
    bytes.map_or(Value::Null, convert)
}

fn text(bytes: Option<&[u8]>) -> String {
    let convert = |bytes| {
        str::from_utf8(bytes).map_or_else(|_| format!("0x{}", hex::encode(bytes)), Into::into)
    };
    bytes.map_or_else(|| "-".to_owned(), convert)
}

fn shorten(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
