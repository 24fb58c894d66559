//! Kafka with TLS, authentication and ACLs.

#![allow(clippy::unwrap_used, reason = "clippy exempts only test functions")]

mod commands;
mod faults;
mod mechanisms;

use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::{Access, SecuredKafka, require};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_kafka::{KafkaGroup, KafkaSettings};
use tenure_model::TopicName;

/// The broker, warmed up, for one test with deadlines at a time. Rejected clients reconnect several times per second, and
/// their TLS handshakes would delay the others.
fn responsive_broker() -> Option<(&'static SecuredKafka, MutexGuard<'static, ()>)> {
    static WARM_UP: Once = Once::new();
    static TURN: Mutex<()> = Mutex::new(());

    let kafka = require(SecuredKafka::shared())?;
    WARM_UP.call_once(|| {
        kafka.admin().warm_up_transactions();
        kafka.allow(SecuredKafka::USER, Access::ReadGroup("warm-up"));
        let group = KafkaGroup::new(&kafka.settings(), "warm-up").unwrap();
        assert!(happens(|| group.check_is_empty().is_ok()));
    });
    Some((kafka, TURN.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// Creates a topic with three records that `user` may read.
fn readable_topic(kafka: &SecuredKafka, user: &str) -> TopicName {
    let topic = kafka.admin().new_topic("orders", 1);
    kafka.admin().produce(&topic, 0, &["a", "b", "c"]);
    kafka.allow(user, Access::ReadTopic(&topic));
    TopicName::new(&topic).unwrap()
}

/// Settings for the SASL listener, with `lines` of a properties file.
fn sasl_settings(kafka: &SecuredKafka, lines: &str) -> KafkaSettings {
    let (bootstrap, ca) = (kafka.bootstrap(), kafka.file("ca.pem"));
    let text = format!(
        "bootstrap.servers={bootstrap}\nsecurity.protocol=SASL_SSL\nssl.ca.location={ca}\n{lines}"
    );
    KafkaSettings::from_properties(&text).unwrap()
}

fn password_lines(mechanism: &str, user: &str) -> String {
    format!(
        "sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={}\n",
        SecuredKafka::PASSWORD
    )
}

/// An unsigned JWT, which the test broker accepts until it expires.
fn jwt(user: &str, expires_at: SystemTime) -> String {
    let expiry = expires_at.duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    let claims = format!(r#"{{"sub":"{user}","exp":{expiry:.3}}}"#);
    format!("{}.{}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#), URL_SAFE_NO_PAD.encode(claims))
}

/// A development coordinator.
struct Node {
    _process: Process,
    address: String,
}

impl Node {
    fn start() -> Self {
        let mut command = Command::new(tenure_bin());
        command.args(["serve", "--dev", "--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0"]);
        let process = Process::spawn("node", &mut command);
        let line =
            process.wait_for_line(|line| line.contains("serving clients at "), TIMEOUT).unwrap();
        Self { _process: process, address: line.rsplit(' ').next().unwrap().to_owned() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(tenure_bin());
        command.args(arguments).args(["--coordinators", &self.address]).env("TENURE_ACTOR", "test");
        command
    }
}

fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}
