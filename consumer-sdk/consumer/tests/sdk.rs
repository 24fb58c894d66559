//! Tests of the SDK through its public API.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod conformance;
mod node;
mod session;
