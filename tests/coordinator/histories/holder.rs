//! Clients that acquire, use and release one resource each against the others, and record what they are answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_model::{CommitSequence, Epoch, ErrorCode, NextOffset, Partition, PartitionIndex};
use tenure_model::{TopicId, TopicName};
use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;
use tenure_sdk::session::{CallError, CoordinatorClient, OffsetCommit, Repeat, Secret};
use tokio::time::sleep;

use crate::histories::{Call, History, Kind, Outcome, micros};

/// Clients that want the same resource.
const CLIENTS: usize = 3;

/// Leases that each of them asks for.
const TURNS: usize = 3;

const TTL_MS: u64 = 1_500;

/// Longest wait for an answer. Shorter than an election, so that some outcomes stay unknown.
const CALL_MAX: Duration = Duration::from_millis(500);

/// Longest wait for a lease: others let theirs run out.
const ACQUIRE_MAX: Duration = Duration::from_secs(5);

/// Records one history for each name.
pub(crate) async fn record(
    names: Vec<String>,
    client: Arc<CoordinatorClient>,
    started: Instant,
    seed: u64,
) -> Vec<History> {
    let recording = names.into_iter().enumerate().map(|(number, name)| {
        let next = Arc::new(AtomicU64::new(1));
        let clients = (0..CLIENTS).map(|id| {
            let seed = seed ^ (number * CLIENTS + id) as u64;
            let (resource, client, next) = (name.clone(), Arc::clone(&client), Arc::clone(&next));
            let random = StdRng::seed_from_u64(seed);
            let recorder =
                Recorder { id, resource, client, next, started, random, calls: Vec::new() };
            tokio::spawn(recorder.run())
        });
        let clients: Vec<_> = clients.collect();
        async move {
            let calls = join_all(clients).await.into_iter().flat_map(Result::unwrap).collect();
            History { name, calls }
        }
    });
    // The clients run already, as tasks of their own.
    join_all(recording.collect::<Vec<_>>()).await
}

struct Recorder {
    id: usize,
    /// The name of the group too: each history has one of its own.
    resource: String,
    client: Arc<CoordinatorClient>,
    /// The next offset of the resource, over all clients.
    next: Arc<AtomicU64>,
    started: Instant,
    random: StdRng,
    calls: Vec<Call>,
}

impl Recorder {
    async fn run(mut self) -> Vec<Call> {
        for turn in 0..TURNS {
            let holder = format!("client-{}-turn-{turn}", self.id);
            if let Some(lease) = self.acquire(&holder).await {
                self.hold(lease).await;
            }
            self.fetch().await;
        }
        self.calls
    }

    /// Asks until there is a lease, or no hope of one.
    async fn acquire(&mut self, holder: &str) -> Option<v1::Lease> {
        let asked_first = Instant::now();
        while asked_first.elapsed() < ACQUIRE_MAX {
            let request = v1::AcquireRequest {
                group: self.resource.clone(),
                resource: self.resource.clone(),
                holder: holder.to_owned(),
                ttl_ms: TTL_MS,
                secret: Secret::of_this_process().to_bytes(),
                ..v1::AcquireRequest::default()
            };
            let called_us = micros(self.started);
            let answer = self
                .client
                .call(Repeat::Safe, Duration::from_secs(2), |channel| {
                    let request = request.clone();
                    async move { LeasesClient::new(channel).acquire(request).await }
                })
                .await;
            match answer.map(|answer| answer.into_inner().lease) {
                Ok(Some(lease)) => {
                    self.note(Kind::Acquire, Outcome::Done, &lease, -1, called_us);
                    return Some(lease);
                }
                // Somebody else has it. A grant that comes after the answer is told by the watch.
                Ok(None) => {}
                Err(CallError::Refused(refused)) if is_lost(refused.code) => return None,
                Err(_) => sleep(Duration::from_millis(20)).await,
            }
        }
        None
    }

    /// Uses a lease for a while, and releases it or lets it run out.
    async fn hold(&mut self, lease: v1::Lease) {
        for _ in 0..self.random.random_range(1..5) {
            let kind = [Kind::Renew, Kind::Verify, Kind::Commit][self.random.random_range(0..3)];
            if self.call(kind, &lease).await == Some(Outcome::Lost) {
                return;
            }
            sleep(Duration::from_millis(self.random.random_range(0..120))).await;
        }
        if self.random.random_bool(0.8) {
            self.call(Kind::Release, &lease).await;
        } else {
            // It sleeps past its lease, and asks what became of it.
            sleep(Duration::from_millis(TTL_MS + 300)).await;
            self.call(Kind::Commit, &lease).await;
        }
    }

