//! When a standby takes over from another relay. Timing affects only availability.

use std::time::Duration;

/// The holder of a fence whose relay has shut down.
pub(super) const RELEASED: &str = "released";

/// How often a relay shows that it is alive, while rows wait for it.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// How long rows wait for a relay whose heartbeats have stopped. Ending its Kafka transaction can take another second.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The longest silence that a displaced relay tolerates.
const PATIENCE_MAX: Duration = Duration::from_secs(10);

/// How long rows wait for a claim by a relay that sends heartbeats.
const HANG_MAX: Duration = Duration::from_secs(120);

/// How long a relay that was displaced stays more patient.
const PATIENT_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fence {
    pub(super) epoch: u64,
    pub(super) holder: String,
    /// Counts the claims.
    pub(super) sequence: u64,
    /// `None` if the holder has sent none.
    pub(super) heartbeats: Option<u64>,
}

/// What rows have waited for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    Heartbeat,
    Claim,
}

#[derive(Debug, Default)]
pub(super) struct Standby {
    watched: Option<Watched>,
    /// A longer silence that this relay tolerates, and until when.
    patience: Option<(Duration, Duration)>,
}

#[derive(Debug)]
struct Watched {
    fence: Fence,
    claimed_at: Duration,
    alive_at: Duration,
}

impl Standby {
    /// Rows wait for the holder of `fence`. Returns when to take over, and why. A new epoch alone is no progress.
    pub(super) fn watch(&mut self, fence: &Fence, now: Duration) -> (Duration, Missing) {
        let unclaimed = self.watched.take().filter(|watched| {
            watched.fence.holder == fence.holder && watched.fence.sequence == fence.sequence
        });
        let claimed_at = unclaimed.as_ref().map_or(now, |watched| watched.claimed_at);
        let silent = unclaimed.filter(|watched| watched.fence.heartbeats == fence.heartbeats);
        let alive_at = silent.map_or(now, |watched| watched.alive_at);
        self.watched = Some(Watched { fence: fence.clone(), claimed_at, alive_at });

        let silent_at = alive_at + self.silence_max(now);
        let hung_at = claimed_at + HANG_MAX;
        if silent_at < hung_at {
            (silent_at, Missing::Heartbeat)
        } else {
            (hung_at, Missing::Claim)
        }
    }

    /// No row waits for another relay.
    pub(super) fn reset(&mut self) {
        self.watched = None;
    }

    /// Another relay has taken over from this live one. If every relay's heartbeats are late, for example behind slow
    /// queries on their only connection, they would otherwise displace each other before any has sent a batch.
    pub(super) fn displaced(&mut self, now: Duration) {
        self.patience = Some(((self.silence_max(now) * 2).min(PATIENCE_MAX), now + PATIENT_FOR));
    }

    fn silence_max(&self, now: Duration) -> Duration {
        self.patience.filter(|(_, until)| now < *until).map_or(SILENCE_MAX, |(silence, _)| silence)
    }
}
