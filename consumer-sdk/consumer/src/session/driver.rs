//! Runs a session's machine on a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::RwLock;
use tenure_identity::Channel;
use tenure_model::{Clock, Epoch, ErrorCode, MemberId, Partition, TopicId, TopicName};
use tenure_proto::{error_of_status, v1};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::client::CoordinatorClient;
use super::config::{Extensions, SessionConfig};
use super::connect::{Dial, Transport, connect};
use super::event::{EndCause, SessionEvent};
use super::handle::{DROPPED_LEAVE, Order, SessionHandle, View, ViewState};
use super::machine::{Act, Granted, Input, LeaseChange, Machine, Output, Settings};
use super::secret::Secret;
use crate::grant::{Grant, GrantToken, Resource};
use crate::lease::Lease;

/// Longest sleep. Timers stand still while the machine is suspended, the lease clock does not.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Longest wait for a connection.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Messages that came down and were not handled yet.
const DOWN_MAX: usize = 64;

/// Largest message down: an assignment of all partitions that a group may have.
const DOWN_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A session with the coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Session;

impl Session {
    /// Starts a session on a thread of its own. Unread events are queued; the last one is [`SessionEvent::Ended`].
    ///
    /// Settings that contradict each other end it at once, with `INVALID_ARGUMENT`.
    #[must_use]
    pub fn start(config: SessionConfig) -> (SessionHandle, mpsc::UnboundedReceiver<SessionEvent>) {
        Self::start_with(config, Extensions::default())
    }

    pub(crate) fn start_with(
        config: SessionConfig,
        extensions: Extensions,
    ) -> (SessionHandle, mpsc::UnboundedReceiver<SessionEvent>) {
        let Prepared { handle, events_seen, events, driver } =
            Prepared::new(config.clone(), extensions, config.credentials.into());
        let Some(driver) = driver else { return (handle, events_seen) };
        let failed = events.clone();
        let started =
            std::thread::Builder::new().name("tenure-session".to_owned()).spawn(move || {
                let runtime =
                    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                        Ok(runtime) => runtime,
                        Err(error) => {
                            let cause =
                                EndCause::Failed(format!("no runtime for the session: {error}"));
                            return say(&events, SessionEvent::Ended { cause });
                        }
                    };
                runtime.block_on(driver.run());
                // A look-up of a name may still hang; nobody waits for it.
                runtime.shutdown_background();
            });
        if let Err(error) = started {
            let cause = EndCause::Failed(format!("no thread for the session: {error}"));
            say(&failed, SessionEvent::Ended { cause });
        }
        (handle, events_seen)
    }

    /// As [`Session::start`], on the caller's runtime and over connections made by `dial`: the future is the session.
    /// For simulations, whose time is their own; not an interface.
    #[doc(hidden)]
    pub fn prepare(
        config: SessionConfig,
        dial: Dial,
    ) -> (SessionHandle, mpsc::UnboundedReceiver<SessionEvent>, impl Future<Output = ()>) {
        let Prepared { handle, events_seen, driver, .. } =
            Prepared::new(config, Extensions::default(), Transport::Dial(dial));
        let run = async {
            if let Some(driver) = driver {
                driver.run().await;
            }
        };
        (handle, events_seen, run)
    }
}

/// A session that does not run yet.
struct Prepared {
    handle: SessionHandle,
    events_seen: mpsc::UnboundedReceiver<SessionEvent>,
    events: mpsc::UnboundedSender<SessionEvent>,
    /// Nothing when the settings contradict each other, which was said.
    driver: Option<Box<Driver>>,
}

impl Prepared {
    fn new(config: SessionConfig, extensions: Extensions, transport: Transport) -> Self {
        let (events, events_seen) = mpsc::unbounded_channel();
        let (orders, orders_taken) = mpsc::unbounded_channel();
        let member = config.member.clone().unwrap_or_else(random_member);
        let state = RwLock::new(ViewState { member });
        let view = Arc::new(View {
            clock: Arc::clone(&config.clock),
            state,
            contact: Arc::default(),
            continue_for: extensions.continue_for,
            withholding: extensions.withholding.clone(),
            was_restored: false.into(),
            rollout: tokio::sync::watch::Sender::default(),
        });
        let client = CoordinatorClient::by(config.coordinators.clone(), transport.clone());
        let handle = SessionHandle::new(orders, Arc::clone(&view), client.clone());
        let driver = match check(&config, &extensions) {
            Ok(()) => {
                let told = events.clone();
                let driver =
                    Driver::new(config, extensions, told, orders_taken, view, client, transport);
                Some(Box::new(driver))
            }
            Err(message) => {
                let code = ErrorCode::InvalidArgument;
                say(&events, SessionEvent::Ended { cause: EndCause::Refused { code, message } });
                None
            }
        };
        Self { handle, events_seen, events, driver }
    }
}

