//! What operators rely on: `tenure why` names the cause, and commands are usable from their help alone.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod commands;
mod containment;
mod faults;
mod group;
mod inputs;
pub(crate) mod large;
mod load;
mod next_steps;
mod page;
mod repeated;
mod results;
mod shell;
