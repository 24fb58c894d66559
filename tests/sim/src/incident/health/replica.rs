//! One process of the service: the SDK's session and its grants.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_model::{LoadUnit, MemberId, Partition, ReplicaRacks, TopicId};
use tenure_proto::v1;
use tenure_sdk::partition::{self, End};
use tenure_sdk::report::times::STEP;
use tenure_sdk::session::machine::{Act, Input, Machine, Output, Settings};
use tenure_sdk::source::TopicInfo;

use super::grant::{Grant, Shared};
use super::rollout::{DEADLINE_MS, Release};
use super::script::{Process, Script, Twist};
use super::truth::Truth;
use crate::incident::node::Node;
use crate::incident::process::service_settings;
use crate::incident::tick;
use tenure_sdk::rollout::Rollout;

pub(super) struct Replica {
    pub(super) name: MemberId,
    /// The next grant of this partition never gets past its first record.
    pub(super) hangs_at: Option<Partition>,
    /// It exchanges no messages with the node.
    pub(super) is_cut_off: bool,
    /// `None` once the process was killed.
    session: Option<Machine>,
    is_stopped: bool,
    /// How long it works while it is cut off.
    endurance_ms: u64,
    last_contact_ms: u64,
    stream: Option<u64>,
    inputs: VecDeque<Input>,
    grants: BTreeMap<Partition, Grant>,
    shared: Shared,
}

impl Replica {
    pub(super) fn new(script: Script, process: Process) -> Self {
        let mut topics = Vec::from_iter((1..=script.topic_count()).map(|number| TopicInfo {
            topic: format!("t{number}").parse().expect("a name"),
            topic_id: TopicId::from_bits(number),
            partition_count: script.partition_count(),
            racks: ReplicaRacks::default(),
        }));
        let mut settings = settings(script, process, &topics);
        let release = script.rollout.map(|rollout| rollout.release);
        if release == Some(Release::Misspells) && process.release > 1 {
            settings.topics = vec!["typo".parse().expect("a name")];
            topics.clear();
        }

        Self {
            name: settings.member.clone(),
            hangs_at: None,
            is_cut_off: false,
            endurance_ms: settings.lease.ttl_ms + settings.continue_for.as_secs() * 1_000,
            last_contact_ms: process.started_ms,
            session: Some(Machine::new(settings)),
            is_stopped: false,
            stream: None,
            inputs: VecDeque::from([Input::Act(Act::ReportTopics { topics })]),
            grants: BTreeMap::new(),
            shared: Shared::new(process, script.declared_types(process).is_some()),
        }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.session.is_some() && !self.is_stopped
    }

    pub(super) const fn rollout(&self) -> &Rollout {
        self.session.as_ref().expect("the process runs").rollout()
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.grants.clear();
        self.shared.acts.push(Act::Leave { reason: "shutdown".to_owned() });
    }

    pub(super) fn kill(&mut self, node: &mut Node) {
        self.session = None;
        self.grants.clear();
        self.disconnect(node);
    }

    pub(super) fn step(&mut self, node: &mut Node, truth: &mut Truth) {
        let Some(session) = self.session.as_ref().filter(|session| !session.has_ended()) else {
            return;
        };
        self.shared.rollout.clone_from(session.rollout());

        // The session of a process that is cut off gets no ticks, and so cannot end the lease itself.
        if !self.is_cut_off {
            self.last_contact_ms = truth.now_ms;
        }
        let may_work = truth.now_ms < self.last_contact_ms + self.endurance_ms;
        for grant in self.grants.values_mut().filter(|_| may_work) {
            grant.step(&mut self.shared, node, truth);
        }
        self.grants.retain(|_, grant| !grant.is_released);

        if u128::from(truth.now_ms).is_multiple_of(STEP.as_millis()) {
            self.shared.times.advance(|partition| self.grants.contains_key(partition));
            let times = self.shared.times.to_wire();
            let totals = self.shared.totals.report(|partition| self.grants.contains_key(partition));
            let report = v1::HandlerReport {
                times,
                handled: self.shared.handled,
                cpu_percent: 5,
                cpu_percent_max: 200,
                totals: if self.shared.is_current { totals } else { Vec::new() },
                ..v1::HandlerReport::default()
            };
            self.shared.acts.push(Act::Handlers(report));
        }

        if truth.now_ms.is_multiple_of(2_000) && truth.script.reports_calls() {
            self.report_calls(truth.script.takes_turns, truth.now_ms);
        }

        if !self.is_cut_off {
            self.inputs.push_back(Input::Tick);
            self.exchange(node, truth);
        }
    }

