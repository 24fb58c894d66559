//! Three etcd nodes, and what a user of etcd would do there: fenced writes and leases.

mod server;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::super::failover::{self, Acks, first_after, largest};
use super::super::load::{Client, connect, endpoint, quantile_ms, rate, time_all};
use super::super::locks::Rates;
use super::super::{BenchError, median, nodes};
use super::{PeerBeats, PeerCommits};
use server::Etcd;
use wire::{Compare, EtcdClient, KeepAlive, KeepAliveAnswer, Put, RequestOp, Txn};

const WARM_UP: Duration = Duration::from_secs(1);
/// Lease of a keep-alive, in seconds.
const TTL_S: i64 = 60;
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two kills.
const CALM: Duration = Duration::from_millis(1_500);

/// Fenced writes: put the offset if the owner's key is still what it was when the owner took it.
///
/// Each member first writes each partition by a transaction of its own, all at the same time; then all its partitions
/// by one transaction, in which one that is fenced fails its neighbours.
///
/// # Errors
///
/// When etcd is not to be had, or refuses.
pub(crate) fn commits(
    members: u32,
    share: u32,
    length: Duration,
) -> Result<PeerCommits, BenchError> {
    let etcd = Etcd::start()?;
    let runtime = nodes::client_runtime()?;
    let leader = etcd.leader(&runtime)?;
    let (each, batched) = runtime.block_on(async {
        let mut single = Vec::new();
        let mut whole = Vec::new();
        for member in 0..members {
            let channel = connect(&leader).await?;
            let mut partitions = Vec::new();
            for partition in 0..share {
                partitions.push(Fenced::own(&channel, member, partition).await?);
            }
            let one = |partition| Writer::new(channel.clone(), vec![partition]);
            single.extend(partitions.iter().cloned().map(one));
            whole.push(Writer::new(channel.clone(), partitions));
        }
        let each = time_all(single, WARM_UP, length).await?;
        let batched = time_all(whole, WARM_UP, length).await?;
        Ok::<_, BenchError>((each, batched))
    })?;
    Ok(PeerCommits {
        version: Etcd::version(),
        rate_per_s: rate(each.len(), length.as_secs_f64()),
        p50_ms: quantile_ms(&each, 0.5),
        batched_rate_per_s: Some(rate(batched.len() * u64::from(share), length.as_secs_f64())),
    })
}

/// One partition that a member owns.
#[derive(Clone)]
struct Fenced {
    owner: Vec<u8>,
    offset: Vec<u8>,
    /// Revision at which the owner took it.
    since: i64,
}

impl Fenced {
    async fn own(channel: &Channel, member: u32, partition: u32) -> Result<Self, BenchError> {
        let owner = format!("owner/{member}/{partition}").into_bytes();
        let put = Put { key: owner.clone(), value: b"member".to_vec(), lease: 0 };
        let since = EtcdClient::new(channel.clone()).put(put).await?;
        Ok(Self { owner, offset: format!("offset/{member}/{partition}").into_bytes(), since })
    }

    fn compare(&self) -> Compare {
        Compare::modified_at(self.owner.clone(), self.since)
    }

    fn put(&self, next: u64) -> RequestOp {
        let value = next.to_string().into_bytes();
        RequestOp::put(Put { key: self.offset.clone(), value, lease: 0 })
    }
}

/// A member that writes its partitions by one transaction after the other.
struct Writer {
    client: EtcdClient,
    partitions: Vec<Fenced>,
    next: u64,
}

impl Writer {
    fn new(channel: Channel, partitions: Vec<Fenced>) -> Self {
        Self { client: EtcdClient::new(channel), partitions, next: 0 }
    }
}

impl Client for Writer {
    async fn once(&mut self) -> Result<(), BenchError> {
        self.next += 1;
        let txn = Txn {
            compare: self.partitions.iter().map(Fenced::compare).collect(),
            success: self.partitions.iter().map(|one| one.put(self.next)).collect(),
        };
        if self.client.txn(txn).await?.is_some() {
            Ok(())
        } else {
            Err("etcd says that the owner has changed".into())
        }
    }
}

/// Keep-alives of one lease for each member, over a connection and a stream of its own.
///
/// # Errors
///
/// As [`commits`].
pub(crate) fn keep_alives(members: u32, length: Duration) -> Result<PeerBeats, BenchError> {
    let etcd = Etcd::start()?;
    let runtime = nodes::client_runtime()?;
    let leader = etcd.leader(&runtime)?;
    let times = runtime.block_on(async {
        let mut leases = Vec::new();
        for _ in 0..members {
            leases.push(Lease::open(connect(&leader).await?).await?);
        }
        time_all(leases, WARM_UP, length).await
    })?;
    Ok(PeerBeats {
        version: Etcd::version(),
        rate_per_s: rate(times.len(), length.as_secs_f64()),
        p50_ms: quantile_ms(&times, 0.5),
    })
}

/// A lease with its stream of keep-alives.
struct Lease {
    id: i64,
    up: mpsc::Sender<KeepAlive>,
    answers: Streaming<KeepAliveAnswer>,
}

