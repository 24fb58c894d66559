//! Reads the small text files that users write: settings, tokens, certificates and properties.
//!
//! The size is limited, a byte order mark is removed and CRLF becomes LF.
//! An error names the file and never quotes it, because the content may be a secret.

#![warn(missing_docs)]

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

const DEFAULT_LIMIT_BYTES: u64 = 1 << 20;
const EXCERPT_LINE_CHARS: usize = 1_000;

/// Reads a text file of at most 1 MiB.
///
/// # Errors
///
/// The file cannot be read, is too large or is not text.
pub fn read(path: impl AsRef<Path>) -> Result<String, ReadError> {
    Reader::new().read(path)
}

/// Reads text files with options other than those of [`read`].
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    limit_bytes: u64,
    latin1_fallback: bool,
}

impl Default for Reader {
    fn default() -> Self {
        Self::new()
    }
}

impl Reader {
    /// Accepts up to 1 MiB of UTF-8, or of UTF-16 with a byte order mark.
    #[must_use]
    pub const fn new() -> Self {
        Self { limit_bytes: DEFAULT_LIMIT_BYTES, latin1_fallback: false }
    }

    /// Sets the size of the largest accepted file.
    #[must_use]
    pub const fn limit_bytes(self, limit_bytes: u64) -> Self {
        Self { limit_bytes, ..self }
    }

    /// Reads a file that is not valid UTF-8 as ISO 8859-1, the encoding of Java properties.
    #[must_use]
    pub const fn latin1_fallback(self) -> Self {
        Self { latin1_fallback: true, ..self }
    }

    /// Reads one file. It may be a pipe, such as `/dev/stdin`.
    ///
    /// # Errors
    ///
    /// The file cannot be read, is too large or is not text.
    pub fn read(self, path: impl AsRef<Path>) -> Result<String, ReadError> {
        let path = path.as_ref();
        self.load(path).map_err(|error| ReadError {
            path: path.to_owned(),
            kind: error.kind(),
            problem: error.to_string(),
        })
    }

    fn load(self, path: &Path) -> io::Result<String> {
        let mut bytes = Vec::new();
        File::open(path)?.take(self.limit_bytes.saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > self.limit_bytes {
            let problem = format!("the file is too large: the limit is {} bytes", self.limit_bytes);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
        }

        let Some(text) = self.decode(&bytes).filter(|text| !text.contains('\0')) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8 text"));
        };

        // Concatenated files, such as a certificate chain, can have a byte order mark in each part.
        Ok(text.replace("\r\n", "\n").replace("\n\u{feff}", "\n"))
    }

    fn decode(self, bytes: &[u8]) -> Option<String> {
        match bytes {
            [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
            [0xef, 0xbb, 0xbf, rest @ ..] | rest => match str::from_utf8(rest) {
                Ok(text) => Some(text.to_owned()),
                Err(_) if self.latin1_fallback => {
                    Some(rest.iter().copied().map(char::from).collect())
                }
                Err(_) => None,
            },
        }
    }
}

/// Windows PowerShell writes UTF-16 when output is redirected to a file.
fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

/// Why a file could not be read. Displays as `PATH: problem`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadError {
    path: PathBuf,
    kind: io::ErrorKind,
    problem: String,
}

impl ReadError {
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

    fn read_bytes(reader: Reader, bytes: &[u8]) -> Result<String, ReadError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        reader.read(&file)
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
            assert_eq!(read_bytes(Reader::new(), bytes).unwrap(), "a\nb", "{bytes:?}");
        }
    }

    #[test]
    fn binary_data_is_refused_and_latin1_is_optional() {
        for bytes in [&b"caf\xe9"[..], b"a\0b\0", b"\xff\xfea"] {
            let error = read_bytes(Reader::new(), bytes).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
        assert_eq!(read_bytes(Reader::new().latin1_fallback(), b"caf\xe9").unwrap(), "café");
    }

    #[test]
    fn file_over_the_limit_is_refused_by_name() {
        let reader = Reader::new().limit_bytes(3);
        assert_eq!(read_bytes(reader, b"abc").unwrap(), "abc");

        let error = read_bytes(reader, b"abcd").unwrap_err();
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
