//! A model of PostgreSQL that interprets the statements which a service sends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tenure_sdk::sink::rows::{Columns, Rows};
use tokio::time::{Instant, sleep};

use super::controls::Protection;
use super::locks::{Locks, Mode, TransactionId};
use super::markers::Markers;

/// How long a registration waits before it ends the previous owner's transaction.
const PATIENCE: Duration = Duration::from_millis(500);

const ACTIVE_FOR: Duration = Duration::from_millis(1200);

#[derive(Debug, thiserror::Error)]
#[error("SQLSTATE {code}")]
pub(super) struct SqlError {
    pub(super) code: &'static str,
    pub(super) detail: Option<String>,
}

impl From<&'static str> for SqlError {
    fn from(code: &'static str) -> Self {
        Self { code, detail: None }
    }
}

#[derive(Clone, Default)]
pub(super) struct Fence {
    pub(super) epoch: u64,
    holder: String,
    pub(super) next_offset: Option<u64>,
    pub(super) sequence: u64,
}

/// What a transaction leaves for one record.
#[derive(Clone, Debug)]
pub(super) struct Effect {
    /// The record's idempotency key.
    pub(super) id: String,
    pub(super) is_dead_letter: bool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) fences: BTreeMap<String, Fence>,
    pub(super) markers: Markers,
    /// In the order of their commits.
    pub(super) effects: Vec<(Effect, Instant)>,
    /// How often each SQLSTATE was raised, and other events.
    pub(super) counts: BTreeMap<&'static str, usize>,
    /// How often the handler has run for each record.
    pub(super) calls: BTreeMap<String, usize>,
    last_statements: BTreeMap<TransactionId, Instant>,
    terminated: BTreeSet<TransactionId>,
    last_id: TransactionId,
}

pub(super) struct Database {
    pub(super) state: Mutex<State>,
    pub(super) locks: Locks,
    rng: Mutex<StdRng>,
}

impl Database {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let rng = Mutex::new(StdRng::seed_from_u64(seed));
        Arc::new(Self { state: Mutex::default(), locks: Locks::default(), rng })
    }

    pub(super) fn begin(self: &Arc<Self>) -> Transaction {
        let mut state = self.state.lock();
        state.last_id += 1;
        Transaction {
            database: Arc::clone(self),
            id: state.last_id,
            statement_timeout: Duration::from_secs(3600),
            idle_timeout: Duration::MAX,
            fences: BTreeMap::new(),
            effects: Vec::new(),
            marker_changes: Vec::new(),
            entered: None,
        }
    }

    /// Loses every commit of the next `lag`, and then ends all sessions, like a failover to an asynchronous standby.
    pub(super) async fn fail_over(&self, lag: Duration) {
        let copy =
            |state: &State| (state.fences.clone(), state.markers.clone(), state.effects.clone());
        let standby = copy(&self.state.lock());
        sleep(lag).await;

        let mut state = self.state.lock();
        (state.fences, state.markers, state.effects) = standby;
        let sessions = 1..=state.last_id;
        state.terminated.extend(sessions.clone());
        sessions.for_each(|id| self.locks.release_all(id));
    }

    pub(super) fn happens(&self, probability: f64) -> bool {
        self.rng.lock().random_bool(probability)
    }

    pub(super) fn count_call(&self, id: String) {
        *self.state.lock().calls.entry(id).or_default() += 1;
    }

    pub(super) fn count(&self, event: &'static str) {
        *self.state.lock().counts.entry(event).or_default() += 1;
    }
}

/// Rolls back when dropped.
pub(super) struct Transaction {
    pub(super) database: Arc<Database>,
    pub(super) id: TransactionId,
    statement_timeout: Duration,
    pub(super) idle_timeout: Duration,
    pub(super) fences: BTreeMap<String, Fence>,
    pub(super) effects: Vec<Effect>,
    /// A marker without a start is deleted.
    pub(super) marker_changes: Vec<((String, u64), Option<u64>)>,
    /// The resource and the epoch of a parallel key's call.
    pub(super) entered: Option<(String, u64)>,
}

impl Transaction {
    /// One round trip of 1 or 2 ms.
    pub(super) async fn run(&mut self, text: &str) -> Result<Rows, SqlError> {
        sleep(Duration::from_millis(1 + u64::from(self.database.happens(0.3)))).await;
        self.check_open()?;

        let last = self.database.state.lock().last_statements.insert(self.id, Instant::now());
        if last.is_some_and(|at| at.elapsed() > self.idle_timeout) {
            self.terminate(self.id);
            return Err("25P03".into());
        }

        let mut rows = Rows::new();
        for statement in text.split("; ").map(str::trim).filter(|text| !text.is_empty()) {
            let row = self.statement_within_lock_timeout(statement).await;
            let row = row.inspect_err(|error| self.database.count(error.code))?;
            let number = statement.strip_prefix("SELECT *, ").map(|rest| between(rest, "", " "));
            rows.extend(
                row.map(|row| row.into_iter().chain(number.map(|n| Some(n.into()))).collect()),
            );
        }
        self.database.state.lock().last_statements.insert(self.id, Instant::now());
        Ok(rows)
    }

