//! Takes a partition over from the group's [`Predecessor`](crate::Predecessor).

use std::time::Duration;

use tenure_model::NextOffset;

use super::scope::Scope;
use super::tools::Tools;
use crate::partition::{HandlerEnd, StepError};
use crate::sink::BoxError;

/// Pause between the predecessor's return and the next acquire.
const RETURN_PAUSE: Duration = Duration::from_secs(1);

impl Scope {
    /// Moves the home forward to where the predecessor stopped, and returns the home's offset.
    pub(super) async fn succeed(
        &self,
        mut home: Option<NextOffset>,
        tools: &mut Tools,
    ) -> Result<Option<NextOffset>, StepError> {
        let Some(predecessor) = &self.running.parts.predecessor else { return Ok(home) };
        let waiting = |reason| self.wait_for_predecessor(&reason);

        // An operator's reset takes precedence.
        if let Some(to) = predecessor.final_offset(&self.grant, home).await.map_err(waiting)?
            && home.or_else(|| self.position_before_restore()).is_none_or(|known| known < to)
            && tools.reset.is_none()
        {
            // With the coordinator as home, only `set_first_offset` commits.
            if home.is_none() || self.tracker().is_some() {
                home = Some(tools.writer().set_first_offset(to).await?);
            } else {
                tools.writer().move_offset(to).await?;
                home = Some(to);
            }
            tracing::info!(offset = %to, "continuing at the predecessor's offset");
        }

        predecessor.take_over(&self.grant, home).await.map_err(waiting)?;
        Ok(home)
    }

    fn wait_for_predecessor(&self, reason: &BoxError) -> StepError {
        let reason = reason.to_string();
        self.first_wait.call_once(|| {
            tracing::info!(reason, "the partition waits for its predecessor");
            // The wait may outlast the coordinator's acquire deadline.
            self.tell_acquired(false);
        });
        StepError::Waiting { reason }
    }

    /// Completes when the handler has to stop for the predecessor.
    pub(super) async fn predecessor_returned(&self) -> HandlerEnd {
        let Some(predecessor) = &self.running.parts.predecessor else {
            return std::future::pending().await;
        };
        let reason = predecessor.returned(self.grant.partition).await;
        tracing::warn!(reason, "stopping the handler");
        HandlerEnd::Paused { length: RETURN_PAUSE, reason }
    }
}
