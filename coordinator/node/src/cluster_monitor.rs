//! What the raft leader keeps true of all nodes: that they decide by the same rules, and that they have the same state.
//!
//! The task runs on every node and does nothing while another one leads. It asks the nodes what they support and what
//! digests they took; what follows from the answers is a command in the log.

mod addresses;
mod clocks;
pub(crate) mod condition;
mod progress;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use tenure_core::Command;
use tenure_core::lineage::ClusterId;
use tenure_model::{FeatureLevel, Index, StateDigest, Timestamp};
use tenure_proto::raft as form;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::progress::Progress;
use crate::clock::wall_clock;
use crate::feature_level::{is_served, next_level};
use crate::proposer::Proposer;
use crate::raft::{NodeId, NodeStatus, RaftNode, Room};
use crate::replica::GroupMachine;
use crate::settings::Advertised;

/// How long the answers about one mark are waited for; nodes that are slower are not compared this time.
const ANSWERS_WAIT: Duration = Duration::from_secs(30);

/// Longest pause between two rounds of questions.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What one node says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Highest feature level that it knows.
    pub(crate) supported: FeatureLevel,
    /// Version of its program.
    pub(crate) version: String,
    digest: Option<StateDigest>,
    /// How much room its disk has.
    pub(crate) room: Room,
    advertised: Advertised,
    /// How far its wall clock is ahead of this node's.
    clock_offset_ms: Option<i64>,
    /// How far its wall clock is ahead of the median, if that is beyond the tolerance.
    pub(crate) clock_skew_ms: Option<i64>,
    /// How long it has lacked an entry of this node.
    pub(crate) behind_for: Duration,
    pub(crate) condition: Option<form::NodeCondition>,
}

/// Answers of the last round, by node; empty while another node leads.
pub(crate) type Reports = BTreeMap<NodeId, Report>;

fn read(answer: Bytes, asked_at: Timestamp) -> Option<Report> {
    let form::NodeReport {
        feature_level,
        digest,
        version,
        disk,
        unix_ms,
        client_address,
        raft_address,
        condition,
    } = form::NodeReport::decode(answer).ok()?;
    let digest = digest.map(StateDigest);
    // Without a level it is not an answer.
    (feature_level > 0).then_some(Report {
        supported: FeatureLevel(feature_level),
        version,
        digest,
        room: match disk {
            0 => Room::Enough,
            1 => Room::Reserve,
            _ => Room::Full,
        },
        advertised: Advertised { client_address, raft_address },
        clock_offset_ms: unix_ms.map(|theirs| clocks::offset_ms(theirs, asked_at, wall_clock())),
        clock_skew_ms: None,
        behind_for: Duration::ZERO,
        condition,
    })
}

/// The task; see the module.
pub(crate) struct ClusterMonitor {
    raft: RaftNode<GroupMachine>,
    proposer: Proposer,
    heartbeat_interval: Duration,
    digest_interval: Duration,
    reports: watch::Sender<Reports>,
}

/// A mark whose digests are being gathered.
struct Mark {
    index: Index,
    since: Instant,
}

/// How many entries the next raft leader may lack when leadership is handed over for lack of space.
const HANDOVER_LAG_MAX: u64 = 1_000;

impl ClusterMonitor {
    /// Makes the task; the receiver has what the nodes last said.
    pub(crate) fn new(
        raft: RaftNode<GroupMachine>,
        proposer: Proposer,
        heartbeat_interval: Duration,
        digest_interval: Duration,
    ) -> (Self, watch::Receiver<Reports>) {
        let (reports, said) = watch::channel(Reports::new());
        (Self { raft, proposer, heartbeat_interval, digest_interval, reports }, said)
    }

    /// Runs until `closing` is set.
    pub(crate) async fn run(self, mut closing: watch::Receiver<bool>) {
        tokio::select! {
            _ = closing.wait_for(|closing| *closing) => {}
            () = self.keep() => {}
            () = addresses::follow(&self.raft, self.reports.subscribe()) => {}
        }
    }

    async fn keep(&self) {
        let mut leadership = self.raft.leadership();
        while let Ok(now) = leadership.wait_for(|now| now.is_me).await.map(|now| now.clone()) {
            self.lead(&leadership, now.term).await;
            self.reports.send_replace(Reports::new());
            self.proposer.set_short_of_space(false);
        }
    }

