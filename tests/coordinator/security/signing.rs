//! Grant tokens end and signing keys are replaced, and an owner writes on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use http::{Request, Response};
use tempfile::TempDir;
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::process::tenure_bin;
use tenure_harness::wait::happens;
use tenure_model::{GroupId, LeaseSettings, MemberId, TopicName};
use tenure_proto::v1::SigningKeysRequest;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_sdk::sink::BoxError;
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned};
use tenure_sink_http::{
    Admitted, Claim, FenceLayer, HttpSettings, HttpSink, MemoryFences, Receiver, Refusal, Tokens,
};
use tenure_token::{KeyRing, PublicKey};

/// Life of a token here. Nothing lets an owner write for longer than with one token but the next one.
const TOKEN_TTL: Duration = Duration::from_secs(6);

/// Epochs that wrote to each resource.
type Epochs = BTreeMap<String, BTreeSet<u64>>;

#[derive(Clone, Default)]
struct Service {
    store: MemoryFences<Epochs>,
    admitted: Arc<AtomicU64>,
    /// Headers of all other answers.
    refused: Arc<std::sync::Mutex<Vec<String>>>,
}

impl Service {
    async fn take(&self, claim: &Claim) -> Result<(), Refusal> {
        let mut transaction = self.store.begin().await;
        if let Admitted::Fresh = claim.admit(&self.store, &mut transaction).await? {
            let epochs = transaction.data().entry(claim.resource().to_owned()).or_default();
            epochs.insert(claim.epoch().get());
        }
        transaction.commit();
        self.admitted.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until more was written, after `length`.
    fn writes_after(&self, length: Duration) {
        std::thread::sleep(length);
        let before = self.admitted.load(Ordering::Relaxed);
        let goes_on = happens(|| self.admitted.load(Ordering::Relaxed) > before + 10);
        assert!(goes_on, "nothing is written any more: {:?}", self.refused.lock().unwrap());
    }
}

async fn orders(
    State(service): State<Service>,
    Extension(claim): Extension<Claim>,
) -> Response<Body> {
    match service.take(&claim).await {
        Ok(()) => Response::default(),
        Err(refusal) => refusal.to_response(false),
    }
}

/// Serves until the runtime ends; answers the address.
async fn serve(service: Service, ring: KeyRing) -> String {
    let receiver = Receiver { tokens: Tokens::Always(ring), ..Receiver::default() };
    let refused = Arc::clone(&service.refused);
    let note = move |response: Response<Body>| {
        if !response.status().is_success() {
            refused.lock().unwrap().push(format!("{:?}", response.headers()));
        }
        std::future::ready(response)
    };
    let router = Router::new()
        .route("/orders", post(orders))
        .layer(FenceLayer::new(service.store.clone(), receiver))
        .layer(axum::middleware::map_response(note))
        .with_state(service);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn write_all(owned: Owned<HttpSink>) -> Result<(), BoxError> {
    let (mut input, mut out) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        out.write(Request::post("/orders").body(Bytes::new())?, batch.next()).await?;
    }
    Ok(())
}

/// Takes a step with the key file; answers the public keys in it.
fn signing_keys(file: &Path, step: &[&str]) -> Vec<PublicKey> {
    let output = Command::new(tenure_bin()).arg("signing-key").arg(file).args(step).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| PublicKey::parse(line).unwrap()).collect()
}

/// Waits until every node has these keys, the first of which signs.
fn wait_for_keys(runtime: &tokio::runtime::Runtime, cluster: &Cluster, keys: &[PublicKey]) {
    for address in cluster.addresses() {
        let mut found = Vec::new();
        let is_there = happens(|| {
            found = runtime.block_on(async {
                let mut client =
                    OwnershipClient::connect(format!("http://{address}")).await.unwrap();
                client.signing_keys(SigningKeysRequest {}).await.unwrap().into_inner().keys
            });
            let has_ids = found.iter().map(|key| &key.id).eq(&ids(keys));
            has_ids && found.iter().position(|key| key.signs) == Some(0)
        });
        assert!(is_there, "{address} has {found:?}");
    }
}

fn ids(keys: &[PublicKey]) -> Vec<String> {
    keys.iter().map(|key| key.id().to_string()).collect()
}

#[test]
#[ignore = "full tier"]
fn owner_writes_on_beyond_the_life_of_its_token_and_while_signing_keys_are_replaced() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("signing.key");
    let first = signing_keys(&file, &[]);
    let cluster = Cluster::start_with(
        3,
        &format!(
            "signing_key_file = {file:?}\ngrant_token_ttl_ms = {}\n{SHORT_LENGTHS}",
            TOKEN_TTL.as_millis()
        ),
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let ring = KeyRing::new(first.clone()).of_cluster("tests").clock_error_max(Duration::ZERO);
    let service = Service::default();
    let base = runtime.block_on(serve(service.clone(), ring.clone())).parse().unwrap();

    let topic = TopicName::new("orders").unwrap();
    let source = MemorySource::new();
    source.create_topic(&topic, 2);
    let (records, appended) = (source.clone(), topic.clone());
    runtime.spawn(async move {
        for number in 0_u32.. {
            records.append(&appended, number % 2, "order").unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let (stopper, run) = runtime.block_on(async {
        let consumer = Consumer::builder(
            GroupId::new("billing").unwrap(),
            vec![topic],
            Arc::new(source.reader()),
            cluster.addresses().to_vec(),
        )
        .member(MemberId::new("ann").unwrap())
        .lease(LeaseSettings { heartbeat_interval_ms: 600, ..LeaseSettings::for_ttl(20_000) })
        .home(HttpSink::new(&base, HttpSettings::default()).unwrap())
        .build()
        .unwrap();
        (consumer.stopper(), tokio::spawn(consumer.run(write_all)))
    });
    service.writes_after(Duration::ZERO);
    // The consumer's startup check reads a fence that does not exist.
    service.refused.lock().unwrap().retain(|headers| !headers.contains("absent"));
    service.writes_after(TOKEN_TTL * 2);

    // As docs/operate/security.md says.
    let both = signing_keys(&file, &["--step", "add"]);
    assert_eq!(both[0], first[0]);
    wait_for_keys(&runtime, &cluster, &both);
    ring.replace(both.clone());
    let switched = signing_keys(&file, &["--step", "switch"]);
    assert_eq!(switched, [both[1].clone(), both[0].clone()]);
    wait_for_keys(&runtime, &cluster, &switched);
    service.writes_after(TOKEN_TTL);
    let last = signing_keys(&file, &["--step", "clean"]);
    wait_for_keys(&runtime, &cluster, &last);
    ring.replace(last);
    service.writes_after(TOKEN_TTL);

    assert_eq!(*service.refused.lock().unwrap(), Vec::<String>::new());
    let epochs = runtime.block_on(async { service.store.begin().await.data().clone() });
    assert_eq!(epochs.len(), 2, "{epochs:?}");
    assert!(epochs.values().all(|epochs| epochs.len() == 1), "a lease was lost: {epochs:?}");

    // The control: without the next key, what it signs is refused.
    ring.replace(first);
    let is_refused = || !service.refused.lock().unwrap().is_empty();
    assert!(happens(is_refused), "a key that nobody believes any more still counts");
    stopper.stop(Duration::from_secs(1));
    // It may have given up by itself.
    drop(runtime.block_on(run));
}
