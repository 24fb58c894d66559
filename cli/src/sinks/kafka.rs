//! A Kafka cluster as a sink.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;
use tenure_kafka::KafkaSettings;
use tenure_kafka::connect::{self, RequestClient, Tokens, missing_acl};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings, KafkaWriter};

use super::report::Report;
use super::trial;
use crate::client::kafka::kafka_settings;
use crate::error::Failure;

/// Longest single request.
const REQUEST: Duration = Duration::from_secs(10);

/// Brokers keep offsets of a group without commits this long by default.
const OFFSETS_RETENTION_MIN_MINUTES: u64 = 7 * 24 * 60;

/// Where the brokers are, and the topic that the offsets are kept under.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Target {
    bootstrap: String,
    topic: String,
}

impl Target {
    fn parse(url: &str) -> Option<Self> {
        let (bootstrap, topic) = url.strip_prefix("kafka://")?.split_once('/')?;
        let is_good = !bootstrap.is_empty() && !topic.is_empty() && !topic.contains('/');
        is_good.then(|| Self { bootstrap: bootstrap.to_owned(), topic: topic.to_owned() })
    }
}

pub(super) async fn check(
    report: &mut Report,
    url: &str,
    config: Option<&Path>,
) -> Result<(), Failure> {
    let target = Target::parse(url).ok_or_else(|| {
        Failure::usage(
            "give kafka://HOST:PORT,HOST:PORT/TOPIC; the topic's offsets are kept under it",
        )
    })?;
    let kafka = kafka_settings(&target.bootstrap, config)?;

    let (for_thread, topic) = (kafka.clone(), target.topic.clone());
    let connected = tokio::task::spawn_blocking(move || Brokers::connect(&for_thread, &topic));
    let brokers = match connected.await.map_err(Failure::failed)? {
        Ok(brokers) => brokers,
        Err(error) => {
            let next = "check the brokers and their advertised addresses; pass TLS and SASL settings with --kafka-config";
            report.fail("connection", error.to_string(), next);
            return Ok(());
        }
    };

    brokers.add_to(report, &target.topic);
    let mut takes_orders = true;
    match brokers.ids.first() {
        Some(broker) => takes_orders = settings(report, &brokers.admin, *broker).await,
        None => report.skip("settings", "no broker is available"),
    }

    if report.has_failed() {
        report.skip("trial", "fix the failures above first");
    } else {
        try_out(report, &kafka, target.topic, takes_orders.then_some(&brokers.admin)).await;
    }
    Ok(())
}

struct Brokers {
    admin: AdminClient<DefaultClientContext>,
    ids: Vec<i32>,
    /// Partitions of the topic; 0: it is not there.
    partitions: usize,
    is_topic_denied: bool,
}

impl Brokers {
    fn connect(kafka: &KafkaSettings, topic: &str) -> Result<Self, BoxError> {
        let mut config = connect::config(&kafka.bootstrap, &[], &kafka.extra);
        config.set("allow.auto.create.topics", "false");
        let tokens = Tokens::from_properties(&kafka.extra);

        let client = RequestClient::new(&config, &tokens)?;
        let metadata = client.fetch_metadata(Some(topic), REQUEST).map_err(|error| {
            client.context().fault().map_or_else(|| error.to_string(), |fault| fault.message)
        })?;

        let found = metadata.topics().iter().find(|found| found.name() == topic);
        let error = found.and_then(|found| found.error()).map(RDKafkaErrorCode::from);
        Ok(Self {
            admin: connect::admin(&config, &tokens)?,
            ids: metadata.brokers().iter().map(|broker| broker.id()).collect(),
            partitions: found.map_or(0, |found| found.partitions().len()),
            is_topic_denied: error == Some(RDKafkaErrorCode::TopicAuthorizationFailed),
        })
    }

    fn add_to(&self, report: &mut Report, topic: &str) {
        report.ok("connection", format!("{} brokers", self.ids.len()));
        if self.is_topic_denied {
            return report.fail(
                "topic",
                format!("{topic} is denied"),
                missing_acl("READ", "topic", topic),
            );
        }
        report.hold(
            "topic",
            self.partitions > 0,
            format!("{topic} has {} partitions", self.partitions),
            "name a topic that is there: the offsets are kept under one",
        );
    }
}

