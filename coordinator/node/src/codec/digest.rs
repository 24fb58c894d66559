//! One number for a whole state, the same on every replica that has the same state.

use std::hash::Hasher as _;
use std::io;

use fnv::FnvHasher;
use tenure_core::State;
use tenure_model::{StateDigest, with_name_table};

/// Digest of `state` by its stored form.
///
/// The stored form and not the memory of this build, so that two versions at one feature level come to the same.
/// Costs about as much as writing a snapshot, without its disk.
#[must_use]
pub fn digest_of(state: &State) -> StateDigest {
    let mut sum = Sum(FnvHasher::default());
    with_name_table(|| super::write(&mut sum, state));
    StateDigest(sum.0.finish())
}

/// FNV-1a, because the standard library promises the same hash only within one of its versions.
struct Sum(FnvHasher);

impl io::Write for Sum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
