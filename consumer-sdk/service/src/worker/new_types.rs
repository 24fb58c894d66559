//! Keeps an owner from skipping a type of record that another release has recently declared.
//!
//! [`EventTypes::rule`] decides. This module applies the conditions, and holds the partition while it must wait.
//! It also holds a rejected or deferred record that the coordinator [samples](Rollout::samples).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::HandlerError;
use tenure_sdk::consumer::Input;
use tenure_sdk::rollout::{AwaitedType, EventTypes, Rollout, Ruling};
use tenure_sdk::sink::BoxError;
use tokio::sync::watch;

use crate::route::Item;
use crate::route::condition::conditions_text;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::Fate;
use crate::route::selection::Selection;

/// The event types of one partition's topic.
#[derive(Default)]
pub(crate) struct NewTypes {
    /// `None` without a coordinator.
    rollout: Option<watch::Receiver<Rollout>>,
    own: Selection,
    keeps_letters: bool,
    known: Arc<EventTypes>,
    /// The readable selections of `known`.
    selections: BTreeMap<u64, Selection>,
}

/// The error that ends a batch at a record which only another member may pass.
#[derive(Debug, thiserror::Error)]
pub(super) enum Awaited {
    #[error("the record at offset {} waits for a member that selects it", .0.offset)]
    Type(Arc<Delivery>),
    #[error("a new member would reject or defer it, so it waits for a second opinion")]
    Opinion(Arc<Delivery>),
}

impl NewTypes {
    pub(super) fn new(input: &Input, own: Selection, keeps_letters: bool) -> Self {
        Self { rollout: input.rollout(), own, keeps_letters, ..Self::default() }
    }

    /// Tells the bindings which of `records` no error handler may absorb.
    pub(super) fn mark_samples(&self, records: &[Arc<Delivery>]) {
        records.iter().for_each(|record| record.set_sampled(self.samples(record)));
    }

    /// Whether a rejection or a deferral of `record` should count as a failure.
    fn samples(&self, record: &Delivery) -> bool {
        let is_sampled =
            |rollout: &watch::Receiver<Rollout>| rollout.borrow().samples(record.grant().epoch);
        record.origin == Origin::Topic
            && !record.is_trial()
            && self.rollout.as_ref().is_some_and(is_sampled)
    }

    /// Makes a letter of an item that must not be skipped, or fails if its partition must wait.
    pub(super) fn protect(&mut self, item: &mut Item) -> Result<(), Awaited> {
        self.protect_type(item)?;

        let is_setback = matches!(item.fate(), Some(Fate::Letter(_) | Fate::Deferred(..)));
        if is_setback && self.samples(item.record()) {
            return Err(Awaited::Opinion(Arc::clone(item.record())));
        }
        Ok(())
    }

    fn protect_type(&mut self, item: &mut Item) -> Result<(), Awaited> {
        let Item::Settled { record, fate } = item else { return Ok(()) };
        // A strict witness returns the partition instead.
        if matches!(fate, Fate::Deferred(..) | Fate::Failed(_)) || record.is_trial() {
            return Ok(());
        }

        let (id, cause) = match self.rule(record) {
            Ruling::Pass => return Ok(()),
            Ruling::Wait(_) => return Err(Awaited::Type(Arc::clone(record))),
            Ruling::KeepAdded(id) => (id, "a release of the last week added"),
            Ruling::KeepDropped(id) => (id, "a release of the last hour may have renamed"),
        };
        let conditions = self.conditions(id, record);
        *fate = Fate::NearMiss(format!("no handler selects the record: {cause} {conditions}"));
        Ok(())
    }

    /// Returns the result of a run that `error` has ended. After [`Awaited::Type`], it first waits for a move or a new ruling.
    pub(super) async fn wait_after(
        &mut self,
        error: BoxError,
        input: &mut Input,
    ) -> Result<(), BoxError> {
        let awaited: Box<Awaited> = error.downcast()?;
        let record = match &*awaited {
            Awaited::Type(record) => Arc::clone(record),
            Awaited::Opinion(record) => {
                return Err(HandlerError::failed_at(record, awaited.to_string()).into());
            }
        };
        let mut is_logged = false;

        while let Ruling::Wait(selections) = self.rule(&record) {
            let conditions = self.conditions(selections[0], &record);
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    topic = %record.topic, partition = %record.partition.index, offset = %record.offset,
                    "partition waits for a member with a handler for {conditions}; see `tenure why`"
                );
            }
            input.await_type(AwaitedType { offset: record.offset.get(), selections, conditions });

            let rollout = self.rollout.as_mut().expect("only a coordinator protects a type");
            tokio::select! {
                _end = input.ended() => return Ok(()),
                Ok(()) = rollout.changed() => {}
            }
        }
        Err(HandlerError::pause_for(Duration::ZERO, "the wait for another release has ended")
            .into())
    }

    fn rule(&mut self, record: &Delivery) -> Ruling {
        self.refresh(record);
        if !self.known.has_changes() {
            return Ruling::Pass;
        }

        // For a week after a rollout, this member's own selection is usually the only new one.
        let selects = |one: &Selection| *one != self.own && one.selects(record);
        let found = BTreeMap::from_iter(self.selections.iter().map(|(id, one)| (id, selects(one))));
        let matches = |id| found.get(&id).copied();
        let adds = |from, to| self.selections[&to].adds_to(&self.selections[&from]);
        // Without letters, a stored record stays among the deferred ones.
        let can_keep = self.keeps_letters || record.origin != Origin::Topic;

        let ruling = self.known.rule(matches, adds, can_keep);
        if ruling == Ruling::Pass || self.own.selects(record) { Ruling::Pass } else { ruling }
    }

    fn refresh(&mut self, record: &Delivery) {
        let Some(rollout) = &mut self.rollout else { return };
        let latest = Arc::clone(&rollout.borrow_and_update().types);

        if !Arc::ptr_eq(&latest.selections, &self.known.selections) {
            let parse = |(id, text): (&u64, &String)| {
                Some((*id, Selection::declared(text, &record.topic)?))
            };
            self.selections = latest.selections.iter().filter_map(parse).collect();
        }
        self.known = latest;
    }

    fn conditions(&self, id: u64, record: &Delivery) -> String {
        let met = self.selections[&id].met_by(record).into_iter().flatten();
        conditions_text(&Vec::from_iter(met))
    }
}
