//! `tenure lock`: runs a command while this process owns a name, and stops it before that may end.

mod link;
mod running;
mod signals;
mod supervisor;
mod waiting;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use rustix::process::Signal;
use tenure_model::{GroupId, LeaseSettings, MemberId, TopicName};
use tenure_sdk::consumer::{ConsumerError, End};
use tenure_sdk::resource::{Leading, Singleton};
use tenure_sdk::session::EndCause;
use tenure_sdk::sink::BoxError;
use tokio::sync::{broadcast, watch};
use tokio::time::sleep;

use self::running::Running;
pub(crate) use self::supervisor::{SupervisorArgs, supervise};
use self::waiting::Waiter;
use crate::client::ConnectArgs;
use crate::error::{Failure, exit};
use crate::input::time::{milliseconds, milliseconds_in};
use crate::render::complain;

/// Run a command while holding a lock, and stop it before the lease expires.
#[derive(Debug, Args)]
#[command(after_help = "\
The command receives TENURE_EPOCH, TENURE_FENCE, TENURE_LOCK and, if the nodes sign grants, TENURE_TOKEN in \
its environment. Pass the epoch to every system that it writes to.

Exit codes: that of the command, or 128 + N after signal N; 69 the lock or the credentials were refused; 75 another \
process held the lock for longer than --wait-ms; 76 the wait ended and the owner is unknown; 79 the command \
was stopped because the lock was expiring, revoked or lost; 126 the command cannot be executed; 127 the \
command was not found.

Examples:
  tenure lock nightly-report --wait-ms 30s -- ./report.sh")]
pub(crate) struct LockArgs {
    /// Name of the lock: 1 to 249 letters, digits, '.', '_' and '-'.
    pub(crate) name: String,
    /// Group of the lock.
    #[arg(long, default_value = "locks")]
    pub(crate) group: String,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    /// Lease duration, in milliseconds or with a unit. With 5s or more, the command survives the loss of the Raft
    /// leader.
    #[arg(long, default_value_t = 10_000, value_parser = milliseconds_in(300..=3_600_000))]
    pub(crate) ttl_ms: u64,
    /// How long to wait for the lock, in milliseconds or with a unit. 0 makes one attempt. Default: no limit.
    #[arg(long, value_parser = milliseconds)]
    pub(crate) wait_ms: Option<u64>,
    /// Delay between SIGTERM and SIGKILL. At most a quarter of the lease duration when the lease is expiring.
    #[arg(long, default_value_t = 5_000, value_parser = milliseconds)]
    pub(crate) kill_after_ms: u64,
    /// The command and its arguments, after `--`.
    #[arg(last = true, required = true, num_args = 1..)]
    pub(crate) command: Vec<std::ffi::OsString>,
}

/// SIGKILL goes out this long before the lease, or the drain, ends.
const KILL_MARGIN: Duration = Duration::from_millis(200);

/// Longest time between two looks at the lease.
const LEASE_LOOK: Duration = Duration::from_millis(250);

/// How long leaving may take once the command has ended.
const LEAVE: Duration = Duration::from_secs(5);

/// Signals that wait to be passed on.
const SIGNALS_MAX: usize = 16;

/// Runs the command under the lock; answers its exit code, or one of the lock's own.
pub(crate) async fn run(args: &LockArgs) -> Result<ExitCode, Failure> {
    let mut signals = signals::listen()
        .map_err(|error| Failure::failed(format!("cannot handle signals: {error}")))?;
    let group =
        GroupId::new(&args.group).map_err(|error| Failure::usage(format!("--group: {error}")))?;
    let name =
        TopicName::new(&args.name).map_err(|error| Failure::usage(format!("NAME: {error}")))?;
    let member = MemberId::new(&format!("lock-{:032x}", rand::random::<u128>()));
    let member = member.expect("letters, digits and a dash are a member id");
    let election = Singleton::new(group, name.clone(), args.connect.coordinators.clone())
        .with(|consumer| {
            let lease = LeaseSettings::for_ttl(args.ttl_ms);
            let credentials = args.connect.credentials.clone();
            consumer.lease(lease).member(member.clone()).credentials(credentials)
        })
        .build()
        .map_err(|error| Failure::usage(error.to_string()))?;
    let stopper = election.stopper();
    let held = Arc::new(Held {
        name,
        command: args.command.clone(),
        kill_after: Duration::from_millis(args.kill_after_ms),
        ttl: Duration::from_millis(args.ttl_ms),
        phase: watch::Sender::new(Phase::Waiting),
        signals: broadcast::Sender::new(SIGNALS_MAX),
    });

    let job = Arc::clone(&held);
    let run = election.run(move |leading| Arc::clone(&job).hold(leading));
    let waiter =
        Waiter { connect: &args.connect, group: &args.group, name: &args.name, member: &member };
    let too_late = waiter.give_up(args.wait_ms);
    tokio::pin!(run, too_late);

    let mut phase = held.phase.subscribe();
    let ended = loop {
        let is_waiting = *phase.borrow() == Phase::Waiting;
        tokio::select! {
            ended = &mut run => break ended,
            failure = &mut too_late, if is_waiting => {
                if held.end_wait(Phase::Over(failure.exit)) {
                    complain(format_args!("error: {}", failure.message));
                }
            }
            Some(received) = signals.recv() => held.on_signal(received),
            Ok(()) = phase.changed() => {
                if matches!(*phase.borrow_and_update(), Phase::Over(_)) {
                    stopper.stop(LEAVE);
                }
            }
        }
    };

    let phase = *phase.borrow();
    match (phase, ended) {
        (Phase::Over(code), _) => Ok(ExitCode::from(code)),
        (Phase::Waiting | Phase::Running, Ok(_)) => Ok(ExitCode::from(exit::LOCK_LOST)),
        (Phase::Waiting | Phase::Running, Err(error)) => Err(refused(&error)),
    }
}

