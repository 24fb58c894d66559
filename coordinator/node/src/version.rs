//! The version that this process reports to the cluster.

use std::sync::OnceLock;

static VERSION: OnceLock<&str> = OnceLock::new();

/// Replaces this crate's version in the nodes' reports, for a program that also knows its commit. The first call applies.
pub fn set_version(version: &'static str) {
    VERSION.get_or_init(|| version);
}

pub(crate) fn version() -> &'static str {
    VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}
