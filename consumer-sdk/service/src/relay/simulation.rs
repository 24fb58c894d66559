//! Runs relays against a modelled database and topic. Any step can be slow, delayed, lost, or followed by a crash.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::machine::{Action, Claim, Faults, Notice, Outcome, Relay, Selection};
use super::standby::{Fence, HEARTBEAT_INTERVAL, RELEASED};

const SEEDS: u64 = 300;
const FAULTY_STEPS: u32 = 3000;
const KEYS: u8 = 4;

/// A longer send fails.
const SEND_MAX: Duration = Duration::from_secs(10);

/// How long the relays may need for the remaining rows once the faults have ended.
const RECOVERY_MAX: Duration = Duration::from_secs(180);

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
    /// A batch has the same size after a failure.
    WithoutShrinking,
    /// Only a claim shows that a relay is alive.
    WithoutHeartbeats,
    /// A refused row is not tried again.
    WithoutRetries,
}

/// Whether a strict topic refuses a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Validity {
    Valid,
    /// The topic's limits show it.
    EvidentlyInvalid,
    /// Only a send shows it.
    Invalid,
}

#[derive(Clone)]
struct Row {
    /// Unique even if a failover repeats an ID, and rising within a key.
    serial: u32,
    key: u8,
    validity: Validity,
    batch: Option<u64>,
    has_error: bool,
}

#[derive(Clone, Default)]
struct Database {
    fence: Option<Fence>,
    /// The last holder that has sent a heartbeat, and the number of all heartbeats.
    heartbeats: (String, u64),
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
    is_strict: bool,
    /// The time that a quota allows for each record.
    record_time: Duration,
}

/// What a request carries.
#[derive(Clone, Default)]
struct Client {
    holder: String,
    epoch: u64,
    claimed: Vec<Row>,
    batch: u64,
    remembered: u64,
    knows_strict: bool,
}