fn check(config: &SessionConfig, extensions: &Extensions) -> Result<(), String> {
    if config.coordinators.is_empty() {
        return Err("no coordinator is set: specify the host:port of at least one node".to_owned());
    }
    if config.topics.is_empty() && !extensions.has_patterns {
        return Err("no topic is set: specify at least one".to_owned());
    }
    if config.returning_within.is_some() && config.instance.is_none() {
        return Err("returning_within requires an instance ID: set one".to_owned());
    }
    config.lease.validate().map_err(|error| error.to_string())?;
    config.settings.clone().validate().map_err(|error| error.to_string())?;
    Ok(())
}

fn random_member() -> MemberId {
    let text = format!("m-{:016x}", rand::random::<u64>());
    MemberId::new(&text).expect("made of letters, digits and a dash")
}

fn say(events: &mpsc::UnboundedSender<SessionEvent>, event: SessionEvent) {
    // A run loop that is gone needs no event.
    let _sent = events.send(event);
}

/// One connection, or the attempt at one. Dropping it gives it up.
struct Connection {
    task: JoinHandle<()>,
    up: mpsc::UnboundedSender<v1::SessionUp>,
    down: mpsc::Receiver<Input>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    fn open(
        address: String,
        timeout: Duration,
        keep_alive: Duration,
        transport: Transport,
    ) -> Self {
        // No limit of its own: what does not get through ends the connection within 1.5 intervals.
        let (up, ups) = mpsc::unbounded_channel();
        let (downs, down) = mpsc::channel(DOWN_MAX);
        let task = tokio::spawn(async move {
            let connecting = connect(&address, timeout, keep_alive, &transport);
            let last = match connecting.await {
                Ok(channel) => carry(channel, ups, &downs).await,
                Err(error) => Input::ConnectFailed { error: format!("{address}: {error}") },
            };
            // Nobody waits for a connection that was given up.
            let _sent = downs.send(last).await;
        });
        Self { task, up, down }
    }
}

/// Carries messages until the connection ends; answers how it ended.
async fn carry(
    channel: Channel,
    ups: mpsc::UnboundedReceiver<v1::SessionUp>,
    downs: &mpsc::Sender<Input>,
) -> Input {
    if downs.send(Input::Connected).await.is_err() {
        return Input::Disconnected { error: None };
    }
    let mut client = v1::membership_client::MembershipClient::new(channel)
        .max_decoding_message_size(DOWN_BYTES_MAX);
    let mut stream = match client.session(UnboundedReceiverStream::new(ups)).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Input::Disconnected { error: Some(error_of_status(&status)) },
    };
    loop {
        match stream.message().await {
            Ok(Some(down)) => {
                if downs.send(Input::Received(down)).await.is_err() {
                    return Input::Disconnected { error: None };
                }
            }
            Ok(None) => return Input::Disconnected { error: None },
            Err(status) => return Input::Disconnected { error: Some(error_of_status(&status)) },
        }
    }
}

async fn next_down(connection: &mut Option<Connection>) -> Input {
    match connection {
        Some(connection) => {
            connection.down.recv().await.unwrap_or(Input::Disconnected { error: None })
        }
        None => std::future::pending().await,
    }
}

struct Driver {
    config: SessionConfig,
    machine: Machine,
    events: mpsc::UnboundedSender<SessionEvent>,
    orders: mpsc::UnboundedReceiver<Order>,
    view: Arc<View>,
    client: CoordinatorClient,
    connection: Option<Connection>,
    leases: BTreeMap<(Partition, Epoch), (Lease, GrantToken)>,
    /// Names of the topics that grants were of, for the log.
    topics: BTreeMap<TopicId, TopicName>,
    /// When the thread ends, answered or not.
    leave_by: Option<Instant>,
    /// Dropped with the driver: tells those who wait for the leave.
    leaving: Vec<oneshot::Sender<()>>,
    transport: Transport,
}

