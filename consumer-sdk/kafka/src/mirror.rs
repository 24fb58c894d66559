//! Copies committed offsets to Kafka's own store.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_sdk::offsets::{MirroredOffset, OffsetMirror};
use tokio::sync::oneshot;

use crate::group::{Commits, GroupError, KafkaGroup};
use crate::oauth::{TokenProvider, Tokens};
use crate::settings::KafkaSettings;
use crate::source::StartError;

/// Shortest time between two commits.
pub const MIRROR_INTERVAL: Duration = Duration::from_secs(1);

/// The prefix of a mirrored offset's metadata. The epoch follows it.
pub const MIRROR_METADATA: &str = "tenure epoch=";

/// Copies offsets to Kafka's own store under a consumer group's name, with the epoch in the metadata, so that
/// `kafka-consumer-groups --describe` and lag exporters keep working.
///
/// Kafka accepts such a commit from any client while the group has no members: a stale owner's copy may land last, and
/// stays until the next one. Never use the group of a transactional home for it. To move a service back to a Kafka
/// group, use `tenure export-kafka-group`.
///
/// A dedicated thread commits at most once a second. An unreachable broker only delays the copies.
pub struct KafkaMirror {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    noted: Commits,
    flushes: Vec<oneshot::Sender<()>>,
    ends: bool,
}

impl std::fmt::Debug for KafkaMirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KafkaMirror").field("noted", &self.shared.state().noted.len()).finish()
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KafkaMirror {
    /// Starts to mirror under the consumer group `kafka_group`. Does not wait for a broker.
    ///
    /// # Errors
    ///
    /// [`StartError`] when the settings are refused or the machine has no thread left.
    pub fn new(settings: &KafkaSettings, kafka_group: &str) -> Result<Self, StartError> {
        Self::spawn(settings, kafka_group, &settings.tokens())
    }

    /// Like [`KafkaMirror::new`], with OAUTHBEARER tokens from `provider`.
    ///
    /// # Errors
    ///
    /// As [`KafkaMirror::new`].
    pub fn with_token_provider(
        settings: &KafkaSettings,
        kafka_group: &str,
        provider: Arc<dyn TokenProvider>,
    ) -> Result<Self, StartError> {
        Self::spawn(settings, kafka_group, &Tokens::new(provider))
    }

    fn spawn(
        settings: &KafkaSettings,
        kafka_group: &str,
        tokens: &Tokens,
    ) -> Result<Self, StartError> {
        settings.validate()?;
        let group = KafkaGroup::connect(settings, kafka_group, "mirror", tokens)?;
        let shared = Arc::new(Shared::default());
        let of_thread = Arc::clone(&shared);
        let write = move || of_thread.write_until_the_end(&group);
        std::thread::Builder::new().name("tenure-mirror".into()).spawn(write)?;
        Ok(Self { shared })
    }
}

impl Drop for KafkaMirror {
    fn drop(&mut self) {
        self.shared.state().ends = true;
        self.shared.changed.notify_all();
    }
}

impl OffsetMirror for KafkaMirror {
    fn note(&self, offset: MirroredOffset) {
        let MirroredOffset { topic, partition, epoch, next_offset } = offset;
        let key = (topic, partition.index.get());
        self.shared
            .state()
            .noted
            .insert(key, (next_offset, format!("{MIRROR_METADATA}{}", epoch.get())));
        self.shared.changed.notify_all();
    }

    fn flush(&self, deadline: Duration) -> BoxFuture<'_, ()> {
        let (written, done) = oneshot::channel();
        self.shared.state().flushes.push(written);
        self.shared.changed.notify_all();
        Box::pin(async move {
            if tokio::time::timeout(deadline, done).await.is_err() {
                tracing::warn!("offsets were not mirrored in time: the copies are old");
            }
        })
    }
}

impl Shared {
    fn write_until_the_end(&self, group: &KafkaGroup) {
        let mut is_broken = false;
        loop {
            let (noted, flushes, ends) = self.wait();
            if !noted.is_empty() {
                match group.write(&noted) {
                    Ok(()) => is_broken = false,
                    Err(error) => {
                        // Once: the next attempts fail for the same reason.
                        if !is_broken {
                            tracing::warn!(
                                error = group.explain(&error),
                                "offsets are not mirrored, the copies grow old"
                            );
                        }
                        is_broken = true;
                        // A retry would overwrite what those members commit, once they have left.
                        if !matches!(error, GroupError::HasMembers { .. }) {
                            self.put_back(noted);
                        }
                    }
                }
            }
            for flush in flushes {
                // Nobody may wait any more.
                let _told = flush.send(());
            }
            if ends {
                return;
            }
        }
    }

    /// Waits for something to write; a flush and the end do not wait for the interval.
    fn wait(&self) -> (Commits, Vec<oneshot::Sender<()>>, bool) {
        let mut state = self.state();
        let is_idle =
            |state: &mut State| state.noted.is_empty() && state.flushes.is_empty() && !state.ends;
        state = self.changed.wait_while(state, is_idle).unwrap_or_else(PoisonError::into_inner);
        let is_early = |state: &mut State| state.flushes.is_empty() && !state.ends;
        let waited = self.changed.wait_timeout_while(state, MIRROR_INTERVAL, is_early);
        state = waited.unwrap_or_else(PoisonError::into_inner).0;
        (std::mem::take(&mut state.noted), std::mem::take(&mut state.flushes), state.ends)
    }

    fn put_back(&self, failed: Commits) {
        let mut state = self.state();
        for (key, value) in failed {
            state.noted.entry(key).or_insert(value);
        }
    }
}
