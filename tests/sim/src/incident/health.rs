//! Incidents in which handlers fail or are slow, on some members or on all.
//!
//! In addition to the parts that all incidents run, the SDK's partition machine, its terms of a loan and its handler times
//! are real. The handlers, the dead-letter streak and a Kubernetes Deployment are modelled.

mod deployment;
mod grant;
mod replica;
mod script;
mod truth;

use tenure_core::Command;
use tenure_core::command::{MovePartition, OperatorContext};
use tenure_core::level::NEWEST;
use tenure_core::opinion::{SETTING, Trial};
use tenure_model::FeatureLevel;

use self::deployment::Deployment;
use self::script::{BEGIN_MS, STEP_MS};
pub use self::script::{Kind, Script, Twist};
pub use self::truth::Facts;
use self::truth::Truth;
use super::node::{Node, group};

impl Script {
    /// Plays the incident.
    #[must_use]
    pub fn play(self) -> Facts {
        let mut node =
            Node::new(if self.twist == Twist::OldNodes { FeatureLevel(5) } else { NEWEST });
        let mut truth = Truth::new(self);
        let mut deployment = Deployment::new(self);
        let mut is_twisted = false;

        for now_ms in (1..=self.end_ms / STEP_MS).map(|step| step * STEP_MS) {
            node.advance(now_ms);
            truth.produce(now_ms);
            deployment.roll(&mut truth, now_ms);

            for place in 0..deployment.replicas.len() {
                // Between two members' steps, so that it can come before a witness's attempt.
                is_twisted =
                    is_twisted || self.intervene(&mut node, &mut deployment, now_ms).is_some();
                deployment.replicas[place].step(&mut node, &mut truth);
            }
            truth.observe(&mut node);
        }
        truth.finish(&node)
    }

    /// Causes the twist, if it is an event and its moment has come.
    fn intervene(self, node: &mut Node, deployment: &mut Deployment, now_ms: u64) -> Option<()> {
        let found = node.state().groups.get(&group())?;
        let trial = || found.members.values().find_map(|member| member.trials().next());
        let has_verdict = found.members.values().any(|member| member.verdict().is_some());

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
            Twist::ElectionAtVerdict if has_verdict => node.elect(),
            Twist::SwitchedOff if has_verdict => {
                let changes = vec![(SETTING.to_owned(), 0)];
                node.command(&Command::ChangeSettings { operator: operator(), changes });
            }
            Twist::Election if now_ms >= BEGIN_MS + self.length_ms / 2 => node.elect(),
            Twist::ElectionInTrial if trial().is_some() => node.elect(),
            Twist::WitnessDies => deployment.replica(&trial()?.witness).kill(node),
            Twist::WitnessHangs => {
                let Trial { partition, witness, .. } = trial()?;
                deployment.replica(&witness).hangs_at = Some(partition);
            }
            _ => return None,
        }
        Some(())
    }
}

fn operator() -> OperatorContext {
    OperatorContext {
        request: "r".parse().expect("a name"),
        reason: "test".into(),
        actor: "ops".into(),
    }
}