impl Driver {
    fn new(
        config: SessionConfig,
        extensions: Extensions,
        events: mpsc::UnboundedSender<SessionEvent>,
        orders: mpsc::UnboundedReceiver<Order>,
        view: Arc<View>,
        client: CoordinatorClient,
        transport: Transport,
    ) -> Self {
        let machine = Machine::new(Settings {
            coordinators: config.coordinators.clone(),
            group: config.group.clone(),
            member: view.state.read().member.clone(),
            instance: config.instance.clone(),
            returning_within: config.returning_within,
            topics: config.topics.clone(),
            settings: config.settings.clone(),
            lease: config.lease,
            partitions_max: config.partitions_max,
            client: config.client.clone(),
            rejoin: config.rejoin,
            prepares: config.prepares,
            continue_for: extensions.continue_for,
            silence_max: extensions.silence_max,
            hands_over: extensions.hands_over,
            selection: extensions.selection,
            declared_types: extensions.declared_types,
            drain: extensions.drain,
            weight: config.weight,
            labels: config.labels.clone(),
            secret: Secret::of_this_process(),
            seed: rand::random(),
        });
        Self {
            config,
            machine,
            events,
            orders,
            view,
            client,
            connection: None,
            leases: BTreeMap::new(),
            topics: BTreeMap::new(),
            leave_by: None,
            leaving: Vec::new(),
            transport,
        }
    }

    async fn run(mut self) {
        loop {
            if self.leave_by.is_some_and(|leave_by| leave_by <= Instant::now()) {
                self.say(SessionEvent::Ended { cause: EndCause::LeaveUnanswered });
                break;
            }
            let input = self.next_input().await;
            let now = self.config.clock.now();
            let ended = matches!(input, Input::ConnectFailed { .. } | Input::Disconnected { .. });
            if ended {
                self.connection = None;
            }
            let outputs = self.machine.handle(input, now);
            let (contact, machine) = (&self.view.contact, &self.machine);
            contact.set_connected(machine.is_connected());
            contact.set_displaced(machine.is_displaced());
            contact.permit(machine.may_continue(), machine.may_hand_over());
            self.view.was_restored.store(machine.was_restored(), Ordering::Relaxed);
            self.publish_rollout();
            for output in outputs {
                self.apply(output);
            }
            if self.machine.has_ended() {
                break;
            }
        }
        for (lease, _) in self.leases.values() {
            lease.stop();
        }
        self.view.contact.confirm_until(None);
    }

    /// Shares the rollout's state before any grant of the same response starts, and before its acknowledgement.
    fn publish_rollout(&self) {
        let rollout = self.machine.rollout();
        if *self.view.rollout.borrow() == *rollout {
            return;
        }

        let earlier = self.view.rollout.send_replace(rollout.clone());
        let group = &self.config.group;
        match &rollout.halt {
            Some(halt) if earlier.halt.is_none() || rollout.is_failing && !earlier.is_failing => {
                tracing::warn!(%group, "the rollout halts at this member: {halt}");
            }
            None if earlier.halt.is_some() => {
                tracing::info!(%group, "this member no longer halts the rollout");
            }
            Some(_) | None => {}
        }
        if rollout.is_failing && !earlier.is_failing {
            tracing::error!(%group, "this member does clearly worse than others; see `tenure why`");
        }
    }

    async fn next_input(&mut self) -> Input {
        let now = self.config.clock.now();
        let wake = self.machine.next_wake().map_or(SLEEP_MAX, |wake| wake.since(now));
        let mut wake_at = Instant::now() + wake.min(SLEEP_MAX);
        if let Some(leave_by) = self.leave_by {
            wake_at = wake_at.min(leave_by);
        }
        tokio::select! {
            // What came down goes first: after a sleep, an answer that is already here must not be overlooked.
            biased;
            input = next_down(&mut self.connection) => input,
            order = self.orders.recv(), if self.leave_by.is_none() => self.order(order),
            () = tokio::time::sleep_until(wake_at) => Input::Tick,
        }
    }

    fn order(&mut self, order: Option<Order>) -> Input {
        let deadline = match order {
            Some(Order::Act(act)) => return Input::Act(act),
            Some(Order::Leave { deadline, done }) => {
                self.leaving.push(done);
                deadline
            }
            None => DROPPED_LEAVE,
        };
        self.leave_by = Some(Instant::now() + deadline);
        Input::Act(Act::Leave { reason: "shutdown".to_owned() })
    }