    fn report_calls(&mut self, takes_turns: bool, now_ms: u64) {
        let slow_calls =
            Vec::from_iter(self.grants.values().filter_map(|one| one.slow_call(now_ms)));
        let slow_batches = slow_calls.first().map(|call| v1::SlowBatches {
            handling: 1,
            oldest_ms: call.running_ms,
            ..v1::SlowBatches::default()
        });
        let turn_limits_rate = takes_turns.then(|| self.shared.turn.is_awaited());
        let report = v1::WorkReport {
            slow_calls,
            slow_batches,
            turn_limits_rate,
            ..v1::WorkReport::default()
        };
        self.shared.acts.push(Act::Work(Box::new(report)));

        let waiting = self.shared.turn.long_waiting(now_ms).collect();
        self.shared.acts.push(Act::WaitingForTurn(waiting));
    }

    /// Passes messages between the session and the node until both are quiet.
    fn exchange(&mut self, node: &mut Node, truth: &mut Truth) {
        loop {
            self.inputs.extend(self.shared.acts.drain(..).map(Input::Act));
            let input = self
                .stream
                .and_then(|stream| node.next_down(stream))
                .or_else(|| self.inputs.pop_front());
            let Some((session, input)) = self.session.as_mut().zip(input) else { return };

            for output in session.handle(input, tick(truth.now_ms)) {
                self.perform(output, node, truth);
            }
        }
    }

    fn perform(&mut self, output: Output, node: &mut Node, truth: &mut Truth) {
        match output {
            Output::Connect { .. } => {
                self.stream = Some(node.open());
                self.inputs.push_back(Input::Connected);
            }
            Output::Disconnect => self.disconnect(node),
            Output::Send(message) => node.receive(self.stream.expect("it is connected"), message),
            Output::Prepare(next) => {
                self.shared.acts.push(Act::Prepared { partition: next.partition, error: None })
            }
            Output::Granted(granted) => {
                let hangs = self.hangs_at.take_if(|at| *at == granted.partition).is_some();
                self.grants
                    .insert(granted.partition, Grant::new(granted, truth.script.seed, hangs));
            }
            Output::Revoked { partition, deadline, .. } => {
                if let Some(grant) = self.grants.get_mut(&partition) {
                    grant.inputs.push_back(partition::Input::End(End::Revoked { deadline }));
                }
            }
            Output::Lost { partition, .. } => {
                if let Some(grant) = self.grants.remove(&partition) {
                    grant.leave_turn(&mut self.shared, truth.now_ms);
                }
            }
            _ => {}
        }
    }

    fn disconnect(&mut self, node: &mut Node) {
        if let Some(stream) = self.stream.take() {
            node.close(stream);
        }
    }
}

fn settings(script: Script, process: Process, topics: &[TopicInfo]) -> Settings {
    let Process { number, release, place, .. } = process;
    let name = format!("m{number:02}").parse().expect("a name");
    let mut settings = service_settings(name, [7; 32], script.seed.wrapping_add(number as u64));
    settings.topics = topics.iter().map(|info| info.topic.clone()).collect();
    settings.hands_over = true;
    settings.labels.insert("version".parse().expect("a name"), release.to_string());
    settings.selection =
        (!script.is_of_0_1_5(process)).then(|| script.selects_more(process).to_string());
    settings.declared_types = script.declared_types(process).map(str::to_owned);
    if script.reports_calls() {
        settings.drain = Duration::from_millis(DEADLINE_MS + 10_000);
    }

    // A service with a `before` step sends a heartbeat every 3 s instead of twice a second.
    if !script.seed.is_multiple_of(3) && script.twist != Twist::CutOff {
        settings.continue_for = Duration::ZERO;
    }

    match script.twist {
        Twist::Static => {
            settings.instance = format!("i{place}").parse().ok();
            settings.returning_within = Some(Duration::from_secs(60));
        }
        Twist::CoPartitioned => settings.settings.co_partitioned.clone_from(&settings.topics),
        Twist::BalancedByLoad => settings.settings.load.unit = LoadUnit::Records,
        Twist::Capped => settings.partitions_max = Some(script.share + 1),
        _ => {}
    }
    settings
}
