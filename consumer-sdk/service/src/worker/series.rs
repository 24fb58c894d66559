//! What a partition keeps between the transactions of one batch.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_sdk::model::NextOffset;
use tenure_sink_postgres::Runs;
use tokio::sync::{Mutex, MutexGuard};

/// Held by the running transaction of all services with `one_at_a_time`. Waiters take turns.
static TURN: Mutex<()> = Mutex::const_new(());

type Turn = MutexGuard<'static, ()>;

/// Consecutive writes of one partition. Dropping it rolls back a transaction that was begun for the next one.
#[derive(Default)]
pub(crate) struct Series {
    pub(super) runs: Arc<Runs>,
    /// The records whose letters are in the dead-letter topic. A batch that is split does not send them again.
    pub(super) sent_letters: BTreeSet<NextOffset>,
    turn: Option<Turn>,
}

impl Series {
    /// Waits until no other transaction of the process runs.
    pub(super) async fn take_turn(&mut self) -> Turn {
        match self.turn.take() {
            Some(turn) => turn,
            None => TURN.lock().await,
        }
    }

    /// A run keeps the turn, because its next transaction may have begun.
    pub(super) fn end_write(&mut self, turn: Option<Turn>) {
        self.turn = turn.filter(|_| self.runs.is_waiting());
    }
}

impl Drop for Series {
    fn drop(&mut self) {
        self.runs.close();
    }
}