    fn apply(&mut self, output: Output) {
        match output {
            Output::Connect { address } => self.connect(address),
            Output::Disconnect => self.connection = None,
            Output::Send(up) => {
                if let Some(connection) = &self.connection {
                    // A connection that just ended says so by itself.
                    let _sent = connection.up.send(up);
                }
            }
            Output::Joined { member, member_epoch } => {
                tracing::info!(group = %self.config.group, member = %member, %member_epoch, "joined");
                self.view.change(|state| state.member = member);
                self.say(SessionEvent::Joined { member_epoch });
            }
            Output::LeaderFound { address } => self.client.found_leader(&address),
            Output::LeaseEnds { at } => self.view.contact.confirm_until(at),
            Output::LeaseAtRisk { ends_at } => {
                let remaining = ends_at.since(self.config.clock.now());
                let continues = self.machine.may_continue();
                tracing::warn!(
                    group = %self.config.group, ?remaining, continues,
                    "lease at risk: no response to heartbeats"
                );
                self.say(SessionEvent::LeaseAtRisk { ends_at });
            }
            Output::LeaseRenewed => {
                tracing::info!(group = %self.config.group, "lease renewed");
                self.say(SessionEvent::LeaseRenewed);
            }
            Output::Prepare(preparing) => {
                tracing::info!(
                    group = %self.config.group, topic = %preparing.topic,
                    partition = %preparing.partition.index, "preparing to take over"
                );
                self.say(SessionEvent::Prepare(preparing));
            }
            Output::PreparationEnded { partition } => {
                self.say(SessionEvent::PreparationEnded { partition });
            }
            Output::Granted(granted) => self.granted(granted),
            Output::Lease { partition, epoch, change } => self.move_lease(partition, epoch, change),
            Output::Signed { partition, epoch, token } => {
                if let Some((_, held)) = self.leases.get(&(partition, epoch)) {
                    held.renew(token);
                }
            }
            Output::Revoked { partition, epoch, deadline } => {
                let topic = self.topics.get(&partition.topic_id).map(tracing::field::display);
                tracing::info!(
                    group = %self.config.group, topic, partition = %partition.index, %epoch, "revoked"
                );
                self.say(SessionEvent::Revoked { partition, epoch, deadline });
            }
            Output::Lost { partition, epoch, cause } => {
                let topic = self.topics.get(&partition.topic_id).map(tracing::field::display);
                tracing::warn!(
                    group = %self.config.group, topic, partition = %partition.index, %epoch, ?cause,
                    "lost"
                );
                self.say(SessionEvent::Lost { partition, epoch, cause });
            }
            Output::Ended { cause } => {
                tracing::info!(group = %self.config.group, ?cause, "session ended");
                self.say(SessionEvent::Ended { cause });
            }
        }
    }

    fn connect(&mut self, address: String) {
        tracing::debug!(group = %self.config.group, member = %self.machine.member(), address, "connecting");
        let keep_alive = (self.config.lease.ttl() / 4).max(Duration::from_millis(100));
        let timeout = CONNECT_MAX.min(keep_alive.max(Duration::from_millis(250)));
        let transport = self.transport.clone();
        self.connection = Some(Connection::open(address, timeout, keep_alive, transport));
    }

    fn granted(&mut self, granted: Granted) {
        let clock: Arc<dyn Clock> = Arc::clone(&self.config.clock);
        let lease = Lease::new(clock, granted.ends_at, self.config.lease_check)
            .with_contact(Arc::clone(&self.view.contact));
        let token = granted.token.map(GrantToken::from).unwrap_or_default();
        let kept = (lease.clone(), token.clone());
        self.leases.insert((granted.partition, granted.epoch), kept);
        self.topics.insert(granted.partition.topic_id, granted.topic.clone());
        // An outage repeats every grant twice a minute. The consumer logs those that it acquires.
        tracing::debug!(
            group = %self.config.group,
            member = %granted.member,
            topic = %granted.topic,
            partition = %granted.partition.index,
            epoch = %granted.epoch,
            "granted"
        );
        self.say(SessionEvent::Granted(Grant {
            group: self.config.group.clone(),
            member: granted.member,
            topic: granted.topic,
            partition: granted.partition,
            epoch: granted.epoch,
            handoff: granted.handoff,
            home_initialised: granted.home_initialised,
            resource: Resource::of_partition(&self.config.group, granted.partition),
            token,
            lease,
        }));
    }

    fn move_lease(&mut self, partition: Partition, epoch: Epoch, change: LeaseChange) {
        let Some((lease, _)) = self.leases.get(&(partition, epoch)) else { return };
        match change {
            LeaseChange::Extended(ends_at) => lease.extend(ends_at),
            LeaseChange::Shortened(ends_at) => lease.shorten(ends_at),
            LeaseChange::Stopped => {
                lease.stop();
                self.leases.remove(&(partition, epoch));
            }
        }
    }

    fn say(&self, event: SessionEvent) {
        say(&self.events, event);
    }
}
