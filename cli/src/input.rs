//! Parsers for the values that users type.

pub(crate) mod address;
pub(crate) mod label;
pub(crate) mod offset;
pub(crate) mod offset_file;
pub(crate) mod time;
