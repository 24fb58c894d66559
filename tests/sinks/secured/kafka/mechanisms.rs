//! Every way to authenticate, with the documented ACLs and no others.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rdkafka::producer::BaseRecord;
use tenure_harness::servers::certificates::Certificates;
use tenure_harness::servers::{Access, SecuredKafka, require};
use tenure_harness::wait::{TIMEOUT, eventually_async, happens};
use tenure_kafka::{
    KafkaGroup, KafkaMirror, KafkaSettings, KafkaSource, OAuthToken, TokenProvider,
};
use tenure_model::{Epoch, NextOffset, Partition, PartitionIndex, TopicName};
use tenure_sdk::offsets::{MirroredOffset, OffsetMirror};
use tenure_sdk::sink::{FencedSink, FencedWriter, conformance};
use tenure_sdk::source::{ReadAhead, RecordSource};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings};

use super::{jwt, password_lines, readable_topic, sasl_settings};

/// A source, a sink and a mirror of one user.
struct Clients {
    kafka: &'static SecuredKafka,
    topic: TopicName,
    output: String,
    source: KafkaSource,
    sink: KafkaSink,
    mirror: KafkaMirror,
}

impl Clients {
    fn new(
        kafka: &'static SecuredKafka,
        user: &str,
        settings: KafkaSettings,
        provider: Option<Arc<dyn TokenProvider>>,
    ) -> Self {
        let (topic, output) = (readable_topic(kafka, user), kafka.admin().new_topic("bills", 1));
        kafka.allow(user, Access::ReadGroup(topic.as_str()));
        kafka.allow(user, Access::WriteTopic(&output));
        kafka.allow(user, Access::ReadGroups(&output));
        kafka.allow(user, Access::WriteTransactions(&output));

        let for_sink = KafkaSinkSettings {
            prefix: output.clone(),
            anchor: Some(topic.to_string()),
            call_timeout: TIMEOUT,
            ..KafkaSinkSettings::from(&settings)
        };
        let (sink, mirror, source) = match provider {
            Some(provider) => (
                KafkaSink::with_token_provider(for_sink, Arc::clone(&provider)),
                KafkaMirror::with_token_provider(&settings, topic.as_str(), Arc::clone(&provider)),
                KafkaSource::with_token_provider(settings, provider),
            ),
            None => (
                KafkaSink::new(for_sink),
                KafkaMirror::new(&settings, topic.as_str()),
                KafkaSource::new(settings),
            ),
        };
        Self {
            kafka,
            topic,
            output,
            source: source.unwrap(),
            sink: sink.unwrap(),
            mirror: mirror.unwrap(),
        }
    }

    /// Connects, waits for `idle`, and copies one record.
    async fn copy_after(&self, idle: Duration) {
        let partition = find_partition(&self.source, &self.topic).await;
        let grant = conformance::grant("member", 0, Epoch::FIRST);
        let mut writer = self.sink.register(&grant).await.unwrap().writer;
        writer.initialise(NextOffset::ZERO).await.unwrap();
        tokio::time::sleep(idle).await;

        let stream =
            self.source.open(&self.topic, partition, NextOffset::ZERO, ReadAhead::default()).await;
        let fetched = tokio::time::timeout(TIMEOUT, stream.unwrap().recv()).await.unwrap();
        let record = fetched.unwrap().into_records().unwrap().remove(0);
        assert_eq!(record.value.as_deref(), Some(&b"a"[..]));

        let mut tx = writer.begin().await.unwrap();
        tx.send(BaseRecord::to(&self.output).key("").payload("a")).await.unwrap();
        tx.commit(record.next()).await.unwrap();

        let (topic, next_offset) = (self.topic.clone(), record.next());
        self.mirror.note(MirroredOffset { topic, partition, epoch: Epoch::FIRST, next_offset });
        let topics = self.source.topics(std::slice::from_ref(&self.topic)).await.unwrap();
        let group = KafkaGroup::new(
            &KafkaSettings::new(self.kafka.admin().bootstrap()),
            self.topic.as_str(),
        )
        .unwrap();
        assert!(happens(|| group.committed(&topics).unwrap().into_values().eq([next_offset])));
    }
}

