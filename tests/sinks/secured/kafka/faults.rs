//! A wrong setup is named in the log and by `tenure why`, and keeps the consumer from becoming ready.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rdkafka::producer::{BaseRecord, FutureRecord};
use tempfile::NamedTempFile;
use tenure_harness::figures::tell;
use tenure_harness::servers::{Access, SecuredKafka};
use tenure_harness::wait::{assert_elapsed, eventually, happens};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{GroupId, TopicName};
use tenure_sdk::consumer::{ConsumerBuilder, Probe};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::{Consumer, Limits, Owned, Stopper};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings, Sender};

use super::{Node, password_lines, readable_topic, responsive_broker, sasl_settings, text_of};

const USER: &str = SecuredKafka::DENIED_USER;
const NAMED_WITHIN: Duration = Duration::from_secs(15);

/// A consumer on its own thread, with its own log.
struct Service<'a> {
    node: &'a Node,
    group: &'a str,
    log: NamedTempFile,
    probe: Probe,
    stopper: Stopper,
    started_at: Instant,
}

impl<'a> Service<'a> {
    fn start<S: FencedSink, F: Future<Output = Result<(), BoxError>> + Send + 'static>(
        node: &'a Node,
        group: &'a str,
        builder: ConsumerBuilder<S>,
        handler: impl Fn(Owned<S>) -> F + Send + Sync + 'static,
    ) -> Self {
        let (consumer, log) = (builder.build().unwrap(), NamedTempFile::new().unwrap());
        let probe = consumer.readiness().serve(([127, 0, 0, 1], 0).into()).unwrap();
        let stopper = consumer.stopper();

        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_writer(log.reopen().unwrap())
            .finish();
        std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            // With a single dispatcher, `tracing` disables a call site that another test's thread reaches first.
            let _second = tracing::Dispatch::new(tracing_subscriber::registry());
            tracing::subscriber::with_default(subscriber, || {
                runtime.block_on(consumer.run(handler))
            })
        });
        Self { node, group, log, probe, stopper, started_at: Instant::now() }
    }

    fn ready_status(&self) -> u16 {
        let (mut stream, mut response) =
            (TcpStream::connect(self.probe.address()).unwrap(), String::new());
        stream.write_all(b"GET /ready HTTP/1.1\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }

    #[track_caller]
    fn assert_named(&self, cause: &str) {
        let read_log = || std::fs::read_to_string(&self.log).unwrap();
        eventually(read_log, |log| log.contains(cause));

        let read = || {
            let log = read_log();
            let why = text_of(&self.node.command(&["why", self.group]).output().unwrap());
            assert!(!format!("{log}{why}").contains(SecuredKafka::PASSWORD));
            assert!(!why.contains("offsets skip"), "{why}");
            (self.started_at.elapsed(), log, why)
        };
        let (elapsed, ..) =
            eventually(read, |(_, log, why)| log.contains(cause) && why.contains(cause));

        assert_elapsed(cause, elapsed, NAMED_WITHIN);
        tell(format_args!("{}: named after {elapsed:.1?}", self.group));
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        self.stopper.stop(Duration::from_secs(1));
    }
}

fn valid_settings(kafka: &SecuredKafka) -> KafkaSettings {
    sasl_settings(kafka, &password_lines("PLAIN", USER))
}

fn builder(
    node: &Node,
    group: &str,
    settings: KafkaSettings,
    topics: &[&str],
) -> ConsumerBuilder<CoordinatorOffsets> {
    let topics = topics.iter().map(|name| TopicName::new(name).unwrap()).collect();
    let source = Arc::new(KafkaSource::new(settings).unwrap());
    Consumer::builder(GroupId::new(group).unwrap(), topics, source, vec![node.address.clone()])
}

async fn count(
    owned: Owned<CoordinatorOffsets>,
    records: Arc<AtomicUsize>,
) -> Result<(), BoxError> {
    let (mut input, mut offsets) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        offsets.commit(batch.next()).await?;
        records.fetch_add(batch.len(), Ordering::SeqCst);
    }
    Ok(())
}

async fn forward(owned: Owned<KafkaSink>, output: String) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        let mut tx = writer.begin().await?;
        tx.send(BaseRecord::to(&output).key("").payload("bill")).await?;
        tx.commit(batch.next()).await?;
    }
    Ok(())
}

