//! Coordinator processes, with no other server.

mod histories;
mod nodes;
mod recover;
mod security;
mod watch;
