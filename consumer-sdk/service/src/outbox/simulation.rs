//! Runs relays against a modelled database and topic. Any step can be delayed, lost, or followed by a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::relay::{Action, BATCH_RECORDS, Claim, Fence, Outcome, RELEASED, Relay};

const SEEDS: u64 = 300;
const FAULTY_STEPS: u32 = 1500;
const KEYS: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Intact,
    /// The database sometimes fails over to a lagging replica.
    Lagging,
    WithoutDatabaseFence,
    /// A relay trusts its own memory of the last batch.
    WithoutReadingKafka,
    /// As `Lagging`, and each batch number follows the highest one that the database remembers.
    WithConsecutiveBatches,
}

#[derive(Clone)]
struct Row {
    /// Unique even if a failover repeats an ID, and rising within a key.
    serial: u32,
    key: u8,
    is_invalid: bool,
    batch: Option<u64>,
    has_error: bool,
}

#[derive(Clone, Default)]
struct Database {
    fence: Option<Fence>,
    last_batch: u64,
    last_id: i64,
    rows: BTreeMap<i64, Row>,
    /// The key and serial of every committed row.
    committed: BTreeSet<(u8, u32)>,
}

#[derive(Default)]
struct Topic {
    epoch: u64,
    last_batch: u64,
    records: Vec<(u8, u32)>,
}

/// What a request carries.
#[derive(Clone, Default)]
struct Client {
    holder: String,
    epoch: u64,
    claimed: Vec<Row>,
    batch: u64,
    remembered: u64,
}

struct Process {
    relay: Relay,
    action: Action,
    client: Client,
    resumes_at: Duration,
}

struct World {
    variant: Variant,
    random: StdRng,
    now: Duration,
    database: Database,
    replica: Database,
    topic: Topic,
    processes: Vec<Process>,
    /// Requests that their process has given up on, and that may still arrive.
    delayed: Vec<(Action, Client)>,
    /// Rows that have an ID and hold the lock of their key.
    uncommitted: BTreeMap<u8, (i64, Row)>,
    serial: u32,
}

impl World {
    fn new(variant: Variant, seed: u64) -> Self {
        let mut world = Self {
            variant,
            random: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            database: Database::default(),
            replica: Database::default(),
            topic: Topic::default(),
            processes: Vec::new(),
            delayed: Vec::new(),
            uncommitted: BTreeMap::new(),
            serial: 0,
        };
        world.processes = (0..3).map(|_| world.new_process()).collect();
        world
    }

    fn new_process(&mut self) -> Process {
        self.serial += 1;
        let client = Client { holder: format!("relay-{}", self.serial), ..Client::default() };
        let relay = Relay::new(client.holder.clone());
        Process { relay, action: Action::Inspect, client, resumes_at: self.now }
    }

    fn run(mut self) -> Audit {
        for _ in 0..FAULTY_STEPS {
            self.disturb();
            self.step(true);
        }

        for (id, row) in std::mem::take(&mut self.uncommitted).into_values() {
            self.commit(id, row);
        }
        for _ in 0..FAULTY_STEPS {
            self.repair();
            self.step(false);
        }
        self.audit()
    }

    fn disturb(&mut self) {
        let (at, lags) = (self.random.random_range(0..3), self.lags());
        match self.random.random_range(0..100) {
            0..35 => self.write(),
            35 => self.processes[at] = self.new_process(),
            36 => self.processes[at].relay.stop(self.now),
            37..40 => self.processes[at].resumes_at += Duration::from_secs(15),
            40..45 if !self.delayed.is_empty() => {
                let at = self.random.random_range(0..self.delayed.len());
                let (action, mut client) = self.delayed.swap_remove(at);
                self.apply(&action, &mut client);
            }
            45 => self.repair(),
            46..52 if lags => self.replica = self.database.clone(),
            52 if lags => {
                self.database = self.replica.clone();
                self.uncommitted.clear();
            }
            _ => {}
        }
    }

    fn lags(&self) -> bool {
        matches!(self.variant, Variant::Lagging | Variant::WithConsecutiveBatches)
    }

    /// Inserts a row or commits one, so that rows commit out of the order of their IDs.
    fn write(&mut self) {
        let key = self.random.random_range(0..KEYS);
        if let Some((id, row)) = self.uncommitted.remove(&key) {
            return self.commit(id, row);
        }

        self.serial += 1;
        self.database.last_id += 1;
        let is_invalid = self.random.random_bool(0.02);
        let row = Row { serial: self.serial, key, is_invalid, batch: None, has_error: false };
        self.uncommitted.insert(key, (self.database.last_id, row));
    }

