//! Operators' commands for the letters of a service without a database.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use tenure::prelude::*;
use tenure::{NoTx, Settings};
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Output, Pipeline, TIMEOUT};
use tenure_harness::servers::{Access, Kafka, SecuredKafka, kafka, require};

use super::{Route, metric_reaches, stored};
use crate::embedded::{Embed, Running, bills_pipeline, eventually, start};

const TOPIC: &str = "TENURE_DEAD_LETTER_TOPIC";
const MANY_IN_A_ROW: (&str, &str) = ("TENURE_DEAD_LETTERS_IN_A_ROW", "2000");

#[derive(Default)]
struct Endpoint {
    is_fixed: AtomicBool,
    /// The value and the idempotency key of each delivery, and of each refusal.
    delivered: Mutex<Vec<(i64, String)>>,
    refused: Mutex<Vec<(i64, String)>>,
}

impl Endpoint {
    fn delivered(&self) -> Vec<(i64, String)> {
        self.delivered.lock().unwrap().clone()
    }

    fn await_refusals(&self, count: usize) {
        eventually(|| self.refused.lock().unwrap().len(), |found| *found >= count);
    }
}

/// Rejects every record until the fix, and then the negative ones.
async fn deliver(hook: Message<i64>, _: &mut NoTx, endpoint: Arc<Endpoint>) -> Result<()> {
    let call = (*hook, hook.record().idempotency_key());
    if *hook < 0 || !endpoint.is_fixed.load(Ordering::Relaxed) {
        endpoint.refused.lock().unwrap().push(call);
        return Err(reject(format!("hook {} is unsigned", *hook)));
    }

    tokio::time::sleep(Duration::from_millis(10)).await;
    endpoint.delivered.lock().unwrap().push(call);
    Ok(())
}

fn run(pipeline: &Pipeline, letters: &Output, endpoint: &Arc<Endpoint>) -> Running {
    let service = pipeline.service(&[
        (TOPIC, &letters.topic),
        MANY_IN_A_ROW,
        ("TENURE_REPORT_RECORDS", "on"),
    ]);
    start(service.with_state(Arc::clone(endpoint)).on(&*pipeline.name, deliver))
}

fn settings(group: &str, letters: &Output, cluster: &Cluster) -> Settings {
    let variables = [(TOPIC, letters.topic.as_str()), MANY_IN_A_ROW, ("TENURE_LEASE_TTL", "3s")];
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.to_owned());
    let mut settings = Settings::from_variables(group, lookup).unwrap();
    settings.coordinators = cluster.addresses().to_vec();
    settings
}

fn numbers(count: i64) -> Vec<String> {
    (1..=count).map(|number| number.to_string()).collect()
}

fn count_reaches(pipeline: &Pipeline, count: u64) {
    eventually(|| stored(pipeline), |stored| stored.is_some_and(|stored| stored.count == count));
}

fn printed(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
fn one_retry_delivers_500_letters_under_their_keys_and_leaves_a_new_one_for_each_failure() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["-1"]);
    pipeline.kafka.produce(&pipeline.name, 0, &numbers(500));

    let endpoint = Arc::<Endpoint>::default();
    let _running = run(&pipeline, &letters, &endpoint);
    pipeline.why_shows("501 dead letters wait in Kafka");
    let refused = endpoint.refused.lock().unwrap().clone();
    let shown = pipeline.printed(&format!("letters show @ {}", refused[7].1));
    assert!(shown.contains("hook 7 is unsigned"), "{shown}");

    endpoint.is_fixed.store(true, Ordering::Relaxed);
    let retried = pipeline.printed("letters retry @ --all -r fixed");
    assert!(retried.contains("retried: 501") && retried.contains("failed again: 1"), "{retried}");
    assert_eq!(endpoint.delivered(), refused[1..]);

    let listed: Value = serde_json::from_str(&pipeline.printed("letters list @ -o json")).unwrap();
    assert_eq!(
        (&listed["total"], &listed["letters"][0]["id"]),
        (&1.into(), &refused[0].1.as_str().into())
    );
    count_reaches(&pipeline, 1);

    for command in ["retry @ --matching unsigned", "discard @ --partition @/0"] {
        let output = pipeline.tenure(&format!("letters {command} -r test"));
        assert!(
            !output.status.success() && printed(&output).contains("--all or --until"),
            "{output:?}"
        );
    }
    pipeline.operate("pause @ --timeout-ms 60s");
    assert!(printed(&pipeline.tenure("letters retry @ --all -r test")).contains("paused"));
    pipeline.operate("letters discard @ --all");
    count_reaches(&pipeline, 0);
    assert_eq!(endpoint.delivered().len(), 500);
}

