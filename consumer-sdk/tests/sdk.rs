//! Tests of the SDK through its public API.

mod conformance;
mod node;
mod session;
