//! What a release's service without a database has left at the coordinator: finished ranges, and closed letters.
//!
//! Both belong to a topic ID. The services see a broker that reports none, so each ID follows from the topic's name.

use std::sync::{Arc, Mutex};

use rdkafka::producer::BaseProducer;
use tenure::{Message, NoTx, Service, Settings, closure};
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::wait::eventually;
use tokio::runtime::Runtime;

use crate::deployment::{broker, shut_down};
use crate::letter_topic::{Letter, read_letters};
use crate::nodes::Nodes;
use crate::release::{CURRENT, Release, WITH_PARALLEL_KEYS, read_tree, write_tree};
use crate::shop::orders;

/// The release rejects the negative amount, and an operator then discards its letter.
const EARLIER_ORDERS: [&str; 2] = ["1", "-2"];
/// The release is blocked at the large amounts, and the letter of the negative one stays open.
const LATER_ORDERS: [&str; 5] = ["300", "4", "-5", "600", "7"];

#[test]
fn recorded_ranges_are_not_repeated_and_closed_letters_stay_closed() {
    for &release in WITH_PARALLEL_KEYS {
        let Some(kafka) = broker_with_letter_topic() else { return };
        kafka.produce("orders", 0, &[&EARLIER_ORDERS[..], &LATER_ORDERS].concat());
        let producer: BaseProducer = kafka.client_config().create().unwrap();
        for line in release.recorded("keys/letters.jsonl", || record(release)).lines() {
            serde_json::from_str::<Letter>(line).unwrap().produce(&producer, "letters");
        }

        let mut nodes = Nodes::at_recorded_ports();
        write_tree(&nodes.path("node-1"), read_tree(&release.file("keys/data")));
        nodes.run(1, CURRENT, "existing");
        nodes.wait_for_leader();

        let proxy = without_topic_ids(&kafka);
        let (_service, handled) = start_current(&nodes, &proxy);
        nodes.wait_for("the last offset", || nodes.partitions("shop")[0].committed == Some(7));
        nodes.retry(CURRENT, "letters retry shop --all -r test");

        let mut handled = handled.lock().unwrap().clone();
        handled.sort_unstable();
        assert_eq!(handled, [-5, 300, 600], "{release:?}");
    }
}

/// Starts a service that accepts every amount. Returns its runtime, and the amounts that it has handled.
fn start_current(nodes: &Nodes, proxy: &KafkaProxy) -> (Runtime, Arc<Mutex<Vec<i64>>>) {
    let handled = Arc::new(Mutex::new(Vec::new()));
    let amounts = Arc::clone(&handled);
    let handler = closure(async move |cents: Message<i64>, _: &mut NoTx| {
        amounts.lock().unwrap().push(*cents);
        Ok(())
    });

    let variables = variables(nodes, proxy);
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::new(Settings::from_variables("shop", lookup).unwrap());

    let runtime = Runtime::new().unwrap();
    runtime.spawn(service.on(orders(true), handler).run_until(std::future::pending::<()>()));
    (runtime, handled)
}

/// Writes the node's data directory, and returns the letters.
fn record(release: Release) -> String {
    let kafka = broker_with_letter_topic().unwrap();
    let proxy = without_topic_ids(&kafka);
    let mut nodes = Nodes::at_recorded_ports();
    nodes.run(1, release, "bootstrap");
    nodes.wait_for_leader();

    let mut command = release.program("shop");
    let service =
        Process::spawn("shop", command.arg("notify-keys").envs(variables(&nodes, &proxy)));
    kafka.produce("orders", 0, &EARLIER_ORDERS);
    read_letters(&kafka, "letters", 1);
    nodes.retry(release, "letters discard shop --all -r test");

    kafka.produce("orders", 0, &LATER_ORDERS);
    let letters = read_letters(&kafka, "letters", 2);
    eventually(|| nodes.partitions("shop").remove(0), |found| found.finished_count == 3);
    shut_down(service);
    nodes.stop(1);

    write_tree(&release.file("keys/data"), read_tree(&nodes.path("node-1")));
    letters.iter().map(|letter| serde_json::to_string(letter).unwrap() + "\n").collect()
}

fn broker_with_letter_topic() -> Option<Kafka> {
    broker(1).inspect(|kafka| kafka.create_topic("letters", 1))
}

fn without_topic_ids(kafka: &Kafka) -> KafkaProxy {
    let proxy = KafkaProxy::start(kafka);
    proxy.hide_topic_ids();
    proxy
}

fn variables(nodes: &Nodes, proxy: &KafkaProxy) -> [(&'static str, String); 3] {
    [
        ("KAFKA_BOOTSTRAP", proxy.bootstrap()),
        ("TENURE_COORDINATORS", nodes.addresses().join(",")),
        ("TENURE_DEAD_LETTER_TOPIC", "letters".to_owned()),
    ]
}
