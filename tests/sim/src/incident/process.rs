//! A service of an incident: the SDK's session, a modelled handler, and a supervisor that restarts it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_model::{
    Epoch, GroupSettings, Home, LeaseSettings, MemberId, NextOffset, Partition, ReplicaRacks,
    SinkSetting, TopicId, TopicName,
};
use tenure_proto::v1;
use tenure_sdk::session::machine::{Act, Input, Machine, Output, Settings, Status};
use tenure_sdk::session::{Failure, Phase, Progress, ReleaseReason, Secret};
use tenure_sdk::source::TopicInfo;

use super::node::{Node, group};
use super::truth::Log;
use super::{BEGIN_MS, Connections, Handler, Incident, PARTITION_COUNT, tick};

/// The handler commits one batch of each partition in this time.
const BATCH_MS: u64 = 500;

const RESTART_MS: u64 = 1_000;

pub(super) struct Process {
    incident: Incident,
    place: usize,
    boot: u8,
    start_at_ms: u64,
    running: Option<Running>,
}

struct Running {
    machine: Machine,
    /// The open stream, and when it was opened.
    stream: Option<(u64, u64)>,
    /// Messages that wait while the way to the node stalls.
    unsent: VecDeque<v1::SessionUp>,
    /// Streams whose closure the node has not seen yet.
    closed: Vec<u64>,
    inputs: VecDeque<Input>,
    grants: BTreeMap<Partition, Epoch>,
    /// The time and the number of the records in each batch of the last minute, and whether they were deferred.
    batches: VecDeque<(u64, u64, bool)>,
    deferred_count: u64,
}

impl Process {
    pub(super) const fn new(incident: Incident, place: usize) -> Self {
        Self { incident, place, boot: 0, start_at_ms: 0, running: None }
    }

    pub(super) fn is_joined(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.machine.is_connected())
    }

    pub(super) fn step(&mut self, node: &mut Node, logs: &mut [Log], now_ms: u64) {
        if self.running.is_none() && now_ms >= self.start_at_ms {
            self.boot += 1;
            self.running = Some(self.start());
        }
        let (is_down, closes) = self.way(now_ms);
        let Some(running) = &mut self.running else { return };

        if closes && let Some((stream, _)) = running.stream.take() {
            running.closed.push(stream);
            running.inputs.push_back(Input::Disconnected { error: None });
        }
        if closes || !is_down {
            running.closed.drain(..).for_each(|stream| node.close(stream));
        }

        let handler = if now_ms < BEGIN_MS { Handler::Fast } else { self.incident.handler };
        if now_ms.is_multiple_of(BATCH_MS) && !running.handle_batches(handler, logs, now_ms) {
            let streams = running
                .stream
                .map(|(stream, _)| stream)
                .into_iter()
                .chain(running.closed.drain(..));
            streams.for_each(|stream| node.close(stream));
            (self.running, self.start_at_ms) = (None, now_ms + RESTART_MS);
            return;
        }

        running.inputs.push_back(Input::Tick);
        running.exchange(node, logs, is_down, now_ms);
    }

    /// Whether the node is unreachable now, and whether the connection is closed.
    pub(super) fn way(&self, now_ms: u64) -> (bool, bool) {
        let Some(since_ms) = now_ms.checked_sub(BEGIN_MS) else { return (false, false) };
        match self.incident.connections {
            Connections::Stable => (false, false),
            Connections::Recycled { age_ms } => {
                let stream = self.running.as_ref().and_then(|running| running.stream);
                (false, stream.is_some_and(|(_, opened_ms)| now_ms - opened_ms >= age_ms))
            }
            Connections::Interrupted { count, down_ms, period_ms, closes } => {
                let is_down = self.place < count && since_ms % period_ms < down_ms;
                (is_down, is_down && closes)
            }
        }
    }

    fn start(&self) -> Running {
        let topic = TopicName::new("t").expect("a name");
        let mut secret = [self.boot; 32];
        secret[..size_of::<usize>()].copy_from_slice(&self.place.to_le_bytes());

        let member = format!("m{}-{}", self.place, self.boot).parse().expect("a name");
        let settings =
            service_settings(member, secret, self.incident.seed.wrapping_add(self.place as u64));
        let machine = Machine::new(Settings { topics: vec![topic.clone()], ..settings });

        let (topic_id, racks) = (TopicId::from_bits(1), ReplicaRacks::default());
        let topics = vec![TopicInfo { topic, topic_id, partition_count: PARTITION_COUNT, racks }];
        let inputs = VecDeque::from([Input::Act(Act::ReportTopics { topics })]);
        let (unsent, closed, grants, batches) = Default::default();
        Running {
            machine,
            stream: None,
            unsent,
            closed,
            inputs,
            grants,
            batches,
            deferred_count: 0,
        }
    }
}

