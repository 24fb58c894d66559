//! A replica that lacks consumed records becomes the leader.

use std::ops::Range;

use tenure_harness::servers::kafka::KafkaCluster;
use tenure_harness::servers::require;
use tenure_harness::wait::until;

use super::copier::Copier;

#[test]
fn unclean_election_skips_no_new_record_of_a_running_or_a_stopped_consumer() {
    let Some(mut cluster) = require(KafkaCluster::start()) else { return };
    let topic = cluster.new_replicated_topic();
    let produce = |cluster: &KafkaCluster, values: Range<u32>| {
        cluster.first().produce(
            &topic,
            0,
            &values.map(|value| value.to_string()).collect::<Vec<_>>(),
        );
    };
    let [running, stopped] =
        [(); 2].map(|()| Copier::new(cluster.first().bootstrap(), topic.clone()));
    let [_instance, to_stop] = [&running, &stopped].map(|copier| copier.start(copier.builder()));

    // Offsets 137 to 199 reach broker 2 only.
    produce(&cluster, 0..137);
    cluster.kill(3);
    cluster.wait_for_in_sync(&topic, &[2]);
    produce(&cluster, 137..200);
    until("copies", || running.values().len() == 200 && stopped.values().len() == 200);
    stopped.stop([to_stop]);

    // The new log grows beyond the committed offset, so that offset is in range.
    cluster.kill(2);
    cluster.restart(3);
    cluster.wait_for_in_sync(&topic, &[3]);
    produce(&cluster, 200..400);
    let _restarted = stopped.start(stopped.builder());

    for copier in [&running, &stopped] {
        copier.wait_for_why("--to 137");
        assert_eq!(copier.values(), Vec::from_iter(0..200));

        copier.dev.json(&[
            "offsets",
            "reset",
            &topic,
            "--to",
            "137",
            "--reason",
            "unclean election",
        ]);
        until("new records", || copier.values().len() >= 400);
        assert_eq!(copier.values(), Vec::from_iter(0..400));
    }
}
