//! The supplied Deployment: one surplus pod, none unavailable, and `/ready?work` as the readiness probe.
//!
//! Static members run in a parallel StatefulSet instead, which stops a pod before it starts the next.

use tenure_model::MemberId;

use super::replica::Replica;
use super::script::{Process, Script, Twist};
use super::truth::Truth;

const MIN_READY_MS: u64 = 60_000;
const POD_START_MS: u64 = 8_000;

/// The time that a probe needs to reach its failure threshold.
const PROBE_MS: u64 = 6_000;

pub(super) struct Deployment {
    script: Script,
    /// By process number, also those that have ended.
    pub(super) replicas: Vec<Replica>,
    pub(super) replica_count: usize,
    pods: Vec<Pod>,
    /// When the pod that is being created starts.
    start_at_ms: Option<u64>,
    any_ready_ms: u64,
    /// When a pod of release 1 that has stopped by accident is back.
    restart_at_ms: Option<u64>,
}

struct Pod {
    process: Process,
    available_at_ms: u64,
    probe_passed_ms: u64,
    is_failing: bool,
    is_producing: bool,
    has_verdict: bool,
}

impl Deployment {
    pub(super) const fn new(script: Script) -> Self {
        Self {
            script,
            replicas: Vec::new(),
            replica_count: script.member_count,
            pods: Vec::new(),
            start_at_ms: None,
            any_ready_ms: 0,
            restart_at_ms: None,
        }
    }

    pub(super) fn replica(&mut self, name: &MemberId) -> &mut Replica {
        self.replicas.iter_mut().find(|replica| replica.name == *name).expect("no member rejoins")
    }

    pub(super) fn restart(&mut self, number: usize, now_ms: u64) {
        self.replicas[number].stop();
        self.restart_at_ms = Some(now_ms + POD_START_MS);
    }

    pub(super) fn runs_only(&self, release: u8) -> bool {
        self.restart_at_ms.is_none() && self.pods.iter().all(|pod| pod.process.release == release)
    }

    pub(super) fn roll(&mut self, release: u8, truth: &mut Truth, now_ms: u64) {
        let member_count = self.replica_count;
        while self.replicas.len() < self.script.member_count {
            self.start(release, 0, truth);
        }
        if self.script.restarts_victim_at(now_ms) {
            self.replicas[self.script.victim].stop();
        }
        if self.restart_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            self.start(1, now_ms + MIN_READY_MS, truth);
        }
        self.probe(truth, now_ms);

        // Kubernetes stops unavailable old pods first, and counts only available new ones.
        let is_available = |pod: &Pod| pod.available_at_ms <= now_ms;
        let (new, old): (Vec<&Pod>, Vec<&Pod>) =
            self.pods.iter().partition(|pod| pod.process.release == release);
        let serving_count = old.len() + new.iter().filter(|pod| is_available(pod)).count();
        let oldest = old.iter().min_by_key(|pod| is_available(pod)).map(|pod| pod.process);
        truth.facts.is_rolled_out = old.is_empty() && serving_count == member_count;

        let surplus = usize::from(oldest.is_some() && self.script.twist != Twist::Static);
        if let Some(oldest) = oldest.filter(|_| serving_count >= member_count + surplus) {
            truth.facts.old_stopped_count += usize::from(oldest.release == 1);
            self.replicas[oldest.number].stop();
        } else if let Some(last) = self.pods.get(member_count + surplus) {
            self.replicas[last.process.number].stop();
        } else if self.pods.len() < member_count + surplus
            && *self.start_at_ms.get_or_insert(now_ms + POD_START_MS) <= now_ms
        {
            self.start_at_ms = None;
            self.start(release, now_ms + MIN_READY_MS, truth);
        }
    }

    fn probe(&mut self, truth: &mut Truth, now_ms: u64) {
        self.pods.retain(|pod| self.replicas[pod.process.number].is_running());
        truth.running.retain(|process| self.replicas[process.number].is_running());

        for pod in &mut self.pods {
            let rollout = self.replicas[pod.process.number].rollout();
            if !rollout.is_announced() && pod.available_at_ms > 0 {
                pod.available_at_ms = now_ms + MIN_READY_MS;
            } else if !std::mem::replace(&mut pod.is_producing, true) {
                truth.producers.push(pod.process.release);
            }

            let is_failing = rollout.halt.is_some();
            truth.facts.ready_again_count += usize::from(pod.has_verdict && !is_failing);
            truth.facts.ended_halt_count += usize::from(pod.is_failing && !is_failing);
            pod.has_verdict = is_failing && (pod.has_verdict || rollout.is_failing);
            pod.is_failing = is_failing;
            truth.facts.has_halted |= is_failing;

            if !is_failing {
                pod.probe_passed_ms = now_ms;
            } else if now_ms - pod.probe_passed_ms >= PROBE_MS {
                pod.available_at_ms = now_ms + MIN_READY_MS;
            }
        }

        let has_other_deployment = truth.running.len() > self.pods.len();
        if has_other_deployment || self.pods.iter().any(|pod| !pod.is_failing) {
            self.any_ready_ms = now_ms;
        }
        truth.facts.all_unready_ms = truth.facts.all_unready_ms.max(now_ms - self.any_ready_ms);
    }

    /// Starts a pod of another Deployment, which this one neither counts nor stops.
    pub(super) fn start_beside(&mut self, release: u8, truth: &mut Truth) {
        self.start(release, 0, truth);
        self.pods.pop();
    }

    fn start(&mut self, release: u8, available_at_ms: u64, truth: &mut Truth) {
        let is_free = |place: &usize| self.pods.iter().all(|pod| pod.process.place != *place);
        let place = (0..self.pods.len()).find(is_free).unwrap_or(self.pods.len());
        let process =
            Process { number: self.replicas.len(), release, place, started_ms: truth.now_ms };
        let replica = Replica::new(self.script, process);
        truth.started.insert(replica.name.clone(), process);
        truth.running.insert(process);

        self.replicas.push(replica);
        self.pods.push(Pod {
            process,
            available_at_ms,
            probe_passed_ms: truth.now_ms,
            is_failing: false,
            is_producing: false,
            has_verdict: false,
        });
    }
}
