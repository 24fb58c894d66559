//! Removes the secrets of URLs from a text that leaves the process.
//!
//! Public for Tenure's own crates only.

use std::sync::LazyLock;

use regex::Regex;

static LOGIN: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        // A user without a password may be a token.
        r#"://(?:[^[:space:]/?#"]*@"#,
        // What follows the colon is no port, but a password with an unescaped `/`, `?` or `#`.
        r#"|[^[:space:]/?#:@\["]*:[0-9]*[^[:space:]0-9/?#",;][^[:space:]@]*@)"#,
    ))
});

static QUERY: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r#"(://[^[:space:]?#"]*[?#]"#,
        // HTTP libraries also print a path without its host, or a query with an unescaped space.
        r"|[?&][[:word:].%\[\]-]+=",
        // Some JDBC drivers separate their parameters with semicolons.
        r"|;[Pp]assword=)",
        // Punctuation at the end belongs to the sentence.
        r#"[^[:space:]]*[^[:space:]"'`)\]>,.:;]"#,
    ))
});

/// Replaces the login, the query string and the fragment of each URL in `text` with `***`.
///
/// Truncate a text only afterwards, because a password is recognized by the `@` that follows it.
#[must_use]
pub fn redact_urls(text: &str) -> String {
    if !text.contains("://") && !text.contains('=') {
        return text.to_owned();
    }

    let text = LOGIN.replace_all(text, "://***@");
    QUERY.replace_all(&text, "${1}***").into_owned()
}

pub(crate) fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is a valid constant")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_logins_and_query_strings() {
        for (text, redacted) in [
            (
                "for url (https://h/v1?key=secret&a=b): refused",
                "for url (https://h/v1?***): refused",
            ),
            ("with url: /v1?key=secret&a=b (Caused by", "with url: /v1?key=*** (Caused by"),
            ("for url 'http://[::1]:80/é?secret'.", "for url 'http://[::1]:80/é?***'."),
            ("postgres://ann:secret@h:5432/db", "postgres://***@h:5432/db"),
            ("redis://:sec@ret@h and https://secret@h", "redis://***@h and https://***@h"),
            ("amqp://ann:se/c?r#et@h/v?key=secret", "amqp://***@h/v?***"),
            ("http://h:80/?mail=a@b&key=secret", "http://h:80/?***"),
            ("http://h/?q=a b&key=secret", "http://h/?*** b&key=***"),
            ("http://h/?q={\"a\":1}&key=secret", "http://h/?***"),
            ("https://h/#token=secret", "https://h/#***"),
            ("jdbc:sqlserver://h:1433;password=secret", "jdbc:sqlserver://h:1433;password=***"),
        ] {
            assert_eq!(redact_urls(text), redacted);
            assert_eq!(redact_urls(redacted), redacted);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "is http://h:80/users/@ann down? Ask ann@example.com",
            "orders/3@99: UPDATE bills SET cents=? WHERE id=?",
            "the certificate is for tenure://main/client/ann@example.com",
        ] {
            assert_eq!(redact_urls(text), text);
        }
    }
}
