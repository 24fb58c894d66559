//! Removes the details of errors from what a member reports about its grants.

use super::machine::Act;
use crate::details::Withholding;
use crate::report::BlockCause;

pub(super) fn apply(withholding: &Withholding, act: &mut Act) {
    match act {
        Act::Prepared { error, .. } | Act::Phase { error, .. } | Act::SetupError { error } => {
            error.iter_mut().for_each(|text| withholding.apply(text));
        }
        Act::Release { failure, .. } => withholding.apply(&mut failure.error),
        Act::Status { status, .. } => {
            if let Some(fault) = &mut status.fault {
                withholding.apply(&mut fault.message);
            }

            let blocked = status.window.as_mut().and_then(|window| window.blocked.as_mut());
            if let Some(BlockCause::Paused(text) | BlockCause::Failed(text)) =
                blocked.map(|blocked| &mut blocked.cause)
            {
                withholding.apply(text);
            }
        }
        // The reporter has done the same, before it fitted these into a heartbeat.
        Act::Work(_) | Act::Handlers(_) => {}
        Act::ReportTopics { .. }
        | Act::ReportMatches { .. }
        | Act::Subscribe { .. }
        | Act::Acquired { .. }
        | Act::Progress { .. }
        | Act::Stopping
        | Act::Leave { .. }
        | Act::WaitingForTurn(_)
        | Act::RefusedWrite { .. } => {}
    }
}
