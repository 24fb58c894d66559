//! The first words of an SQL statement, by which a sink recognizes one that ends the transaction.

/// The comment syntax of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Comments {
    /// Block comments nest.
    Postgres,
    /// `#` also starts a comment, and the text of `/*! ... */` is executed.
    Mysql,
}

/// Returns the words of `statement` without its comments. Quotes are not recognized, so only the first words are reliable.
pub fn keywords(statement: &str, comments: Comments) -> impl Iterator<Item = &str> {
    let mut rest = statement;

    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(is_separator);
        while let Some(after) = skip_comment(rest, comments) {
            rest = after.trim_start_matches(is_separator);
        }

        let ends_word = |&(at, c): &(usize, char)| {
            is_separator(c) || skip_comment(&rest[at..], comments).is_some()
        };
        let end = rest.char_indices().find(ends_word).map_or(rest.len(), |(at, _)| at);
        let (word, after) = rest.split_at(end);
        rest = after;
        (!word.is_empty()).then_some(word)
    })
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || c == ';'
}

/// Returns the text after the comment with which `text` starts, if any.
fn skip_comment(text: &str, comments: Comments) -> Option<&str> {
    let is_mysql = comments == Comments::Mysql;
    if text.starts_with("--") || (is_mysql && text.starts_with('#')) {
        return Some(text.split_once(['\n', '\r']).map_or("", |(_, after)| after));
    }

    // The end of `/*! ... */`, whose start was skipped.
    if is_mysql && text.starts_with("*/") {
        return text.strip_prefix("*/");
    }

    let inside = text.strip_prefix("/*")?;
    if !is_mysql {
        return Some(skip_nested(inside));
    }

    // mysqldump writes statements as `/*!50001 CREATE VIEW ... */`.
    match inside.strip_prefix('!').or_else(|| inside.strip_prefix("M!")) {
        Some(code) => Some(code.trim_start_matches(|c: char| c.is_ascii_digit())),
        None => Some(inside.split_once("*/").map_or("", |(_, after)| after)),
    }
}

/// Returns the text after the end of a block comment that started before `inside`.
fn skip_nested(inside: &str) -> &str {
    let bytes = inside.as_bytes();
    let mut depth = 1_usize;
    let mut at = 0;

    while depth > 0 {
        match bytes.get(at..at + 2) {
            None => return "",
            Some(b"/*") => depth += 1,
            Some(b"*/") => depth -= 1,
            Some(_) => {
                at += 1;
                continue;
            }
        }
        at += 2;
    }
    &inside[at..]
}

#[cfg(test)]
mod tests {
    use super::Comments::{Mysql, Postgres};
    use super::*;

    #[test]
    fn comments_separate_words_and_contain_none() {
        let cases = [
            (Postgres, " ;ROLLBACK  work;", "ROLLBACK work"),
            (
                Postgres,
                "-- é\n/* a /* é */ c */ ROLLBACK/* TO */AND--\r\nCHAIN",
                "ROLLBACK AND CHAIN",
            ),
            (Postgres, "/*/ ROLLBACK */ SELECT # 1", "SELECT # 1"),
            (Postgres, "/*! ROLLBACK */ END /* open", "END"),
            (Postgres, "-- ROLLBACK", ""),
            (Mysql, "# a\n-- b\n/* c /* d */ COMMIT", "COMMIT"),
            (Mysql, "/*!50001 CREATE VIEW", "CREATE VIEW"),
            (Mysql, "/*M!100100DROP TABLE", "DROP TABLE"),
            (Mysql, "/*!COMMIT*/", "COMMIT"),
            (Mysql, "/*!*/CREATE/*!32302 TEMPORARY*/TABLE", "CREATE TEMPORARY TABLE"),
            (Mysql, "/* COMMIT", ""),
        ];

        for (comments, statement, expected) in cases {
            let words = Vec::from_iter(keywords(statement, comments));
            assert_eq!(words.join(" "), expected, "{statement}");
        }
    }
}
