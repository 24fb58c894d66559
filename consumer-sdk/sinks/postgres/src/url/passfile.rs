//! libpq's password file: lines of `HOST:PORT:DATABASE:USER:PASSWORD`.

/// Returns the password of the first line that matches `wanted`, which is a host, a port, a database and a user.
pub(super) fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let fields = split(line);
        let matches = |(field, wanted): (&&str, &str)| *field == "*" || unescape(field) == wanted;
        if fields.len() > wanted.len() && fields.iter().zip(wanted).all(matches) {
            return Some(unescape(fields[wanted.len()]));
        }
    }
    None
}

fn split(line: &str) -> Vec<&str> {
    let mut is_escaped = false;
    let is_separator = |c: char| {
        let was_escaped = is_escaped;
        is_escaped = c == '\\' && !was_escaped;
        c == ':' && !was_escaped
    };
    line.split(is_separator).collect()
}

fn unescape(field: &str) -> String {
    let (mut text, mut chars) = (String::new(), field.chars());
    while let Some(c) = chars.next() {
        text.push(if c == '\\' { chars.next().unwrap_or(c) } else { c });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_matching_line_supplies_the_password() {
        let text = "#db:5432:d:u:comment\ndb:5432:d:u\n\\:\\:1:*:*:u:a\\:b\\\\:rest\r\n\\*:*:*:*:star\n*:5432:*:u:any\n";
        for (wanted, password) in [
            (["::1", "1", "d", "u"], Some(r"a:b\")),
            (["db", "5432", "d", "u"], Some("any")),
            (["db", "5433", "d", "u"], None),
        ] {
            assert_eq!(find(text, wanted).as_deref(), password);
        }
    }
}
