//! Group state machine of Tenure.
//!
//! Every replica runs [`State::apply`] on the same commands in the same order and gets the same state, replies and
//! events. There is no IO, no clock, no random number and no map whose order differs between runs.
//! Commands and the state are stored as they are declared: new fields and variants come last, see
//! `coordinator/node/src/codec`.
//! Reading order: [`command`], [`event`], [`state`], [`deadline`], [`intent`], [`reset`], [`history`], [`records`], `apply`, `decide`, [`level`], [`old_rules`], `evolve`, `resources`, `unit`, `reconcile`, `restore`, `snapshot`, [`shared_map`], [`queries`], `invariants`.
//!
//! This crate is internal to the coordinator and has no supported API.

#![doc(hidden)]

pub mod bisection;
pub mod command;
pub mod continuity;
pub mod deadline;
pub mod departure;
pub mod event;
pub mod event_types;
pub mod fault;
pub mod finished;
pub mod history;
pub mod home_offset;
pub mod intent;
pub mod level;
pub mod lineage;
pub mod loss;
pub mod old_rules;
pub mod opinion;
pub mod records;
pub mod rejection;
pub mod reply;
pub mod reset;
pub mod rollout;
pub mod shared_map;
pub mod state;

mod apply;
mod decide;
mod evolve;
mod invariants;
pub mod queries;
mod reconcile;
mod resources;
mod restore;
mod snapshot;
pub mod unit;

pub use command::{Command, Context};
pub use event::Event;
pub use queries::{Assigned, Assignment, Preparing};
pub use rejection::Rejection;
pub use reply::{Applied, Reply};
pub use state::State;

#[cfg(test)]
mod tests;
