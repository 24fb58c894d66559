//! What a producer reports outside the results of its calls.

use std::error::Error;
use std::sync::{Condvar, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use rdkafka::client::{ClientContext, OAuthToken};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Message};
use tenure_kafka::connect::{self, Context, Tokens};

/// Longest wait for the event thread to catch up with a commit.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// The version whose log messages [`Events`] was tested with.
const TESTED_LIBRDKAFKA: &str = "2.16.0";

/// Warns once per process about another librdkafka, which a build can link dynamically.
pub(crate) fn check_librdkafka() {
    static CHECK: Once = Once::new();
    CHECK.call_once(|| {
        let (_, version) = rdkafka::util::get_rdkafka_version();
        if version != TESTED_LIBRDKAFKA {
            tracing::warn!(
                version,
                "the Kafka sink detects lost requests in librdkafka's log and was not tested with this \
                 version, so a delayed commit could end the wrong transaction: use librdkafka {TESTED_LIBRDKAFKA}"
            );
        }
    });
}

/// Creates a producer that reports to [`Events`].
pub(crate) fn create_producer(
    mut config: ClientConfig,
    tokens: &Tokens,
) -> KafkaResult<ThreadedProducer<Events>> {
    let requested = config.get("debug").map(|contexts| format!(",{contexts}"));
    let events = Events {
        connection: Context::new(&config, tokens),
        forwards_debug: requested.is_some(),
        state: Mutex::default(),
        changed: Condvar::new(),
    };

    // librdkafka retries requests silently. Its debug log is the only complete record of that.
    config.set("debug", format!("eos,broker{}", requested.unwrap_or_default()));
    connect::create(config.set_log_level(RDKafkaLogLevel::Debug), events)
}

/// Context of a transactional producer.
pub(crate) struct Events {
    pub(crate) connection: Context,
    forwards_debug: bool,
    state: Mutex<Transaction>,
    changed: Condvar,
}

#[derive(Default)]
struct Transaction {
    /// Error and topic of the first record that was not delivered.
    undelivered: Option<(RDKafkaErrorCode, String)>,
    /// A request got no response, so it may still reach a broker.
    has_stray_request: bool,
    has_ended: bool,
}

impl Events {
    /// Starts observing a new transaction.
    pub(crate) fn reset(&self) {
        *self.lock() = Transaction::default();
    }

    /// Error and topic of the first record that was not delivered. The transaction's own error omits them.
    pub(crate) fn undelivered(&self) -> Option<(RDKafkaErrorCode, String)> {
        self.lock().undelivered.clone()
    }

    /// Whether every request of the transaction that was just committed is known to have had its response.
    ///
    /// Otherwise a delayed copy of an `EndTxn` or a `TxnOffsetCommit` would act on this producer's next transaction:
    /// librdkafka has no producer epoch per transaction (KIP-890).
    pub(crate) fn ended_cleanly(&self) -> bool {
        let waited =
            self.changed.wait_timeout_while(self.lock(), EVENTS_TIMEOUT, |state| !state.has_ended);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.has_ended && !state.has_stray_request
    }

    fn lock(&self) -> MutexGuard<'_, Transaction> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for Events {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        match facility {
            "ENDTXN" if message.contains("EndTxn returned NO_ERROR") => {
                self.lock().has_ended = true;
                self.changed.notify_all();
            }
            "ENDTXN" => self.lock().has_stray_request = true,
            "FAIL" if message.contains("in state UP") && !message.contains("(_DESTROY") => {
                self.lock().has_stray_request = true;
            }
            _ => {}
        }

        if self.forwards_debug || !matches!(level, RDKafkaLogLevel::Debug) {
            self.connection.log(level, facility, message);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.connection.error(error, reason);
    }

    fn generate_oauth_token(&self, config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.connection.generate_oauth_token(config)
    }
}

impl ProducerContext for Events {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let Err((error, record)) = result else { return };
        let purged = [RDKafkaErrorCode::PurgeQueue, RDKafkaErrorCode::PurgeInflight];
        if let Some(code) = error.rdkafka_error_code().filter(|code| !purged.contains(code)) {
            self.lock().undelivered.get_or_insert_with(|| (code, record.topic().to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Before changing the constant, run the `sink_kafka::delayed` tests with the new version.
    #[test]
    fn bundled_librdkafka_is_the_tested_one() {
        assert_eq!(rdkafka::util::get_rdkafka_version().1, TESTED_LIBRDKAFKA);
    }
}
