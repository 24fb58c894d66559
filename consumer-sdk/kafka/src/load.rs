//! The size of fetched records.

/// What is in the stream or waits for room in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) records: usize,
    /// The sum of [`tenure_sdk::source::Record::size_bytes`].
    pub(crate) bytes: usize,
}

impl Load {
    /// The mean size of a record.
    pub(crate) fn record_bytes(self) -> usize {
        self.bytes / self.records.max(1)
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
