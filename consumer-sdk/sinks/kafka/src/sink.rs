//! The sink: registers grants.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tenure_kafka::TokenProvider;
use tenure_kafka::connect::Tokens;
use tenure_model::{Epoch, Home};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Capabilities, Enforcement, FenceRow, FencedSink, Fencing, Registered, Role, Scope, SinkError,
    Standing, Takeover,
};

use crate::client::{Opened, PEEK_MAX, Session, Shared, Step, check_access, id_of};
use crate::events::check_librdkafka;
use crate::settings::KafkaSinkSettings;
use crate::writer::KafkaWriter;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(600);

/// Sink over the topics of one Kafka cluster, one transactional id for each group, topic and partition. Cheap to clone.
///
/// It must be the home of the offset, because it could not detect a replay as a secondary sink. Each live writer has a
/// producer: four to six threads and one to two megabytes.
#[derive(Clone)]
pub struct KafkaSink {
    shared: Arc<Shared>,
}

impl fmt::Debug for KafkaSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSink").field("settings", &self.shared.settings).finish_non_exhaustive()
    }
}

impl KafkaSink {
    /// Makes the sink. Connects to nothing yet.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for settings that contradict the fence.
    pub fn new(settings: KafkaSinkSettings) -> Result<Self, SinkError> {
        settings.validate()?;
        settings.warn_of_overrides();
        check_librdkafka();

        let tokens = Tokens::from_properties(&settings.extra);
        let shared = Shared {
            tokens,
            keep_alive_interval: KEEP_ALIVE_INTERVAL,
            peek_timeout: PEEK_MAX,
            settings,
            hook: None,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Like [`KafkaSink::new`], with OAUTHBEARER tokens from `provider`.
    ///
    /// # Errors
    ///
    /// As [`KafkaSink::new`].
    pub fn with_token_provider(
        settings: KafkaSinkSettings,
        provider: Arc<dyn TokenProvider>,
    ) -> Result<Self, SinkError> {
        let mut sink = Self::new(settings)?;
        Arc::make_mut(&mut sink.shared).tokens = Tokens::new(provider);
        Ok(sink)
    }

    /// Sets how long a writer may be idle before it commits its offset again. Default 10 minutes, at least 1 second.
    ///
    /// Keep it well below the brokers' `offsets.retention.minutes` and `transactional.id.expiration.ms`.
    #[must_use]
    pub fn keep_alive_interval(mut self, interval: Duration) -> Self {
        Arc::make_mut(&mut self.shared).keep_alive_interval = interval.max(Duration::from_secs(1));
        self
    }

    /// Sets how long a registration waits for the stamp before it initialises a producer. The open transaction of a
    /// dead owner hides the stamp for all of this time. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn peek_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.shared).peek_timeout = timeout;
        self
    }

    /// As [`KafkaSink::new`], with a function that is called at the moments of every registration and recovery, on a
    /// thread that may block. For tests that stop an owner there.
    ///
    /// # Errors
    ///
    /// As [`KafkaSink::new`].
    pub fn with_hook(
        settings: KafkaSinkSettings,
        hook: impl Fn(Step, &Grant) + Send + Sync + 'static,
    ) -> Result<Self, SinkError> {
        let mut sink = Self::new(settings)?;
        Arc::make_mut(&mut sink.shared).hook = Some(Arc::new(hook));
        Ok(sink)
    }

    /// Transactional id of a grant's producers. The private group that keeps the offset has the same name.
    #[must_use]
    pub fn transactional_id(&self, grant: &Grant) -> String {
        id_of(&self.shared.settings, grant)
    }
}

impl FencedSink for KafkaSink {
    type Writer = KafkaWriter;

    fn name(&self) -> &str {
        &self.shared.settings.name
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            scope: Scope::Partition,
            home: Home::KafkaTransaction,
            enforcement: match self.shared.settings.fencing() {
                Fencing::On => Enforcement::Resource,
                Fencing::Off => Enforcement::BestEffort("the stamp is switched off"),
            },
            // The initialisation ends an open transaction at once; this is for a busy broker.
            takeover: Takeover::Bounded(Duration::from_secs(3)),
        }
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        let (shared, grant) = (Arc::clone(&self.shared), grant.clone());
        let checked = tokio::task::spawn_blocking(move || check_access(&shared, &grant));
        checked.await.map_err(SinkError::transient)?
    }

    async fn register(&self, grant: &Grant) -> Result<Registered<KafkaWriter>, SinkError> {
        let (shared, for_thread) = (Arc::clone(&self.shared), grant.clone());
        let work = move || register(&shared, &for_thread);
        let (session, row, displaced) = tokio::task::spawn_blocking(work)
            .await
            .map_err(|error| SinkError::transient(format!("registration: {error}")))??;
        tracing::debug!(sink = self.name(), resource = %grant.resource, epoch = grant.epoch.get(),
            displaced = displaced.map(Epoch::get), "epoch registered");
        let writer = KafkaWriter::new(Arc::clone(&self.shared), grant.clone(), session, row);
        Ok(Registered { writer, displaced })
    }
}

type Registration = (Box<Session>, FenceRow, Option<Epoch>);

fn register(shared: &Shared, grant: &Grant) -> Result<Registration, SinkError> {
    let fencing = shared.settings.fencing();
    let mut standing = Standing::new(grant.epoch, Role::Home, fencing);
    let holder = grant.member.to_string();
    let ours = (fencing == Fencing::On).then_some(grant.epoch);
    let (mut session, found) = match Session::open(shared, grant, ours)? {
        Opened::Newest(session, found) => (session, found),
        Opened::Newer(row) => {
            let seen = Some(row.epoch);
            return Err(SinkError::Fenced { ours: grant.epoch, seen });
        }
    };
    let (row, displaced) = match found {
        Some(row) if fencing == Fencing::Off => return Ok((session, row, None)),
        Some(row) if row.epoch == grant.epoch => {
            if let Err(error) = standing.registered(&row, &holder) {
                session.close();
                return Err(error);
            }
            return Ok((session, row, None));
        }
        Some(row) => {
            let displaced = Some(row.epoch);
            (FenceRow { epoch: grant.epoch, holder, ..row }, displaced)
        }
        None => (FenceRow::new(grant.epoch, holder), None),
    };
    match session.stamp(&row) {
        Ok(()) => Ok((session, row, displaced)),
        Err(error) => {
            session.close();
            Err(error)
        }
    }
}
