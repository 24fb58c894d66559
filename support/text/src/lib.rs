//! Reads the small text files that users write: settings, tokens, certificates and properties.
//!
//! The size is limited, a byte order mark is removed and CRLF becomes LF.
//! An error names the file and never quotes it, because the content may be a secret.

#![warn(missing_docs)]

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;

const DEFAULT_LIMIT_BYTES: u64 = 1 << 20;
const EXCERPT_LINE_CHARS: usize = 1_000;

/// Reads at most 1 MiB of UTF-8, or of UTF-16 with a byte order mark. The file may be a pipe, such as `/dev/stdin`.
///
/// # Errors
///
/// The file cannot be read, is too large or has another encoding.
pub fn read(path: impl AsRef<Path>) -> Result<String, ReadError> {
    read_up_to(path, DEFAULT_LIMIT_BYTES)
}

/// Like [`read`], with another limit.
///
/// # Errors
///
/// The file cannot be read, is too large or has another encoding.
pub fn read_up_to(path: impl AsRef<Path>, limit_bytes: u64) -> Result<String, ReadError> {
    let path = path.as_ref();
    let text = load(path, limit_bytes).and_then(|(text, is_malformed)| match is_malformed {
        true => Err(not_utf8()),
        false => Ok(text),
    });
    text.map_err(|error| ReadError::new(path, &error))
}

/// Like [`read`], but replaces invalid bytes with U+FFFD, for a format whose comments may have any encoding.
///
/// The caller must refuse a value that contains this character.
///
/// # Errors
///
/// The file cannot be read, is too large or is not text.
pub fn read_lossy(path: impl AsRef<Path>) -> Result<String, ReadError> {
    let path = path.as_ref();
    let (text, _) =
        load(path, DEFAULT_LIMIT_BYTES).map_err(|error| ReadError::new(path, &error))?;
    Ok(text)
}

/// Returns the text, and whether invalid bytes were replaced in it.
fn load(path: &Path, limit_bytes: u64) -> io::Result<(String, bool)> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit_bytes.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit_bytes {
        let problem = format!("the file is too large: the limit is {limit_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }

    let (text, _, is_malformed) = UTF_8.decode(&bytes);
    if text.contains('\0') {
        return Err(not_utf8());
    }

    // Concatenated files, such as a certificate chain, can have a byte order mark in each part.
    Ok((text.replace("\r\n", "\n").replace("\n\u{feff}", "\n"), is_malformed))
}

fn not_utf8() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8 text")
}

/// Why a file could not be read. Displays as `PATH: problem`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadError {
    path: PathBuf,
    kind: io::ErrorKind,
    problem: String,
}

impl ReadError {
    fn new(path: &Path, error: &io::Error) -> Self {
        Self { path: path.to_owned(), kind: error.kind(), problem: error.to_string() }
    }

    /// The file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// `FileTooLarge`, `InvalidData`, or the kind that the operating system reported.
    #[must_use]
    pub const fn kind(&self) -> io::ErrorKind {
        self.kind
    }

    /// The message without the path.
    #[must_use]
    pub fn problem(&self) -> &str {
        &self.problem
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.problem)
    }
}

impl std::error::Error for ReadError {}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        Self::new(error.kind, error)
    }
}

/// Shortens each long line of `message`. Parsers quote the offending line in full.
#[must_use]
pub fn excerpt(message: &str) -> String {
    message.lines().map(shorten).collect::<Vec<_>>().join("\n")
}

fn shorten(line: &str) -> String {
    match line.char_indices().nth(EXCERPT_LINE_CHARS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(bytes: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        file
    }

    #[test]
    fn byte_order_marks_and_crlf_do_not_change_the_text() {
        let files: [&[u8]; 5] = [
            b"a\nb",
            b"\xef\xbb\xbfa\r\nb",
            b"\xef\xbb\xbfa\r\n\xef\xbb\xbfb",
            b"\xff\xfea\0\r\0\n\0b\0",
            b"\xfe\xff\0a\0\n\0b",
        ];
        for bytes in files {
            assert_eq!(read(file_with(bytes)).unwrap(), "a\nb", "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_or_marked() {
        for bytes in [&b"caf\xe9"[..], b"a\0b\0", b"\xff\xfea"] {
            let error = read(file_with(bytes)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
        assert_eq!(read_lossy(file_with(b"caf\xe9")).unwrap(), "caf\u{fffd}");
    }

    #[test]
    fn file_over_the_limit_is_refused_by_name() {
        assert_eq!(read_up_to(file_with(b"abc"), 3).unwrap(), "abc");

        let error = read_up_to(file_with(b"abcd"), 3).unwrap_err();
        let path = error.path().display();
        assert_eq!(
            error.to_string(),
            format!("{path}: the file is too large: the limit is 3 bytes")
        );
    }

    #[test]
    fn excerpt_shortens_only_long_lines() {
        let message = format!("line 1\n{}\ncause", "é".repeat(5_000));
        assert_eq!(excerpt(&message), format!("line 1\n{}…\ncause", "é".repeat(1_000)));
    }
}