#[test]
fn connection_faults_and_a_misspelled_topic_are_named() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let node = Node::start();
    kafka.allow(USER, Access::ReadTopic("odrers"));
    let with = |lines: &str| sasl_settings(kafka, &(password_lines("PLAIN", USER) + lines));
    let by_address = kafka.bootstrap().replace("localhost", "127.0.0.1");
    let without_certificate =
        format!("security.protocol=SSL\nbootstrap.servers={}", kafka.mutual_tls_bootstrap());

    let cases = [
        (
            "password",
            with(&format!("sasl.password={}2", SecuredKafka::PASSWORD)),
            "check the user name and password",
        ),
        (
            "ca",
            with(&format!("ssl.ca.location={}", kafka.file("other-ca.pem"))),
            "set ssl.ca.location",
        ),
        (
            "host-name",
            with(&format!("bootstrap.servers={by_address}")),
            "use a host name that it lists",
        ),
        (
            "client-certificate",
            sasl_settings(kafka, &without_certificate),
            "check ssl.certificate.location",
        ),
        (
            "token",
            sasl_settings(kafka, "sasl.mechanism=OAUTHBEARER"),
            "set either tenure.oauth.token.file",
        ),
        ("plaintext", KafkaSettings::new(kafka.bootstrap()), "security.protocol"),
        ("topic", valid_settings(kafka), "odrers does not exist"),
    ];
    for (group, settings, cause) in cases {
        let builder = builder(&node, group, settings, &["odrers"]);
        let service = Service::start(&node, group, builder, |owned| count(owned, Arc::default()));
        service.assert_named(cause);
        assert_eq!(service.ready_status(), 503, "{}", service.group);
    }
}

#[test]
fn denied_topic_is_named_blocks_no_other_and_is_read_once_allowed() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let (node, allowed) = (Node::start(), readable_topic(kafka, USER));

    for (group, may_describe) in [("no-acl", false), ("describe-only", true)] {
        let denied = readable_topic(kafka, "another");
        if may_describe {
            kafka.allow(USER, Access::DescribeTopic(denied.as_str()));
        }
        let records = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&records);
        let builder =
            builder(&node, group, valid_settings(kafka), &[allowed.as_str(), denied.as_str()]);
        let service =
            Service::start(&node, group, builder, move |owned| count(owned, Arc::clone(&counted)));

        service.assert_named(&format!(
            "topic {denied}: check the name, or add an ACL that allows READ"
        ));
        assert!(happens(|| records.load(Ordering::SeqCst) == 3), "{group}");
        assert_eq!(service.ready_status(), 503, "{group}");

        kafka.allow(USER, Access::ReadTopic(denied.as_str()));
        assert!(
            happens(|| records.load(Ordering::SeqCst) == 6 && service.ready_status() == 200),
            "{group}"
        );
    }
}

#[test]
fn faults_of_the_kafka_sink_are_named() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let (node, input, output) =
        (Node::start(), readable_topic(kafka, USER), kafka.admin().new_topic("bills", 1));
    kafka.allow(USER, Access::WriteTransactions("tenure/sink-group/"));
    kafka.allow(USER, Access::WriteTransactions("tenure/sink-output/"));
    kafka.allow(USER, Access::ReadGroups("tenure/sink-output/"));
    let start = |group, password: &str| {
        let mut settings = KafkaSinkSettings::from(&valid_settings(kafka));
        settings.extra.insert("sasl.password".into(), password.into());
        let builder = builder(&node, group, valid_settings(kafka), &[input.as_str()]);
        let output = output.clone();
        Service::start(
            &node,
            group,
            builder.home(KafkaSink::new(settings).unwrap()),
            move |owned| forward(owned, output.clone()),
        )
    };

    for (group, password, cause) in [
        ("sink-password", "wrong", "check the user name and password"),
        (
            "sink-transaction",
            SecuredKafka::PASSWORD,
            "denies access to transactional ID tenure/sink-transaction/",
        ),
        ("sink-group", SecuredKafka::PASSWORD, "denies access to group tenure/sink-group/"),
    ] {
        let service = start(group, password);
        service.assert_named(cause);
        assert_eq!(service.ready_status(), 503, "{}", service.group);
    }

    // The sink learns of its output topics from the first record.
    let service = start("sink-output", SecuredKafka::PASSWORD);
    service
        .assert_named(&format!("topic {output}: check the name, or add an ACL that allows WRITE"));
    kafka.allow(USER, Access::WriteTopic(&output));
    assert!(happens(|| kafka.admin().end_offset(&output, 0) > 0 && service.ready_status() == 200));
}

/// The user may write to no topic at all, so Kafka already refuses the producer an ID.
#[test]
fn producer_without_transactions_names_its_missing_acl() {
    let Some((kafka, _turn)) = responsive_broker() else { return };
    let topic = readable_topic(kafka, "reader");
    let token = NamedTempFile::new().unwrap();
    let expires_at = std::time::SystemTime::now() + Duration::from_secs(3600);
    std::fs::write(&token, SecuredKafka::token("reader", expires_at)).unwrap();
    let lines =
        format!("sasl.mechanism=OAUTHBEARER\ntenure.oauth.token.file={}", token.path().display());
    let sender = Sender::new(&KafkaSinkSettings::from(&sasl_settings(kafka, &lines))).unwrap();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let record = FutureRecord::to(topic.as_str()).payload(&b"letter"[..]);
    let error = runtime.block_on(sender.send(record)).unwrap_err().to_string();

    assert!(error.contains("allows WRITE") && error.contains(topic.as_str()), "{error}");
}
