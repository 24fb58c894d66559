//! Divides SQL into tokens, as PostgreSQL does with its default `standard_conforming_strings`.

use super::is_any;

/// The words, quoted texts and other characters of a script, without its comments.
///
/// A quote or a comment that is never closed is the last token, so that the server gets it and reports it.
#[derive(Clone)]
pub(super) struct Tokens<'a> {
    script: &'a str,
    offset: usize,
    follows_escape_string: bool,
}

impl<'a> Tokens<'a> {
    pub(super) const fn new(script: &'a str) -> Self {
        Self { script, offset: 0, follows_escape_string: false }
    }

    /// The byte after the last token.
    pub(super) const fn offset(&self) -> usize {
        self.offset
    }

    /// Reads the next token only if it is one of `words`.
    pub(super) fn accept(&mut self, words: &[&str]) -> bool {
        let mut ahead = self.clone();
        let is_accepted = ahead.next().is_some_and(|token| is_any(token, words));
        if is_accepted {
            *self = ahead;
        }
        is_accepted
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = skip_comments(&self.script[self.offset..]);

        // An `E'...'` continues after a doubled quote, and in a string on the next line.
        let is_escape_string = match text.as_bytes() {
            [b'E' | b'e', b'\'', ..] => true,
            [b'\'', ..] => self.follows_escape_string,
            _ => false,
        };
        let rest = match text.as_bytes() {
            [] => return None,
            _ if is_escape_string => skip_escape_string(text),
            [b'\'', ..] => skip_past(&text[1..], '\''),
            [b'"', ..] => skip_past(&text[1..], '"'),
            [b'$', ..] => skip_dollar(text),
            [b'/', b'*', ..] => "",
            _ => &text[leading_word(text).len().max(1)..],
        };

        self.offset = self.script.len() - rest.len();
        self.follows_escape_string = is_escape_string;
        Some(&text[..text.len() - rest.len()])
    }
}

/// Returns the keyword, name or number with which `text` starts, or an empty string.
pub(super) fn leading_word(text: &str) -> &str {
    let size = text.bytes().take_while(|byte| is_name_byte(*byte) || *byte == b'$').count();
    &text[..size]
}

const fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Also skips white space.
fn skip_comments(mut text: &str) -> &str {
    loop {
        let rest = match text.as_bytes() {
            [b' ' | b'\t'..=b'\r', ..] => Some(&text[1..]),
            [b'-', b'-', ..] => Some(text.trim_start_matches(|c| c != '\n' && c != '\r')),
            [b'/', b'*', ..] => skip_block_comment(text),
            _ => None,
        };

        let Some(rest) = rest else { return text };
        text = rest;
    }
}

/// Block comments nest. Returns `None` if the outermost one is not closed.
fn skip_block_comment(text: &str) -> Option<&str> {
    let mut depth = 1_usize;
    let mut at = 2;

    while depth > 0 {
        match text.as_bytes().get(at..at + 2)? {
            b"/*" => depth += 1,
            b"*/" => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
    }
    Some(&text[at..])
}

fn skip_past(text: &str, quote: char) -> &str {
    text.split_once(quote).map_or("", |(_, rest)| rest)
}

/// In such a string, a backslash hides the next character.
fn skip_escape_string(text: &str) -> &str {
    let mut characters = skip_past(text, '\'').chars();
    while let Some(character) = characters.next() {
        match character {
            '\'' => break,
            '\\' => _ = characters.next(),
            _ => {}
        }
    }
    characters.as_str()
}

/// Skips `$tag$...$tag$`, or the sign of a parameter such as `$1`.
fn skip_dollar(text: &str) -> &str {
    let tag_size = text[1..].bytes().take_while(|byte| is_name_byte(*byte)).count();
    if !text[1 + tag_size..].starts_with('$') {
        return &text[1..];
    }

    let (delimiter, quoted) = text.split_at(tag_size + 2);
    quoted.split_once(delimiter).map_or("", |(_, rest)| rest)
}
