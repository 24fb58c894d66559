//! A continuing owner advances without the coordinators, and an operator's pause stops it although it is cut off.

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug)]
pub struct ContinuingOwner;

impl Property for ContinuingOwner {
    fn name(&self) -> &'static str {
        "continuing_owner"
    }

    fn look(&mut self, fact: &Fact<'_>, _view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::OutageEnds { partition, written_at, since } if written_at < since => {
                Err(format!("{partition} has stopped during the outage"))
            }
            Fact::PauseEnds { partition, written_at, since } if written_at > since => {
                Err(format!("{partition} is still written although it is paused"))
            }
            _ => Ok(()),
        }
    }
}
