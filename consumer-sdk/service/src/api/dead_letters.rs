//! Lists dead letters and retries them through the handler.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail};
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{ErrorCode, Partition};
use tenure_sdk::session::{CallError, CoordinatorClient};
use tenure_sdk::sink::{BoxError, FenceStore, SinkError};
use tenure_stored::{Change, Disclosure};

use crate::home::{Claim, Home, Transaction, claim};
use crate::route::condition::Unselected;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::{Fate, describe};
use crate::route::{Entry, Route};
use crate::stored::letter_table::LetterTable;
use crate::stored::records::DeadLetter;
use crate::worker::Worker;

/// A letter's route, its entry unless it is skipped, and its deletion.
type PreparedRetry<X> = (Arc<dyn Route<X>>, Vec<Entry>, Change);

const COORDINATOR_CALL_MAX: Duration = Duration::from_secs(10);

/// The dead letters of a service. Works while the service runs elsewhere.
///
/// If coordinators are set, a retry refuses the letters of a partition that is paused or fenced. Otherwise it needs only the
/// database.
pub struct DeadLetters<X: Transaction> {
    pub(crate) worker: Worker<X>,
    pub(crate) coordinator: Option<CoordinatorClient>,
}

/// The result of [`DeadLetters::retry_all`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryReport {
    /// Number of letters that were handled and deleted.
    pub handled: usize,
    /// The ID and the error of each letter that remains.
    pub failed: Vec<(String, String)>,
}

impl<X: Transaction<Home = H>, H: Home<Tx = X, Sink = H> + FenceStore> DeadLetters<X> {
    /// Returns up to `limit` letters, ordered by topic, partition and offset.
    ///
    /// # Errors
    ///
    /// If the table cannot be read.
    pub async fn list(&self, limit: u32) -> Result<Vec<DeadLetter>> {
        let rows = self.worker.home.query(&self.table().select_first(limit)).await?;
        rows.iter().map(DeadLetter::decode).collect()
    }

    /// Runs one letter through the decoder, the `before` step and the handler, and deletes it in the same transaction.
    ///
    /// Later records of its key may have been handled already. Of two concurrent retries, the later fences the earlier.
    ///
    /// # Errors
    ///
    /// If there is no such letter, no handler selects it, or it fails again. It then remains in the table.
    pub async fn retry(&self, id: &str) -> Result<()> {
        let handled = self.retry_as(&mut self.claim().await?, id).await?;
        handled.map_err(|error| anyhow!("cannot retry dead letter {id}: {}", describe(&*error)))
    }

    /// Retries every letter once, as [`DeadLetters::retry`] does, and those of each partition in the order of their offsets.
    ///
    /// # Errors
    ///
    /// If the database fails or another retry takes over. It is safe to call again.
    pub async fn retry_all(&self) -> Result<RetryReport> {
        let mut claim = self.claim().await?;
        let mut report = RetryReport::default();

        let store = self.worker.store(Disclosure::Whole);
        let mut last_id = String::new();
        loop {
            let ids = store.letters_after(&last_id).await.map_err(Error::from_boxed)?;
            let Some(last) = ids.last() else { return Ok(report) };
            last_id.clone_from(last);

            for id in ids {
                match self.retry_as(&mut claim, &id).await? {
                    Ok(()) => report.handled += 1,
                    Err(error) => report.failed.push((id, describe(&*error))),
                }
            }
        }
    }

    /// A letter that is read after this cannot be handled by an earlier retry anymore.
    async fn claim(&self) -> Result<Claim<H>> {
        claim(&self.worker.home, &LetterTable::resource(&self.worker.group)).await
    }

    /// The inner error concerns only this letter.
    async fn retry_as(&self, claim: &mut Claim<H>, id: &str) -> Result<Result<(), BoxError>> {
        let (route, entries, change) = match self.prepare(&claim.grant, id).await {
            Ok(prepared) => prepared,
            // Each further letter would wait as long.
            Err(error) if error.is::<CallError>() => bail!(
                "cannot find out whether the group is paused: {error}; to retry regardless, set no coordinators"
            ),
            Err(error) => return Ok(Err(error)),
        };
        let record = entries.first().map(|entry| Arc::clone(&entry.record));

        let Claim { grant, writer, resume } = claim;
        match self.worker.write_alone(grant, writer, &route, entries, vec![change], *resume).await {
            Err(SinkError::Rejected(error) | SinkError::Transient { source: error, .. }) => {
                Ok(Err(error))
            }
            written => {
                written?;
                if let Some(record) = record {
                    self.worker.run_callbacks(&record).await;
                }
                Ok(Ok(()))
            }
        }
    }

    async fn get(&self, id: &str) -> Result<DeadLetter> {
        let rows = self.worker.home.query(&self.table().select_one(id)).await?;
        DeadLetter::decode(rows.first().context("it is not in the table")?)
    }

    async fn prepare(&self, grant: &Grant, id: &str) -> Result<PreparedRetry<X>, BoxError> {
        if self.worker.store(Disclosure::Whole).is_read_again(id).await? {
            return Err("the group's offset is before it, so the service will read it again".into());
        }

        // A replay may have handled the letter just before the offset was read.
        let letter = self.get(id).await?;
        if self.is_paused(letter.record.partition).await? {
            return Err("its partition is paused or its group is fenced: end that first, as `tenure why` shows".into());
        }

        let route = Arc::clone(&self.worker.topic(&letter.record.topic)?.route);
        let record =
            Delivery::new(letter.record, &Arc::new(grant.clone()), Origin::Letter, u32::MAX);

        let entries = match Entry::prepare(&*route, &record).await {
            Ok(entry) => vec![entry],
            Err(error) => match Fate::of(&error, &self.worker.home, &record) {
                Some(Fate::Skipped) => Vec::new(),
                Some(Fate::Letter(reason)) if error.is::<Unselected>() => return Err(reason.into()),
                Some(_) | None => return Err(error),
            },
        };
        Ok((route, entries, Change::TakeLetter(letter.id)))
    }

    async fn is_paused(&self, partition: Partition) -> Result<bool, CallError> {
        let Some(coordinator) = &self.coordinator else { return Ok(false) };

        match coordinator.is_paused(&self.worker.group, partition, COORDINATOR_CALL_MAX).await {
            Err(CallError::Refused(refused)) if refused.code == ErrorCode::UnknownGroup => {
                Ok(false)
            }
            paused => paused,
        }
    }

    fn table(&self) -> &LetterTable {
        &self.worker.stored_tables().letters
    }
}

impl<X: Transaction> fmt::Debug for DeadLetters<X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetters").field("group", &self.worker.group).finish_non_exhaustive()
    }
}
