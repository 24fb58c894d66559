//! Limits the calls of decoders and `before` steps. The watchdog does the same for handlers.

use std::future::pending;
use std::time::Duration;

use humantime::format_duration;
use tenure_sdk::model::NextOffset;
use tenure_sdk::source::Record;
use tokio::time::sleep;

use crate::settings::{CALL_DEADLINE, Settings};

/// The deadline that the user has set, if any.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Option<Duration>);

/// The error of a call that was cancelled.
#[derive(Debug, thiserror::Error)]
#[error(
    "the {code} was cancelled at its deadline of {}; give its calls a timeout, or raise TENURE_CALL_DEADLINE",
    format_duration(*deadline)
)]
pub struct Overdue {
    pub(crate) code: &'static str,
    pub(crate) deadline: Duration,
}

impl Deadline {
    /// The deadline of a service.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        Self(settings.chosen_deadline())
    }

    /// Runs a call of the user's `code`, such as a decoder, that starts at `record`.
    ///
    /// # Errors
    ///
    /// If the call was dropped at the deadline.
    pub async fn limit<T>(
        self,
        code: &'static str,
        record: &Record,
        call: impl Future<Output = T>,
    ) -> Result<T, Overdue> {
        let overdue = async {
            sleep(self.0.unwrap_or(CALL_DEADLINE)).await;
            let Some(deadline) = self.0 else {
                warn_of_hang(code, record, record.offset);
                return pending().await;
            };
            Overdue { code, deadline }
        };

        tokio::select! {
            biased;
            returned = call => Ok(returned),
            overdue = overdue => Err(overdue),
        }
    }
}

/// Logs a call without a deadline that has run for [`CALL_DEADLINE`], at `offset` in the partition of `record`.
pub(crate) fn warn_of_hang(code: &str, record: &Record, offset: NextOffset) {
    tracing::warn!(
        topic = %record.topic, partition = %record.partition.index, %offset,
        "a call of the {code} has run for {}, and its partition waits; set TENURE_CALL_DEADLINE, which cancels a call that hangs",
        format_duration(CALL_DEADLINE)
    );
}
