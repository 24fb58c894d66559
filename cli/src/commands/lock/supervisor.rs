//! The process between `tenure lock` and its command.
//!
//! `tenure lock` can be killed or suspended, and then stops nothing. The supervisor has its own process group, so it survives
//! that, and it kills every descendant when the command exits, the [`link`] closes, or the last deadline passes.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use clap::Args;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getppid, kill_process, kill_process_group, wait,
};
use tenure_platform::boot_time_ns;
use tenure_platform::process::{adopt_orphans, descendants};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::{link, signals};
use crate::error::{Failure, exit};

/// The boot clock counts while the machine is suspended and timers do not, so the deadline is polled.
const CLOCK_POLL: Duration = Duration::from_millis(100);

const KILL_POLL: Duration = Duration::from_millis(2);

/// Supervise the command of `tenure lock`. Internal.
#[derive(Debug, Args)]
#[command(hide = true)]
pub(crate) struct SupervisorArgs {
    /// The command and its arguments.
    #[arg(last = true, required = true, num_args = 1..)]
    command: Vec<OsString>,
}

pub(crate) async fn supervise(args: &SupervisorArgs) -> Result<ExitCode, Failure> {
    run(&args.command).await.map(ExitCode::from).map_err(|error| {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let code = if is_missing { exit::COMMAND_NOT_FOUND } else { exit::COMMAND_NOT_STARTED };
        Failure::new(code, format!("{} does not start: {error}", args.command[0].display()))
    })
}

async fn run(command: &[OsString]) -> io::Result<u8> {
    let (mut link, input) = link::accept()?;
    let mut signals = signals::listen()?;
    let mut exits = signal(SignalKind::child())?;
    track_descendants();

    let deadline = link.read_u64().await?;
    let mut expiry = std::pin::pin!(expired(link, deadline));
    // A slow start can outlast the first deadline. The renewals are in the socket then.
    if boot_time_ns() >= deadline && timeout(KILL_POLL, &mut expiry).await.is_ok() {
        return Ok(exit::LOCK_LOST);
    }

    // To use a terminal, the command has to be in the process group that the shell knows.
    let has_own_group = !input.is_terminal();
    let group = if has_own_group { 0 } else { getpgid(getppid())?.as_raw_pid() };
    let child =
        Command::new(&command[0]).args(&command[1..]).stdin(input).process_group(group).spawn()?;
    let pid = Pid::from_child(&child);
    let send = |signal| {
        let sent =
            if has_own_group { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
        if let Err(error) = sent {
            tracing::debug!(%error, ?signal, "the command did not receive a signal");
        }
    };

    let status = loop {
        tokio::select! {
            biased;
            () = &mut expiry => break reap(pid),
            Some(received) = signals.recv() => send(received.signal),
            _ = exits.recv() => {
                if let Some(status) = reap(pid) {
                    break Some(status);
                }
            }
        }
    };

    if has_own_group {
        send(Signal::KILL);
    }
    kill_descendants(&[]).await;
    reap(pid);
    Ok(status.map_or(exit::LOCK_LOST, exit_code))
}

/// Completes when the link closes or the latest deadline passes.
async fn expired(mut link: UnixStream, mut deadline: u64) {
    loop {
        let left = Duration::from_nanos(deadline.saturating_sub(boot_time_ns()));

        // Each deadline is one small write, so a timeout never splits it.
        match timeout(left.min(CLOCK_POLL), link.read_u64()).await {
            Ok(Ok(renewed)) => deadline = renewed,
            Err(_elapsed) if !left.is_zero() => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

/// Collects every child that has exited, adopted ones included. Returns the status of `command` if it is among them.
fn reap(command: Pid) -> Option<ExitStatus> {
    let mut found = None;
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid == command {
            found = Some(ExitStatus::from_raw(status.as_raw()));
        }
    }
    found
}

/// The exit code as a shell reports it.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|number| 128 + number));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::FAILED)
}

pub(super) fn track_descendants() {
    if let Err(error) = adopt_orphans() {
        tracing::warn!(%error, "a daemon that the command starts can outlive the lock");
    }
}

/// Kills descendants until none is left that this user may kill.
pub(super) async fn kill_descendants(spared: &[Pid]) {
    // One pass over the process table misses a process whose parent exits during it.
    let mut quiet_passes = 0;
    let mut alive = Vec::new();
    while quiet_passes < 2 {
        alive = match descendants(spared) {
            Ok(alive) => alive,
            Err(error) => return tracing::warn!(%error, "cannot list the command's processes"),
        };

        let killed = alive.iter().filter(|pid| kill_process(**pid, Signal::KILL).is_ok()).count();
        quiet_passes = if killed == 0 { quiet_passes + 1 } else { 0 };
        sleep(KILL_POLL).await;
    }

    if !alive.is_empty() {
        tracing::warn!(?alive, "processes of another user continue without the lock");
    }
}
