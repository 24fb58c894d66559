//! The next owner of a partition says that it has prepared.

use super::Decided;
use crate::command::AcknowledgePrepared;
use crate::event::Event;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

impl State {
    pub(super) fn acknowledge_prepared(&self, prepared: &AcknowledgePrepared) -> Decided {
        let AcknowledgePrepared { group, member, partition } = prepared.clone();
        let state = self.partition(&group, partition)?;
        match &state.preparation {
            Some(found) if found.member == member && !found.ready => {
                Ok((Reply::Done, vec![Event::PreparationReady { group, partition, member }]))
            }
            Some(_) | None => Err(Rejection::NothingToDo {
                what: format!("{member} does not prepare for partition {partition}"),
            }),
        }
    }
}