fn refused(error: &ConsumerError) -> Failure {
    let message = match error {
        ConsumerError::MembershipEnded(EndCause::Refused { code, message }) => {
            format!("{code}: {message}")
        }
        ConsumerError::MembershipEnded(
            EndCause::Left | EndCause::LeaveUnanswered | EndCause::Failed(_),
        )
        | ConsumerError::SessionGone => error.to_string(),
    };
    Failure::new(exit::LOCK_REFUSED, message)
}

/// The command, and what became of it.
struct Held {
    name: TopicName,
    command: Vec<OsString>,
    kill_after: Duration,
    ttl: Duration,
    phase: watch::Sender<Phase>,
    /// Signals to pass on to the command.
    signals: broadcast::Sender<Signal>,
}

/// Only moves forward, so the command runs at most once, and never after the wait was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Running,
    /// Holds the exit code.
    Over(u8),
}

impl Held {
    /// Returns false if the wait had already ended.
    fn end_wait(&self, next: Phase) -> bool {
        self.phase.send_if_modified(|phase| {
            let was_waiting = *phase == Phase::Waiting;
            if was_waiting {
                *phase = next;
            }
            was_waiting
        })
    }

    fn on_signal(&self, received: signals::Received) {
        let code = u8::try_from(128 + received.signal.as_raw()).unwrap_or(exit::FAILED);
        if self.end_wait(Phase::Over(code)) {
            return;
        }

        // At a terminal the command shares this process group.
        let has_reached_command = received.is_from_keyboard && std::io::stdin().is_terminal();
        if !has_reached_command && self.signals.send(received.signal).is_err() {
            tracing::debug!(?received, "the command has already exited");
        }
    }

    /// Runs the command once; a lead that comes again later finds it done.
    async fn hold(self: Arc<Self>, leading: Leading) -> Result<(), BoxError> {
        // Before the command can be seen to run: no signal is lost in between.
        let signals = self.signals.subscribe();
        if !self.end_wait(Phase::Running) {
            return Ok(());
        }

        let code = match Running::start(&self.name, &self.command, &leading) {
            Ok(mut run) => {
                let stopped = self.watch_over(&leading, &mut run, signals).await;
                let code = run.finish().await;
                // The supervisor acts alone while this process is suspended.
                let has_expired =
                    code == exit::LOCK_LOST && leading.grant().lease.remaining() < KILL_MARGIN;
                stopped
                    .or(has_expired.then_some("its lease ends"))
                    .map_or(code, |why| self.stopped(why))
            }
            Err(error) => {
                complain(format_args!("error: cannot start the command's supervisor: {error}"));
                exit::COMMAND_NOT_STARTED
            }
        };
        self.phase.send_replace(Phase::Over(code));
        Ok(())
    }

    /// Waits until the command exits or has to be killed. Returns why it was stopped, if it was.
    async fn watch_over(
        &self,
        leading: &Leading,
        run: &mut Running,
        mut signals: broadcast::Receiver<Signal>,
    ) -> Option<&'static str> {
        let time_to_stop = self.kill_after.min(self.ttl / 4).max(KILL_MARGIN);
        let why = loop {
            let left = run.renew(leading).saturating_sub(time_to_stop);
            if left.is_zero() {
                break "its lease ends";
            }

            tokio::select! {
                biased;
                () = run.exited() => return None,
                end = leading.ended() => match end {
                    End::Shutdown { .. } | End::Revoked { .. } => break "it was revoked",
                    End::Lost { .. } => return Some("it is lost"),
                },
                Ok(signal) = signals.recv() => run.signal(signal),
                // The lease's clock goes on while the machine is suspended, and the timer's does not.
                () = sleep(left.min(LEASE_LOOK)) => {}
            }
        };

        run.signal(Signal::TERM);
        let grace = self.kill_after.min(run.renew(leading).saturating_sub(KILL_MARGIN));
        tokio::select! {
            () = run.exited() => {}
            _lost = leading.lost() => {}
            () = sleep(grace) => {}
        }
        Some(why)
    }

    fn stopped(&self, why: &str) -> u8 {
        complain(format_args!("{} is given up, {why}: the command was stopped", self.name));
        exit::LOCK_LOST
    }
}