/// What the brokers do with offsets and transactions. Answers whether they know the calls of administrators: those of tests do
/// not.
async fn settings(
    report: &mut Report,
    admin: &AdminClient<DefaultClientContext>,
    broker: i32,
) -> bool {
    let options = AdminOptions::new().request_timeout(Some(REQUEST));
    let asked = [ResourceSpecifier::Broker(broker)];
    let described = admin.describe_configs(&asked, &options).await;
    let found = match described.map(|mut found| found.pop()) {
        // rdkafka drops the error of a denied resource.
        Ok(Some(Ok(found))) if found.entries.is_empty() => {
            report.skip("settings", "unknown without DESCRIBE_CONFIGS on the cluster");
            return true;
        }
        Ok(Some(Ok(found))) => found,
        Ok(Some(Err(error))) => {
            report.skip("settings", format!("unknown: {error}"));
            return true;
        }
        Ok(None) => {
            report.skip("settings", "unknown");
            return true;
        }
        Err(error) => {
            report.skip("settings", format!("unknown: {error}"));
            return error.rdkafka_error_code() != Some(RDKafkaErrorCode::UnsupportedFeature);
        }
    };
    let values: BTreeMap<&str, &str> = found
        .entries
        .iter()
        .filter_map(|entry| Some((entry.name.as_str(), entry.value.as_deref()?)))
        .collect();
    let number =
        |name: &str| values.get(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    copies(
        report,
        "transactions",
        number("transaction.state.log.replication.factor"),
        number("transaction.state.log.min.isr"),
    );
    copies(
        report,
        "offsets",
        number("offsets.topic.replication.factor"),
        number("min.insync.replicas"),
    );
    let minutes = number("offsets.retention.minutes");
    let found = format!("offsets.retention.minutes is {minutes}");
    if minutes < OFFSETS_RETENTION_MIN_MINUTES {
        let next = "a partition that is paused or unowned for that long loses its offset and stops: set it to a week or more";
        report.warn("retention", found, next);
    } else {
        report.ok("retention", found);
    }
    if values.get("unclean.leader.election.enable") == Some(&"true") {
        let next = "a replica that is behind may lead and has the old epochs: switch it off";
        report.warn("elections", "unclean.leader.election.enable is true", next);
    } else {
        report.ok("elections", "only replicas in sync may lead");
    }
    true
}

/// The brokers' own topic that holds half of the fence.
fn copies(report: &mut Report, check: &'static str, factor: u64, in_sync_min: u64) {
    let found = format!("{factor} copies, {in_sync_min} of them in sync at least");
    if factor < 2 || in_sync_min < 2 {
        let next = "one lost disk may take a registration with it: three copies, two in sync";
        report.warn(check, found, next);
    } else {
        report.ok(check, found);
    }
}

async fn try_out(
    report: &mut Report,
    kafka: &KafkaSettings,
    topic: String,
    admin: Option<&AdminClient<DefaultClientContext>>,
) {
    let settings = KafkaSinkSettings {
        anchor: Some(topic),
        prefix: trial::PREFIX.into(),
        ..KafkaSinkSettings::from(kafka)
    };
    let sink = match KafkaSink::new(settings) {
        Ok(sink) => sink,
        Err(error) => return report.fail("trial", error.to_string(), "see the message"),
    };
    let resource = trial::resource();
    let write = async |writer: &mut KafkaWriter, next| -> Result<(), SinkError> {
        writer.begin().await?.commit(next).await
    };
    trial::run(report, &sink, &resource, write).await;
    let group = format!("{}/{resource}", trial::PREFIX);
    if let Some(admin) = admin {
        clean_up(report, admin, &group).await;
    } else {
        // The client would not survive its own question.
        report.skip("clean-up", format!("these brokers delete no groups: {group} stays"));
    }
}

/// Removes the private group. The transactional id is forgotten by the brokers themselves.
async fn clean_up(report: &mut Report, admin: &AdminClient<DefaultClientContext>, group: &str) {
    let options = AdminOptions::new().request_timeout(Some(REQUEST));
    let deleted = admin.delete_groups(&[group], &options).await;
    let failure = match deleted.map(|groups| groups.into_iter().find_map(Result::err)) {
        Ok(None) => return report.ok("clean-up", "the trial's group is gone"),
        Ok(Some((_, code))) => code.to_string(),
        Err(error) => error.to_string(),
    };
    report.warn("clean-up", failure, format!("delete the group {group}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_has_brokers_and_one_topic() {
        let target = Target::parse("kafka://a:9092,b:9092/orders").unwrap();
        assert_eq!((&*target.bootstrap, &*target.topic), ("a:9092,b:9092", "orders"));
        for url in ["kafka://a:9092", "kafka://a:9092/", "kafka:///orders", "kafka://a/b/c"] {
            assert_eq!(Target::parse(url), None, "{url}");
        }
    }
}
