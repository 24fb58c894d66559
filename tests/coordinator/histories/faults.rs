//! Nodes that are killed and stopped while something runs.

use std::time::Duration;

use tenure_harness::cluster::{Cluster, block_on};

/// How long the cluster is left alone between two faults.
const QUIET: Duration = Duration::from_millis(2_500);

/// How long a stopped raft leader sleeps: longer than an election.
const SLEEP: Duration = Duration::from_millis(1_200);

/// Kills and stops the raft leader in turns until `work` is done.
pub(crate) fn during<T: Send + 'static>(
    cluster: &mut Cluster,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let running = std::thread::spawn(move || block_on(work));
    for number in 0_usize.. {
        std::thread::sleep(QUIET);
        if running.is_finished() {
            break;
        }
        let (leader, _) = cluster.raft_leader();
        if number.is_multiple_of(2) {
            cluster.kill(leader);
            cluster.run(leader);
        } else {
            cluster.node(leader).pause();
            std::thread::sleep(SLEEP);
            cluster.node(leader).resume();
        }
    }
    running.join().unwrap()
}
