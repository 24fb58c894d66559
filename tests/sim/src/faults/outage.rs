//! Faults for members that continue without the coordinators.
//!
//! | Second | The scripted outage                                                   |
//! |--------|-----------------------------------------------------------------------|
//! | 8      | All nodes crash. Handlers fail as usual                               |
//! | 12     | The sinks are down for longer than the acquire deadline               |
//! | 20     | Handlers stop failing                                                 |
//! | 35     | Every continuing grant must have advanced since then; the nodes start |
//! | 47     | A continuing owner is cut off                                         |
//! | 49     | An operator pauses the group                                          |
//! | 66     | No partition may have advanced for 6 s                                |

use tenure_core::Command;
use tenure_core::command::ChangeIntent;
use tenure_core::intent::{IntentId, Scope};
use tenure_model::Partition;

use super::Fault;
use crate::control::Protection;
use crate::invariants::Fact;
use crate::node::Waiter;
use crate::rng::nanos;
use crate::world::{Event, LEASE, NODE_COUNT, World};

/// How long a member is cut off, and the group paused, in milliseconds.
const PAUSE_MS: u64 = 20_000;

/// A step of the script.
#[derive(Clone, Debug)]
pub enum Scene {
    NodesCrash,
    /// The members have noticed the outage.
    Noticed,
    SinksFail,
    HandlersRecover,
    /// With the partitions that continuing members were running.
    NodesStart(Vec<Partition>),
    CutOff,
    Pause,
    Paused,
}

impl World {
    pub(crate) fn start_outage(&mut self) {
        for (at_ms, scene) in [
            (8_000, Scene::NodesCrash),
            (8_500, Scene::Noticed),
            (12_000, Scene::SinksFail),
            (20_000, Scene::HandlersRecover),
            (47_000, Scene::CutOff),
            (49_000, Scene::Pause),
            (66_000, Scene::Paused),
        ] {
            self.schedule(at_ms, scene);
        }
        self.at(nanos(68_000), Event::Heal);
        self.at(nanos(85_000), Event::End);
    }

    fn schedule(&mut self, at_ms: u64, scene: Scene) {
        self.at(nanos(at_ms), Event::Mend { fault: Fault::Outage(scene) });
    }

    pub(super) fn play_outage(&mut self, scene: Scene) {
        self.say(|| format!("outage: {scene:?}"));
        match scene {
            Scene::NodesCrash => (0..NODE_COUNT).for_each(|node| self.crash_node(node)),
            Scene::Noticed => {
                let running = self.members.iter().flat_map(|member| member.continuing(self.now));
                let running: Vec<_> = running.map(|(partition, _)| partition).collect();
                self.fault_count += running.len();
                self.schedule(35_000, Scene::NodesStart(running));
            }
            Scene::SinksFail => self.sinks_down_until = self.now + nanos(5_000),
            Scene::HandlersRecover => self.healed_at = Some(self.now),
            Scene::NodesStart(running) => {
                for partition in running {
                    let written_at = self.last_written.get(&partition).copied().unwrap_or(0);
                    self.fact(&Fact::OutageEnds { partition, written_at, since: nanos(20_000) });
                }
                (0..NODE_COUNT).for_each(|node| self.start_node(node));
            }
            Scene::CutOff => {
                let mut members = self.members.iter();
                let owner = members.position(|found| found.continuing(self.now).next().is_some());
                if let Some(owner) = owner {
                    self.silence(owner, nanos(PAUSE_MS));
                }
            }
            Scene::Pause => self.pause_group(),
            Scene::Paused => {
                for (partition, written_at) in self.last_written.clone() {
                    self.fact(&Fact::PauseEnds { partition, written_at, since: nanos(60_000) });
                }
            }
        }
    }

    fn pause_group(&mut self) {
        let mut operator = self.operator();
        // A pause without an actor counts as a quarantine, for which nothing is registered.
        if self.plan.without == Some(Protection::PauseRegisters) {
            operator.actor.clear();
        }

        let pause = ChangeIntent {
            operator,
            group: self.group.clone(),
            id: IntentId::Pause(Scope::Group),
            lift: false,
            most: None,
            lasts_ms: Some(PAUSE_MS),
        };
        let node = self.leading().expect("the nodes have run for 14 s without a fault");
        self.submit(node, Command::ChangeIntent(pause), Waiter::Nobody);
    }

    pub(super) fn isolate(&mut self) {
        let member = self.rng.position(self.members.len());
        let length = self.rng.millis(LEASE.ttl_ms * 2, LEASE.ttl_ms * 4);
        self.silence(member, length);

        match self.rng.below(3) {
            0 => self.intend(length.min(nanos(LEASE.ttl_ms * 3))),
            1 => self.reset_somewhere(),
            _ => false,
        };
    }
}
