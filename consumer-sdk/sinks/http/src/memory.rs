//! Fences in memory, for tests of a service's handlers.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use tenure_model::{Epoch, FenceRow, NextOffset};
use tokio::sync::{Mutex, MutexGuard};

use crate::fence::{Answer, Change, Fences};
use crate::refusal::Refusal;

/// Stores fences and a test's data `T` in memory, under one lock. Clones share the store.
#[derive(Debug)]
pub struct MemoryFences<T> {
    state: Arc<Mutex<State<T>>>,
}

#[derive(Clone, Debug, Default)]
struct State<T> {
    fences: BTreeMap<String, FenceRow>,
    answers: BTreeMap<(String, String), Answer>,
    data: T,
}

/// Open transaction. Dropped without a commit, it leaves everything as it was.
#[derive(Debug)]
pub struct MemoryTransaction<'t, T> {
    draft: State<T>,
    state: MutexGuard<'t, State<T>>,
}

impl<T> Clone for MemoryFences<T> {
    fn clone(&self) -> Self {
        Self { state: Arc::clone(&self.state) }
    }
}

impl<T: Clone + Default> Default for MemoryFences<T> {
    fn default() -> Self {
        Self { state: Arc::default() }
    }
}

impl<T: Clone> MemoryFences<T> {
    /// Opens a transaction; the next one waits for its end.
    pub async fn begin(&self) -> MemoryTransaction<'_, T> {
        let state = self.state.lock().await;
        MemoryTransaction { draft: state.clone(), state }
    }
}

impl<T> MemoryTransaction<'_, T> {
    /// The data.
    pub const fn data(&mut self) -> &mut T {
        &mut self.draft.data
    }

    /// Commits the fences and the data atomically.
    pub fn commit(mut self) {
        *self.state = self.draft;
    }
}

#[async_trait]
impl<T: Clone + Send + 'static> Fences for MemoryFences<T> {
    type Transaction<'t> = MemoryTransaction<'t, T>;

    async fn read(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
    ) -> Result<Option<FenceRow>, Refusal> {
        Ok(transaction.draft.fences.get(resource).cloned())
    }

    async fn register(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
        epoch: Epoch,
        holder: &str,
    ) -> Result<FenceRow, Refusal> {
        let fresh = FenceRow::new(epoch, holder.to_owned());
        let fences = &mut transaction.draft.fences;
        let fence = fences.entry(resource.to_owned()).or_insert_with(|| fresh.clone());
        if fence.epoch < epoch {
            let displaced = Some(fence.epoch);
            let FenceRow { next_offset, sequence, .. } = *fence;
            *fence = FenceRow { next_offset, sequence, displaced, ..fresh };
        }
        let is_ours = fence.epoch == epoch && fence.holder == holder;
        let current = fence.epoch;
        let refusal = Refusal::Stale { given: epoch, current };
        if is_ours { Ok(fence.clone()) } else { Err(refusal) }
    }

    async fn begin(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
        epoch: Epoch,
    ) -> Result<FenceRow, Refusal> {
        let fence = transaction.draft.fences.get(resource).cloned();
        let current = fence.as_ref().map(|fence| fence.epoch);
        let fence = fence.filter(|fence| fence.epoch == epoch);
        fence.ok_or_else(|| Refusal::of_epochs(epoch, current))
    }

    async fn end(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
        next: Option<NextOffset>,
    ) -> Result<FenceRow, Refusal> {
        let fence = transaction.draft.fences.get_mut(resource).map(|fence| {
            fence.next_offset = next;
            fence.sequence += 1;
            fence.clone()
        });
        fence.ok_or(Refusal::Absent)
    }

    async fn recall(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
        key: &str,
    ) -> Result<Option<Answer>, Refusal> {
        let key = (resource.to_owned(), key.to_owned());
        Ok(transaction.draft.answers.get(&key).cloned())
    }

    async fn keep(
        &self,
        transaction: &mut MemoryTransaction<'_, T>,
        resource: &str,
        key: &str,
        answer: &Answer,
    ) -> Result<(), Refusal> {
        let key = (resource.to_owned(), key.to_owned());
        transaction.draft.answers.insert(key, answer.clone());
        Ok(())
    }

    async fn alone(&self, change: Change) -> Result<FenceRow, Refusal> {
        let store = self.clone();
        let mut transaction = store.begin().await;
        let fence = change.apply(&store, &mut transaction).await?;
        transaction.commit();
        Ok(fence)
    }
}
