//! Turns an operator's selection into SQL. Its texts become literals of [`Dialect`], which no content can escape.

use std::collections::BTreeMap;

use tenure_sdk::letters::wire;
use tenure_sdk::model::limits::NAME_BYTES_MAX;

use super::Letters;
use crate::dialect::Dialect;
use crate::home::Transaction;
use crate::stored::letter_table::RecordTable;

/// How much of a reason leaves a service that reports records.
const REASON_BYTES_MAX: usize = 4096;

/// Further letters outside of ASCII may match only in lower case, because SQLite limits the nesting of calls.
const REPLACEMENTS_MAX: usize = 20;

impl<X: Transaction> Letters<X> {
    /// The rows among which a selection searches.
    pub(super) fn table_of(&self, selection: &wire::LetterSelection) -> &RecordTable {
        if selection.deferred { &self.deferred().table.rows } else { &self.table.both }
    }

    pub(super) fn reason_bytes_max(&self) -> usize {
        if self.reports_records { REASON_BYTES_MAX } else { NAME_BYTES_MAX }
    }

    /// The `FROM` and `WHERE` clauses. They always include the service's own group.
    pub(super) fn selected(
        &self,
        table: &RecordTable,
        selection: &wire::LetterSelection,
    ) -> String {
        let dialect = table.dialect;
        let time = time_ms(dialect, selection);

        let mut terms = vec![table.scope.clone()];
        if !selection.ids.is_empty() {
            terms.push(table.has_id(&selection.ids));
        }
        if !selection.topic.is_empty() {
            terms.push(format!("topic = {}", dialect.text(&selection.topic)));
        }
        terms.extend(selection.partition.map(|index| format!("partition_index = {index}")));
        terms.extend(selection.since_unix_ms.map(|since| format!("{time} >= {since}")));
        terms.extend(selection.until_unix_ms.map(|until| format!("{time} < {until}")));
        if !selection.matching.is_empty() {
            terms.push(reason_contains(dialect, &selection.matching, self.reason_bytes_max()));
        }
        if let Some(key) = selection.reason_key.as_deref() {
            terms.push(format!("{} = {}", reason_key(dialect), dialect.bytes(Some(key))));
        }

        format!("FROM {} WHERE {}", table.name, terms.join(" AND "))
    }
}

/// Whether the result of a task would reveal something about reasons.
pub(super) fn examines_reasons(task: &wire::LetterTask) -> bool {
    let listed = task.list.iter().flat_map(|list| &list.selection);
    let mut selections = listed.chain(task.batch.iter().flat_map(|batch| &batch.selection));

    task.list.as_ref().is_some_and(|list| list.by_reason)
        || selections
            .any(|selection| !selection.matching.is_empty() || selection.reason_key.is_some())
}

/// When a row was rejected, or when it is due.
pub(super) const fn time_ms(dialect: Dialect, selection: &wire::LetterSelection) -> &'static str {
    match (selection.deferred, dialect) {
        (true, _) => "due_ms",
        (false, Dialect::Postgres) => "(extract(epoch FROM rejected_at) * 1000)::bigint",
        (false, Dialect::Mysql) => "CAST(UNIX_TIMESTAMP(rejected_at) * 1000 AS SIGNED)",
        (false, Dialect::Sqlite) => "(strftime('%s', rejected_at) * 1000)",
    }
}

/// The bytes by which reasons are grouped.
pub(super) fn reason_key(dialect: Dialect) -> String {
    dialect.prefix(&dialect.utf8("reason"), NAME_BYTES_MAX)
}

/// Searches only the first `bytes_max`, because repeated searches would reveal the rest.
fn reason_contains(dialect: Dialect, text: &str, bytes_max: usize) -> String {
    let mut reason = match dialect {
        // The collation must be that of the literals.
        Dialect::Mysql => "CONVERT(reason USING utf8mb4)".to_owned(),
        Dialect::Postgres | Dialect::Sqlite => "reason".to_owned(),
    };
    // In SQLite and in the locale C, `lower` knows only ASCII.
    for (from, to) in other_cases(text).into_iter().take(REPLACEMENTS_MAX) {
        let [from, to] = [from, to].map(|letter| dialect.text(&letter.to_string()));
        reason = format!("replace({reason}, {from}, {to})");
    }

    let visible = dialect.prefix(&dialect.utf8(&format!("lower({reason})")), bytes_max);
    let wanted = dialect.utf8(&dialect.text(&String::from_iter(text.chars().map(fold_case))));
    match dialect {
        Dialect::Postgres => format!("position({wanted} IN {visible}) > 0"),
        Dialect::Mysql | Dialect::Sqlite => format!("instr({visible}, {wanted}) > 0"),
    }
}

/// Maps each other spelling of a letter of `text` outside of ASCII to its folded one.
fn other_cases(text: &str) -> BTreeMap<char, char> {
    let mut cases = BTreeMap::new();
    for letter in text.chars().filter(|letter| !letter.is_ascii()) {
        let folded = fold_case(letter);
        // Sigma has another lower case at the end of a word.
        let spellings = letter.to_uppercase().chain([letter, 'ς']);
        let others = spellings.filter(|other| *other != folded && fold_case(*other) == folded);
        cases.extend(others.map(|other| (other, folded)));
    }
    cases
}

fn fold_case(letter: char) -> char {
    if letter == 'ς' { 'σ' } else { letter.to_lowercase().next().unwrap_or(letter) }
}