#[test]
fn retention_is_announced_and_a_removed_letter_is_reported_until_the_next_change() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[("retention.ms", "7200000")]);
    pipeline.produce(0, &["1", "2", "3"]);

    let endpoint = Arc::default();
    let first = run(&pipeline, &letters, &endpoint);
    pipeline.why_shows("3 dead letters wait in Kafka");
    pipeline.why_shows("retention may remove the oldest in 1 h 5");
    first.stop();

    letters.trim(0, 2);
    let _second = run(&pipeline, &letters, &endpoint);
    pipeline.why_shows("neither retried nor discarded, at most 2");
    metric_reaches(&pipeline, "removed_letters", 2);
    metric_reaches(&pipeline, "stored_letters", 1);

    pipeline.operate("letters discard @ --all");
    metric_reaches(&pipeline, "removed_letters", 0);

    pipeline.kafka.delete_topic(&letters.topic);
    pipeline.why_shows("the dead-letter topic was deleted or replaced");
    metric_reaches(&pipeline, "removed_letters", 1);
}

#[test]
fn record_with_the_headers_of_a_letter_is_retried_as_itself_and_a_slow_call_is_named() {
    async fn echo(hook: Message, _: &mut NoTx, endpoint: Arc<Endpoint>) -> Result<()> {
        let record = hook.record();
        let call =
            (0, format!("{} {} {:?}", record.topic, record.idempotency_key(), record.headers));
        if endpoint.refused.lock().unwrap().is_empty() {
            endpoint.refused.lock().unwrap().push(call);
            return Err(reject("unsigned"));
        }

        while !endpoint.is_fixed.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        endpoint.delivered.lock().unwrap().push(call);
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);

    let add = |all: OwnedHeaders, key| all.insert(Header { key, value: Some("upstream") });
    let headers = ["tenure-id", "tenure-topic"].into_iter().fold(OwnedHeaders::new(), add);
    let producer: BaseProducer = pipeline.kafka.client_config().create().unwrap();
    kafka::send(
        &producer,
        BaseRecord::to(&pipeline.name).payload(b"1".as_slice()).headers(headers),
    );
    producer.flush(TIMEOUT).unwrap();

    let endpoint = Arc::<Endpoint>::default();
    let service = pipeline.service(&[(TOPIC, &letters.topic)]).with_state(Arc::clone(&endpoint));
    let _running = start(service.on(Topic::raw(&pipeline.name), echo));
    count_reaches(&pipeline, 1);

    let mut retry =
        Route::Cluster.command(&pipeline, "retry").args(["--all", "-r", "test"]).spawn().unwrap();
    pipeline.why_shows("the call for a retried dead letter has run for");
    assert!(
        printed(&pipeline.tenure("letters list @")).contains("has been handling a retried letter")
    );

    endpoint.is_fixed.store(true, Ordering::Relaxed);
    assert!(retry.wait().unwrap().success());
    assert_eq!(endpoint.delivered(), *endpoint.refused.lock().unwrap());
}

#[test]
fn letter_whose_decoder_panics_becomes_a_new_one_and_the_next_retry_works() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.send(0, "key", Some("1"));
    pipeline.flush();

    let call_count = AtomicUsize::new(0);
    let decode = move |_: Message| {
        let number = call_count.fetch_add(1, Ordering::Relaxed);
        async move {
            assert_ne!(number, 1, "the decoder gives up");
            if number == 0 { Err(reject("unreadable")) } else { Ok(1) }
        }
    };
    let endpoint = Arc::new(Endpoint { is_fixed: true.into(), ..Endpoint::default() });
    let service = pipeline.service(&[(TOPIC, &letters.topic)]).with_state(Arc::clone(&endpoint));
    let _running = start(service.on(Topic::decoded(&pipeline.name, decode), deliver));

    for expected_count in [0, 1] {
        count_reaches(&pipeline, 1);
        let mut retry = Route::Cluster.command(&pipeline, "retry");
        let output = retry.args(["--all", "-r", "test"]).output().unwrap();
        assert_eq!(endpoint.delivered().len(), expected_count, "{}", printed(&output));
    }
}

