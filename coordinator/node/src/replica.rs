//! The replicated machine: the group state machine behind the raft log.

pub mod digests;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tenure_core::command::Context;
use tenure_core::lineage::Lineage;
use tenure_core::{Applied, Command, Event, State};
use tenure_model::{Incarnation, Index};
use tenure_proto::raft::NodeCondition;
use tokio::sync::{broadcast, watch};

use self::digests::Digests;
use crate::clock::wall_clock;
use crate::codec;
use crate::raft::{EntryContext, Fatal, Machine, RaftNode, Space};
use crate::settings::Advertised;

/// Entries that a slow subscriber may lag behind before it has to look at the whole state again.
pub const CHANGES_BUFFERED_MAX: usize = 4096;

/// What one step of the log did to the state.
#[derive(Clone, Debug)]
pub enum Change {
    /// An entry was applied.
    Applied {
        /// Its index.
        index: Index,
        /// One outcome per command of the entry.
        outcomes: Arc<[Applied]>,
    },
    /// The state was replaced by a snapshot: whoever follows events looks at the whole state again.
    Restored,
}

/// The group state machine as the raft log drives it.
pub struct GroupMachine {
    /// Shared with a snapshot that is being written; copied only if an entry comes meanwhile.
    state: Arc<State>,
    changes: broadcast::Sender<Change>,
    /// Revision of the newest change in the history.
    newest_change: watch::Sender<Index>,
    digests: Digests,
    /// What this node says of its disk.
    space: Space,
    /// What this node reports as its addresses.
    advertised: Advertised,
    /// What this node reports about its disk, access files and certificate.
    condition: Arc<Mutex<Option<NodeCondition>>>,
}

impl Default for GroupMachine {
    fn default() -> Self {
        Self {
            state: Arc::default(),
            changes: broadcast::Sender::new(CHANGES_BUFFERED_MAX),
            newest_change: watch::Sender::default(),
            digests: Digests::default(),
            space: Space::default(),
            advertised: Advertised::default(),
            condition: Arc::default(),
        }
    }
}

impl GroupMachine {
    /// An empty machine of a node with that disk.
    #[must_use]
    pub fn on(space: Space) -> Self {
        Self { space, ..Self::default() }
    }

    pub(crate) fn advertising(self, advertised: Advertised) -> Self {
        Self { advertised, ..self }
    }

    pub(crate) fn set_condition(&self, condition: NodeCondition) {
        *self.condition.lock() = Some(condition);
    }

    /// The state as applied.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The state as applied, to keep: it does not change any more.
    #[must_use]
    pub fn state_now(&self) -> Arc<State> {
        Arc::clone(&self.state)
    }

    /// Changes from now on. A receiver that lags is told so and looks at the whole state.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<Change> {
        self.changes.subscribe()
    }

    /// Revision of the newest change in the history; wakes watchers.
    #[must_use]
    pub fn newest_change(&self) -> watch::Receiver<Index> {
        self.newest_change.subscribe()
    }

    /// Digests that this replica took of its state.
    #[must_use]
    pub const fn digests(&self) -> &Digests {
        &self.digests
    }

    /// Says in the log which groups the entry at `index` halted.
    fn report_halts(&self, index: Index, outcomes: &[Applied]) {
        let mut last = None;
        for group in outcomes.iter().flat_map(|outcome| &outcome.events).filter_map(Event::group) {
            // Nearly always all events of an entry are of one group.
            if last.replace(group) == Some(group) {
                continue;
            }
            let halt = self.state.groups.get(group).and_then(|found| found.halt.as_ref());
            if let Some(halt) = halt.filter(|halt| halt.index == index) {
                tracing::error!(%group, %index, what = halt.what, "GROUP_HALTED: an invariant would have been broken");
            }
        }
    }

    /// Takes and compares the digests that an entry asks for.
    fn compare(&self, index: Index, commands: &[Command]) -> Result<(), Fatal> {
        if commands.iter().any(|command| matches!(command, Command::MarkDigest)) {
            self.digests.mark(index, &self.state);
        }
        for command in commands {
            if let Command::CompareDigest { index, digest } = command {
                self.digests.expect(*index, *digest);
            }
        }
        self.digests.check()
    }

    fn tell(&self, change: Change) {
        let changes = &self.state.changes;
        let newest = changes.newest.back().map_or(changes.compacted, |last| last.at.revision);
        self.newest_change.send_if_modified(|known| std::mem::replace(known, newest) != newest);
        // Nobody listening is fine: followers have few subscribers.
        let _listeners = self.changes.send(change).unwrap_or(0);
    }
}

impl Machine for GroupMachine {
    type Reply = Arc<[Applied]>;
    type Restored = State;

    fn apply(&mut self, at: EntryContext, payload: &Bytes) -> Result<Self::Reply, Fatal> {
        let batch = codec::decode_batch(payload)
            .map_err(|error| Fatal(format!("entry {}: {error}", at.index)))?;
        for command in &batch.commands {
            check_command(command)
                .map_err(|error| Fatal(format!("entry {}: {error}", at.index)))?;
        }
        let codec::Batch { time, proposed_at, commands } = batch;
        let context = Context { index: at.index, time, proposed_at };
        let outcomes: Arc<[Applied]> =
            Arc::make_mut(&mut self.state).apply_batch(context, &commands).into();
        self.report_halts(at.index, &outcomes);
        self.tell(Change::Applied { index: at.index, outcomes: Arc::clone(&outcomes) });
        self.compare(at.index, &commands)?;
        Ok(outcomes)
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let state = Arc::clone(&self.state);
        Box::new(move || codec::encode_snapshot(&state))
    }

