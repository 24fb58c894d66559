//! Stored forms: the body of a raft entry, and a snapshot.
//!
//! Both are CBOR (RFC 8949), made from the core's own types. Fields and variants are numbers, in the order in which a
//! type has them, so a new one comes last and none is ever taken out of the middle. A new field is optional and is left
//! out while it is empty: `#[serde(skip_serializing_if = "Option::is_none")]`. A name is written out where it comes first;
//! after that it is the number of that place among the names of the form. Bytes of every form are frozen by tests.

mod digest;

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_cbor_2::de::{Deserializer, SliceRead};
use serde_cbor_2::ser::{IoWrite, Serializer};
use tenure_core::level::NEWEST;
use tenure_core::{Command, State};
use tenure_model::{ClusterTime, FeatureLevel, Timestamp, with_name_table};

pub use digest::digest_of;

/// Version of the encodings of this build. A higher one is refused.
pub const FORMAT: u32 = 1;

const ENTRY: &str = "raft entry";
const SNAPSHOT: &str = "snapshot";

/// Bytes that this build cannot read as what they claim to be. Stops the node: the entry or snapshot was written by a
/// newer version, or is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoredError {
    /// Not CBOR, or cut short.
    #[error("{what} is damaged: {problem}")]
    Damaged {
        /// Which form.
        what: &'static str,
        /// What the decoder says.
        problem: String,
    },
    /// Written by another version.
    #[error(
        "{what} has format {found}, this version reads {FORMAT}: run the version that wrote it on this node"
    )]
    Format {
        /// Which form.
        what: &'static str,
        /// The version found.
        found: u32,
    },
    /// Decided by rules of a newer version.
    #[error(
        "{what} has feature level {found}, this version knows up to {NEWEST}: \
         run the newer version on this node"
    )]
    Level {
        /// Which form.
        what: &'static str,
        /// The level found.
        found: FeatureLevel,
    },
    /// Has a command, or something else, of a newer version.
    #[error(
        "{what} has an unknown command or value: {problem}: run the version that wrote it on this node; if this one did, it is damaged"
    )]
    Unknown {
        /// Which form.
        what: &'static str,
        /// What the decoder says.
        problem: String,
    },
}

/// Refuses what was decided by rules that this build does not know.
pub(crate) fn check_level(what: &'static str, level: FeatureLevel) -> Result<(), StoredError> {
    if level <= NEWEST { Ok(()) } else { Err(StoredError::Level { what, found: level }) }
}

/// What one raft entry says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Cluster time of the proposing raft leader.
    pub time: ClusterTime,
    /// Wall clock of the proposing raft leader.
    pub proposed_at: Timestamp,
    /// Each has a verdict of its own.
    pub commands: Vec<Command>,
}

/// Writes the body of an entry.
#[must_use]
pub fn encode_batch(time: ClusterTime, proposed_at: Timestamp, commands: &[Command]) -> Bytes {
    with_name_table(|| {
        let mut bytes = Vec::new();
        write(&mut bytes, &FORMAT);
        write(&mut bytes, &(time, proposed_at, commands));
        bytes.into()
    })
}

/// Reads the body of an entry.
///
/// # Errors
///
/// [`StoredError`] for damage, a newer format or an unknown command; the node stops on any of them.
pub fn decode_batch(bytes: &Bytes) -> Result<Batch, StoredError> {
    with_name_table(|| {
        let mut reader = Reader::new(ENTRY, bytes)?;
        let (time, proposed_at, commands) = reader.next()?;
        reader.end()?;
        Ok(Batch { time, proposed_at, commands })
    })
}

/// Writes the whole state.
#[must_use]
pub fn encode_snapshot(state: &State) -> Vec<u8> {
    with_name_table(|| {
        let mut bytes = Vec::new();
        write(&mut bytes, &FORMAT);
        // Once more by itself: the rest can be read only by who knows this level.
        write(&mut bytes, &state.level);
        write(&mut bytes, state);
        bytes
    })
}

/// Reads a whole state.
///
/// # Errors
///
/// [`StoredError`] for damage, a cut, a newer format or a feature level that this build does not know.
pub fn decode_snapshot(bytes: &[u8]) -> Result<State, StoredError> {
    let mut state = with_name_table(|| {
        let mut reader = Reader::new(SNAPSHOT, bytes)?;
        check_level(SNAPSHOT, reader.next()?)?;
        let state: State = reader.next()?;
        reader.end()?;
        Ok(state)
    })?;
    state.complete().map_err(|problem| StoredError::Damaged { what: SNAPSHOT, problem })?;
    Ok(state)
}

/// Writes one value after the others.
fn write(to: &mut impl io::Write, value: &(impl Serialize + ?Sized)) {
    // Without `legacy_enums`, variants would be names.
    let mut serializer = Serializer::new(IoWrite::new(to)).packed_format().legacy_enums();
    value.serialize(&mut serializer).expect("memory takes all, and every type has a form");
}

/// Reads one value after the other.
struct Reader<'a> {
    what: &'static str,
    rest: Deserializer<SliceRead<'a>>,
}

impl<'a> Reader<'a> {
    /// Begins to read what has a format of this build.
    fn new(what: &'static str, bytes: &'a [u8]) -> Result<Self, StoredError> {
        let mut reader = Self { what, rest: Deserializer::from_slice(bytes) };
        let found = reader.next()?;
        if found == FORMAT { Ok(reader) } else { Err(StoredError::Format { what, found }) }
    }

    fn next<T: Deserialize<'a>>(&mut self) -> Result<T, StoredError> {
        T::deserialize(&mut self.rest).map_err(|error| self.refuse(&error))
    }

    fn end(&mut self) -> Result<(), StoredError> {
        self.rest.end().map_err(|error| self.refuse(&error))
    }

    fn refuse(&self, error: &serde_cbor_2::Error) -> StoredError {
        let what = self.what;
        let problem = error.to_string();

        if error.is_data() {
            StoredError::Unknown { what, problem }
        } else {
            StoredError::Damaged { what, problem }
        }
    }
}

#[cfg(test)]
mod names;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod transcripts;
