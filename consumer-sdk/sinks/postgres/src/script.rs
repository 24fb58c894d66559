//! Reads the statements of a script as PostgreSQL does, for all languages. Not part of the public API.
//!
//! Text with a syntax error may be misread, because the server runs nothing from that statement on.

mod tokens;

use std::iter;
use std::ops::Range;

use self::tokens::{Tokens, leading_word};

const ROLLBACKS: [&str; 2] = ["ROLLBACK", "ABORT"];
const COMMITS: [&str; 2] = ["COMMIT", "END"];

const QUERIES: [&str; 5] = ["SELECT", "WITH", "VALUES", "TABLE", "("];
const WRITES: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];

/// What a script does to the transaction in which it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The transaction stays open.
    Keeps,
    /// The last statement rolls it back, and begins no other.
    RollsBack,
    /// A statement or a chained transaction follows its rollback.
    RollsBackAndContinues,
    /// A statement commits it, or prepares it for a two-phase commit.
    Commits,
}

/// Consecutive statements of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The bytes of the script, without the comments and semicolons around them.
    pub range: Range<usize>,
    /// If true, the part is one statement.
    pub may_return_rows: bool,
}

/// Returns the effect of the first statement that ends the transaction.
#[must_use]
pub fn effect(script: &str) -> Effect {
    if !may_end_transaction(script) {
        return Effect::Keeps;
    }

    let mut effects = statements(script).map(|range| effect_of_statement(&script[range]));
    let first = effects.find(|effect| *effect != Effect::Keeps).unwrap_or(Effect::Keeps);

    if first == Effect::RollsBack && effects.next().is_some() {
        Effect::RollsBackAndContinues
    } else {
        first
    }
}

/// As [`effect`], for text that will be prepared. The server then refuses a second statement, so only the first words count.
#[must_use]
pub fn effect_of_statement(statement: &str) -> Effect {
    let mut tokens = Tokens::new(statement);
    let first = tokens.find(|token| *token != ";").unwrap_or_default();

    if is_any(first, &COMMITS) {
        return Effect::Commits;
    }

    // `PREPARE transaction AS ...` and `PREPARE transaction (int) AS ...` only name a statement.
    if is_any(first, &["PREPARE"]) && tokens.accept(&["TRANSACTION"]) {
        return if tokens.accept(&["AS", "("]) { Effect::Keeps } else { Effect::Commits };
    }

    if !is_any(first, &ROLLBACKS) {
        return Effect::Keeps;
    }

    tokens.accept(&["WORK", "TRANSACTION"]);
    if tokens.accept(&["TO"]) {
        Effect::Keeps
    } else if tokens.accept(&["AND"]) && tokens.accept(&["CHAIN"]) {
        Effect::RollsBackAndContinues
    } else {
        Effect::RollsBack
    }
}

/// Whether the script calls one of `functions`, outside of its strings and comments.
#[must_use]
pub fn calls_any(script: &str, functions: &[&str]) -> bool {
    let mut tokens = Tokens::new(script);
    while let Some(token) = tokens.next() {
        if is_any(token, functions) && tokens.accept(&["("]) {
            return true;
        }
    }
    false
}

/// Divides a script for a driver that returns the rows of only one statement. Each query is a part of its own.
#[must_use]
pub fn split(script: &str) -> Vec<Part> {
    let mut parts = Vec::<Part>::new();
    for range in statements(script) {
        let may_return_rows = may_return_rows(&script[range.clone()]);
        match parts.last_mut() {
            Some(last) if !last.may_return_rows && !may_return_rows => last.range.end = range.end,
            _ => parts.push(Part { range, may_return_rows }),
        }
    }
    parts
}

