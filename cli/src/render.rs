//! Printing: tables for people, JSON and YAML for programs.

pub(crate) mod diagnosis;
pub(crate) mod history;
pub(crate) mod intents;
pub(crate) mod letters;
pub(crate) mod metadata;
pub(crate) mod progress;
pub(crate) mod refresh;
pub(crate) mod reset;
pub(crate) mod skip;
pub(crate) mod tables;

use std::borrow::Cow;
use std::io::{self, Write as _};
pub(crate) use tenure_coordinator::node_problems::length;

use clap::ValueEnum;
use comfy_table::{Cell, Color, ColumnConstraint, ContentArrangement, Row, Width};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
    Yaml,
}

/// Columns of a screen where nobody says how many there are.
const WIDTH: u16 = 100;

/// Rows of a table that accompanies a result, without `--wide`.
const EXCERPT_ROWS: usize = 50;

/// Names that a sentence lists.
const NAMES_LISTED: usize = 5;

/// What is left of the last column in a table that is too wide.
const LAST_COLUMN_LEAST: u16 = 20;

/// Writes one line to standard output. A closed pipe ends the printing quietly.
pub(crate) fn line(text: impl std::fmt::Display) {
    if let Err(error) = writeln!(io::stdout().lock(), "{text}") {
        tracing::debug!(%error, "standard output is closed");
    }
}

/// Writes one line to standard output at once; false when nobody reads it any more.
pub(crate) fn try_line(text: impl std::fmt::Display) -> bool {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).is_ok()
}

/// Writes one line to standard error.
pub(crate) fn complain(text: impl std::fmt::Display) {
    if let Err(error) = writeln!(io::stderr().lock(), "{text}") {
        tracing::debug!(%error, "standard error is closed");
    }
}

/// Writes `value` to standard output for a program: as one line of JSON, or as a document of YAML.
pub(crate) fn structured(output: Output, value: &Value) {
    line(structured_text(output, value));
}

/// Like [`structured`], with `rows` added to the non-empty object `head` under `key`.
///
/// Rows are converted one at a time: as one [`Value`], the partitions of a large group take many times their text size.
pub(crate) fn structured_rows(
    output: Output,
    head: &Value,
    key: &str,
    rows: impl Iterator<Item = Value>,
) -> String {
    let mut text = structured_text(output, head);
    if output == Output::Yaml {
        let items: String = rows.map(|row| "\n  - ".to_owned() + &yaml(&row, 4)).collect();
        return format!("{text}\n{key:?}:{}", if items.is_empty() { " []" } else { &items });
    }

    text.pop();
    text += &format!(",{key:?}:[");
    for (index, row) in rows.enumerate() {
        text += if index == 0 { "" } else { "," };
        text += &json_text(&row);
    }
    text + "]}"
}

/// The text that [`structured`] writes. What a terminal would act on is written as escapes, which stand for the same text.
pub(crate) fn structured_text(output: Output, value: &Value) -> String {
    match output {
        Output::Yaml => format!("---\n{}", yaml(value, 0)),
        Output::Json | Output::Table => json_text(value),
    }
}

/// One line of JSON.
pub(crate) fn json_text(value: &Value) -> String {
    let units = |char: char| {
        // Only strings can hold one: the rest of JSON is of ASCII.
        char.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
    };
    escaped(&value.to_string(), units).into_owned()
}

/// YAML in blocks. Texts stand in quotes, with the escapes of JSON.
fn yaml(value: &Value, indent: usize) -> String {
    let scalar = |value: &Value| {
        let escape = |char: char| format!("\\U{:08x}", u32::from(char));
        escaped(&value.to_string(), escape).into_owned()
    };
    let is_nested = |value: &Value| match value {
        Value::Object(entries) => !entries.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    };
    let (deeper, next) = (indent + 2, format!("\n{}", " ".repeat(indent)));
    let entry = |(key, value): (&String, &Value)| {
        let key = scalar(&Value::from(key.as_str()));
        match is_nested(value) {
            true => format!("{key}:\n{}{}", " ".repeat(deeper), yaml(value, deeper)),
            false => format!("{key}: {}", scalar(value)),
        }
    };
    match value {
        Value::Object(entries) if is_nested(value) => {
            entries.iter().map(entry).collect::<Vec<_>>().join(&next)
        }
        Value::Array(items) if is_nested(value) => {
            let items = items.iter().map(|item| format!("- {}", yaml(item, deeper)));
            items.collect::<Vec<_>>().join(&next)
        }
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => scalar(value),
    }
}

