//! A member loses its route to Kafka, or its credentials.

use std::collections::BTreeSet;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use tenure_harness::pipeline::{Database, Pipeline, Script, TIMEOUT, Worker, eventually};
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Access, Certificates, Missing, SecuredKafka, require};

use super::{Driver, Mount, PARTITIONS, all_run, assert_in_time, recovers, submit_to_all};

/// A plain Kafka group moves the partitions after `session.timeout.ms`.
const STEP_ASIDE_MAX: Duration = Duration::from_secs(45);

/// Longer than a member takes to step aside after it has noticed an outage.
const OUTAGE: Duration = Duration::from_secs(20);

/// The member and the epoch of each partition.
fn grants(pipeline: &Pipeline) -> Vec<(String, u64)> {
    let partitions = pipeline.cluster.describe(&pipeline.name).unwrap().partitions;
    partitions.into_iter().map(|partition| (partition.member, partition.epoch)).collect()
}

fn two_members_own_partitions(pipeline: &Pipeline) {
    let owners = || BTreeSet::from_iter(grants(pipeline).into_iter().map(|(member, _)| member));
    eventually(owners, |owners| owners.len() == 2 && !owners.contains(""));
}

pub(super) fn member_that_loses_kafka_steps_aside_and_returns(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let route = KafkaProxy::start(pipeline.kafka);
    let _cut_off = driver.start(&pipeline, &[("KAFKA_BOOTSTRAP", &route.bootstrap())]);
    let _healthy = driver.start(&pipeline, &[]);
    two_members_own_partitions(&pipeline);
    all_run(&pipeline, &pipeline.db);

    route.set_blocked(true);
    let started = Instant::now();
    all_run(&pipeline, &pipeline.db);
    assert_in_time(started, STEP_ASIDE_MAX);
    pipeline.why_shows("has lost its connection to Kafka");

    route.set_blocked(false);
    two_members_own_partitions(&pipeline);
    recovers(&pipeline);
}

/// The member without partitions has lost Kafka too, so it is no substitute.
pub(super) fn outage_of_kafka_moves_no_partition(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let route = KafkaProxy::start(pipeline.kafka);
    let _workers =
        [(); 2].map(|()| driver.start(&pipeline, &[("KAFKA_BOOTSTRAP", &route.bootstrap())]));
    pipeline.submit(0, &Script::default());
    pipeline.audit();
    let before = grants(&pipeline);

    route.set_blocked(true);
    pipeline.submit(0, &Script::default());
    pipeline.why_shows("Kafka");
    std::thread::sleep(OUTAGE);
    route.set_blocked(false);

    pipeline.audit();
    assert_eq!(grants(&pipeline), before);
}

/// A pipeline that `user` may read. These tests take turns, because one of them stops the broker.
fn secured(
    driver: Driver,
    user: &str,
) -> Option<(&'static SecuredKafka, Pipeline, MutexGuard<'static, ()>)> {
    static TURN: Mutex<()> = Mutex::new(());
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    require(Package::shared())?;

    // A test suspends this broker, so it is not the shared one.
    static BROKER: LazyLock<Result<SecuredKafka, Missing>> = LazyLock::new(SecuredKafka::start);
    let kafka = require(BROKER.as_ref().map_err(Clone::clone))?;
    let pipeline = Pipeline::on(kafka.admin(), Database::new(driver.dialect)?, PARTITIONS);
    kafka.allow(user, Access::ReadTopic(&pipeline.name));
    kafka.allow(user, Access::ReadGroup(&pipeline.name));
    Some((kafka, pipeline, turn))
}

/// Starts a worker that mirrors its offsets, with the lines of a properties file.
fn start(driver: Driver, pipeline: &Pipeline, bootstrap: &str, properties: &Mount) -> Worker {
    let file = properties.path("client.properties");
    let variables = [
        ("KAFKA_BOOTSTRAP", bootstrap),
        ("KAFKA_CONFIG", &file),
        ("TENURE_MIRROR", &pipeline.name),
    ];
    let worker = driver.start(pipeline, &variables);
    all_run(pipeline, &pipeline.db);
    worker
}

fn mirror_catches_up(pipeline: &Pipeline) {
    let group: BaseConsumer =
        pipeline.kafka.client_config().set("group.id", &pipeline.name).create().unwrap();
    let mirrored = || {
        let mut first = TopicPartitionList::new();
        first.add_partition(&pipeline.name, 0);
        group.committed_offsets(first, TIMEOUT).ok().map(|found| found.elements()[0].offset())
    };

    let end = Offset::Offset(pipeline.kafka.end_offset(&pipeline.name, 0));
    eventually(mirrored, |offset| *offset == Some(end));
}

/// The file is renewed long before the old certificate expires, and the connections break after that.
pub(super) fn secured_broker_gets_the_renewed_certificate(driver: Driver) {
    let Some((kafka, pipeline, _turn)) = secured(driver, Certificates::CLIENT) else { return };
    let (certificates, expires_at) =
        (Certificates::shared(), SystemTime::now() + Duration::from_secs(40));
    let (chain, key) = certificates.client_until(expires_at);
    let mount = Mount::new(&[("tls.crt", &chain), ("tls.key", &key)]);
    let lines = format!(
        "security.protocol=SSL\nsocket.timeout.ms=4000\nssl.ca.location={}\nssl.certificate.location={}\nssl.key.location={}",
        kafka.file("ca.pem"),
        mount.path("tls.crt"),
        mount.path("tls.key")
    );
    let properties = Mount::new(&[("client.properties", &lines)]);
    let worker = start(driver, &pipeline, kafka.mutual_tls_bootstrap(), &properties);

    mount.replace(&[
        ("tls.crt", certificates.pem("client.pem")),
        ("tls.key", certificates.pem("client.key")),
    ]);
    eventually(SystemTime::now, |now| *now > expires_at);
    kafka.admin().pause();
    let reconnected =
        worker.process.wait_for_line(|line| line.contains("credentials have changed"), TIMEOUT);
    kafka.admin().resume();

    assert!(reconnected.is_ok(), "the worker kept its client");
    recovers(&pipeline);
    mirror_catches_up(&pipeline);
}

/// The refused token is valid for an hour by its own account, as one is whose signing key was withdrawn.
pub(super) fn secured_broker_gets_a_new_token_after_a_refusal(driver: Driver) {
    let Some((kafka, pipeline, _turn)) = secured(driver, "issued") else { return };
    let token = |subject, seconds| {
        SecuredKafka::token(subject, SystemTime::now() + Duration::from_secs(seconds))
    };
    let issuer = Mount::new(&[("token", &token("issued", 40))]);
    let lines = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nssl.ca.location={}\ntenure.oauth.token.command=cat {}",
        kafka.file("ca.pem"),
        issuer.path("token")
    );
    let properties = Mount::new(&[("client.properties", &lines)]);
    let worker = start(driver, &pipeline, kafka.bootstrap(), &properties);

    issuer.replace(&[("token", &token("", 3600))]);
    worker.prints("a restart is needed");
    eventually(|| worker.get("/ready"), |response| response.contains(" 503 "));
    submit_to_all(&pipeline, &Script::default());
    issuer.replace(&[("token", &token("issued", 3600))]);

    recovers(&pipeline);
    mirror_catches_up(&pipeline);
    eventually(|| worker.get("/ready"), |response| response.contains(" 200 "));
}
