//! Disks that run full and get space again.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_wait::TIMEOUT;

use super::*;

const RESERVE: u64 = 8_000;

/// Three nodes, and the free bytes of each one's disk.
async fn cluster(nodes: u64) -> (Cluster, Vec<Arc<AtomicU64>>) {
    let mut plan = Plan::new(nodes).await;
    let disks: Vec<_> = (0..nodes).map(|_| Arc::new(AtomicU64::new(u64::MAX))).collect();
    for (settings, disk) in plan.settings.iter_mut().zip(&disks) {
        let disk = Arc::clone(disk);
        settings.space = Space::measured(RESERVE, move || Ok(disk.load(Ordering::Relaxed)));
    }
    (plan.start().await, disks)
}

async fn set(cluster: &Cluster, disk: &AtomicU64, at: usize, free: u64, room: Room) {
    disk.store(free, Ordering::Relaxed);
    wait("a look at the disk", || (cluster.node(at).space().room() == room).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_of_one_node_stops_nobody_and_its_log_goes_on_with_space() {
    let (cluster, disks) = cluster(3).await;
    cluster.write("before").await;
    let follower = (cluster.leader().await + 1) % 3;
    set(&cluster, &disks[follower], follower, 0, Room::Full).await;
    cluster.write("without it").await;
    let others = cluster.running().enumerate().filter(|(at, _)| *at != follower);
    for (_, node) in others {
        wait("the others", || (state(node).len() == 2).then_some(())).await;
    }
    assert_eq!(state(cluster.node(follower)).len(), 1, "it wrote although its disk is full");
    set(&cluster, &disks[follower], follower, u64::MAX, Room::Enough).await;
    cluster.agree_on(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_space_refuses_writes_answers_reads_and_makes_its_snapshot_later() {
    let (cluster, disks) = cluster(1).await;
    cluster.write("before").await;
    let node = cluster.node(0);
    set(&cluster, &disks[0], 0, RESERVE / 8 - 1, Room::Full).await;
    assert_eq!(node.propose(bytes("full"), None).await, Err(ProposeError::DiskFull));
    node.linearize(TIMEOUT).await.unwrap();
    node.write_snapshot().await;
    sleep(Duration::from_millis(100)).await;
    assert_eq!(node.status().snapshot, None, "there was no space for it");
    set(&cluster, &disks[0], 0, u64::MAX, Room::Enough).await;
    cluster.write("after").await;
    wait("the snapshot", || node.status().snapshot).await;
}
