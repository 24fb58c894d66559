//! One identity asks for more than its quota: it is held up, keeps its lease, and slows nobody else.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use tenure_harness::wait::{TIMEOUT, assert_elapsed};
use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_sdk::session::Channel;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

use super::secured_node::{SecuredNode, client};

/// Calls that an identity may make in a second here.
const CALLS_MAX: u64 = 10;

/// How long the greedy one goes on at least.
const LENGTH: Duration = Duration::from_secs(3);

async fn list(channel: &Channel) -> Result<(), Status> {
    let mut client = OwnershipClient::new(channel.clone());
    client.list_groups(v1::ListGroupsRequest {}).await.map(drop)
}

/// Asks without a pause until `is_over`; counts what was answered and what was refused.
async fn ask_on(channel: Channel, is_over: Arc<AtomicBool>, counts: Arc<[AtomicU64; 2]>) {
    while !is_over.load(Ordering::Relaxed) {
        let refused = list(&channel).await.err();
        if let Some(refused) = &refused {
            assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
            let message = refused.message();
            assert!(message.contains("limits.identity_calls_per_second_max (10)"), "{message}");
            assert!(message.contains("try again in "), "{message}");
        }
        counts[usize::from(refused.is_some())].fetch_add(1, Ordering::Relaxed);
    }
}

async fn metrics(channel: &Channel) -> String {
    let request = http::Request::get("/metrics").body(tonic::body::Body::empty()).unwrap();
    let mut channel = channel.clone();
    std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let answer = channel.call(request).await.unwrap();
    let text = to_bytes(Body::new(answer.into_body()), 1 << 20).await.unwrap();
    String::from_utf8(text.to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn greedy_client_is_held_up_keeps_its_lease_and_slows_nobody_else() {
    let access = client("greedy", "member", "*")
        + &client("modest", "member", "*")
        + &client("ann", "admin", "*");
    let limit = |settings: &mut tenure_coordinator::NodeSettings| {
        settings.limits.identity_calls_per_second_max = CALLS_MAX;
    };
    let secured = SecuredNode::start_with(&access, "127.0.0.1", limit).await;
    let greedy = secured.connect(Some(secured.token("greedy"))).await.unwrap();
    let modest = secured.connect(Some(secured.token("modest"))).await.unwrap();
    let mut leases = LeasesClient::new(greedy.clone());
    let acquire = v1::AcquireRequest {
        group: "jobs".to_owned(),
        resource: "nightly".to_owned(),
        holder: "holder".to_owned(),
        ttl_ms: 600_000,
        wait_ms: 60_000,
        secret: vec![7; 16],
        ..v1::AcquireRequest::default()
    };
    let lease = leases.acquire(acquire).await.unwrap().into_inner().lease.unwrap();
    let renew = v1::RenewRequest {
        group: lease.group,
        resource: lease.resource,
        holder: lease.holder,
        member_epoch: lease.member_epoch,
        epoch: lease.epoch,
        secret: vec![7; 16],
    };

    let (is_over, counts) = (Arc::new(AtomicBool::new(false)), Arc::<[AtomicU64; 2]>::default());
    let started = Instant::now();
    let asking: Vec<_> = (0..8)
        .map(|_| tokio::spawn(ask_on(greedy.clone(), Arc::clone(&is_over), Arc::clone(&counts))))
        .collect();
    let mut waits = Vec::new();
    let is_greedy =
        || counts[1].load(Ordering::Relaxed) > counts[0].load(Ordering::Relaxed) + CALLS_MAX;
    while started.elapsed() < if is_greedy() { LENGTH } else { TIMEOUT } {
        let asked = Instant::now();
        list(&modest).await.expect("whoever is within his quota is not refused");
        waits.push(asked.elapsed());
        leases.renew(renew.clone()).await.expect("a renewal is never refused by a quota");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    is_over.store(true, Ordering::Relaxed);
    for asking in asking {
        asking.await.unwrap();
    }
    let seconds = started.elapsed().as_secs() + 1;
    let [answered, refused] = [0, 1].map(|of| counts[of].load(Ordering::Relaxed));
    assert!(answered <= CALLS_MAX * (seconds + 1), "{answered} in {seconds} s");
    assert!(refused > answered, "{refused} refused, {answered} answered: it was not greedy");
    waits.sort_unstable();
    let usual = waits[waits.len() / 2];
    assert_elapsed("a call within the quota", usual, Duration::from_millis(250));

    let ann = secured.connect(Some(secured.token("ann"))).await.unwrap();
    let (of_all, of_modest) = (metrics(&ann).await, metrics(&modest).await);
    let row = format!("tenure_identity_refused_calls_total{{identity=\"greedy\"}} {refused}\n");
    assert!(of_all.contains(&row), "{row}{of_all}");
    for name in ["tenure_identity_calls_total", "tenure_identity_request_bytes_total"] {
        assert!(of_modest.contains(&format!("{name}{{identity=\"modest\"}} ")), "{of_modest}");
    }
    assert!(!of_modest.contains("greedy"), "who else calls is nobody's business: {of_modest}");
    secured.node.stop().await;
}
