//! What a member knows about its group's rollout, and what follows for a record that it does not select. No I/O.
//!
//! Public for `Service` and the simulator only.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_model::Epoch;
use tenure_proto::v1;
pub use tenure_proto::v1::AwaitedType;

/// The coordinator's last word to this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    pub types: Arc<EventTypes>,
    /// Whether the process has ever been free to produce its new types. An election must not make it unready again.
    is_announced: bool,
    pub is_failing: bool,
    /// Why the rollout should halt at this member, with the next step.
    pub halt: Option<String>,
    pub(crate) sampled_epoch: Option<u64>,
}

/// See `EventTypes` in `membership.proto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventTypes {
    pub revision: u64,
    pub selections: Arc<BTreeMap<u64, String>>,
    changes: Vec<v1::TypeChange>,
    successors: Vec<u64>,
}

/// What becomes of a record that no condition of its owner selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The owner's decision stands.
    Pass,
    /// It is stored, because the selection with this ID has recently added its type.
    KeepAdded(u64),
    /// It is stored, because a release has dropped its type from this selection, and may have renamed it.
    KeepDropped(u64),
    /// The partition waits for a member with one of these selections.
    Wait(Vec<u64>),
}

impl Rollout {
    /// Whether no other owner can skip the types that this member has added.
    #[must_use]
    pub const fn is_announced(&self) -> bool {
        self.is_announced
    }

    /// Whether a rejection or a deferral under this grant should count as a failure, so that its record gets a trial.
    #[must_use]
    pub fn samples(&self, epoch: Epoch) -> bool {
        self.sampled_epoch == Some(epoch.get())
    }

    /// Returns whether the coordinator needs an acknowledgement.
    pub(crate) fn follow_types(&mut self, wire: Option<v1::EventTypes>) -> bool {
        let v1::EventTypes { revision, selections, changes, successors, awaits_owners } =
            wire.unwrap_or_default();
        self.is_announced |= !awaits_owners;

        let is_known = revision == self.types.revision;
        let selections = match is_known && selections.is_empty() {
            true => Arc::clone(&self.types.selections),
            false => Arc::new(selections.into_iter().map(|each| (each.id, each.text)).collect()),
        };

        let types = EventTypes { revision, selections, changes, successors };
        if types != *self.types {
            self.types = Arc::new(types);
        }
        !is_known
    }

    pub(crate) fn follow_verdict(&mut self, is_failing: bool, halt: Option<String>) {
        let of_earlier_node =
            || "it fails records that other members do not; see `tenure why`".to_owned();
        self.is_failing = is_failing;
        self.halt =
            halt.or_else(|| is_failing.then(of_earlier_node)).filter(|text| !text.is_empty());
    }
}

impl EventTypes {
    /// Whether any record can be protected.
    #[must_use]
    pub const fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Decides on a record that the owner would skip or reject.
    ///
    /// `matches` is whether a selection declares the record, or `None` if it is unreadable. `adds` is whether a second
    /// selection has a type that the first lacks. `can_keep` is whether the owner can store the record.
    pub fn rule(
        &self,
        matches: impl Fn(u64) -> Option<bool>,
        adds: impl Fn(u64, u64) -> bool,
        can_keep: bool,
    ) -> Ruling {
        let is_only_in = |one, other| matches(one) == Some(true) && matches(other) == Some(false);

        if let Some(change) = self.changes.iter().find(|change| is_only_in(change.to, change.from))
        {
            let all = self.selections.keys().copied();
            let matching = Vec::from_iter(all.filter(|id| matches(*id) == Some(true)));

            // An earlier release with the handler is being rolled back, and must not get more work.
            let has_successor = matching.iter().any(|id| self.successors.contains(id));
            return match has_successor || !can_keep {
                true => Ruling::Wait(matching),
                false => Ruling::KeepAdded(change.to),
            };
        }

        let mut recent = self.changes.iter().filter(|change| change.is_recent && can_keep);
        let rename = recent.find(|each| is_only_in(each.from, each.to) && adds(each.from, each.to));
        rename.map_or(Ruling::Pass, |change| Ruling::KeepDropped(change.from))
    }
}