    fn commit(&mut self, id: i64, row: Row) {
        self.database.committed.insert((row.key, row.serial));
        self.database.rows.insert(id, row);
    }

    /// An operator fixes the rows that are marked.
    fn repair(&mut self) {
        for row in self.database.rows.values_mut().filter(|row| row.has_error) {
            (row.is_invalid, row.has_error) = (false, false);
        }
    }

    fn step(&mut self, has_faults: bool) {
        let at = (0..3).min_by_key(|at| self.processes[*at].resumes_at).unwrap();
        let (action, mut client) =
            (self.processes[at].action.clone(), self.processes[at].client.clone());
        self.now = self.now.max(self.processes[at].resumes_at);
        if action == Action::Exit {
            self.processes[at] = self.new_process();
            return;
        }

        let outcome = match self.random.random_range(0..if has_faults { 25 } else { 1 }) {
            1 => {
                self.delayed.push((action, client.clone()));
                Outcome::Failed
            }
            2 => {
                self.apply(&action, &mut client.clone());
                Outcome::Failed
            }
            _ => self.apply(&action, &mut client),
        };

        let took = Duration::from_millis(self.random.random_range(1..200));
        let process = &mut self.processes[at];
        let step = process.relay.next(outcome, took, self.now + took);
        process.resumes_at = self.now + took + step.pause + step.wait;
        (process.action, process.client) = (step.action, client);
    }

    fn apply(&mut self, action: &Action, client: &mut Client) -> Outcome {
        match action {
            Action::Inspect => Outcome::Inspected {
                fence: self.database.fence.clone(),
                has_rows: !self.ready().is_empty(),
            },
            Action::Take(epoch) => {
                let fence = self.database.fence.as_ref();
                if fence.is_some_and(|fence| fence.epoch >= *epoch) {
                    return Outcome::Failed;
                }
                let (holder, sequence) = (client.holder.clone(), fence.map_or(0, |at| at.sequence));
                self.database.fence = Some(Fence { epoch: *epoch, holder, sequence });
                Outcome::Taken
            }
            Action::Register(epoch) if self.topic.epoch >= *epoch => {
                Outcome::Superseded(self.topic.epoch)
            }
            Action::Register(epoch) => {
                (self.topic.epoch, client.epoch) = (*epoch, *epoch);
                let is_forgetful = self.variant == Variant::WithoutReadingKafka;
                let sent = if is_forgetful { client.remembered } else { self.topic.last_batch };
                Outcome::Registered { sent }
            }
            Action::Claim(claim) => self.claim(claim, client),
            Action::Send(_) if self.topic.epoch != client.epoch => Outcome::Failed,
            Action::Send(_) if client.claimed.iter().any(|row| row.is_invalid) => {
                Outcome::Refused("invalid".into())
            }
            Action::Send(_) => {
                self.topic.records.extend(client.claimed.iter().map(|row| (row.key, row.serial)));
                (self.topic.last_batch, client.remembered) = (client.batch, client.batch);
                Outcome::Sent
            }
            Action::Exit => unreachable!("the process is replaced"),
        }
    }

    fn claim(&mut self, claim: &Claim, client: &mut Client) -> Outcome {
        let is_fenced = self.variant != Variant::WithoutDatabaseFence;
        let fence = self.database.fence.as_mut();
        let Some(fence) = fence.filter(|fence| fence.epoch == claim.epoch || !is_fenced) else {
            return Outcome::Failed;
        };
        fence.sequence += 1;
        if claim.limit == 0 {
            fence.holder = RELEASED.into();
        }

        let (sent, batch) = match self.variant {
            Variant::WithConsecutiveBatches => {
                (self.topic.last_batch, self.database.last_batch + 1)
            }
            Variant::Intact
            | Variant::Lagging
            | Variant::WithoutDatabaseFence
            | Variant::WithoutReadingKafka => (claim.sent.number, claim.batch),
        };
        let last_sent = claim.sent.last_id.unwrap_or(i64::MAX);
        self.database.rows.retain(|id, row| row.batch != Some(sent) || *id > last_sent);
        if let Some((refused, _)) = &claim.refused {
            let rows = self.database.rows.values_mut();
            rows.filter(|row| row.batch == Some(refused.number))
                .for_each(|row| row.has_error = true);
        }

        // The limit in bytes can end a batch at any row.
        let limit = (claim.limit as usize).min(self.random.random_range(1..12));
        let ids: Vec<_> = self.ready().into_iter().take(limit).collect();
        (client.claimed, client.batch, self.database.last_batch) = (Vec::new(), batch, batch);
        for id in &ids {
            let row = self.database.rows.get_mut(id).unwrap();
            row.batch = Some(batch);
            client.claimed.push(row.clone());
        }

        let count = u32::try_from(ids.len()).unwrap();
        Outcome::Claimed { count, last_id: ids.last().copied(), is_full: ids.len() == limit }
    }

