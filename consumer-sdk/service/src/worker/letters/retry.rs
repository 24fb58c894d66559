//! Passes a letter from a topic to the handler of its record.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use tenure_sdk::finished::Marker;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{BoxError, SinkError, describe};
use tenure_sdk::source::Record;

use crate::home::{Holder, Home, Transaction, placeholder};
use crate::route::Entry;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::Fate;
use crate::settings::CALL_DEADLINE;
use crate::turns::{Turn, TurnKind};
use crate::worker::{Worker, watchdog};

impl<X: Transaction> Worker<X> {
    /// Gives `record` one attempt. Returns the reason of its new letter, unless it is handled or skipped.
    pub(super) async fn retry_letter(&self, record: &Record) -> Option<String> {
        let grant = Grant {
            group: self.group.clone(),
            topic: record.topic.clone(),
            partition: record.partition,
            ..placeholder()
        };
        let record = Delivery::new(record.clone(), &Arc::new(grant), Origin::Letter, u32::MAX);

        tracing::debug!(topic = %record.topic, id = record.idempotency_key(), "retrying a dead letter");

        // The record was skipped because its decoder panics. A panic here would end all requests for letters.
        let handled = AssertUnwindSafe(self.handle_letter(&record)).catch_unwind().await;
        let error = handled
            .unwrap_or_else(|_| Err("the decoder or the before step panicked".into()))
            .err()?;
        match Fate::of(&error, &self.home, &record) {
            Some(Fate::Skipped) => None,
            Some(Fate::Letter(reason) | Fate::Deferred(_, reason)) => Some(reason),
            Some(_) | None => Some(describe(&*error)),
        }
    }

    async fn handle_letter(&self, record: &Arc<Delivery>) -> Result<(), BoxError> {
        let route = Arc::clone(&self.topic(&record.topic)?.route);
        let mut turn =
            Turn::new(self.admit(&record.topic, TurnKind::Own).await, TurnKind::Own, None);
        let entry = Entry::prepare(&*route, record).await?;

        let grant = &**record.grant();
        let mut work = self.work(grant, &route, vec![entry], Vec::new(), &mut turn);

        // No operator could skip a letter that hangs, and it holds the turn of the topics.
        work.deadline.get_or_insert(CALL_DEADLINE);
        let watched = watchdog::Watched::of(&work);
        let marker = Marker {
            offset: record.offset,
            is_stored: true,
            leader_epoch: None,
            sequence: 0,
            previous: None,
        };

        let write = self.home.write_marked(grant.clone(), work, marker);
        match watchdog::watch(&self.home, Holder { grant, marker: Some(marker) }, &watched, write)
            .await
            .unwrap_or_else(Err)
        {
            Err(SinkError::Rejected(error) | SinkError::Transient { source: error, .. }) => {
                return Err(error);
            }
            written => written?,
        }

        self.run_callbacks(record).await;
        Ok(())
    }
}