impl Running {
    /// Passes messages between the session and the node until both are quiet.
    fn exchange(&mut self, node: &mut Node, logs: &mut [Log], is_down: bool, now_ms: u64) {
        loop {
            if let Some((stream, _)) = self.stream.filter(|_| !is_down) {
                self.unsent.drain(..).for_each(|message| node.receive(stream, message));
                self.inputs.extend(node.next_down(stream));
            }
            let Some(input) = self.inputs.pop_front() else { return };
            if matches!(input, Input::Disconnected { .. }) {
                self.disconnect();
            }

            for output in self.machine.handle(input, tick(now_ms)) {
                match output {
                    Output::Connect { .. } if is_down => {
                        self.inputs
                            .push_back(Input::ConnectFailed { error: "no route".to_owned() });
                    }
                    Output::Connect { .. } => {
                        self.stream = Some((node.open(), now_ms));
                        self.inputs.push_back(Input::Connected);
                    }
                    Output::Disconnect => self.disconnect(),
                    Output::Send(message) => self.unsent.push_back(message),
                    Output::Granted(grant) => {
                        self.acquire(grant.partition, grant.epoch, node, logs)
                    }
                    Output::Revoked { partition, epoch, .. } => {
                        self.release(partition, epoch, ReleaseReason::Revoked)
                    }
                    Output::Lost { partition, .. } => drop(self.grants.remove(&partition)),
                    _ => {}
                }
            }
        }
    }

    fn disconnect(&mut self) {
        self.closed.extend(self.stream.take().map(|(stream, _)| stream));
        self.unsent.clear();
    }

    fn acquire(&mut self, partition: Partition, epoch: Epoch, node: &Node, logs: &mut [Log]) {
        let log = &mut logs[partition.index.get() as usize];
        log.epoch = log.epoch.max(Some(epoch));

        let found = &node.state().groups[&group()];
        if found.is_fenced() || found.partitions[&partition].only_registers() {
            return self.release(partition, epoch, ReleaseReason::Registered);
        }

        let position = offset(log.committed);
        self.grants.insert(partition, epoch);
        self.act(Act::Acquired { partition, epoch, home_initialised: true, resume: position });
        self.act(Act::Phase { partition, epoch, phase: Phase::Running, position, error: None });
        self.report(partition, epoch, log);
    }

    fn release(&mut self, partition: Partition, epoch: Epoch, reason: ReleaseReason) {
        self.grants.remove(&partition);
        self.act(Act::Release {
            partition,
            epoch,
            next_offset: None,
            reason,
            failure: Failure::default(),
        });
    }

    /// Returns whether the process survives.
    fn handle_batches(&mut self, handler: Handler, logs: &mut [Log], now_ms: u64) -> bool {
        for (partition, epoch) in self.grants.clone() {
            let log = &mut logs[partition.index.get() as usize];
            if log.epoch > Some(epoch) {
                self.act(Act::RefusedWrite { partition, epoch, seen_epoch: log.epoch });
                self.release(partition, epoch, ReleaseReason::Fenced);
                continue;
            }

            let count = log.lag().min(if handler == Handler::Slow { 1 } else { 25 });
            if handler == Handler::Crashing && partition.index.get() == 0 && count > 0 {
                return false;
            }

            log.committed += count;
            if handler == Handler::Deferring {
                log.deferred += count;
                self.deferred_count += count;
            }
            self.batches.push_back((now_ms, count, handler == Handler::Deferring));
            self.report(partition, epoch, log);
        }

        self.report_work(logs, now_ms);
        true
    }

    fn report(&mut self, partition: Partition, epoch: Epoch, log: &Log) {
        let (position, end_offset) = (offset(log.committed), Some(offset(log.end)));
        let progress = Progress { position, end_offset, is_idle: log.lag() == 0 };
        self.act(Act::Progress { partition, epoch, progress });
        self.act(Act::Status { partition, epoch, status: Status::new(Some(position), None) });
    }

    /// Reports as a member of 0.1.3 does that all rows are overdue once it holds nothing, which a stop must not turn into a page.
    fn report_work(&mut self, logs: &[Log], now_ms: u64) {
        self.batches.retain(|(at_ms, ..)| now_ms - at_ms < 60_000);
        let sum = |wanted: bool| {
            self.batches.iter().filter(|batch| batch.2 == wanted).map(|batch| batch.1).sum()
        };
        let pending = logs.iter().map(|log| log.deferred).sum();
        let overdue = if self.grants.is_empty() { pending } else { 0 };

        let deferrals = v1::Deferrals {
            last_minute: sum(true),
            in_a_row: self.deferred_count,
            ..Default::default()
        };
        let report = v1::WorkReport {
            deferred: Some(v1::RowQueue { pending, overdue, ..Default::default() }),
            deferrals: (self.deferred_count > 0).then_some(deferrals),
            handled_last_minute: sum(false),
            ..Default::default()
        };
        self.act(Act::Work(Box::new(report)));
    }

    fn act(&mut self, act: Act) {
        self.inputs.push_back(Input::Act(act));
    }
}

/// The settings of a default `Service`, without its topics.
pub(super) fn service_settings(member: MemberId, secret: [u8; 32], seed: u64) -> Settings {
    let sinks = vec![SinkSetting { name: "sink".to_owned(), enforces_epoch: true }];
    Settings {
        coordinators: vec!["node:1".to_owned()],
        group: group(),
        member,
        instance: None,
        returning_within: None,
        topics: Vec::new(),
        settings: GroupSettings { home: Home::Sink, sinks, ..GroupSettings::default() },
        lease: LeaseSettings::default(),
        partitions_max: None,
        client: String::new(),
        rejoin: true,
        prepares: false,
        continue_for: Duration::from_secs(3_600),
        silence_max: Duration::from_secs(3),
        hands_over: false,
        selection: None,
        declared_types: None,
        drain: Duration::ZERO,
        weight: 1,
        labels: BTreeMap::new(),
        secret: Secret::new(secret),
        seed,
    }
}

fn offset(value: u64) -> NextOffset {
    NextOffset::new(value).expect("a run is short")
}
