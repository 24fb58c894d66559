//! The size of fetched records.

use tenure_sdk::source::Record;

/// What is in the stream or waits for room in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl Load {
    /// Approximate memory of the records, once they are copied.
    pub(crate) const fn memory_bytes(self) -> usize {
        self.bytes + self.records * size_of::<Record>()
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
    }

    pub(crate) fn subtract(&mut self, other: Self) {
        self.records -= other.records;
        self.bytes -= other.bytes;
    }
}
