//! Incidents in which handlers fail or are slow, on some members or on all.
//!
//! In addition to the parts that all incidents run, the SDK's partition machine, its terms of a loan, its rulings on event
//! types and its reports are real. The handlers, the dead-letter streak and a Kubernetes Deployment are modelled.

mod deployment;
mod grant;
mod replica;
mod rollout;
mod script;
mod truth;
mod turn;

use tenure_core::Command;
use tenure_core::command::{ChangeIntent, MovePartition, OperatorContext};
use tenure_core::intent::{IntentId, Selector};
use tenure_core::opinion::{Finding, SETTING, Trial};
use tenure_core::rollout::Override;
use tenure_model::MemberId;

use self::deployment::Deployment;
use self::replica::Replica;
use self::rollout::DEPLOY_MS;
pub use self::rollout::{Noise, Release, Rollout};
use self::script::{BEGIN_MS, STEP_MS};
pub use self::script::{Kind, Script, Twist};
pub use self::truth::Facts;
use self::truth::Truth;
use super::node::{Node, group};
use crate::rng::Rng;

/// The usual time for one pod of a rollout, and the delay from which the rollout counts as halted.
const POD_MS: u64 = 72_000;
const LATE_MS: u64 = 600_000;

/// The duration of [`Twist::Rejoin`], which exceeds a lease.
const OUTAGE_MS: u64 = 20_000;

struct World {
    script: Script,
    node: Node,
    truth: Truth,
    deployment: Deployment,
    is_twisted: bool,
}

impl World {
    /// The release that the Deployment names in place of `release`.
    fn latest(&self, release: u8) -> u8 {
        let is_superseded = self.script.twist == Twist::Superseded && self.is_twisted;
        if release == 2 && is_superseded { 3 } else { release }
    }

    fn step(&mut self, release: u8) {
        let release = self.latest(release);
        let Self { script, node, truth, deployment, is_twisted } = self;
        let now_ms = truth.now_ms + STEP_MS;
        node.advance(now_ms);
        truth.produce(now_ms);
        deployment.roll(release, truth, now_ms);

        // The first members stand for a group that has run for long.
        if now_ms == 1_000 {
            let settled = |name: &MemberId| (group(), name.clone(), Finding::Settled);
            let findings = truth.started.keys().map(settled).collect();
            node.command(&Command::RecordFindings { findings });
        }

        for place in 0..deployment.replicas.len() {
            // Between two members' steps, so that it can come before a witness's attempt.
            *is_twisted = *is_twisted || script.intervene(node, deployment, now_ms).is_some();
            deployment.replicas[place].step(node, truth);
        }
        truth.observe(node);
    }

    fn run(&mut self, release: u8, duration_ms: u64) {
        (0..duration_ms / STEP_MS).for_each(|_| self.step(release));
    }

    /// Returns whether the rollout completes before it is late.
    fn deploy(&mut self, release: u8) -> bool {
        let limit_ms = self.script.member_count as u64 * POD_MS + LATE_MS;
        (0..limit_ms / STEP_MS).any(|_| {
            self.step(release);
            self.deployment.runs_only(self.latest(release))
        })
    }

    /// The operator rolls a bad release back, and accepts any other that is late.
    fn roll_out(&mut self, rollout: Rollout) {
        self.run(1, DEPLOY_MS);
        if rollout.release == Release::Unchanged {
            return self.run(1, rollout.event_ms);
        }
        if self.script.twist == Twist::Standby {
            return self.switch_over();
        }

        match rollout.undo_after_ms {
            Some(duration_ms) => self.run(2, duration_ms),
            None => self.truth.facts.is_late = !self.deploy(2),
        }

        let is_undone = rollout.release.is_bad() || rollout.undo_after_ms.is_some();
        if self.truth.facts.is_late && !is_undone {
            let operator =
                OperatorContext { request: "accept".parse().expect("a name"), ..operator() };
            let decision = Override::AcceptRelease;
            self.node.command(&Command::OverrideRollout { operator, group: group(), decision });
        }

        let wanted = if is_undone { 1 } else { 2 };
        self.truth.facts.is_remedy_late = !self.deploy(wanted);
        self.run(wanted, 30_000);
    }

    /// Plays [`Twist::Standby`].
    fn switch_over(&mut self) {
        self.deployment.start_beside(2, &mut self.truth);
        self.run(1, 20_000);

        let name = "version".parse().expect("a name");
        let id = IntentId::Drain(Selector::Label { name, value: "1".to_owned() });
        let drain = ChangeIntent {
            operator: operator(),
            group: group(),
            id,
            lift: false,
            most: None,
            lasts_ms: None,
        };
        self.node.command(&Command::ChangeIntent(drain));
        self.run(1, 20_000);

        self.deployment.restart(self.script.victim, self.truth.now_ms);
        self.run(1, 120_000);
    }
}

