//! Reports the transactions that a handler has ended without returning an error.

use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::SinkError;
use tokio::time::timeout;

use super::Part;
use crate::driver::Driver;
use crate::statements::{CHECK_FENCED, CHECK_OPEN, Watch};

/// The check waits behind any statement of the handler, and must end before a deadlock has formed again.
const CHECK_MAX: Duration = Duration::from_millis(500);

/// What is known, before its commit, about writes that may have escaped from a transaction.
#[derive(Clone, Copy)]
pub(super) struct Exposure {
    pub(super) is_protected: bool,
    has_ended: bool,
}

impl Exposure {
    pub(super) fn of(watch: Option<&Watch>) -> Self {
        Self {
            is_protected: watch.is_some_and(|watch| watch.is_protected),
            has_ended: watch.is_some_and(Watch::has_ended),
        }
    }

    pub(super) fn report<T>(self, committed: &Result<(), SinkError>, parts: &[&Part<T>]) {
        let has_ended =
            self.has_ended || committed.as_ref().is_err_and(SinkError::is_ended_by_handler);
        if has_ended && !self.is_protected {
            (parts[0].on_unfenced)(&Vec::from_iter(parts.iter().map(|part| &part.data)));
        }
    }
}

/// Checks a transaction whose handlers the combiner has cancelled. That has also cancelled the check after their calls.
pub(super) async fn inspect_cancelled<D: Driver, T>(
    driver: &D,
    grant: &Grant,
    transaction: &mut D::Transaction,
    parts: &[&Part<T>],
) {
    let exposure = Exposure::of(D::watch(transaction));
    let mut check = Box::pin(check::<D>(transaction));

    let checked = match timeout(CHECK_MAX, &mut check).await {
        Ok(checked) => checked,
        // The handler has rolled back and dropped a slow statement. Without the locks, that keeps no other transaction waiting.
        Err(_) if is_fence_free(driver, grant).await => check.await,
        Err(_) => Ok(()),
    };
    exposure.report(&checked, parts);
}

async fn is_fence_free(driver: &impl Driver, grant: &Grant) -> bool {
    let query = driver.statements().select_holder(grant);
    let holders = timeout(CHECK_MAX, Box::pin(driver.run(grant, &query))).await;
    matches!(holders, Ok(Ok(rows)) if rows.is_empty())
}

/// Fails if a handler has ended the transaction, unless its later writes were refused.
async fn check<D: Driver>(transaction: &mut D::Transaction) -> Result<(), SinkError> {
    if !D::watch(transaction).is_some_and(Watch::is_exposed) {
        return Ok(());
    }

    // sqlx fails the first statement with the error of a cancelled one.
    match D::execute_in(transaction, CHECK_OPEN).await {
        Err(error) if error.is_ended_by_handler() => Err(error),
        _ => D::execute_in(transaction, CHECK_FENCED).await,
    }
}