    fn ready(&self) -> Vec<i64> {
        let mut held_back = BTreeSet::new();
        let mut is_ready = |row: &Row| {
            if row.has_error {
                held_back.insert(row.key);
            }
            !held_back.contains(&row.key)
        };
        self.database.rows.iter().filter(|(_, row)| is_ready(row)).map(|(id, _)| *id).collect()
    }

    fn audit(&self) -> Audit {
        let (mut audit, mut seen, mut last) = (Audit::default(), BTreeSet::new(), BTreeMap::new());
        for (key, serial) in &self.topic.records {
            if !seen.insert((*key, *serial)) {
                audit.repeated += 1;
            } else if last.insert(key, serial) > Some(serial) {
                audit.misordered += 1;
            }
        }
        audit.lost = self.database.committed.difference(&seen).count();
        (audit.sent, audit.left) = (seen.len(), self.database.rows.len());
        audit
    }
}

#[derive(Debug, Default)]
struct Audit {
    sent: usize,
    lost: usize,
    repeated: usize,
    misordered: usize,
    /// Rows that are still in the table.
    left: usize,
}

fn audits(variant: Variant) -> impl Iterator<Item = (u64, Audit)> {
    (0..SEEDS).map(move |seed| (seed, World::new(variant, seed).run()))
}

#[test]
fn each_row_is_sent_once_and_in_the_order_of_its_key() {
    for (seed, audit) in audits(Variant::Intact) {
        let faults = [audit.lost, audit.repeated, audit.misordered, audit.left];
        assert!(audit.sent > 100 && faults == [0; 4], "seed {seed}: {audit:?}");
    }
}

#[test]
fn failover_to_a_lagging_replica_repeats_rows_and_loses_none_that_survive() {
    let mut repeated = 0;
    for (seed, audit) in audits(Variant::Lagging) {
        assert_eq!([audit.lost, audit.misordered, audit.left], [0; 3], "seed {seed}: {audit:?}");
        repeated += audit.repeated;
    }
    assert!(repeated > 0);
}

#[test]
fn rows_repeat_without_the_fence_in_the_database() {
    assert!(audits(Variant::WithoutDatabaseFence).any(|(_, audit)| audit.repeated > 0));
}

#[test]
fn rows_repeat_unless_a_new_epoch_reads_the_last_batch_from_kafka() {
    assert!(audits(Variant::WithoutReadingKafka).any(|(_, audit)| audit.repeated > 0));
}

#[test]
fn consecutive_batch_numbers_lose_rows_in_a_failover() {
    assert!(audits(Variant::WithConsecutiveBatches).any(|(_, audit)| audit.lost > 0));
}

fn active_relay() -> Relay {
    let mut relay = Relay::new("ann".into());
    let outcomes = [
        Outcome::Inspected { fence: None, has_rows: true },
        Outcome::Taken,
        Outcome::Registered { sent: 0 },
    ];
    for outcome in outcomes {
        relay.next(outcome, Duration::ZERO, Duration::ZERO);
    }
    relay
}

#[test]
fn slow_queries_use_at_most_half_of_the_time_unless_there_is_a_backlog() {
    let took = Duration::from_millis(400);
    for (count, pause) in [(1, took), (BATCH_RECORDS, Duration::ZERO)] {
        let mut relay = active_relay();
        let is_full = count == BATCH_RECORDS;
        relay.next(Outcome::Claimed { count, last_id: Some(1), is_full }, took, took);
        assert_eq!(relay.next(Outcome::Sent, Duration::ZERO, took).pause, pause);
    }

    let empty = Outcome::Claimed { count: 0, last_id: None, is_full: false };
    assert_eq!(active_relay().next(empty, took, took).pause, took);
}

#[test]
fn standby_takes_over_from_a_relay_that_only_takes_new_epochs() {
    let takeover = |has_rows, claims_per_second| {
        let mut standby = Relay::new("bob".into());
        (0..60).find(|second| {
            let sequence = second * claims_per_second;
            let fence = Some(Fence { epoch: second + 1, holder: "ann".into(), sequence });
            let now = Duration::from_secs(*second);
            let step = standby.next(Outcome::Inspected { fence, has_rows }, Duration::ZERO, now);
            step.action != Action::Inspect
        })
    };
    assert_eq!([takeover(true, 0), takeover(true, 1), takeover(false, 0)], [Some(10), None, None]);
}