impl Lease {
    async fn open(channel: Channel) -> Result<Self, BenchError> {
        let mut client = EtcdClient::new(channel);
        let id = client.grant(TTL_S).await?;
        let (up, outbound) = mpsc::channel(4);
        // etcd opens its side of the stream with the first answer.
        up.send(KeepAlive { id }).await?;
        let mut answers = client.keep_alive(ReceiverStream::new(outbound)).await?;
        answers.message().await?;
        Ok(Self { id, up, answers })
    }
}

impl Client for Lease {
    async fn once(&mut self) -> Result<(), BenchError> {
        self.up.send(KeepAlive { id: self.id }).await?;
        let answer = self.answers.message().await?.ok_or("etcd ended a stream")?;
        if answer.ttl > 0 { Ok(()) } else { Err("a lease ran out".into()) }
    }
}

/// Locks as etcd's own clients have them: one session for each client, whose lease every lock of it hangs on; a lock is a
/// key that is there or not.
///
/// # Errors
///
/// As [`commits`].
pub(crate) fn locks(
    clients: u32,
    warm_up: Duration,
    length: Duration,
) -> Result<(String, Rates), BenchError> {
    let etcd = Etcd::start()?;
    let runtime = nodes::client_runtime()?;
    let leader = etcd.leader(&runtime)?;
    runtime.block_on(async {
        let mut per_s = Vec::new();
        for count in [1, clients] {
            let mut lockers = Vec::new();
            for client in 0..count {
                lockers.push(Locker::open(connect(&leader).await?, client).await?);
            }
            let times = time_all(lockers, warm_up, length).await?;
            per_s.push(rate(times.len(), length.as_secs_f64()));
        }
        Ok((Etcd::version(), Rates { lone: per_s[0], busy: per_s[1] }))
    })
}

struct Locker {
    client: EtcdClient,
    key: Vec<u8>,
    lease: i64,
}

impl Locker {
    async fn open(channel: Channel, client: u32) -> Result<Self, BenchError> {
        let key = format!("lock/{client}").into_bytes();
        let mut client = EtcdClient::new(channel);
        let lease = client.grant(TTL_S).await?;
        Ok(Self { client, key, lease })
    }
}

impl Client for Locker {
    async fn once(&mut self) -> Result<(), BenchError> {
        let put = Put { key: self.key.clone(), value: b"holder".to_vec(), lease: self.lease };
        let take = Txn {
            compare: vec![Compare::absent(self.key.clone())],
            success: vec![RequestOp::put(put)],
        };
        let taken_at = self.client.txn(take).await?.ok_or("a free lock was not granted")?;
        if self.client.created_at(self.key.clone()).await? != Some(taken_at) {
            return Err("the lock is somebody else's".into());
        }
        self.client.delete(self.key.clone()).await?;
        Ok(())
    }
}

/// Kills the leader time after time while puts go on; gives the version and the gaps in milliseconds.
///
/// # Errors
///
/// As [`commits`].
pub(crate) fn failover(kills: u32) -> Result<(String, Vec<f64>), BenchError> {
    let mut etcd = Etcd::start()?;
    let runtime = nodes::client_runtime()?;
    let acks = Acks::default();
    let stop = Arc::new(AtomicBool::new(false));
    for writer in 0..failover::WRITERS {
        let (addresses, acks) = (etcd.addresses().to_vec(), acks.clone());
        runtime.spawn(put_on(addresses, writer, acks, Arc::clone(&stop)));
    }
    let mut gaps = Vec::new();
    for _ in 0..kills {
        runtime.block_on(async { tokio::time::sleep(CALM).await });
        let leader = etcd.leader(&runtime)?;
        let at = Instant::now();
        etcd.kill(&leader)?;
        let answered = runtime.block_on(first_after(&acks, at, PATIENCE))?;
        gaps.push((answered - at).as_secs_f64() * 1_000.0);
        etcd.run(&leader)?;
    }
    stop.store(true, Ordering::Relaxed);
    if largest(&gaps) > 0.0 && median(&gaps) > 0.0 {
        Ok((Etcd::version(), gaps))
    } else {
        Err("no gap was seen".into())
    }
}

/// Puts without end, at whichever node answers.
async fn put_on(addresses: Vec<String>, writer: u32, acks: Acks, stop: Arc<AtomicBool>) {
    let channels = addresses.iter().filter_map(|address| endpoint(address).ok());
    let channels: Vec<Channel> = channels.map(|endpoint| endpoint.connect_lazy()).collect();
    let key = format!("failover/{writer}").into_bytes();
    let mut at = 0;
    while !stop.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let put = Put { key: key.clone(), value: b"value".to_vec(), lease: 0 };
        let mut client = EtcdClient::new(channels[at].clone());
        match timeout(failover::CALL_LIMIT, client.put(put)).await {
            Ok(Ok(_revision)) => acks.note(sent),
            Ok(Err(_)) => {
                tokio::time::sleep(failover::RETRY_PAUSE).await;
                at = (at + 1) % channels.len();
            }
            Err(_elapsed) => at = (at + 1) % channels.len(),
        }
        tokio::time::sleep(failover::WRITE_PAUSE).await;
    }
}
