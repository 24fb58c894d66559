//! Splits stored bytes into the items of CBOR (RFC 8949, section 3).
//!
//! No stored type has a floating-point number, a tag or a string in several chunks, so these are refused.

use std::fmt;

use serde::de::Unexpected;

const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const NULL: u8 = 0xf6;
const OPEN_ARRAY: u8 = 0x9f;
const OPEN_MAP: u8 = 0xbf;
const BREAK: u8 = 0xff;

/// A scalar, or the start of a collection. A collection without a length ends with a break.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Negative(i64),
    Bytes(&'a [u8]),
    Text(&'a str),
    Array(Option<u64>),
    Map(Option<u64>),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The bytes are not well formed.
    #[error("{0}")]
    Syntax(Box<str>),
    /// The bytes are well formed, and are not a value of the expected type.
    #[error("{0}")]
    Value(Box<str>),
}

pub(super) struct Input<'a> {
    rest: &'a [u8],
    size_bytes: usize,
}

impl<'a> Input<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, size_bytes: bytes.len() }
    }

    pub(super) const fn remaining_bytes(&self) -> usize {
        self.rest.len()
    }

    pub(super) fn item(&mut self) -> Result<Item<'a>, Error> {
        let initial = self.take(1)?[0];
        match initial {
            FALSE => return Ok(Item::Bool(false)),
            TRUE => return Ok(Item::Bool(true)),
            NULL => return Ok(Item::Null),
            OPEN_ARRAY => return Ok(Item::Array(None)),
            OPEN_MAP => return Ok(Item::Map(None)),
            _ => {}
        }

        let major_type = initial >> 5;
        let argument = self.argument(initial & 0x1f)?;
        match major_type {
            0 => Ok(Item::Unsigned(argument)),
            1 => match i64::try_from(argument) {
                Ok(number) => Ok(Item::Negative(-1 - number)),
                Err(_) => Err(self.error("integer out of range")),
            },
            2 => self.take(argument).map(Item::Bytes),
            3 => match str::from_utf8(self.take(argument)?) {
                Ok(text) => Ok(Item::Text(text)),
                Err(_) => Err(self.error("invalid UTF-8")),
            },
            4 => Ok(Item::Array(Some(argument))),
            5 => Ok(Item::Map(Some(argument))),
            _ => Err(self.error("unsupported item")),
        }
    }

    /// Consumes the next item only if it is null.
    pub(super) fn skip_null(&mut self) -> bool {
        self.skip(NULL)
    }

    /// Consumes the next byte only if it ends a collection without a length.
    pub(super) fn skip_break(&mut self) -> bool {
        self.skip(BREAK)
    }

    pub(super) fn error(&self, problem: &str) -> Error {
        let offset = self.size_bytes - self.rest.len();
        Error::Syntax(format!("{problem} at offset {offset}").into())
    }

    /// A small argument is part of the initial byte. A larger one follows it, in 1, 2, 4 or 8 bytes.
    fn argument(&mut self, information: u8) -> Result<u64, Error> {
        match information {
            0..24 => Ok(information.into()),
            24..28 => {
                let bytes = self.take(1 << (information - 24))?;
                Ok(bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
            }
            _ => Err(self.error("unsupported item")),
        }
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], Error> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        self.rest.split_off(..count).ok_or_else(|| self.error("unexpected end"))
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.rest.first() == Some(&byte);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }
}

impl<'a> From<Item<'a>> for Unexpected<'a> {
    fn from(item: Item<'a>) -> Self {
        match item {
            Item::Null => Self::Other("null"),
            Item::Bool(value) => Self::Bool(value),
            Item::Unsigned(number) => Self::Unsigned(number),
            Item::Negative(number) => Self::Signed(number),
            Item::Bytes(bytes) => Self::Bytes(bytes),
            Item::Text(text) => Self::Str(text),
            Item::Array(_) => Self::Seq,
            Item::Map(_) => Self::Map,
        }
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Value(message.to_string().into())
    }
}