struct Process {
    relay: Relay,
    action: Action,
    client: Client,
    /// When the action starts or, once it has a duration, ends.
    resumes_at: Duration,
    took: Option<Duration>,
    beats_at: Duration,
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
    /// The most rows that the limit in bytes lets into a batch.
    batch_rows_max: usize,
    notices: Vec<Notice>,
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
            batch_rows_max: 12,
            notices: Vec::new(),
        };
        world.processes = (0..3).map(|_| world.new_process()).collect();
        world
    }

    fn new_process(&mut self) -> Process {
        self.serial += 1;
        let client = Client { holder: format!("relay-{}", self.serial), ..Client::default() };
        let relay = Relay::new(client.holder.clone());
        let (resumes_at, beats_at) = (self.now, self.now);
        Process { relay, action: Action::Inspect, client, resumes_at, took: None, beats_at }
    }

    fn run(mut self) -> Audit {
        for _ in 0..FAULTY_STEPS {
            self.disturb();
            self.step(true);
        }

        for (id, row) in std::mem::take(&mut self.uncommitted).into_values() {
            self.commit(id, row);
        }
        // No operator touches a row.
        (self.topic.is_strict, self.topic.record_time) = (false, Duration::ZERO);
        self.time_until(RECOVERY_MAX, |world| world.database.rows.is_empty());
        self.audit()
    }

    /// Runs without faults. `None` if `is_done` does not hold within `limit`.
    fn time_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let started = self.now;
        while !is_done(self) && self.now <= started + limit {
            self.step(false);
        }
        Some(self.now - started).filter(|took| *took <= limit)
    }

    fn disturb(&mut self) {
        let (at, lags) = (self.random.random_range(0..3), self.lags());
        match self.random.random_range(0..200) {
            0..35 => self.write(),
            35 => self.processes[at] = self.new_process(),
            36 => self.processes[at].relay.stop(self.now),
            37..40 => {
                let process = &mut self.processes[at];
                process.resumes_at = process.resumes_at.max(self.now + Duration::from_secs(15));
                process.beats_at = self.now + Duration::from_secs(15);
            }
            40..45 if !self.delayed.is_empty() => {
                let at = self.random.random_range(0..self.delayed.len());
                let (action, mut client) = self.delayed.swap_remove(at);
                self.apply(&action, &mut client);
            }
            45 => self.topic.is_strict ^= true,
            46..52 if lags => self.replica = self.database.clone(),
            52 if lags => {
                self.database = self.replica.clone();
                self.uncommitted.clear();
            }
            53 => {
                let millis = [0, 0, 300, 3000][self.random.random_range(0..4)];
                self.topic.record_time = Duration::from_millis(millis);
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

        let validity = match self.random.random_range(0..50) {
            0 => Validity::EvidentlyInvalid,
            1 => Validity::Invalid,
            _ => Validity::Valid,
        };
        let row = self.new_row(key, validity);
        self.uncommitted.insert(key, row);
    }

    fn new_row(&mut self, key: u8, validity: Validity) -> (i64, Row) {
        self.serial += 1;
        self.database.last_id += 1;
        let row = Row { serial: self.serial, key, validity, batch: None, has_error: false };
        (self.database.last_id, row)
    }

    fn commit(&mut self, id: i64, row: Row) {
        self.database.committed.insert((row.key, row.serial));
        self.database.rows.insert(id, row);
    }

    /// Starts or ends the next action of one process.
    fn step(&mut self, has_faults: bool) {
        let at = (0..3).min_by_key(|at| self.processes[*at].resumes_at).unwrap();
        self.now = self.now.max(self.processes[at].resumes_at);
        self.send_heartbeats();
        if self.processes[at].action == Action::Exit {
            self.processes[at] = self.new_process();
            return;
        }
        let Some(took) = self.processes[at].took.take() else { return self.start(at) };

        let (action, mut client) =
            (self.processes[at].action.clone(), self.processes[at].client.clone());
        let outcome = match self.random.random_range(0..if has_faults { 25 } else { 1 }) {
            1 => {
                self.delayed.push((action, client.clone()));
                Outcome::Failed
            }
            2 => {
                self.apply(&action, &mut client.clone());
                Outcome::Failed
            }
            _ if took == SEND_MAX => Outcome::Failed,
            _ => self.apply(&action, &mut client),
        };

        let process = &mut self.processes[at];
        let step = process.relay.next(outcome, took, self.now);
        process.resumes_at = self.now + step.pause + step.wait;
        (process.action, process.client) = (step.action, client);
        self.notices.extend(step.notice);
    }

    fn start(&mut self, at: usize) {
        let process = &mut self.processes[at];
        let mut took = Duration::from_millis(self.random.random_range(1..100));
        if let Action::Send(_) = process.action {
            took += self.topic.record_time * u32::try_from(process.client.claimed.len()).unwrap();
        }
        process.took = Some(took.min(SEND_MAX));
        process.resumes_at = self.now + took.min(SEND_MAX);
    }

    fn send_heartbeats(&mut self) {
        for process in self.processes.iter_mut().filter(|process| process.beats_at <= self.now) {
            process.beats_at = self.now + HEARTBEAT_INTERVAL;
            if process.relay.sends_heartbeats() && self.variant != Variant::WithoutHeartbeats {
                self.database.heartbeat(&process.client.holder);
            }
        }
    }

    fn apply(&mut self, action: &Action, client: &mut Client) -> Outcome {
        match action {
            Action::Inspect => Outcome::Inspected {
                fence: self.database.fence.clone().map(|fence| {
                    let (holder, count) = &self.database.heartbeats;
                    Fence { heartbeats: (*holder == fence.holder).then_some(*count), ..fence }
                }),
                has_rows: self.ready().next().is_some(),
                has_refused: self.database.rows.values().any(|row| row.has_error),
            },
            Action::Take(epoch) => {
                let fence = self.database.fence.as_ref();
                if fence.is_some_and(|fence| fence.epoch >= *epoch) {
                    return Outcome::Failed;
                }
                let (holder, sequence) = (client.holder.clone(), fence.map_or(0, |at| at.sequence));
                self.database.fence =
                    Some(Fence { epoch: *epoch, holder, sequence, heartbeats: None });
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
            Action::Describe => {
                let knew = std::mem::replace(&mut client.knows_strict, self.topic.is_strict);
                Outcome::Described { has_changed: knew != self.topic.is_strict }
            }
            Action::Claim(claim) => self.claim(claim, client),
            Action::Send(_) if self.topic.epoch != client.epoch => Outcome::Failed,
            Action::Send(_)
                if self.topic.is_strict
                    && client.claimed.iter().any(|row| row.validity != Validity::Valid) =>
            {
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
        if claim.selection == Selection::Release {
            fence.holder = RELEASED.into();
        }

        let (sent, batch) = match self.variant {
            Variant::WithConsecutiveBatches => {
                (self.topic.last_batch, self.database.last_batch + 1)
            }
            Variant::Intact
            | Variant::Lagging
            | Variant::WithoutDatabaseFence
            | Variant::WithoutReadingKafka
            | Variant::WithoutShrinking
            | Variant::WithoutHeartbeats
            | Variant::WithoutRetries => (claim.sent.number, claim.batch),
        };
        let last_sent = claim.sent.last_id.unwrap_or(i64::MAX);
        self.database.rows.retain(|id, row| row.batch != Some(sent) || *id > last_sent);
        self.mark(claim, client);

        let (ids, is_full) = self.select(claim.selection, client);
        let mut faults = Faults::new();
        (client.claimed, client.batch, self.database.last_batch) = (Vec::new(), batch, batch);
        for id in &ids {
            let row = self.database.rows.get_mut(id).unwrap();
            row.batch = Some(batch);
            client.claimed.push(row.clone());
            if !client.may_send(row) {
                faults.entry("evident".into()).or_default().push(*id);
            }
        }

        let count = u32::try_from(ids.len()).unwrap();
        Outcome::Claimed { count, last_id: ids.last().copied(), is_full, faults }
    }

    fn mark(&mut self, claim: &Claim, client: &Client) {
        for (id, row) in &mut self.database.rows {
            let is_refused = claim.refused.as_ref().is_some_and(|(batch, faults)| {
                row.batch == Some(*batch) && faults.values().any(|ids| ids.contains(id))
            });
            let is_cleared = claim.clears_errors && client.may_send(row);
            row.has_error = is_refused || (row.has_error && !is_cleared);
        }
    }

    /// The IDs, and whether they fill the batch.
    fn select(&mut self, selection: Selection, client: &Client) -> (Vec<i64>, bool) {
        match selection {
            Selection::Ready { .. } if self.variant == Variant::WithoutShrinking => {
                (self.ready().collect(), false)
            }
            Selection::Ready { limit } => {
                // The limit in bytes can end a batch at any row.
                let limit = (limit as usize).min(self.random.random_range(1..self.batch_rows_max));
                let ids: Vec<_> = self.ready().take(limit).collect();
                let is_full = ids.len() == limit;
                (ids, is_full)
            }
            Selection::Refused { after_id } if self.variant != Variant::WithoutRetries => {
                let mut keys = BTreeSet::new();
                let rows = self.database.rows.iter();
                let heads = rows.filter(|(_, row)| {
                    keys.insert(row.key) && row.has_error && client.may_send(row)
                });
                let next = heads.map(|(id, _)| *id).min_by_key(|id| (*id <= after_id, *id));
                (Vec::from_iter(next), false)
            }
            Selection::Refused { .. } | Selection::Release => (Vec::new(), false),
        }
    }

    fn ready(&self) -> impl Iterator<Item = i64> {
        let mut held_back = BTreeSet::new();
        let mut is_ready = move |row: &Row| {
            if row.has_error {
                held_back.insert(row.key);
            }
            !held_back.contains(&row.key)
        };
        self.database.rows.iter().filter(move |(_, row)| is_ready(row)).map(|(id, _)| *id)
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
        audit.is_reported_as_shared = self.notices.contains(&Notice::SharedState);
        audit
    }
}

impl Database {
    fn heartbeat(&mut self, holder: &str) {
        if self.fence.as_ref().is_some_and(|fence| fence.holder == holder) {
            self.heartbeats = (holder.to_owned(), self.heartbeats.1 + 1);
        }
    }
}

impl Client {
    fn may_send(&self, row: &Row) -> bool {
        !self.knows_strict || row.validity != Validity::EvidentlyInvalid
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
    is_reported_as_shared: bool,
}

fn audits(variant: Variant) -> impl Iterator<Item = (u64, Audit)> {
    (0..SEEDS).map(move |seed| (seed, World::new(variant, seed).run()))
}

#[test]
fn each_row_is_sent_once_and_in_the_order_of_its_key() {
    for (seed, audit) in audits(Variant::Intact) {
        let faults = [audit.lost, audit.repeated, audit.misordered, audit.left];
        assert!(audit.sent > 100 && faults == [0; 4], "seed {seed}: {audit:?}");
        assert!(!audit.is_reported_as_shared, "seed {seed}");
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

#[test]
fn rows_remain_unless_a_refusal_is_tried_again() {
    assert!(audits(Variant::WithoutRetries).any(|(_, audit)| audit.left > 0));
}
