//! Named locks by single calls: taken, checked and given back.

use std::time::Duration;

use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;
use tonic::transport::Channel;

use super::beside::{self, Peer};
use super::disk::Syncs;
use super::load::{Client, SECRET, connect, note_times, rate, time_all};
use super::{BenchError, Bound, Measured, Options, Scenario, median, nodes};
use tenure_harness::cluster::Cluster;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "locks",
    about: "a lock taken, checked and given back: by one client, then by many, each with a lock of its own",
    run,
};

const CLIENTS: u32 = 64;
const LENGTH: Duration = Duration::from_secs(5);
const WARM_UP: Duration = Duration::from_secs(1);
/// Lease of a lock; at etcd, of a client's session.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// Turns with a peer: the machine is not as fast a minute later. Our own rates are those of the last turn.
const ROUNDS: u32 = 5;
const LONE_RATIO_MIN: f64 = 0.85;
const BUSY_RATIO_MIN: f64 = 1.0;

fn run(options: &Options) -> Result<Measured, BenchError> {
    let length = options.length(LENGTH);
    let (clients, warm_up) =
        if options.is_small { (4, Duration::from_millis(100)) } else { (CLIENTS, WARM_UP) };
    let mut measured = Measured::default();
    let Some(peer) = options.beside else {
        run_own(&mut measured, options, clients, warm_up, length)?;
        return Ok(measured);
    };
    if matches!(peer, Peer::Kafka) {
        return Err("kafka stands beside `commits` and `plan` only".into());
    }
    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let mut rates = Vec::new();
    for _ in 0..rounds {
        measured = Measured::default();
        let own = run_own(&mut measured, options, clients, warm_up, length)?;
        let (version, peer) = beside::etcd::locks(clients, warm_up, length)?;
        measured.setup("beside", version);
        rates.push((own, peer));
    }
    measured.setup("rounds", rounds);
    let middle = |of: fn(&(Rates, Rates)) -> f64| median(&rates.iter().map(of).collect::<Vec<_>>());
    measured.metric("etcd_lone_per_s", middle(|(_, peer)| peer.lone));
    measured.metric("etcd_busy_per_s", middle(|(_, peer)| peer.busy));

    let lone = middle(|(own, peer)| own.lone / peer.lone);
    let busy = middle(|(own, peer)| own.busy / peer.busy);
    measured.bounded("ratio_to_etcd_lone", lone, Bound::AtLeast(LONE_RATIO_MIN));
    measured.bounded("ratio_to_etcd_busy", busy, Bound::AtLeast(BUSY_RATIO_MIN));
    Ok(measured)
}

fn run_own(
    measured: &mut Measured,
    options: &Options,
    clients: u32,
    warm_up: Duration,
    length: Duration,
) -> Result<Rates, BenchError> {
    let cluster = Cluster::start_with(nodes::COUNT, nodes::settings(options.is_small));
    let own = measure(measured, &cluster, clients, warm_up, length);
    nodes::with_output(&cluster, own)
}

/// Locks in a second, each taken, checked and given back.
pub(super) struct Rates {
    pub(super) lone: f64,
    pub(super) busy: f64,
}

fn measure(
    measured: &mut Measured,
    cluster: &Cluster,
    clients: u32,
    warm_up: Duration,
    length: Duration,
) -> Result<Rates, BenchError> {
    nodes::note(measured, cluster);
    measured.setup("clients", clients);
    measured.setup("seconds", length.as_secs_f64());
    let mut syncs = Syncs::default();
    syncs.time(cluster.folder())?;
    syncs.note(measured);
    let leader = nodes::leader_address(cluster);
    let runtime = nodes::client_runtime()?;
    runtime.block_on(async {
        let lone = vec![Locker::new(connect(&leader).await?, "lone")];
        let lone = time_all(lone, warm_up, length).await?;
        let mut busy = Vec::new();
        for client in 0..clients {
            busy.push(Locker::new(connect(&leader).await?, &format!("busy-{client}")));
        }
        let busy = time_all(busy, warm_up, length).await?;
        let per_s = |count| rate(count, length.as_secs_f64());
        let rates = Rates { lone: per_s(lone.len()), busy: per_s(busy.len()) };
        measured.metric("lone_per_s", rates.lone);
        note_times(measured, ["lone_p50_ms", "lone_p99_ms"], &lone);
        measured.metric("busy_per_s", rates.busy);
        note_times(measured, ["busy_p50_ms", "busy_p99_ms"], &busy);
        Ok(rates)
    })
}

/// A client with a lock that nobody else wants.
struct Locker {
    leases: LeasesClient<Channel>,
    resource: String,
    /// Holders so far: a holder's name is never used twice.
    holders: u64,
}

impl Locker {
    fn new(channel: Channel, resource: &str) -> Self {
        Self { leases: LeasesClient::new(channel), resource: resource.to_owned(), holders: 0 }
    }
}

impl Client for Locker {
    async fn once(&mut self) -> Result<(), BenchError> {
        self.holders += 1;
        let group = "locks".to_owned();
        let (resource, holder) =
            (self.resource.clone(), format!("{}-{}", self.resource, self.holders));
        let acquire = v1::AcquireRequest {
            group: group.clone(),
            resource: resource.clone(),
            holder: holder.clone(),
            ttl_ms: u64::try_from(TTL.as_millis())?,
            secret: SECRET.to_vec(),
            ..Default::default()
        };
        let lease = self.leases.acquire(acquire).await?.into_inner().lease;
        let epoch = lease.ok_or("a free lock was not granted")?.epoch;
        let (verify, release) = (
            v1::VerifyLeaseRequest {
                group: group.clone(),
                resource: resource.clone(),
                holder: holder.clone(),
                epoch,
            },
            v1::ReleaseLeaseRequest { group, resource, holder, epoch, secret: SECRET.to_vec() },
        );
        self.leases.verify_lease(verify).await?;
        self.leases.release_lease(release).await?;
        Ok(())
    }
}
