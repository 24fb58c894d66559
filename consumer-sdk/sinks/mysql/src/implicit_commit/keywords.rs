//! The first words of a MySQL statement.

/// Returns the words of `statement` without its comments. Quotes are not recognized, so only the first words are reliable.
pub(super) fn keywords(statement: &str) -> impl Iterator<Item = &str> {
    let mut rest = statement;

    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(is_separator);
        while let Some(after) = skip_comment(rest) {
            rest = after.trim_start_matches(is_separator);
        }

        let ends_word =
            |&(at, c): &(usize, char)| is_separator(c) || skip_comment(&rest[at..]).is_some();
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
fn skip_comment(text: &str) -> Option<&str> {
    if text.starts_with("--") || text.starts_with('#') {
        return Some(text.split_once(['\n', '\r']).map_or("", |(_, after)| after));
    }

    // The end of `/*! ... */`, whose start was skipped.
    if text.starts_with("*/") {
        return text.strip_prefix("*/");
    }

    let inside = text.strip_prefix("/*")?;

    // mysqldump writes statements as `/*!50001 CREATE VIEW ... */`.
    match inside.strip_prefix('!').or_else(|| inside.strip_prefix("M!")) {
        Some(code) => Some(code.trim_start_matches(|c: char| c.is_ascii_digit())),
        None => Some(inside.split_once("*/").map_or("", |(_, after)| after)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_separate_words_and_contain_none() {
        let cases = [
            (" ;COMMIT  work;", "COMMIT work"),
            ("# a\n-- b\n/* c /* d */ COMMIT", "COMMIT"),
            ("/*!50001 CREATE VIEW", "CREATE VIEW"),
            ("/*M!100100DROP TABLE", "DROP TABLE"),
            ("/*!COMMIT*/", "COMMIT"),
            ("/*!*/CREATE/*!32302 TEMPORARY*/TABLE", "CREATE TEMPORARY TABLE"),
            ("/* COMMIT", ""),
        ];

        for (statement, expected) in cases {
            let words = Vec::from_iter(keywords(statement));
            assert_eq!(words.join(" "), expected, "{statement}");
        }
    }
}
