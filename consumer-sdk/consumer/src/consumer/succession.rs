//! Takes a partition over from the group's [`Predecessor`](crate::Predecessor).

use std::time::Duration;

use tenure_model::NextOffset;

use super::scope::Scope;
use super::tools::Tools;
use crate::partition::{HandlerEnd, StepError};
use crate::sink::BoxError;
use crate::source::ResetPolicy;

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

        let final_offset = predecessor.final_offset(&self.grant, home).await;
        if final_offset.is_err() && home.is_none() {
            self.note_end().await?;
        }

        // An operator's reset takes precedence.
        if let Some(to) = final_offset.map_err(waiting)?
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

    /// The predecessor may have no offset here. A later end would then skip the records that arrive during the wait.
    async fn note_end(&self) -> Result<(), StepError> {
        let (parts, grant) = (&self.running.parts, &self.grant);
        if parts.settings.reset == ResetPolicy::Latest && self.end_before_wait.get().is_none() {
            let end =
                parts.source.start(&grant.topic, grant.partition, ResetPolicy::Latest).await?;
            self.end_before_wait.get_or_init(|| end);
        }
        Ok(())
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