/// A text from outside as it may stand on a terminal, on one line.
pub(crate) fn shown(text: &str) -> Cow<'_, str> {
    escaped(text, |char| char.escape_default().collect())
}

/// `text` with `escape` of each character that a terminal would act on.
fn escaped(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(is_acted_on) {
        return Cow::Borrowed(text);
    }
    let safe = |char: char| if is_acted_on(char) { escape(char) } else { char.into() };
    Cow::Owned(text.chars().map(safe).collect())
}

/// Whether a terminal would not show the character, but do something: move, colour, turn the direction of writing.
const fn is_acted_on(char: char) -> bool {
    matches!(char,
        '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}'
        | '\u{e0000}'..='\u{e007f}')
}

/// Rows under headings. What cells hold is [`shown`].
pub(crate) struct Table {
    headings: Vec<String>,
    rows: Vec<(Vec<String>, bool)>,
    /// Columns for `--wide` alone; nothing where the table is always whole.
    details: Option<&'static [&'static str]>,
}

impl Table {
    pub(crate) fn new(headings: &[&str]) -> Self {
        let headings = headings.iter().map(|heading| (*heading).to_owned()).collect();
        Self { headings, rows: Vec::new(), details: None }
    }

    /// Fits the table to the screen, unless all of it is wanted: without `details` and columns that are empty in all rows,
    /// and with the end of the last column cut.
    pub(crate) fn fit(mut self, wide: bool, details: &'static [&'static str]) -> Self {
        self.details = (!wide).then_some(details);
        self
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push((cells, false));
    }

    /// Adds a row that is marked, and comes before the others, if something is wrong with what it shows.
    pub(crate) fn checked_row(&mut self, is_wrong: bool, mut cells: Vec<String>) {
        if let Some(first) = cells.first_mut().filter(|_| is_wrong) {
            first.insert_str(0, "! ");
        }
        self.rows.push((cells, is_wrong));
    }

    /// Prints only the first rows of a long table, unless `wide` is set.
    pub(crate) fn print_excerpt(mut self, wide: bool) {
        let omitted = if wide { 0 } else { self.rows.len().saturating_sub(EXCERPT_ROWS) };
        self.rows.sort_by_key(|(_, is_wrong)| !is_wrong);
        self.rows.truncate(self.rows.len() - omitted);

        self.print();
        if omitted > 0 {
            line(format_args!("and {omitted} more; --wide shows all"));
        }
    }

    pub(crate) fn print(self) {
        let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        line(self.text(None, has_colours));
    }

    /// The table for a screen of `width` columns; without it, for the one that is there, or for 100. Only a terminal gets
    /// colours.
    fn text(mut self, width: Option<u16>, has_colours: bool) -> String {
        let mut table = comfy_table::Table::new();
        table.load_preset(comfy_table::presets::NOTHING).set_truncation_indicator("…");
        table.set_header(&self.headings);
        self.rows.sort_by_key(|(_, is_wrong)| !is_wrong);
        for (cells, is_wrong) in &self.rows {
            let cells = cells.iter().map(|cell| match Cell::new(shown(cell)) {
                cell if *is_wrong && has_colours => cell.fg(Color::Red),
                cell => cell,
            });
            let mut row = Row::from(cells);
            if self.details.is_some() {
                row.max_height(1);
            }
            table.add_row(row);
        }
        let is_hidden = |(at, heading): (usize, &String)| {
            let is_empty =
                || self.rows.iter().all(|(cells, _)| cells.get(at).is_none_or(|cell| cell == "-"));
            self.details.is_some_and(|details| details.contains(&heading.as_str()) || is_empty())
        };
        let hidden: Vec<bool> = self.headings.iter().enumerate().map(is_hidden).collect();
        let last = hidden.iter().rposition(|is_hidden| !is_hidden);
        for (at, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2)).set_constraint(match hidden.get(at) {
                Some(true) => ColumnConstraint::Hidden,
                _ if last == Some(at) => {
                    ColumnConstraint::LowerBoundary(Width::Fixed(LAST_COLUMN_LEAST))
                }
                _ => ColumnConstraint::ContentWidth,
            });
        }
        if self.details.is_some() {
            table.set_content_arrangement(ContentArrangement::Dynamic);
            if let Some(width) = width.or_else(|| table.width().is_none().then_some(WIDTH)) {
                table.set_width(width);
            }
        }
        table.trim_fmt()
    }
}

