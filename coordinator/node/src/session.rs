//! The server side of one member's stream. No IO and no clock: the gRPC service and the simulator both drive it.
//!
//! [`join`] decides about the first message, and [`Session`] about all later ones.

mod handlers;
pub mod join;
mod open;
mod racks;
pub mod validate;
mod window;

pub use open::{Action, ActionId, Received, Session, action_result};
