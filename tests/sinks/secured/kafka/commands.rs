//! The commands that connect to Kafka.

use std::process::Command;
use std::time::SystemTime;

use serde_json::Value;
use tempfile::NamedTempFile;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::{Access, SecuredKafka};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_kafka::{KafkaGroup, KafkaSettings};
use tenure_model::{NextOffset, TopicName};

use super::{Node, jwt, password_lines, readable_topic, responsive_broker, text_of};

fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// Creates a topic, and a Kafka group of the same name at offset 1.
fn consumed_topic(kafka: &SecuredKafka, user: &str) -> TopicName {
    let topic = readable_topic(kafka, user);
    let group =
        KafkaGroup::new(&KafkaSettings::new(kafka.admin().bootstrap()), topic.as_str()).unwrap();
    let offsets = [((topic.clone(), 0), NextOffset::new(1).unwrap())].into();
    assert!(happens(|| group.export(&offsets).is_ok()));
    topic
}

#[test]
fn group_commands_work_with_a_java_properties_file_and_cause_no_denials() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let (node, topic, file) = (
        Node::start(),
        consumed_topic(kafka, SecuredKafka::AUDITED_USER),
        kafka.audited_properties_file(),
    );
    let (name, config) = (topic.as_str(), ["--kafka-config", file.to_str().unwrap()]);
    kafka.allow(SecuredKafka::AUDITED_USER, Access::ReadGroup(name));
    let first_partition = |arguments: &[&str], config: &[&str]| {
        let output =
            node.command(arguments).args(config).args(["--output", "json"]).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", text_of(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["partitions"][0].take()
    };

    let imported =
        first_partition(&["import-kafka-group", name, "--topic", name, "--apply"], &config);
    assert_eq!(imported["result"], "imported");

    let reporter = Process::spawn(
        "report-lag",
        node.command(&["report-lag", "--interval-ms", "500"]).args(config),
    );
    assert!(
        happens(|| first_partition(&["partitions", name], &[])["lag"] == 2),
        "{}",
        reporter.tail()
    );

    let reset = [
        "offsets",
        "reset",
        name,
        "--to",
        "latest",
        "--reason",
        "test",
        "--dry-run",
        "--kafka",
        kafka.bootstrap(),
    ];
    assert_eq!(first_partition(&reset, &config)["to_offset"], 3);

    assert_eq!(
        first_partition(&["export-kafka-group", name, "--apply"], &config)["exported_offset"],
        1
    );
    assert_eq!(kafka.denials(SecuredKafka::AUDITED_USER), [""; 0]);
}

#[test]
fn sink_check_works_with_a_token_file_and_the_system_ca_certificates() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let url = format!("kafka://{}/{}", kafka.bootstrap(), readable_topic(kafka, "checker"));
    kafka.allow("checker", Access::ReadGroups("tenure-check/"));
    kafka.allow("checker", Access::WriteTransactions("tenure-check/"));
    let token = file_with(&jwt("checker", SystemTime::now() + TIMEOUT * 10));
    let config = file_with(&format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{}",
        token.path().display()
    ));

    for (ca, code, expected) in
        [("ca.pem", 0, "has 1 partitions"), ("other-ca.pem", 1, "ssl.ca.location")]
    {
        let mut command = Command::new(tenure_bin());
        command.args(["sink", "check", &url, "--kafka-config"]).arg(config.path());
        if code == 0 {
            command.args(["--timeout-ms", "120000"]);
        }

        let output = command.env("SSL_CERT_FILE", kafka.file(ca)).output().unwrap();
        assert!(
            output.status.code() == Some(code) && text_of(&output).contains(expected),
            "{}",
            text_of(&output)
        );
    }
}

#[test]
fn import_names_a_missing_group_acl() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let (node, topic) = (Node::start(), consumed_topic(kafka, SecuredKafka::DENIED_USER));
    let login = password_lines("PLAIN", SecuredKafka::DENIED_USER);
    let config = file_with(&format!(
        "{login}security.protocol=SASL_SSL\nssl.ca.location={}",
        kafka.file("ca.pem")
    ));

    let import = [
        "import-kafka-group",
        topic.as_str(),
        "--topic",
        topic.as_str(),
        "--kafka",
        kafka.bootstrap(),
    ];
    let output = node.command(&import).arg("--kafka-config").arg(config.path()).output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{}", text_of(&output));
    assert!(
        text_of(&output).contains(&format!("denies access to group {topic}")),
        "{}",
        text_of(&output)
    );
    assert!(!kafka.denials(SecuredKafka::DENIED_USER).is_empty());
}
