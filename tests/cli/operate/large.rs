//! Read commands on groups whose description exceeds gRPC's default message limit.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use futures::{StreamExt as _, stream};
use tenure_harness::cluster::Cluster;
use tenure_harness::servers::wait_until;
use tenure_harness::wait::TIMEOUT;
use tenure_model::TopicId;
use tenure_proto::v1;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::operate::group::OperatedGroup;

const TOPICS: [&str; 2] = ["orders", "refunds"];

#[test]
#[ignore = "full tier"]
fn read_commands_work_with_20_000_partitions() {
    check(20_000);
}

#[test]
#[ignore = "full tier"]
fn read_commands_work_at_the_default_limit_of_200_000_partitions() {
    check(200_000);
}

fn check(count: u32) {
    let node = Cluster::start_with(1, "[cluster_settings]\nacquire_deadline_ms = 3600000\n");
    let operated = OperatedGroup::on(node.into(), "large", 1);
    operated.runtime.spawn(hold_grants(operated.node.client_address(1), count));
    let is_granted = wait_until(3 * TIMEOUT, || {
        let output = operated.shell("tenure members $G -o json").stdout;
        String::from_utf8_lossy(&output).contains(&format!("\"owned\":{count},"))
    });
    assert!(is_granted, "{}", operated.node.output());

    for command in ["describe $G", "partitions $G", "offsets show $G"] {
        let text = timed(&operated, command);
        let names: Vec<&str> = text
            .lines()
            .filter_map(|line| line.trim_start_matches("! ").split(' ').next())
            .filter(|name| name.contains('/'))
            .collect();
        assert_eq!(
            [names.len(), BTreeSet::from_iter(&names).len()],
            [count as usize; 2],
            "{command}"
        );
    }
    for command in ["groups", "members $G", "why", "why $G", "why $G ann", "history $G"] {
        let lines = timed(&operated, command).lines().count();
        assert!((1..110).contains(&lines), "{command}: {lines} lines");
    }

    for command in
        ["why", "history", "pause --dry-run -r test", "offsets reset --to 5 --dry-run -r test"]
    {
        let (address, received) =
            operated.runtime.block_on(counting_proxy(operated.node.client_address(1)));
        timed(&operated, &format!("-c {address} {command} $G refunds/7777"));
        let bytes = received.load(Ordering::SeqCst);
        assert!((1..20_000).contains(&bytes), "{command} received {bytes} bytes");
    }
}

#[allow(clippy::print_stdout, reason = "--show-output prints the durations")]
fn timed(operated: &OperatedGroup, command: &str) -> String {
    let started = Instant::now();
    let text = operated.expect(&format!("tenure {command} --timeout-ms 2m"), 0, &[]);
    println!("{command}: {:.1?}", started.elapsed());
    text
}

/// A member that receives all grants and acquires none.
pub(crate) async fn hold_grants(address: String, count: u32) {
    let report = TOPICS.map(|topic| v1::TopicReport {
        topic: topic.to_owned(),
        topic_id: TopicId::of_name(&topic.parse().unwrap()).to_string(),
        partition_count: count / 2,
        ..Default::default()
    });
    let join = v1::Join {
        group: "large".to_owned(),
        member: "ann".to_owned(),
        topics: TOPICS.map(str::to_owned).into(),
        ttl_ms: 3_600_000,
        heartbeat_interval_ms: 1_000_000,
        secret: vec![7; 32],
        report: report.into(),
        ..Default::default()
    };
    let up = stream::iter([v1::SessionUp { up: Some(v1::session_up::Up::Join(join)) }])
        .chain(stream::pending());

    let client = v1::membership_client::MembershipClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let mut down =
        client.max_decoding_message_size(usize::MAX).session(up).await.unwrap().into_inner();
    while let Ok(Some(_)) = down.message().await {}
}

/// Forwards connections to `node`. Returns its own address and the count of bytes that the node has sent.
async fn counting_proxy(node: String) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, received) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));

    let counter = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, node.clone(), Arc::clone(&counter)));
        }
    });
    (address, received)
}

async fn forward(
    client: TcpStream,
    node: String,
    received: Arc<AtomicUsize>,
) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_node, mut to_node) = TcpStream::connect(node).await?.into_split();
    tokio::spawn(async move { copy(&mut from_client, &mut to_node).await });

    let mut buffer = vec![0; 1 << 16];
    while let size @ 1.. = from_node.read(&mut buffer).await? {
        received.fetch_add(size, Ordering::SeqCst);
        to_client.write_all(&buffer[..size]).await?;
    }
    Ok(())
}