impl Script {
    /// Plays the incident.
    #[must_use]
    pub fn play(self) -> Facts {
        let mut world = World {
            script: self,
            node: Node::new(),
            truth: Truth::new(self),
            deployment: Deployment::new(self),
            is_twisted: self.twist == Twist::Nothing,
        };

        match self.rollout {
            Some(rollout) => world.roll_out(rollout),
            None => {
                (1..=self.end_ms / STEP_MS).for_each(|at| world.step(self.release_at(at * STEP_MS)))
            }
        }
        world.truth.finish(&world.node)
    }

    /// Causes the twist, if it is an event and its moment has come.
    fn intervene(self, node: &mut Node, deployment: &mut Deployment, now_ms: u64) -> Option<()> {
        let found = node.state().groups.get(&group())?;
        let trial = || found.members.values().find_map(|member| member.trials().next());
        let event_ms = self.rollout.map_or(BEGIN_MS + self.length_ms / 2, |one| one.event_ms);
        let has_verdict = || found.members.values().any(|member| member.verdict().is_some());

        match self.twist {
            Twist::Pin if now_ms >= BEGIN_MS => {
                let to = deployment.replicas[self.victim].name.clone();
                let partition = *found.members[&to].owned.iter().next()?;
                let pin = MovePartition {
                    operator: operator(),
                    group: group(),
                    partition,
                    to,
                    lasts_ms: None,
                };
                node.command(&Command::MovePartition(pin));
            }
            Twist::ElectionAtVerdict if has_verdict() => node.elect(),
            Twist::SwitchedOff if has_verdict() => {
                let changes = vec![(SETTING.to_owned(), 0)];
                node.command(&Command::ChangeSettings { operator: operator(), changes });
            }
            Twist::Election if now_ms >= event_ms => node.elect(),
            Twist::ElectionInTrial if trial().is_some() => node.elect(),
            Twist::WitnessDies => deployment.replica(&trial()?.witness).kill(node),
            Twist::WitnessHangs => {
                let Trial { partition, witness, .. } = trial()?;
                deployment.replica(&witness).hangs_at = Some(partition);
            }
            Twist::CutOff if now_ms >= DEPLOY_MS + 40_000 => {
                deployment.replicas[self.victim].kill(node)
            }
            Twist::CutOff if now_ms >= DEPLOY_MS + 7_500 => {
                deployment.replicas[self.victim].is_cut_off = true;
                return None;
            }
            Twist::RestartAtVerdict if has_verdict() => deployment.restart(self.victim, now_ms),
            Twist::Restart if now_ms >= event_ms => {
                let old = &deployment.replicas[..self.member_count];
                deployment.restart(old.iter().rposition(Replica::is_running)?, now_ms);
            }
            Twist::Rejoin if now_ms >= event_ms => {
                self.cut_off(deployment, event_ms + OUTAGE_MS, now_ms)?;
            }
            Twist::Restore if now_ms >= event_ms => {
                if now_ms < event_ms + STEP_MS
                    && deployment.replicas.iter().all(|one| !one.is_cut_off)
                {
                    node.restore();
                }
                self.cut_off(deployment, event_ms + STEP_MS, now_ms)?;
            }
            Twist::Autoscale if now_ms >= event_ms + 240_000 => {
                deployment.replica_count = self.member_count;
            }
            Twist::Autoscale if now_ms >= event_ms - 30_000 => {
                deployment.replica_count = self.member_count + 3;
                return None;
            }
            Twist::Superseded if now_ms >= event_ms => {}
            _ => return None,
        }
        Some(())
    }

    /// Keeps each process from the coordinator for up to 8 s beyond `end_ms`. Returns `None` until all are back.
    fn cut_off(self, deployment: &mut Deployment, end_ms: u64, now_ms: u64) -> Option<()> {
        let mut rng = Rng::new(self.seed);
        for replica in &mut deployment.replicas {
            replica.is_cut_off = now_ms < end_ms + rng.below(8_000);
        }
        deployment.replicas.iter().all(|replica| !replica.is_cut_off).then_some(())
    }
}

fn operator() -> OperatorContext {
    OperatorContext {
        request: "r".parse().expect("a name"),
        reason: "test".into(),
        actor: "ops".into(),
    }
}
