//! Three brokers, for leader elections.

use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rustix::process::Signal;

use super::{Kafka, block_on, class_path, new_directory, properties};
use crate::servers::{Missing, free_port, unique_name};
use crate::wait::happens;

const ELECTIONS: &str = "unclean.leader.election.enable=true
unclean.leader.election.interval.ms=1000
auto.leader.rebalance.enable=false
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=6000
";

/// Brokers 1 to 3, with unclean leader elections enabled. Broker 1 is also the controller and stays up.
#[derive(Debug)]
pub struct KafkaCluster {
    brokers: Vec<Kafka>,
}

impl KafkaCluster {
    /// Starts the brokers.
    ///
    /// # Errors
    ///
    /// As [`Kafka::start`].
    pub fn start() -> Result<Self, Missing> {
        let mut controller_port = 0;
        let first = Kafka::start_configured(&[], |_, _, port| {
            controller_port = port;
            ELECTIONS.to_owned()
        })?;

        let mut brokers = vec![first];
        for id in [2, 3] {
            let (directory, port) = (new_directory(), free_port());
            let settings = format!(
                "{}{ELECTIONS}process.roles=broker\nnode.id={id}\nlisteners=PLAINTEXT://127.0.0.1:{port}\n",
                properties(directory.path(), port, controller_port)
            );
            brokers.push(
                Kafka::launch(&class_path()?, directory, port, &settings, &[])
                    .expect("the broker starts"),
            );
        }
        Ok(Self { brokers })
    }

    /// Broker 1.
    #[must_use]
    pub fn first(&self) -> &Kafka {
        &self.brokers[0]
    }

    /// Creates a topic with one partition on brokers 2 and 3.
    #[must_use]
    pub fn new_replicated_topic(&self) -> String {
        let topic = unique_name("replicated");
        let new = NewTopic::new(&topic, 1, TopicReplication::Variable(&[&[2, 3]]));
        let results = block_on(self.admin().create_topics([&new], &AdminOptions::new()));
        assert_eq!(results.expect("Kafka responds"), [Ok(topic.clone())]);

        self.wait_for_in_sync(&topic, &[2, 3]);
        topic
    }

    /// Kills a broker and keeps its data.
    pub fn kill(&self, id: usize) {
        self.brokers[id - 1].signal(Signal::KILL);
    }

    /// Starts a broker again.
    pub fn restart(&mut self, id: usize) {
        self.brokers[id - 1].restart();
    }

    /// Waits until exactly `replicas` are in sync and one of them leads.
    pub fn wait_for_in_sync(&self, topic: &str, replicas: &[i32]) {
        let admin = self.admin();
        let is_in_sync = || {
            let Ok(metadata) = admin.inner().fetch_metadata(Some(topic), Duration::from_secs(2))
            else {
                return false;
            };
            let Some(partition) = metadata.topics()[0].partitions().first() else { return false };
            replicas.contains(&partition.leader())
                && partition.isr().len() == replicas.len()
                && replicas.iter().all(|id| partition.isr().contains(id))
        };
        assert!(happens(is_in_sync), "the in-sync replicas are not {replicas:?}");
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.first().client_config().create().expect("the settings are valid")
    }
}