    /// Keeps one term.
    async fn lead(
        &self,
        leadership: &watch::Receiver<crate::raft::Leadership>,
        term: tenure_model::Term,
    ) {
        let pace = (self.heartbeat_interval * 5).min(PAUSE_MAX);
        let mut mark: Option<Mark> = None;
        let mut next_mark = Instant::now() + self.digest_interval;
        let mut progress = Progress::default();
        let leads = || {
            let now = leadership.borrow();
            now.is_me && now.term == term
        };
        while leads() {
            let mut reports = self.ask(mark.as_ref().map_or(Index(0), |mark| mark.index)).await;
            clocks::mark_skewed(&mut reports, &self.reports.borrow());
            progress.mark_behind(&mut reports, &self.raft.status());
            self.follow_disks(&reports).await;
            self.raise_level(&reports).await;
            self.identify_cluster().await;
            if let Some(pending) = &mark
                && self.settle(pending, &reports).await
            {
                mark = None;
            }
            self.reports.send_replace(reports);
            if mark.is_none() && Instant::now() >= next_mark {
                next_mark = Instant::now() + self.digest_interval;
                mark = self.mark().await;
                if mark.is_some() {
                    continue;
                }
            }
            let pause = if mark.is_some() { self.heartbeat_interval } else { pace };
            sleep(pause.min(self.digest_interval)).await;
        }
    }

