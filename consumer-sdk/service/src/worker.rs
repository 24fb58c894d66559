//! Takes a partition's records through the decoder, the `before` step and the handler.

mod commit;
mod replays;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{GroupId, NextOffset, Partition, TopicName};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sdk::source::Record;
use tenure_sdk::{HandlerError, Limits, Owned};
use tokio::sync::Semaphore;

use self::replays::LastLetters;
use crate::before::{self, Ending};
use crate::home::{Home, Transaction, Writer};
use crate::letter_table::{Dialect, LetterTable};
use crate::rejection;
use crate::route::{Entry, Item, Route};
use crate::settings::Settings;

/// Pause before a decoder that failed is called again.
const DECODER_PAUSE: Duration = Duration::from_secs(1);

/// With shared transactions, all partitions together hold about this many full batches. That bounds memory, and the time
/// until each partition's turn.
const BATCHES_IN_FLIGHT: usize = 16;

pub(crate) type Routes<X> = BTreeMap<TopicName, Arc<dyn Route<X>>>;

/// What the partitions of a service share.
pub(crate) struct Worker<X: Transaction> {
    pub(crate) home: X::Home,
    pub(crate) group: GroupId,
    pub(crate) letters: Option<LetterTable>,
    topics: BTreeMap<TopicName, Subscription<X>>,
    limits: Limits,
    shares_transactions: bool,
    dead_letters_in_a_row: u32,
    /// The number of consecutive dead letters that end at an offset. Outlives a restart of the handler.
    streaks: Mutex<HashMap<Partition, (NextOffset, u32)>>,
    last_letters: LastLetters,
    /// Each partition holds a reference while it has a batch.
    busy: Arc<()>,
}

pub(crate) struct Subscription<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    /// Bounds the `before` step, if there is one.
    permits: Option<Semaphore>,
}

/// One partition under one grant.
pub(crate) struct Owner<'a, X: Transaction> {
    pub(crate) worker: &'a Worker<X>,
    pub(crate) topic: &'a Subscription<X>,
    pub(crate) grant: &'a Grant,
    pub(crate) writer: &'a mut Writer<X>,
    pub(crate) committed: NextOffset,
    /// Records up to this offset may have a dead letter from an earlier pass.
    pub(crate) last_letter: Option<NextOffset>,
    /// Whether the next write skips the wait for other partitions.
    pub(crate) is_urgent: bool,
}

impl<X: Transaction> Worker<X> {
    pub(crate) fn new(home: X::Home, routes: Routes<X>, settings: &Settings) -> Self {
        let dialect = home.database().map(|database| database.dialect());
        let mut topics = BTreeMap::new();
        for (name, route) in routes {
            let permits = route.concurrency().map(|count| count.min(Semaphore::MAX_PERMITS));
            topics.insert(name, Subscription { route, permits: permits.map(Semaphore::new) });
        }

        Self {
            home,
            group: settings.group.clone(),
            letters: dialect.map(|dialect| LetterTable::new(dialect, &settings.group)),
            topics,
            limits: settings.batch,
            shares_transactions: settings.shared_transactions && dialect == Some(Dialect::Postgres),
            dead_letters_in_a_row: dialect.map_or(0, |_| settings.dead_letters_in_a_row),
            streaks: Mutex::default(),
            last_letters: LastLetters::default(),
            busy: Arc::default(),
        }
    }

    pub(crate) fn topic(&self, name: &TopicName) -> anyhow::Result<&Subscription<X>> {
        self.topics.get(name).ok_or_else(|| anyhow::anyhow!("topic {name} has no handler"))
    }

    /// The consumer's handler.
    pub(crate) async fn serve(
        self: Arc<Self>,
        owned: Owned<<X::Home as Home>::Sink>,
    ) -> Result<(), BoxError> {
        let (grant, committed) = (owned.grant().clone(), owned.resume());
        let (mut input, mut writer) = owned.split();
        let mut owner = Owner {
            worker: &self,
            topic: self.topic(&grant.topic)?,
            grant: &grant,
            writer: &mut writer,
            committed,
            last_letter: self.last_letter(&grant).await?,
            is_urgent: true,
        };

        let mut limits = self.limits(Arc::strong_count(&self));
        while let Some(batch) = input.next_batch(&limits).await {
            let _busy = Arc::clone(&self.busy);
            owner.is_urgent |= input.lag().is_some_and(|lag| lag > 0);
            let (next, ending) = (batch.next(), input.ended().map(drop).boxed().shared());
            owner.process(batch.into_iter().collect(), next, &ending).await?;

            if ending.peek().is_some() {
                break;
            }

            // A partition that waits for records may get them together with all others, each of which holds `self`.
            let has_more = input.lag().is_some_and(|lag| lag > 0);
            limits = self.limits(if has_more {
                Arc::strong_count(&self.busy)
            } else {
                Arc::strong_count(&self)
            });
            owner.is_urgent = false;
        }
        Ok(())
    }

    async fn last_letter(&self, grant: &Grant) -> Result<Option<NextOffset>, SinkError> {
        let table = self.letters.as_ref().filter(|_| self.dead_letters_in_a_row > 0);
        let Some((database, table)) = self.home.database().zip(table) else { return Ok(None) };
        self.last_letters.of(grant, database, table).await
    }

    fn limits(&self, competitor_count: usize) -> Limits {
        if !self.shares_transactions {
            return self.limits;
        }

        let divisor = competitor_count.div_ceil(BATCHES_IN_FLIGHT).min(BATCHES_IN_FLIGHT);
        let Limits { records, bytes, .. } = self.limits;
        // The combiner does the waiting.
        Limits { records: records / divisor, bytes: bytes.div_ceil(divisor), wait: Duration::ZERO }
    }
}

impl<X: Transaction> Owner<'_, X> {
    /// Commits `records`, or those that precede a failure or were finished when the partition ended.
    pub(crate) async fn process(
        &mut self,
        records: Vec<Record>,
        next: NextOffset,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let (mut items, undecoded) = tokio::select! {
            biased;
            decoded = self.decode(records) => decoded,
            () = ending.clone() => return Ok(()),
        };
        let mut rest = items.as_mut_slice();

        while !rest.is_empty() && ending.peek().is_none() {
            let (finished_count, failure) = match &self.topic.permits {
                Some(permits) => before::run_round(&*self.topic.route, permits, rest, ending).await,
                None => (rest.len(), None),
            };

            let finished;
            (finished, rest) = rest.split_at_mut(finished_count);
            let batch_end = (rest.is_empty() && undecoded.is_none()).then_some(next);
            self.commit(finished, batch_end, ending).await?;
            failure.map_or(Ok(()), Err)?;
        }
        undecoded.map_or(Ok(()), Err)
    }

    /// Decodes up to the first error that is not the record's fault.
    async fn decode(&mut self, records: Vec<Record>) -> (Vec<Item>, Option<BoxError>) {
        let mut items = Vec::with_capacity(records.len());
        for record in records {
            let record = Arc::new(record);
            let error = match self.topic.route.decode(&record).await {
                Ok(value) => {
                    items.push(Item::Accepted(Entry { record, value, before: None }));
                    continue;
                }
                Err(error) => error,
            };

            let Some(reason) = rejection::reason(&error) else {
                let cause = format!(
                    "the decoder failed at offset {}: {}",
                    record.offset,
                    rejection::describe(&*error)
                );
                tracing::warn!(topic = %record.topic, partition = %record.partition.index, "{cause}");
                return (items, Some(HandlerError::pause_for(DECODER_PAUSE, cause).into()));
            };
            items.push(Item::Rejected { record, reason });
        }
        (items, None)
    }
}
