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
mod restores;
mod security;
mod site;
mod surroundings;
