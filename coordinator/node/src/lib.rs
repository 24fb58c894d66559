//! Coordinator of Tenure: raft, storage, the raft leader's driver, gRPC.
//!
//! The supported API is [`Node`], [`settings`], [`recovery`] and [`migration`]. Hidden modules exist for the simulator and the tests.

mod access;
mod activity;
mod blocking;
mod clock;
mod cluster_monitor;
#[doc(hidden)]
pub mod codec;
mod driver;
#[doc(hidden)]
pub mod error;
mod feature_level;
#[cfg(test)]
mod fuzz;
mod grpc;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod leader;
pub mod migration;
mod naming;
mod net;
mod node;
#[doc(hidden)]
pub mod node_problems;
mod old_directory;
mod proposer;
#[doc(hidden)]
pub mod raft;
pub mod recovery;
#[doc(hidden)]
pub mod replica;
#[doc(hidden)]
pub mod session;
pub mod settings;
mod version;
mod views;
mod web;

/// The parts without IO, for the simulator. Not an interface: they change with the code around them.
#[doc(hidden)]
pub mod parts {
    pub use crate::access::{Caller, Connection, Peer};
    pub use crate::activity::observer::Observer;
    pub use crate::blocking::block_in_place;
    pub use crate::error;
    pub use crate::grpc::validate;
    pub use crate::net::Dial;
    pub use crate::node::{Door, Ground};
    pub use crate::session::action_result;
    pub use crate::views::verify::verify;
}

pub use node::{Node, StartError};
pub use settings::{NodeSettings, NodeSettingsError};
#[doc(hidden)]
pub use version::set_version;
