//! Faults as they happen, each with the first lines of `tenure why`. The name of a test is that of its row in
//! tests/cli/operate/messages.md.

mod handlers;
mod members;
mod nodes;
mod operators;
mod stores;
