//! Compatibility with the stored data and the interfaces of earlier releases.
//!
//! `tests/compat/releases` has what each release wrote and offered. Never edit those files. To record a new release,
//! add it to [`release::RELEASES`] and run this suite with `TENURE_RECORD=1`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod chart;
mod dead_letters;
mod deployment;
mod feed;
mod flags;
mod forwarding;
mod identity;
mod inventory;
mod java;
mod local;
mod metrics;
mod migration;
mod nodes;
mod old_clients;
mod paths;
mod protocol;
mod python;
mod release;
mod retries;
mod rollouts;
mod service;
mod services;
mod settings;
mod shop;
mod signatures;
mod sinks;
mod skips;
mod sql;
mod stored;
mod upgrade;
mod variables;
mod workers;
