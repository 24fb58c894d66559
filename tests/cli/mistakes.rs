//! Operator mistakes against real coordinator nodes.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod addresses;
mod certs;
mod disks;
mod lock;
mod membership;
mod nodes;
mod restores;
mod security;
mod settings;
mod surroundings;
