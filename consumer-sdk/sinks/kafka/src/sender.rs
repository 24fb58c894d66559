//! An idempotent producer without transactions. Not part of the public API.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use tenure_kafka::connect::{self, Context, Tokens};
use tenure_sdk::sink::SinkError;

use crate::error::{classify, explain_record};
use crate::settings::KafkaSinkSettings;

/// Sends records that are neither fenced nor atomic, and waits until all in-sync replicas have them.
pub struct Sender {
    config: ClientConfig,
    tokens: Tokens,
    /// `None` after a failure. A new client has no fatal error, and reads the credentials again.
    client: Mutex<Option<Arc<Client>>>,
}

/// Closes its producer on a thread that may block.
struct Client {
    producer: Option<FutureProducer<Context>>,
    connection: Context,
}

impl Sender {
    /// Creates the producer, without waiting for a broker.
    ///
    /// # Errors
    ///
    /// If a setting is invalid.
    pub fn new(settings: &KafkaSinkSettings) -> Result<Self, SinkError> {
        let sender = Self {
            config: settings.sender(),
            tokens: Tokens::from_properties(&settings.extra),
            client: Mutex::default(),
        };
        sender.client()?;
        Ok(sender)
    }

    /// Returns when Kafka has acknowledged `record`. Records are queued in the order of their first polls.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] if the topic refuses the record itself. After any other error, Kafka may have it.
    pub async fn send(&self, record: FutureRecord<'_, [u8], [u8]>) -> Result<(), SinkError> {
        let topic = record.topic.to_owned();
        let client = self.client()?;
        let Err(error) = client.deliver(record).await else { return Ok(()) };

        let failed = Arc::clone(&client);
        let explained = tokio::task::spawn_blocking(move || failed.explain(error, &topic)).await;
        let error = explained.unwrap_or_else(SinkError::transient);
        if !matches!(error, SinkError::Rejected(_)) {
            self.lock().take_if(|current| Arc::ptr_eq(current, &client));
        }
        Err(error)
    }

    fn client(&self) -> Result<Arc<Client>, SinkError> {
        let mut current = self.lock();
        if let Some(client) = &*current {
            return Ok(Arc::clone(client));
        }

        let connection = Context::new(&self.config, &self.tokens);
        let producer = connect::create(&self.config, connection.clone()).map_err(classify)?;
        Ok(Arc::clone(current.insert(Arc::new(Client { producer: Some(producer), connection }))))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Client>>> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    fn producer(&self) -> &FutureProducer<Context> {
        self.producer.as_ref().expect("only `drop` takes the producer")
    }

    /// Blocks.
    fn explain(&self, error: KafkaError, topic: &str) -> SinkError {
        let Some(code) = error.rdkafka_error_code() else { return SinkError::transient(error) };
        explain_record(self.producer().client(), &self.connection, code, topic)
    }

    async fn deliver(&self, record: FutureRecord<'_, [u8], [u8]>) -> Result<(), KafkaError> {
        let delivery = self.producer().send_result(record).map_err(|(error, _)| error)?;

        let acknowledged = delivery.await.map_err(|_| KafkaError::Canceled)?;
        acknowledged.map(drop).map_err(|(error, _)| error)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let producer = self.producer.take();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(producer));
        }
    }
}
