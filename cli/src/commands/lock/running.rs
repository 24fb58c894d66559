//! The command as `tenure lock` controls it: through its supervisor.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tenure_model::TopicName;
use tenure_platform::boot_time_ns;
use tenure_platform::process::{descendants, own_executable};
use tenure_sdk::resource::Leading;
use tokio::process::{Child, Command};

use super::link;
use super::supervisor::{exit_code, kill_descendants, track_descendants};
use crate::error::exit;

/// The supervisor kills this long before the lease expires, unless `tenure lock` has acted first.
const SUPERVISOR_MARGIN: Duration = Duration::from_millis(100);

/// A command that runs. Dropped, it is killed.
pub(super) struct Running {
    supervisor: Child,
    link: UnixStream,
    /// Children from before `exec`, such as the `tee` of a shell's process substitution.
    inherited: Vec<Pid>,
}

impl Running {
    pub(super) fn start(
        name: &TopicName,
        command: &[OsString],
        leading: &Leading,
    ) -> io::Result<Self> {
        track_descendants();
        let inherited = descendants(&[])?;
        let (link, theirs) = link::open()?;

        let grant = leading.grant();
        let mut supervisor = Command::new(own_executable()?);
        supervisor
            .arg0("tenure")
            .args(["lock-supervisor", "--"])
            .args(command)
            .stdin(theirs)
            .process_group(0)
            .env("TENURE_LOCK", name.as_str())
            .env("TENURE_EPOCH", grant.epoch.get().to_string())
            .env("TENURE_FENCE", grant.resource.as_str());
        if let Some(token) = grant.token.current() {
            supervisor.env("TENURE_TOKEN", &*token);
        }

        Ok(Self { supervisor: supervisor.spawn()?, link, inherited })
    }

    /// Moves the supervisor's deadline to the end of the lease. Returns how long the lease lasts.
    pub(super) fn renew(&self, leading: &Leading) -> Duration {
        // The clock is read first: a suspension between the two readings then shortens the deadline.
        let now_ns = boot_time_ns();
        let remaining = leading.grant().lease.remaining();
        let left_ns = remaining.saturating_sub(SUPERVISOR_MARGIN).as_nanos();

        let deadline = now_ns + u64::try_from(left_ns).unwrap_or(0);
        if let Err(error) = (&self.link).write_all(&deadline.to_be_bytes()) {
            tracing::debug!(%error, "the supervisor keeps its previous deadline");
        }
        remaining
    }

    /// Sends a signal, which the supervisor passes on.
    pub(super) fn signal(&self, signal: Signal) {
        let pid = self.supervisor.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(Err(error)) = pid.map(|pid| kill_process(pid, signal)) {
            tracing::debug!(%error, ?signal, "the supervisor did not receive a signal");
        }
    }

    /// Waits until the supervisor exits. Cancel safe.
    pub(super) async fn exited(&mut self) {
        // `finish` reads the result again.
        drop(self.supervisor.wait().await);
    }

    /// Kills whatever still runs, and returns the exit code.
    pub(super) async fn finish(mut self) -> u8 {
        self.signal(Signal::CONT);
        drop(self.link);
        let status = self.supervisor.wait().await.ok();

        // A supervisor that was killed leaves its descendants to this process.
        if status.is_none_or(|status| status.code().is_none()) {
            kill_descendants(&self.inherited).await;
        }
        status.map_or(exit::UNKNOWN, exit_code)
    }
}
