//! Who is let in, and what he may do: by role, by certificate, and by the steps of docs/operate/security.md.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod attacks;
mod audit;
mod certificates;
mod crowds;
mod forwarding;
mod ingress;
mod manual;
mod moving;
mod page;
mod permissions;
mod quotas;
mod requests;
mod secured_node;
mod signing;