/// Retries, because the first TLS handshakes of a busy broker are slow.
async fn find_partition(source: &KafkaSource, topic: &TopicName) -> Partition {
    let find = async || source.topics(std::slice::from_ref(topic)).await;
    let found = eventually_async(find, Result::is_ok).await.unwrap();
    Partition { topic_id: found[0].topic_id, index: PartitionIndex::new(0).unwrap() }
}

fn mutual_tls_properties(kafka: &SecuredKafka, lines: &str) -> String {
    let (bootstrap, ca) = (kafka.mutual_tls_bootstrap(), kafka.file("ca.pem"));
    format!(
        "bootstrap.servers={bootstrap}\nsecurity.protocol=SSL\nssl.truststore.location={ca}\n{lines}"
    )
}

#[tokio::test]
async fn passwords_work_with_minimal_acls_and_cause_no_denials() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let user = SecuredKafka::AUDITED_USER;
    let from_file = KafkaSettings::from_file(kafka.audited_properties_file()).unwrap();
    let with = |mechanism| sasl_settings(kafka, &password_lines(mechanism, user));

    for settings in [from_file, with("SCRAM-SHA-256"), with("PLAIN")] {
        Clients::new(kafka, user, settings, None).copy_after(Duration::ZERO).await;
    }
    assert_eq!(kafka.denials(user), [""; 0]);
}

#[tokio::test]
async fn client_certificate_works_from_a_pem_store_and_inline() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let [key, certificate] =
        ["client.key", "client.pem"].map(|name| Certificates::shared().pem(name));
    let store = tempfile::NamedTempFile::new().unwrap();
    fs::write(&store, [key, certificate].concat()).unwrap();
    let continued = |pem: &str| pem.trim().replace('\n', " \\\n  ");

    for lines in [
        format!("ssl.keystore.type=PEM\nssl.keystore.location={}", store.path().display()),
        format!(
            "ssl.keystore.key={}\nssl.keystore.certificate.chain={}",
            continued(key),
            continued(certificate)
        ),
    ] {
        let settings =
            KafkaSettings::from_properties(&mutual_tls_properties(kafka, &lines)).unwrap();
        Clients::new(kafka, Certificates::CLIENT, settings, None).copy_after(Duration::ZERO).await;
    }
}

#[tokio::test]
async fn jks_stores_work_after_the_printed_conversion() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let directory = tempfile::Builder::new().prefix("it's ").tempdir().unwrap();
    Certificates::shared().write_to(directory.path());
    let run = |script: &str| {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    let passwords = "-srcstorepass changeit -deststorepass changeit";
    run(&format!(
        "openssl pkcs12 -export -in client.pem -inkey client.key -out original.p12 -passout pass:changeit
         keytool -importkeystore -srckeystore original.p12 -destkeystore client.jks -deststoretype JKS {passwords}
         keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storetype JKS -storepass changeit
         rm ca.pem"
    ));
    let read = |trust_store, key_store| {
        let path = directory.path().display();
        let lines = format!(
            "ssl.truststore.location={path}/{trust_store}\nssl.keystore.location={path}/{key_store}\nssl.keystore.password=changeit"
        );
        KafkaSettings::from_properties(&mutual_tls_properties(kafka, &lines))
    };

    let error = read("trust.jks", "client.jks").unwrap_err();
    for (problem, passwords) in error.problems().iter().zip(["-storepass changeit", passwords]) {
        run(&format!("{} {passwords}", problem.split('`').nth(1).unwrap()));
    }

    let settings = read("ca.pem", "client.p12").unwrap();
    Clients::new(kafka, Certificates::CLIENT, settings, None).copy_after(Duration::ZERO).await;
}