#[test]
fn without_the_read_acl_the_count_is_an_upper_bound_and_commands_name_the_acl() {
    let Some(secured) = require(SecuredKafka::shared()) else { return };
    let group = secured.admin().new_topic("hooks", 1);
    let letters = Output::new(secured.admin(), 1, &[]);
    secured.admin().produce(&letters.topic, 0, &["of another group"]);
    secured.admin().produce(&group, 0, &["1"]);
    for access in
        [Access::ReadTopic(&group), Access::ReadGroup(&group), Access::WriteTopic(&letters.topic)]
    {
        secured.allow(SecuredKafka::USER, access);
    }

    let cluster = Cluster::start(1);
    let mut settings = settings(&group, &letters, &cluster);
    settings.kafka = secured.settings();
    let _running = start(Service::new(settings).with_state(Arc::default()).on(&*group, deliver));
    let await_output = |command: &[&str], text| {
        eventually(|| printed(&cluster.tenure(command)), |all| all.contains(text))
    };

    await_output(&["why", &group], "at most 2 dead letters wait");
    await_output(&["letters", "list", &group], "allows the service READ");

    secured.allow(SecuredKafka::USER, Access::ReadTopic(&letters.topic));
    await_output(&["letters", "list", &group], "hook 1 is unsigned");
    await_output(&["why", &group], "1 dead letter waits");
}

#[test]
fn every_letter_is_handled_or_open_after_a_kill_an_election_and_a_restart_of_the_broker() {
    const COUNT: usize = 1500;
    let Some(mut broker) = require(Kafka::start_with("")) else { return };
    let group = broker.new_topic("hooks", 1);
    let letters = Output::new(&broker, 3, &[]);
    broker.produce(&group, 0, &numbers(COUNT as i64));

    let mut cluster = Cluster::start_with(3, "");
    let endpoint = Arc::<Endpoint>::default();
    let mut settings = settings(&group, &letters, &cluster);
    settings.kafka.bootstrap = broker.bootstrap().to_owned();
    let member = || {
        start(Service::new(settings.clone()).with_state(Arc::clone(&endpoint)).on(&*group, deliver))
    };

    let mut running = member();
    endpoint.await_refusals(COUNT);
    eventually(
        || printed(&cluster.tenure(&["why", &group])),
        |why| why.contains("1500 dead letters wait"),
    );
    endpoint.is_fixed.store(true, Ordering::Relaxed);

    let mut command = std::process::Command::new(tenure_harness::process::tenure_bin());
    command.args([
        "letters",
        "retry",
        &group,
        "--all",
        "-r",
        "fixed",
        "--coordinators",
        &cluster.addresses().join(","),
    ]);
    let values = || BTreeSet::from_iter(endpoint.delivered().into_iter().map(|(value, _)| value));

    for fault in ["kill", "election", "broker"] {
        let earlier_count = endpoint.delivered().len();
        let mut retry = command.spawn().unwrap();
        eventually(|| endpoint.delivered().len(), |count| *count >= earlier_count + 250);

        match fault {
            "kill" => std::mem::replace(&mut running, member()).abort(),
            "election" => {
                let (leader, _) = cluster.raft_leader();
                cluster.kill(leader);
                cluster.run(leader);
            }
            _ => broker.restart(),
        }
        retry.kill().unwrap();
        retry.wait().unwrap();
        thread::sleep(Duration::from_secs(1));

        let list = || cluster.tenure(&["letters", "list", &group, "--limit", "2000", "-o", "json"]);
        let listed: Value =
            serde_json::from_slice(&eventually(list, |output| output.status.success()).stdout)
                .unwrap();
        let open = listed["letters"]
            .as_array()
            .unwrap()
            .iter()
            .map(|letter| letter["offset"].as_i64().unwrap() + 1);
        assert_eq!(BTreeSet::from_iter(open.chain(values())).len(), COUNT, "after the {fault}");
    }

    eventually(|| command.output().unwrap(), |output| output.status.success());
    assert_eq!(values().len(), COUNT);
}
