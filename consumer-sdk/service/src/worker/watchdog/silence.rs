//! Notices that the connections to the database have gone silent during a write.
//!
//! A slow statement and a silent connection look the same. So a slow write probes the database on another connection.

use std::future::pending;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::SinkError;
use tokio::time::{Instant, sleep, timeout};

use crate::gauge::Gauge;
use crate::home::Home;

/// How long a write runs before the first probe, and the shortest time between two probes of a service.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A probe takes no locks, so only a silent connection needs this long.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// Completes when the running one of `attempts` has lost its transaction in a silence.
///
/// The sink gives up its own statements at a silence, but cannot end those of a handler.
pub(super) async fn cuts_off(home: &impl Home, grant: &Grant, attempts: &Gauge) -> SinkError {
    let started = Instant::now();
    sleep(PROBE_INTERVAL).await;
    let Some((reconnect, unlocked)) = home.reconnect().zip(home.select_unlocked(grant)) else {
        return pending().await;
    };

    let running = || (attempts.current() > 0).then(|| attempts.total());
    loop {
        let attempt = running().filter(|_| reconnect.was_silent_within(started.elapsed()));
        if attempt.is_some() || reconnect.may_probe(PROBE_INTERVAL) {
            let sent = Instant::now();
            let Ok(rows) = timeout(PROBE_MAX, home.query(&unlocked)).await else {
                // After a silence that was noted meanwhile, the probe may have been waiting for a new connection.
                if !reconnect.was_silent_within(sent.elapsed()) {
                    reconnect.note_silence();
                }
                continue;
            };

            if attempt.is_some() && attempt == running() && rows.is_ok_and(|rows| !rows.is_empty())
            {
                return SinkError::transient(
                    "the connections to the database stopped responding, and the handler's transaction has ended",
                );
            }
        }
        sleep(PROBE_INTERVAL / 2).await;
    }
}
