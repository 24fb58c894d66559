//! Compatibility with the stored data of every release, and with the programs and interfaces of the last one.
//!
//! `tests/compat/releases` has what each release wrote, and `tests/compat/baseline` what the last one offered. Never
//! edit those files. `tests/compat/README.md` describes how to record a release.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod baseline;
mod chart;
mod dead_letters;
mod deployment;
mod feed;
mod finished;
mod flags;
mod forwarding;
mod identity;
mod java;
mod keys;
mod letter_topic;
mod local;
mod metrics;
mod migration;
mod nodes;
mod paths;
mod privileges;
mod protocol;
mod python;
mod release;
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
