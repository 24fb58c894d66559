//! PostgreSQL's connection strings of the form `host=db user=ann`, which psycopg accepts in place of a URL.

use std::fmt::Write;

/// Returns the URL with the same parameters, or `None` if `text` is not such a string.
pub(super) fn to_url(text: &str) -> Option<String> {
    let (mut url, mut rest) = ("postgres://?".to_owned(), text.trim());

    loop {
        let (name, after) = rest.split_once('=')?;
        let name = name.trim_end();
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_') {
            return None;
        }

        let (value, after) = split_value(after.trim_start())?;
        write!(url, "{name}=").ok()?;
        value.bytes().try_for_each(|byte| write!(url, "%{byte:02X}")).ok()?;

        rest = after.trim_start();
        if rest.is_empty() {
            return Some(url);
        }
        url.push('&');
    }
}

/// Splits off a value, which may be in single quotes. A backslash escapes the next character.
fn split_value(text: &str) -> Option<(String, &str)> {
    let quoted = text.strip_prefix('\'');
    let (mut value, mut characters) = (String::new(), quoted.unwrap_or(text).chars());

    while let Some(character) = characters.next() {
        let is_end = if quoted.is_some() { character == '\'' } else { character.is_whitespace() };
        if is_end {
            return Some((value, characters.as_str()));
        }
        value.push(if character == '\\' { characters.next()? } else { character });
    }
    quoted.is_none().then_some((value, ""))
}

#[cfg(test)]
mod tests {
    use tenure_sink_postgres::PostgresUrl;

    use super::to_url;

    #[test]
    fn parameters_keep_their_values() {
        let url = to_url(r" host = /run/db dbname=a\ b password='p@/ &\'é\\' user=ann").unwrap();
        let url: PostgresUrl = url.parse().unwrap();

        let values = ["host", "dbname", "password", "user"].map(|name| url.get(name).unwrap());
        assert_eq!(values, ["/run/db", "a b", r"p@/ &'é\", "ann"]);
    }

    #[test]
    fn other_text_is_no_connection_string() {
        for text in ["", "db", "postgres://h/d?user=a", "sqlite:a=b", "host=h db", "password='x"] {
            assert_eq!(to_url(text), None, "{text}");
        }
    }
}