/// A cell that may be empty.
pub(crate) fn or_dash(text: impl ToString) -> String {
    let text = text.to_string();
    if text.is_empty() { "-".to_owned() } else { text }
}

/// A time in UTC, to the millisecond.
pub(crate) fn time(unix_ms: u64) -> String {
    // The last time that the format can hold, in the year 9999.
    const LAST_MS: u64 = 253_402_300_799_999;
    let since = std::time::Duration::from_millis(unix_ms.min(LAST_MS));
    humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since).to_string()
}

/// When something happened: how long ago, or the time itself where all is wanted.
pub(crate) fn when(unix_ms: u64, wide: bool) -> String {
    if unix_ms == 0 {
        return "-".to_owned();
    }
    let ago = now_ms().saturating_sub(unix_ms);
    if wide { time(unix_ms) } else { format!("{} ago", length(ago)) }
}

/// A cell that may be absent.
pub(crate) fn optional<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The current Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// `1 partition`, `2 partitions`.
pub(crate) fn count(number: impl ToString, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// The first few names, and the number of the others.
pub(crate) fn some_of(names: impl IntoIterator<Item: ToString>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> =
        names.by_ref().take(NAMES_LISTED).map(|name| name.to_string()).collect();
    match names.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Output, Table, json_text, shown, structured_rows, structured_text};

    #[test]
    fn rows_converted_one_at_a_time_give_the_same_document() {
        for rows in [vec![], vec![json!({ "a": 1, "b": { "c": null } }), json!({ "a": 2 })]] {
            for output in [Output::Json, Output::Yaml] {
                let text =
                    structured_rows(output, &json!({ "head": 7 }), "rows", rows.iter().cloned());
                assert_eq!(text, structured_text(output, &json!({ "head": 7, "rows": rows })));
            }
        }
    }

    #[test]
    fn what_a_terminal_would_act_on_is_written_out_and_stays_the_same_json() {
        let odd = "a\u{1b}[2Jb\nc\u{9b}31m\u{202e}d\u{200b}\u{e0041}\u{7f}\0";
        let text = shown(odd);
        let want = "a\\u{1b}[2Jb\\nc\\u{9b}31m\\u{202e}d\\u{200b}\\u{e0041}\\u{7f}\\u{0}";
        assert_eq!(text, want);
        assert_eq!(shown("größer: 漢字 \\ \"x\""), "größer: 漢字 \\ \"x\"");
        let value = json!({ "metadata": odd, "plain": "größer 漢字" });
        let text = json_text(&value);
        assert!(text.contains("\\udb40\\udc41") && text.contains("größer 漢字"), "{text}");
        assert!(!text.contains(|char: char| char.is_control() || char == '\u{202e}'), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn yaml_nests_as_the_value_does_and_quotes_texts() {
        let value =
            json!({ "list": [{ "a": "no", "b": [] }, 7], "odd": "x\u{e0041}", "none": null });
        let want = r#"---
"list":
  - "a": "no"
    "b": []
  - 7
"none": null
"odd": "x\U000e0041""#;
        assert_eq!(structured_text(Output::Yaml, &value), want);
    }

    #[test]
    fn table_fits_the_screen_and_says_first_what_is_wrong() {
        let table = |wide: bool| {
            let headings = ["PARTITION", "EPOCH", "TARGET", "WHY"];
            let mut table = Table::new(&headings).fit(wide, &["EPOCH"]);
            let row = |name: &str, why: &str| {
                [name, "3680256000041867", "-", why].map(str::to_owned).to_vec()
            };
            table.checked_row(false, row("orders/0", "-"));
            table.checked_row(true, row("orders/1", "the sink pg cannot be reached"));
            table.text(Some(36), false)
        };
        let narrow = "PARTITION   WHY\n! orders/1  the sink pg cannot be…\norders/0    -";
        assert_eq!(table(false), narrow);
        let wide = "\
PARTITION   EPOCH             TARGET  WHY
! orders/1  3680256000041867  -       the sink pg cannot be reached
orders/0    3680256000041867  -       -";
        assert_eq!(table(true), wide);
    }
}
