//! What the concurrent work of one partition shares, and how that decodes its records.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;
use tenure_sdk::{HandlerError, details};

use super::loans::Loans;
use super::new_types::NewTypes;
use super::{Subscription, Worker};
use crate::home::Transaction;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::{self, Fate};
use crate::route::{Entry, Item};
use crate::turns::{Turn, TurnKind};

/// The leading records of a batch, and why the partition cannot pass the next one.
type Decoded = (Vec<Item>, Option<BoxError>);

/// One partition under one grant.
pub(crate) struct Context<'a, X: Transaction> {
    pub(crate) worker: &'a Worker<X>,
    pub(crate) topic: Arc<Subscription<X>>,
    pub(crate) grant: &'a Grant,
    /// Records up to this offset may be stored from an earlier pass, as a dead letter or deferred.
    pub(super) last_letter: Option<NextOffset>,
    pub(super) loans: Loans,
    pub(super) new_types: Mutex<NewTypes>,
}

impl<'a, X: Transaction> Context<'a, X> {
    /// That of a partition without loans and without stored records.
    pub(crate) fn new(worker: &'a Worker<X>, grant: &'a Grant) -> anyhow::Result<Self> {
        Ok(Self {
            worker,
            topic: worker.topic(&grant.topic)?,
            grant,
            last_letter: None,
            loans: Loans::default(),
            new_types: Mutex::default(),
        })
    }

    /// Prepares records from the topic for the user's code.
    pub(super) fn deliveries(&self, records: impl Iterator<Item = Record>) -> Vec<Arc<Delivery>> {
        let grant = Arc::new(self.grant.clone());
        let paused = self.worker.paused.lock().get(&grant.partition).copied();
        let paused = paused.filter(|paused| paused.epoch == grant.epoch);

        let deliver = |record: Record| {
            let is_trial = self.loans.terms.trial_of(record.offset).is_some();
            let delivery = Delivery::with_trial(
                record,
                &grant,
                Origin::Topic,
                self.worker.attempts_max,
                is_trial,
            );
            if let Some(paused) = paused.filter(|paused| paused.offset == delivery.offset) {
                delivery.set_pause_count(paused.count);
            }
            delivery
        };
        records.map(deliver).collect()
    }

    /// Decodes in `turn`, or else in a new one, and returns that.
    pub(super) async fn decode_in_turn(
        &self,
        records: Vec<Arc<Delivery>>,
        turn: Option<Turn>,
    ) -> (Turn, Decoded) {
        let kind = if self.topic.shares() { TurnKind::Shared } else { TurnKind::Own };
        let turn = match turn {
            Some(turn) => turn,
            None => self.wait_for_turn(kind).await,
        };

        let alone = turn.lock_user_code().await;
        let decoded = self.decode(records).await;
        drop(alone);
        (turn, decoded)
    }

    /// Decodes up to the first record that the partition cannot pass.
    pub(super) async fn decode(&self, records: Vec<Arc<Delivery>>) -> Decoded {
        let _step = self.worker.monitor.prepare(self.grant, records.len());
        let mut items = Vec::with_capacity(records.len());
        self.new_types.lock().mark_samples(&records);

        while items.len() < records.len() {
            let rest = &records[items.len()..];
            for (decoded, record) in self.topic.route.decode(rest).await.into_iter().zip(rest) {
                let record = Arc::clone(record);
                let mut item = match decoded {
                    Ok(value) => Item::Accepted(Entry { record, value, before: None }),
                    Err(error) => match self.fate_of_undecoded(&record, &error) {
                        Some(fate) => match self.loans.permit(&record, &fate) {
                            Ok(()) => Item::Settled { fate: self.keeping(fate, &record), record },
                            Err(objection) => return (items, Some(objection.into())),
                        },
                        None => return (items, Some(decoder_failure(&record, &error))),
                    },
                };

                if item.fate().is_some()
                    && let Err(awaited) = self.new_types.lock().protect(&mut item)
                {
                    return (items, Some(awaited.into()));
                }
                items.push(item);
            }
        }
        (items, None)
    }

    fn fate_of_undecoded(&self, record: &Delivery, error: &BoxError) -> Option<Fate> {
        self.loans
            .keep_deferred(record, error)
            .or_else(|| Fate::of(error, &self.worker.home, record))
    }

    /// Makes a letter of a near miss, if one can be stored.
    fn keeping(&self, fate: Fate, record: &Record) -> Fate {
        if let Fate::Unselected(unselected) = &fate
            && unselected.is_near_miss()
            && self.worker.keeps_letters()
        {
            return Fate::NearMiss(unselected.reason(record));
        }
        fate
    }
}

fn decoder_failure(record: &Record, error: &BoxError) -> BoxError {
    let offset = record.offset;
    let text = format!("the decoder failed at offset {offset}: {}", rejection::describe(&**error));
    let advice = "; if the record is invalid, reject it in the decoder";
    let cause = details::extend_summary(&text, advice);

    match HandlerError::pause_of(&**error) {
        Some(length) => HandlerError::pause_for(length, cause).into(),
        None => HandlerError::failed_at(record, cause).into(),
    }
}
