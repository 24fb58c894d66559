//! Generated incidents: what operators are told about a group, compared with what happens in it.
//!
//! Real are the state machine, the leader, the planner, the session code of both ends, the samples and the verdict. There is
//! one node with default settings, and the members behave like a default `Service`. Time advances in fixed steps.

pub mod health;
mod node;
mod process;
mod truth;

use tenure_model::Tick;

use self::node::Node;
use self::process::Process;
use self::truth::Truth;
use crate::rng::{Rng, nanos};

const STEP_MS: u64 = 50;

/// The incident begins once the group has settled.
const BEGIN_MS: u64 = 20_000;
const END_MS: u64 = 200_000;

/// When the operator acts, if at all.
const INTENT_MS: u64 = 100_000;

const MEMBER_COUNT: usize = 3;
const PARTITION_COUNT: u32 = 6;

/// The rate at which records arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    Idle,
    /// Below the rate of a fast handler.
    KeepingUp,
    Overloaded,
}

/// What the handler does with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handler {
    Fast,
    Slow,
    Deferring,
    /// The next record of partition 0 ends the process.
    Crashing,
}

/// What happens to the connections between members and the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connections {
    Stable,
    /// A proxy closes each connection at this age.
    Recycled {
        age_ms: u64,
    },
    /// The first `count` members have no connection for `down_ms` in each period. Unless the way `closes`, it only stalls.
    Interrupted {
        count: usize,
        down_ms: u64,
        period_ms: u64,
        closes: bool,
    },
}

/// What an operator does to the whole group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Nothing,
    Pause,
    Fence,
}

/// One combination.
#[derive(Clone, Copy, Debug)]
pub struct Incident {
    pub seed: u64,
    pub load: Load,
    pub handler: Handler,
    pub connections: Connections,
    pub intent: Intent,
}

impl Incident {
    /// Draws the incident of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let load =
            [Load::Idle, Load::KeepingUp, Load::KeepingUp, Load::Overloaded][rng.position(4)];
        let handlers =
            [Handler::Fast, Handler::Fast, Handler::Slow, Handler::Deferring, Handler::Crashing];
        let handler = handlers[rng.position(handlers.len())];
        let intent =
            [Intent::Nothing, Intent::Nothing, Intent::Pause, Intent::Fence][rng.position(4)];

        let connections = match rng.below(4) {
            0 => Connections::Stable,
            1 => Connections::Recycled { age_ms: rng.within(1_000, 20_000) },
            kind => {
                let closes = kind == 2;
                let down_ms =
                    if closes { rng.within(600, 3_000) } else { rng.within(3_000, 5_000) };
                let (count, period_ms) =
                    (1 + rng.position(MEMBER_COUNT), down_ms + rng.within(4_000, 12_000));
                Connections::Interrupted { count, down_ms, period_ms, closes }
            }
        };
        Self { seed, load, handler, connections, intent }
    }

    /// Plays the incident, and returns the names of the checks that applied.
    ///
    /// # Errors
    ///
    /// The first check that failed, with what was shown.
    pub fn play(self) -> Result<Vec<&'static str>, String> {
        self.play_on(Node::new())
    }

    /// As [`Self::play`], on a node that counts every expired membership as a crash.
    ///
    /// # Errors
    ///
    /// The first check that failed, with what was shown.
    pub fn play_without_rejoins(self) -> Result<Vec<&'static str>, String> {
        let mut node = Node::new();
        node.ignores_rejoins = true;
        self.play_on(node)
    }

    fn play_on(self, mut node: Node) -> Result<Vec<&'static str>, String> {
        let mut truth = Truth::new(self);
        let mut processes: Vec<_> =
            (0..MEMBER_COUNT).map(|place| Process::new(self, place)).collect();

        for now_ms in (1..=END_MS / STEP_MS).map(|step| step * STEP_MS) {
            node.advance(now_ms);
            truth.produce(now_ms);
            if now_ms == INTENT_MS {
                node.operate(self.intent);
            }
            for process in &mut processes {
                process.step(&mut node, &mut truth.logs, now_ms);
            }

            if now_ms.is_multiple_of(1_000) {
                let summary = node.observe();
                let checked = truth.check(&summary, node.state(), &processes, now_ms);
                checked
                    .map_err(|check| format!("{check} at {now_ms} ms of {self:?}: {summary:?}"))?;
            }
        }
        Ok(truth.into_applied())
    }
}

fn tick(now_ms: u64) -> Tick {
    Tick(nanos(now_ms))
}
