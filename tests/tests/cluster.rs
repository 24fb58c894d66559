//! Suites that need coordinator processes and no other server.

mod consumer;
mod handoff;
mod histories;
mod nodes;
mod recover;
mod security;
mod watch;