/// Spares most scripts the reading of all their tokens. It takes any semicolon for the end of a statement.
fn may_end_transaction(script: &str) -> bool {
    let may_end = |word: &str| {
        is_any(word, &ROLLBACKS) || is_any(word, &COMMITS) || is_any(word, &["PREPARE"])
    };
    let may_end_after = |(semicolon, _): (usize, &str)| {
        let text = script[semicolon + 1..].trim_start();
        text.starts_with("--") || text.starts_with("/*") || may_end(leading_word(text))
    };

    Tokens::new(script).next().is_some_and(may_end) || script.match_indices(';').any(may_end_after)
}

fn may_return_rows(statement: &str) -> bool {
    let mut tokens = Tokens::new(statement);
    tokens.accept(&QUERIES)
        || (tokens.accept(&WRITES) && tokens.any(|token| is_any(token, &["RETURNING"])))
}

/// Returns the bytes of each statement, from its first token to its last.
fn statements(script: &str) -> impl Iterator<Item = Range<usize>> {
    let mut tokens = Tokens::new(script);

    iter::from_fn(move || {
        let first = tokens.find(|token| *token != ";")?;
        let start = tokens.offset() - first.len();
        Some(start..finish_statement(first, &mut tokens))
    })
}

/// Reads up to the semicolon of the statement that began with `first`, and returns the end of its last token.
fn finish_statement(first: &str, tokens: &mut Tokens<'_>) -> usize {
    // Elsewhere, `begin atomic` is a column and its label.
    let may_have_body = is_any(first, &["CREATE"]) && defines_routine(tokens.clone());

    // The actions of a rule are separated by semicolons within parentheses.
    let mut depth = usize::from(first == "(");
    let mut end = tokens.offset();

    while let Some(token) = tokens.next() {
        match token {
            ";" if depth == 0 => break,
            "(" => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            _ => {}
        }

        if may_have_body && depth == 0 && is_any(token, &["BEGIN"]) && tokens.accept(&["ATOMIC"]) {
            skip_body(tokens);
        }
        end = tokens.offset();
    }
    end
}

/// Takes the tokens after `CREATE`.
fn defines_routine(mut tokens: Tokens<'_>) -> bool {
    tokens.accept(&["OR"]);
    tokens.accept(&["REPLACE"]);
    tokens.accept(&["FUNCTION", "PROCEDURE"])
}

/// Reads up to the `END` of a `BEGIN ATOMIC`. Unlike that of a `CASE`, it stands in place of a statement.
fn skip_body(tokens: &mut Tokens<'_>) {
    while !tokens.accept(&["END"]) {
        if !tokens.any(|token| token == ";") {
            return;
        }
    }
}

fn is_any(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| token.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_case_has_its_effect() {
        let lines = include_str!("script/cases.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (expected, text) = line.split_once(':').unwrap();
            let script = text.trim_start().replace("<CR>", "\r").replace("<LF>", "\n");

            assert_eq!(format!("{:?}", effect(&script)), expected, "{script:?}");
            if statements(&script).count() <= 1 {
                assert_eq!(effect_of_statement(&script), effect(&script), "{script:?}");
            }
        }
    }

    #[test]
    fn each_query_is_a_part_and_other_statements_share_one() {
        let script = "-- a\nSET a = ';'; DELETE FROM t;; (SELECT 1) /* b */; \
            DELETE FROM t RETURNING é; CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2); /* open";

        let parts = split(script).into_iter().map(|it| (&script[it.range], it.may_return_rows));

        let expected = [
            ("SET a = ';'; DELETE FROM t", false),
            ("(SELECT 1)", true),
            ("DELETE FROM t RETURNING é", true),
            ("CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2); /* open", false),
        ];
        assert_eq!(Vec::from_iter(parts), expected);
    }

    #[test]
    fn text_that_is_cut_anywhere_is_read_to_its_end() {
        let script = "CREATE FUNCTION é() BEGIN ATOMIC SELECT E'\\é', 'é', \"é\", $é$é$é$; END";
        for (end, _) in script.char_indices().skip(1) {
            let text = script[..end].trim_end();

            assert_eq!(split(text), [Part { range: 0..text.len(), may_return_rows: false }]);
        }
    }
}