    /// Makes one call under a lease. Nothing: it certainly did not happen.
    async fn call(&mut self, kind: Kind, lease: &v1::Lease) -> Option<Outcome> {
        let offset =
            if kind == Kind::Commit { self.next.fetch_add(1, Ordering::SeqCst) } else { 0 };
        let called_us = micros(self.started);
        let answer = self.ask(kind, lease, offset).await;
        let outcome = match answer {
            Ok(()) => Outcome::Done,
            Err(CallError::Refused(refused)) if is_lost(refused.code) => Outcome::Lost,
            Err(CallError::Refused(_)) => return None,
            Err(CallError::Unknown { .. }) => Outcome::Unknown,
        };
        self.note(kind, outcome, lease, offset.cast_signed(), called_us);
        Some(outcome)
    }

    async fn ask(&self, kind: Kind, lease: &v1::Lease, offset: u64) -> Result<(), CallError> {
        let v1::Lease { group, resource, holder, member_epoch, epoch, .. } = lease.clone();
        let secret = Secret::of_this_process().to_bytes();
        let once = Repeat::OnlyWhenNothingHappened;
        match kind {
            Kind::Renew => {
                let request =
                    v1::RenewRequest { group, resource, holder, member_epoch, epoch, secret };
                let renewed = self.client.call(once, CALL_MAX, |channel| {
                    let request = request.clone();
                    async move { LeasesClient::new(channel).renew(request).await }
                });
                renewed.await.map(drop)
            }
            Kind::Verify => {
                let request = v1::VerifyLeaseRequest { group, resource, holder, epoch };
                let verified = self.client.call(once, CALL_MAX, |channel| {
                    let request = request.clone();
                    async move { LeasesClient::new(channel).verify_lease(request).await }
                });
                verified.await.map(drop)
            }
            Kind::Release => {
                let request = v1::ReleaseLeaseRequest { group, resource, holder, epoch, secret };
                let released = self.client.call(once, CALL_MAX, |channel| {
                    let request = request.clone();
                    async move { LeasesClient::new(channel).release_lease(request).await }
                });
                released.await.map(drop)
            }
            Kind::Commit => {
                let commit = OffsetCommit {
                    partition: self.partition(),
                    epoch: Epoch::new(epoch).unwrap(),
                    sequence: CommitSequence(offset),
                    next_offset: NextOffset::new(offset).unwrap(),
                    metadata: Vec::new(),
                };
                let (group, holder) = (group.parse().unwrap(), holder.parse().unwrap());
                let verdicts = self.client.commit(&group, &holder, vec![commit], CALL_MAX).await?;
                verdicts.into_iter().collect::<Result<(), _>>().map_err(CallError::Refused)
            }
            Kind::Acquire | Kind::Fetch | Kind::Watch => unreachable!("asked for elsewhere"),
        }
    }

    async fn fetch(&mut self) {
        let called_us = micros(self.started);
        let group = self.resource.parse().unwrap();
        let fetched = self.client.fetch(&group, &[self.partition()], CALL_MAX).await;
        let Ok(offsets) = fetched else { return };
        let offset = offsets[0].next_offset.map_or(-1, |next| next.get().cast_signed());
        self.note(Kind::Fetch, Outcome::Done, &v1::Lease::default(), offset, called_us);
    }

    fn partition(&self) -> Partition {
        let name: TopicName = self.resource.parse().unwrap();
        Partition { topic_id: TopicId::of_name(&name), index: PartitionIndex::new(0).unwrap() }
    }

    fn note(
        &mut self,
        kind: Kind,
        outcome: Outcome,
        lease: &v1::Lease,
        offset: i64,
        called_us: u64,
    ) {
        self.calls.push(Call {
            client: self.id,
            kind,
            outcome,
            holder: lease.holder.clone(),
            epoch: lease.epoch,
            offset,
            valid_us: lease.valid_ms * 1_000,
            called_us,
            returned_us: micros(self.started),
        });
    }
}

/// Whether a refusal says that the lease is gone.
fn is_lost(code: ErrorCode) -> bool {
    use ErrorCode::{Fenced, MemberGone, NotOwned, UnknownMember};
    matches!(code, Fenced | NotOwned | MemberGone | UnknownMember)
}
