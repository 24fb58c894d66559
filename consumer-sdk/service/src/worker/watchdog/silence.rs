//! Notices that the connections to the database have gone silent during a write.
//!
//! A slow statement and a silent connection look the same. So a slow write probes the database on another connection.

use std::future::pending;
use std::time::Duration;

use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{Reconnect, SinkError};
use tokio::time::{Instant, sleep};

use crate::calls::Calls;
use crate::home::{Holder, Home};

/// How long a write runs before the first probe, and the shortest time between two probes of a service.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A probe takes no locks, so only a silent connection or a pooler's queue needs this long.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// The time that a statement gets to reach the server before a probe can miss it there.
const HEAD_START: Duration = Duration::from_millis(250);

/// Completes when the running one of `calls` waits for a statement that the database does not run, after a silence.
///
/// The sink gives up its own statements at a silence, but cannot end those of a handler.
pub(super) async fn cuts_off(home: &impl Home, holder: Holder<'_>, calls: &Calls) -> SinkError {
    let started = Instant::now();
    sleep(PROBE_INTERVAL).await;
    let Some(reconnect) = home.reconnect() else { return pending().await };
    let at_work = home.select_holder_at_work(holder);

    loop {
        // A server that was frozen for some seconds has kept its connections. A handler that was busy meanwhile continues.
        if reconnect.was_silent_within(started.elapsed())
            && let Some(at_work) = &at_work
            && let Some(call) = calls.waiting_since().await
        {
            sleep(HEAD_START).await;
            let response = probe(home, reconnect, at_work).await;

            // Slow statements that occupy all server connections of a pooler look like a lost database, so the call continues.
            let is_exhausted =
                home.is_exhausted() || reconnect.was_exhausted_within(started.elapsed());
            calls.set_database_silent(response.is_none() && !is_exhausted);

            let is_idle = response.is_some_and(|rows| rows.is_empty());
            if is_idle && calls.waiting_since().await == Some(call) {
                return SinkError::transient(
                    "the connections to the database stopped responding, and the handler's statement has no response",
                );
            }
        } else {
            calls.set_database_silent(false);

            if let Some(at_work) = &at_work
                && let Some(commit) = calls.committing_since().await
                && commit.elapsed() >= PROBE_INTERVAL
            {
                check_commit(home, reconnect, at_work, calls, commit).await;
            } else if !home.is_exhausted()
                && reconnect.may_probe(PROBE_INTERVAL)
                && probe(home, reconnect, "SELECT 'x'").await.is_none()
                && reconnect.was_silent_within(HEAD_START)
            {
                // The handler may be waiting on a connection that has just been found silent.
                continue;
            }
        }
        sleep(PROBE_INTERVAL / 2).await;
    }
}

/// Notes a silence if the commit that began at `since` gets no response, although the database does not run it.
///
/// If all silent connections are in use, a probe gets a new one, so its response says nothing about them.
async fn check_commit(
    home: &impl Home,
    reconnect: &Reconnect,
    at_work: &str,
    calls: &Calls,
    since: Instant,
) {
    // The shorter interval keeps the probes of slow handlers from taking every turn.
    if home.is_exhausted() || !reconnect.may_probe(PROBE_INTERVAL / 2) {
        return;
    }

    if probe(home, reconnect, at_work).await.is_some_and(|rows| rows.is_empty()) {
        sleep(PROBE_MAX).await;
        if calls.committing_since().await == Some(since) {
            reconnect.note_silence();
        }
    }
}

/// Returns `None` after an error, and notes a silence if there is no response.
async fn probe(home: &impl Home, reconnect: &Reconnect, query: &str) -> Option<Rows> {
    let sent = Instant::now();
    let response = reconnect.timeout_unless_queued(PROBE_MAX, home.query(query)).await;

    // After a silence that was noted meanwhile, the probe may have been waiting for a new connection.
    if response.is_err() && !reconnect.was_silent_within(sent.elapsed()) {
        reconnect.note_silence();
    }
    response.ok()?.ok()
}