    /// Asks all nodes at once.
    async fn ask(&self, digest_at: Index) -> Reports {
        let question: Bytes = form::NodeQuestion { digest_at: digest_at.0 }.encode_to_vec().into();
        let nodes: Vec<NodeId> =
            self.raft.status().nodes.into_iter().map(|known| known.node).collect();
        let limit = self.heartbeat_interval * 5;
        let asked_at = wall_clock();
        let asked = nodes.into_iter().map(|node| {
            let question = question.clone();
            async move { Some((node, read(self.raft.ask(node, question, limit).await?, asked_at)?)) }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Refuses changes that take space unless this node and a majority have some; hands over to a node that has.
    async fn follow_disks(&self, reports: &Reports) {
        let status = self.raft.status();
        let is_short =
            |node: NodeId| reports.get(&node).is_some_and(|report| report.room < Room::Enough);
        let voters = status.nodes.iter().filter(|known| known.is_voter).map(|known| known.node);
        let (short, ready): (Vec<NodeId>, Vec<NodeId>) = voters.partition(|node| is_short(*node));
        let answers = ready.iter().filter(|node| reports.contains_key(node)).count();
        // Who does not answer has no say, unless nobody is known to be short.
        let has_majority = short.is_empty() || answers * 2 > short.len() + ready.len();
        let is_me = is_short(status.node);
        self.proposer.set_short_of_space(is_me || !has_majority);
        // One that answers and has nearly the whole log: others would keep everybody waiting.
        let is_able = |known: &&NodeStatus| {
            let log = known.matched.zip(status.last_log);
            ready.contains(&known.node)
                && reports.contains_key(&known.node)
                && log.is_some_and(|(at, last)| at.0 + HANDOVER_LAG_MAX >= last.0)
        };
        let able = status.nodes.iter().filter(is_able);
        let next = able.max_by_key(|known| known.matched).map(|known| known.node);
        let Some(next) = next.filter(|_| is_me && has_majority) else { return };
        tracing::warn!(to = %next, "the disk of the raft leader is nearly full, leadership is handed over");
        if let Err(error) = self.raft.transfer_leadership(Some(next), ANSWERS_WAIT).await {
            tracing::warn!(%error, "leadership was not handed over");
        }
    }

    async fn raise_level(&self, reports: &Reports) {
        let nodes = self.raft.status().nodes;
        let ids = |is_voter: bool| -> Vec<NodeId> {
            nodes
                .iter()
                .filter(|known| known.is_voter == is_voter)
                .map(|known| known.node)
                .collect()
        };
        let supported = reports.iter().map(|(node, report)| (*node, report.supported)).collect();
        let current = self.raft.with_machine(|machine| machine.state().level);
        let Some(level) = next_level(current, &ids(true), &ids(false), &supported) else { return };

        match self.proposer.propose(Command::RaiseFeatureLevel { level }).await {
            Ok(verdict) => {
                tracing::info!(%level, from = %current, index = %verdict.index, "feature level raised");
            }
            Err(error) => tracing::debug!(%error, "the feature level is raised later"),
        }
    }

    /// Commits a random cluster ID, unless the cluster has one.
    async fn identify_cluster(&self) {
        let is_due = self.raft.with_machine(|machine| {
            let state = machine.state();
            is_served(state) && state.lineage.is_none()
        });
        // The driver bootstraps a new cluster as soon as its level has risen.
        let founded = self.raft.until(|state| state.is_founded);
        if !is_due || timeout(PAUSE_MAX, founded).await.is_err() {
            return;
        }

        let id = ClusterId::new(rand::random());
        if let Err(error) = self.proposer.propose(Command::IdentifyCluster { id }).await {
            tracing::debug!(%error, "the cluster ID is committed later");
        }
    }

    async fn mark(&self) -> Option<Mark> {
        match self.proposer.propose(Command::MarkDigest).await {
            Ok(verdict) => Some(Mark { index: verdict.index, since: Instant::now() }),
            Err(error) => {
                tracing::debug!(%error, "digests are compared later");
                None
            }
        }
    }

    /// Logs what a majority found, once there is one. True when the mark is done with.
    async fn settle(&self, mark: &Mark, reports: &Reports) -> bool {
        let index = mark.index;
        let voters: Vec<NodeId> = self
            .raft
            .status()
            .nodes
            .into_iter()
            .filter(|known| known.is_voter)
            .map(|known| known.node)
            .collect();
        let digests: BTreeMap<NodeId, StateDigest> =
            reports.iter().filter_map(|(node, report)| Some((*node, report.digest?))).collect();
        let outcome = count(&voters, &digests);
        let waited = mark.since.elapsed() >= ANSWERS_WAIT;
        match outcome {
            Outcome::Majority(digest) => {
                for (node, found) in digests.iter().filter(|(_, found)| **found != digest) {
                    tracing::error!(%node, %index, %found, %digest, "the state of a node is not that of the majority, it stops");
                }
                let compared =
                    self.proposer.propose(Command::CompareDigest { index, digest }).await;
                compared.is_ok() || waited
            }
            Outcome::Open if !waited => false,
            Outcome::Open => {
                tracing::warn!(%index, ?digests, "too few nodes took a digest in time");
                true
            }
            Outcome::Split => {
                tracing::error!(
                    %index,
                    ?digests,
                    "the states of the nodes differ, and none has a majority: see docs/operate/troubleshooting.md"
                );
                true
            }
        }
    }
}

/// What the voters say of one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// More than half of all voters found this.
    Majority(StateDigest),
    /// There may be a majority yet.
    Open,
    /// All have answered, and there is none.
    Split,
}

fn count(voters: &[NodeId], digests: &BTreeMap<NodeId, StateDigest>) -> Outcome {
    let mut votes: BTreeMap<StateDigest, usize> = BTreeMap::new();
    let mut answered = 0;
    for digest in voters.iter().filter_map(|voter| digests.get(voter)) {
        *votes.entry(*digest).or_default() += 1;
        answered += 1;
    }
    let majority = votes.iter().find(|(_, count)| **count * 2 > voters.len());
    match majority {
        Some((digest, _)) => Outcome::Majority(*digest),
        None if answered == voters.len() => Outcome::Split,
        None => Outcome::Open,
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::level;

    use super::*;
    use crate::replica::digests::Digests;

    fn counted(voters: u64, found: &[(u64, u64)]) -> Outcome {
        let voters: Vec<NodeId> = (1..=voters).map(NodeId).collect();
        let digests = found.iter().map(|(node, digest)| (NodeId(*node), StateDigest(*digest)));
        count(&voters, &digests.collect())
    }

    #[test]
    fn more_than_half_of_all_voters_decide_whoever_leads() {
        assert_eq!(counted(3, &[(1, 7), (2, 8), (3, 8)]), Outcome::Majority(StateDigest(8)));
        assert_eq!(counted(3, &[(1, 7), (2, 7)]), Outcome::Majority(StateDigest(7)));
        assert_eq!(counted(1, &[(1, 7)]), Outcome::Majority(StateDigest(7)));
        assert_eq!(counted(4, &[(1, 7), (2, 7), (3, 8)]), Outcome::Open);
    }

    #[test]
    fn two_voters_that_differ_cannot_tell_who_is_right() {
        assert_eq!(counted(2, &[(1, 7), (2, 8)]), Outcome::Split);
        assert_eq!(counted(2, &[(1, 7)]), Outcome::Open);
        assert_eq!(counted(4, &[(1, 7), (2, 7), (3, 8), (4, 8)]), Outcome::Split);
    }

    #[test]
    fn learner_is_compared_and_has_no_voice() {
        assert_eq!(counted(3, &[(1, 7), (4, 8), (5, 8), (2, 8)]), Outcome::Open);
    }

    #[test]
    fn answer_without_a_level_is_none() {
        assert_eq!(read(Bytes::new(), Timestamp(0)), None);
        let digests = Digests::default();
        let report =
            read(digests.report(&[], Room::Reserve).encode_to_vec().into(), Timestamp(0)).unwrap();
        assert_eq!((report.supported, report.digest), (level::NEWEST, None));
        assert_eq!(report.room, Room::Reserve);
    }
}
