//! The line syntax of properties files.
//!
//! Java's rules apply, except that credentials in a librdkafka file are literal: a backslash there is part of the password.

use super::{Properties, keys};
use crate::oauth::TOKEN_COMMAND;

pub(super) fn parse(text: &str) -> Properties {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let is_java = text.lines().any(|line| keys::is_java_only(line.trim_start()));

    let mut properties = Properties::default();
    let mut lines = text.lines().map(str::trim).zip(1_usize..);
    while let Some((line, number)) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let Some((key, value)) = split(line) else {
            // The line itself may be a password.
            properties.problems.push(format!("line {number} is not of the form NAME=VALUE"));
            continue;
        };

        let is_credential = ["password", "username", "secret"].iter().any(|end| key.ends_with(end));
        if is_credential && !is_java {
            properties.set(key, value);
            continue;
        }

        let mut value = value.to_owned();
        while is_continued(&value) {
            value.pop();
            value.push_str(lines.next().map_or("", |(line, _)| line));
        }

        let value = if key == TOKEN_COMMAND { Some(value) } else { unescape(&value) };
        match value {
            Some(value) => properties.set(key, value),
            None => properties.reject(key, "invalid \\u escape; write a backslash as \\\\"),
        }
    }

    refuse_undecoded(&mut properties);
    properties
}

/// A comment may have any encoding. In a value, such as a password in Latin-1, a replaced byte would change its meaning.
fn refuse_undecoded(properties: &mut Properties) {
    let is_undecoded = |_: &String, value: &mut String| value.contains(char::REPLACEMENT_CHARACTER);
    for (key, _) in properties.values.extract_if(.., is_undecoded) {
        properties.problems.push(format!("{key}: the value is not UTF-8: save the file as UTF-8"));
    }
}

fn split(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t'])?);
    let is_name = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if key.is_empty() || key.len() > 100 || !is_name {
        return None;
    }

    let rest = rest.trim_start();
    match rest.strip_prefix(['=', ':']) {
        // Not the last line of a private key, with its Base64 padding.
        Some(value) if key.contains('.') || key == key.to_lowercase() => {
            Some((key, value.trim_start()))
        }
        None if key.contains('.') => Some((key, rest)),
        Some(_) | None => None,
    }
}

fn is_continued(value: &str) -> bool {
    (value.len() - value.trim_end_matches('\\').len()) % 2 == 1
}

fn unescape(value: &str) -> Option<String> {
    // A character outside the basic plane is written as two escapes.
    let mut units = Vec::new();
    let mut characters = value.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                'u' => {
                    let digits: String = characters.by_ref().take(4).collect();
                    units.push(u16::from_str_radix(digits.get(..4)?, 16).ok()?);
                    continue;
                }
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'f' => '\u{c}',
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}