    pub(super) async fn lock(&self, name: &str, mode: Mode) -> Result<(), SqlError> {
        let locks = &self.database.locks;
        if let Err(code) = locks.acquire(self.id, name, mode, self.statement_timeout).await {
            self.database.count(code);
            self.terminate(self.id);
            return Err(code.into());
        }

        self.database.state.lock().last_statements.insert(self.id, Instant::now());
        self.check_open()
    }

    /// Commits, and begins another transaction.
    pub(super) fn commit_and_chain(&mut self) -> Result<(), SqlError> {
        let next = self.database.begin();
        std::mem::replace(self, next).commit()
    }

    pub(super) fn commit(mut self) -> Result<(), SqlError> {
        self.check_open()?;
        if !self.effects.is_empty() {
            self.database.count("commit");
        }

        if self
            .entered
            .as_ref()
            .is_some_and(|(resource, epoch)| self.fence(resource).unwrap().epoch != *epoch)
        {
            self.database.count("late commit");
        }

        let mut state = self.database.state.lock();
        state.fences.append(&mut self.fences);
        for (key, first) in self.marker_changes.drain(..) {
            match first {
                Some(first) => state.markers.insert(key, first),
                None => state.markers.remove(&key),
            };
        }
        state.effects.extend(self.effects.drain(..).map(|effect| (effect, Instant::now())));
        Ok(())
    }

    /// Only locks take time in the model, so both timeouts are one.
    async fn statement_within_lock_timeout(
        &mut self,
        text: &str,
    ) -> Result<Option<Columns>, SqlError> {
        let Some((_, rest)) = text.split_once("set_config('lock_timeout', '") else {
            return self.statement(text).await;
        };

        let (limit, rest) = rest.split_once("', true), ").unwrap();
        let limit = Duration::from_millis(limit.parse().unwrap());
        let of_session = std::mem::replace(&mut self.statement_timeout, limit);
        let row = self.statement(rest).await;
        self.statement_timeout = of_session;
        row
    }

    async fn statement(&mut self, text: &str) -> Result<Option<Columns>, SqlError> {
        let quoted: Vec<_> = text.split('\'').skip(1).step_by(2).collect();
        if let Some(row) = self.marker_statement(text, &quoted).await {
            return row;
        } else if let Some(limit) = text.strip_prefix("SET LOCAL statement_timeout = ") {
            self.statement_timeout = Duration::from_millis(limit.parse().unwrap());
        } else if let Some(limit) =
            text.strip_prefix("SET LOCAL idle_in_transaction_session_timeout = ")
        {
            self.idle_timeout = Duration::from_millis(limit.parse().unwrap());
        } else if text.contains("set_config('idle_in_transaction_session_timeout'") {
            self.idle_timeout =
                Duration::from_millis(between(text, "least(", ",").parse().unwrap());
        } else if text.contains("_advisory_xact_lock") && Protection::SerialLock.is_removed() {
            self.database.count("lock ignored");
        } else if text.contains("pg_advisory_xact_lock") {
            if Protection::LockWait.is_removed() {
                self.statement_timeout = Duration::from_secs(3600);
            }
            for call in text.split("pg_advisory_xact_lock").skip(1) {
                let mode = if call.starts_with("_shared") { Mode::Shared } else { Mode::Exclusive };
                self.lock(between(call, "'", "'"), mode).await?;
            }
        } else if text.contains("pg_stat_activity") {
            return Ok(self.has_active_holders(&quoted[1..3]).then(Columns::new));
        } else if text.contains("tenure_fence_register(resource, ") {
            let epoch: u64 = text.rsplit(' ').next().unwrap().parse().unwrap();
            if let Some(fence) = self.fence(quoted[1]).filter(|fence| fence.epoch == epoch) {
                self.register(quoted[1], epoch, &fence.holder).await?;
            }
        } else if text.contains("tenure_fence_register(") {
            self.register(quoted[0], between(text, "', ", ",").parse().unwrap(), quoted[1]).await?;
            return Ok(self.row(quoted[0]));
        } else if text.contains("tenure_fence_begin_many(") {
            self.move_offsets(&quoted).await?;
        } else if text.contains("tenure_fence_start(") {
            self.start(&quoted).await?;
        } else if text.contains("tenure_fence_begin(") {
            self.lock_fence(quoted[0], between(text, "', ", ")").parse().unwrap()).await?;
        } else if text.contains("SET sequence = sequence + 2") {
            let sequence: u64 = text.rsplit(' ').next().unwrap().parse().unwrap();
            let fence = self.fences.get_mut(quoted[0]).unwrap();
            fence.sequence += 2 * u64::from(fence.sequence == sequence);
        } else if text.contains("FROM tenure_fence WHERE resource") {
            return Ok(self.row(quoted[0]));
        } else if text.contains("tenure_fence_leader_epoch") || text.contains("has_table_privilege")
        {
            return Ok(Some(Columns::new()));
        } else if text.starts_with("INSERT INTO tenure_dead_letter")
            || text.starts_with("INSERT INTO tenure_deferred")
        {
            // The literals are the group and the ID.
            let id = quoted[1].to_owned();
            self.effects.push(Effect { id, is_dead_letter: true });
        } else {
            let ignored = [
                "SELECT 'x'",
                "SELECT WHERE CASE",
                "RESET",
                "SET LOCAL ROLE",
                "SET LOCAL tenure.reads_markers",
                "SET CONSTRAINTS",
                "DECLARE",
                "CLOSE",
                "DELETE",
                "SELECT set_config",
                "SELECT tenure_fence_set_leader(",
                "CALL tenure_fence_protect()",
                "SELECT (CASE concat(",
            ];
            assert!(ignored.iter().any(|start| text.starts_with(start)), "not modelled: {text}");
        }
        Ok(None)
    }