    fn decode(bytes: &[u8]) -> Result<State, Fatal> {
        codec::decode_snapshot(bytes).map_err(|error| Fatal(error.to_string()))
    }

    fn restore(&mut self, restored: State) {
        self.state = Arc::new(restored);
        self.digests.clear();
        self.tell(Change::Restored);
    }

    fn incarnation(&self) -> Incarnation {
        self.state.incarnation
    }

    fn lineage(&self) -> Option<&Lineage> {
        self.state.lineage.as_ref()
    }

    fn answer(&self, question: &[u8]) -> Vec<u8> {
        let mut report = self.digests.report(question, self.space.room());
        report.unix_ms = Some(wall_clock().0);
        report.client_address.clone_from(&self.advertised.client_address);
        report.raft_address.clone_from(&self.advertised.raft_address);
        report.condition = *self.condition.lock();
        report.encode_to_vec()
    }
}

impl RaftNode<GroupMachine> {
    /// Waits until the applied state meets `condition`, and forever if the node stops first.
    pub(crate) async fn until(&self, condition: impl Fn(&State) -> bool) {
        let mut applied = self.applied();
        while !self.with_machine(|machine| condition(machine.state())) {
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Refuses a command that leads to rules which this build does not know.
fn check_command(command: &Command) -> Result<(), codec::StoredError> {
    if let Command::RaiseFeatureLevel { level } = command {
        codec::check_level("command", *level)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tenure_core::Command;
    use tenure_core::command::JoinGroup;
    use tenure_core::level::NEWEST;
    use tenure_model::{ClusterTime, FeatureLevel, GroupSettings, StateDigest, Term, Timestamp};

    use super::*;

    fn join() -> Command {
        Command::JoinGroup(JoinGroup {
            group: "g".parse().unwrap(),
            member: "m".parse().unwrap(),
            instance: None,
            topics: vec!["orders".parse().unwrap()],
            settings: GroupSettings::default(),
            ttl_ms: 10_000,
            heartbeat_interval_ms: 3_000,
            client: String::new(),
            partitions_max: None,
            report: vec![],
            rejoin: None,
            prepares: false,
            runs_at_once: false,
            silence_max_ms: None,
            follows: None,
            selection: None,
            drain_ms: None,
            declared_types: None,
            continues: false,
            weight: 1,
            secret: tenure_model::SecretHash::default(),
            labels: std::collections::BTreeMap::new(),
        })
    }

    fn apply(machine: &mut GroupMachine, index: u64, command: Command) {
        let payload = codec::encode_batch(ClusterTime(0), Timestamp(0), &[command]);
        let at = EntryContext { term: Term(1), index: Index(index) };
        let outcomes = machine.apply(at, &payload).unwrap();
        assert!(outcomes[0].result.is_ok(), "{:?}", outcomes[0].result);
    }

    fn entry(machine: &mut GroupMachine, index: u64, command: Command) -> Result<(), Fatal> {
        let payload = codec::encode_batch(ClusterTime(0), Timestamp(0), &[command]);
        let at = EntryContext { term: Term(1), index: Index(index) };
        machine.apply(at, &payload).map(drop)
    }

    #[test]
    fn replica_with_another_state_than_the_majority_stops_and_says_as_of_which_entry() {
        let (mut right, mut wrong) = (GroupMachine::default(), GroupMachine::default());
        for machine in [&mut right, &mut wrong] {
            apply(machine, 1, join());
        }
        // As if a bit of its memory had flipped.
        Arc::make_mut(&mut wrong.state).epoch_counter ^= 1 << 7;
        for machine in [&mut right, &mut wrong] {
            apply(machine, 2, Command::MarkDigest);
        }
        let digest = right.digests().at(Index(2)).unwrap();
        assert_ne!(wrong.digests().at(Index(2)), Some(digest));
        let compare = Command::CompareDigest { index: Index(2), digest };
        assert_eq!(entry(&mut right, 3, compare.clone()), Ok(()));
        assert_eq!(right.digests().agreed(), Index(2));
        let fatal = entry(&mut wrong, 3, compare).unwrap_err().to_string();
        assert!(fatal.contains("as of entry 2") && fatal.contains("majority"), "{fatal}");
    }

    #[test]
    fn replica_that_was_away_at_the_mark_is_not_compared() {
        let mut machine = GroupMachine::default();
        let compare = Command::CompareDigest { index: Index(2), digest: StateDigest(1) };
        assert_eq!(entry(&mut machine, 3, compare), Ok(()));
        assert_eq!(machine.digests().agreed(), Index(0));
    }

    #[test]
    fn higher_feature_level_stops_the_node_and_says_what_to_run() {
        let mut machine = GroupMachine::default();
        let level = FeatureLevel(NEWEST.0 + 1);
        let fatal = entry(&mut machine, 1, Command::RaiseFeatureLevel { level }).unwrap_err();
        let fatal = fatal.to_string();
        assert!(fatal.starts_with("entry 1: command has feature level"), "{fatal}");
        assert!(fatal.contains("on this node"), "{fatal}");
        assert_eq!(machine.state().level, FeatureLevel::FIRST);
    }

    #[test]
    fn unknown_command_stops_the_node() {
        let mut machine = GroupMachine::default();
        let at = EntryContext { term: Term(1), index: Index(1) };
        let payload = Bytes::from_static(codec::tests::UNKNOWN_COMMAND);
        let fatal = machine.apply(at, &payload).unwrap_err().to_string();
        assert!(fatal.starts_with("entry 1: raft entry has an unknown command"), "{fatal}");
        assert!(fatal.contains("on this node"), "{fatal}");
    }
}