#[tokio::test]
async fn legacy_key_store_is_refused_with_its_conversion() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let directory = tempfile::tempdir().unwrap();
    Certificates::shared().write_to(directory.path());
    let run = |script: &str| {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    let source = |store: &str| {
        let path = directory.path().join(store);
        let lines =
            format!("ssl.keystore.location={}\nssl.keystore.password=changeit", path.display());
        KafkaSource::new(
            KafkaSettings::from_properties(&mutual_tls_properties(kafka, &lines)).unwrap(),
        )
    };

    run(
        "openssl pkcs12 -export -legacy -in client.pem -inkey client.key -out old.p12 -passout pass:changeit",
    );
    let error = source("old.p12").map(drop).unwrap_err().to_string();
    let command = error.split('`').rfind(|part| part.starts_with("keytool")).expect(&error);
    run(&format!("{command} -srcstorepass changeit -deststorepass changeit"));

    find_partition(&source("client.p12").unwrap(), &readable_topic(kafka, Certificates::CLIENT))
        .await;
}

#[tokio::test]
async fn java_file_that_allows_only_tls_1_3_connects() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let lines = password_lines("PLAIN", SecuredKafka::USER) + "ssl.enabled.protocols=TLSv1.3";
    let settings = sasl_settings(kafka, &lines);
    assert!(settings.extra["ssl.cipher.suites"].starts_with("PSK-"));

    let source = KafkaSource::new(settings).unwrap();
    find_partition(&source, &readable_topic(kafka, SecuredKafka::USER)).await;
}

/// Starts all clients with credentials that the broker refuses, and expects them to work after `renew`.
async fn recovers_after(kafka: &'static SecuredKafka, user: &str, file: &Path, renew: impl Fn()) {
    let settings = KafkaSettings::from_file(file).unwrap();
    let clients = Clients::new(kafka, user, settings, None);
    assert!(clients.source.topics(std::slice::from_ref(&clients.topic)).await.is_err());

    renew();
    let grant = conformance::grant("member", 0, Epoch::FIRST);
    eventually_async(async || clients.sink.check_access(&grant).await, Result::is_ok)
        .await
        .unwrap();
    clients.copy_after(Duration::ZERO).await;
}

#[tokio::test]
async fn refused_password_is_read_from_its_file_again() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    let valid = fs::read_to_string(kafka.properties_file()).unwrap();
    fs::write(&file, valid.replace(SecuredKafka::PASSWORD, "expired-password")).unwrap();

    recovers_after(kafka, SecuredKafka::USER, file.path(), || fs::write(&file, &valid).unwrap())
        .await;
}

#[tokio::test]
async fn refused_certificate_is_read_again() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let directory = tempfile::tempdir().unwrap();
    let self_signed = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=old \
                       -keyout client.key -out client.pem";
    let made =
        Command::new("openssl").args(self_signed.split(' ')).current_dir(&directory).output();
    assert!(made.unwrap().status.success());

    let (path, file) = (directory.path().display(), directory.path().join("client.properties"));
    let lines =
        format!("ssl.certificate.location={path}/client.pem\nssl.key.location={path}/client.key");
    fs::write(&file, mutual_tls_properties(kafka, &lines)).unwrap();

    let renew = || Certificates::shared().write_to(directory.path());
    recovers_after(kafka, Certificates::CLIENT, &file, renew).await;
}

#[tokio::test]
async fn oauth_token_is_replaced_before_it_expires() {
    const LIFETIME: Duration = Duration::from_secs(15);
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let provider = || {
        let expires_at = SystemTime::now() + LIFETIME;
        Ok(OAuthToken::new(jwt("rotating", expires_at), expires_at))
    };

    // The broker closes a connection whose token has expired.
    let settings = sasl_settings(kafka, "sasl.mechanism=OAUTHBEARER");
    Clients::new(kafka, "rotating", settings, Some(Arc::new(provider))).copy_after(LIFETIME).await;
}