    async fn register(&mut self, resource: &str, epoch: u64, holder: &str) -> Result<(), SqlError> {
        let locks = &self.database.locks;
        while locks.acquire(self.id, resource, Mode::Exclusive, PATIENCE).await.is_err() {
            locks.holders(resource).into_iter().for_each(|holder| self.terminate(holder));
        }

        let mut fence = self.fence(resource).unwrap_or_default();
        if fence.epoch > epoch {
            return Err(SqlError { code: "TN002", detail: Some(fence.epoch.to_string()) });
        }
        (fence.epoch, fence.holder) = (epoch, holder.to_owned());
        self.fences.insert(resource.to_owned(), fence);
        Ok(())
    }

    async fn move_offsets(&mut self, arrays: &[&str]) -> Result<(), SqlError> {
        let [resources, epochs, sequences, offsets] = [0, 1, 2, 3].map(|at| {
            Vec::from_iter(
                between(arrays[at], "{", "}").split(',').map(|text| text.trim_matches('"')),
            )
        });

        for (at, resource) in resources.into_iter().enumerate() {
            self.move_offset([resource, epochs[at], sequences[at], offsets[at]]).await?;
        }
        Ok(())
    }

    async fn start(&mut self, arguments: &[&str]) -> Result<(), SqlError> {
        let [lock_limit, idle_limit] =
            [4, 5].map(|at| Duration::from_millis(arguments[at].parse().unwrap()));
        self.idle_timeout = self.idle_timeout.min(idle_limit);

        let of_session = self.statement_timeout;
        self.statement_timeout = of_session.min(lock_limit);
        let moved = self.move_offset([0, 1, 2, 3].map(|at| arguments[at])).await;
        self.statement_timeout = of_session;
        moved
    }

    async fn move_offset(
        &mut self,
        [resource, epoch, sequence, next]: [&str; 4],
    ) -> Result<(), SqlError> {
        let fence = self.lock_fence(resource, epoch.parse().unwrap()).await?;
        if fence.sequence.to_string() != sequence && !Protection::Fence.is_removed() {
            return Err("TN003".into());
        }

        fence.next_offset = next.parse().ok();
        fence.sequence += 1;
        Ok(())
    }

    async fn lock_fence(&mut self, resource: &str, epoch: u64) -> Result<&mut Fence, SqlError> {
        self.lock(resource, Mode::Exclusive).await?;
        let fence = self.fence(resource).unwrap();
        if fence.epoch != epoch && !Protection::Fence.is_removed() {
            return Err(SqlError { code: "TN002", detail: Some(fence.epoch.to_string()) });
        }
        Ok(self.fences.entry(resource.to_owned()).or_insert(fence))
    }

    fn has_active_holders(&self, locks: &[&str]) -> bool {
        let state = self.database.state.lock();
        let is_active = |id: &TransactionId| {
            state.last_statements.get(id).is_some_and(|at| at.elapsed() < ACTIVE_FOR)
                || self.database.locks.awaited(*id).is_some_and(|name| !name.starts_with("table"))
        };
        let holders =
            Vec::from_iter(locks.iter().flat_map(|name| self.database.locks.holders(name)));
        !holders.is_empty() && holders.iter().all(is_active)
    }

    pub(super) fn fence(&self, resource: &str) -> Option<Fence> {
        let committed = || self.database.state.lock().fences.get(resource).cloned();
        self.fences.get(resource).cloned().or_else(committed)
    }

    fn row(&self, resource: &str) -> Option<Columns> {
        let Fence { epoch, holder, next_offset, sequence } = self.fence(resource)?;
        let next_offset = next_offset.map(|offset| offset.to_string());
        Some(vec![
            Some(epoch.to_string()),
            Some(holder),
            next_offset,
            Some(sequence.to_string()),
            None,
        ])
    }

    pub(super) fn terminate(&self, id: TransactionId) {
        self.database.state.lock().terminated.insert(id);
        self.database.locks.release_all(id);
    }

    fn check_open(&self) -> Result<(), SqlError> {
        let is_terminated = self.database.state.lock().terminated.contains(&self.id);
        if is_terminated { Err("57P01".into()) } else { Ok(()) }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.database.locks.release_all(self.id);
    }
}

pub(super) fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}
