//! `Service` on real servers.

#![allow(clippy::unwrap_used, reason = "the lint knows test functions, not their helpers")]

#[macro_use]
mod matrix;

mod adapter;
mod before;
mod combiner;
mod commit_guard;
mod continuity;
mod contract;
mod dead_letters;
mod deferred;
mod drill;
mod embedded;
mod event_types;
mod example;
mod faults;
mod health;
mod interface;
mod keys;
mod letters;
mod local;
mod members;
mod messages;
mod neighbour;
mod no_database;
mod operating;
mod opinions;
mod outages;
mod parameters;
mod poll_loop;
mod pool;
mod privacy;
mod publish;
mod queued;
mod read_ahead;
mod read_only_session;
mod rotation;
mod routing;
mod runs;
mod savepoints;
mod skips;
mod startup;
mod transactions;
mod unfenced;
