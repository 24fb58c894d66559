//! The signals that `tenure lock` passes on to its command.

use std::{io, thread};

use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tenure_platform::process::{ignores_hangup, may_be_from_terminal};
use tokio::sync::mpsc;

const QUEUED_MAX: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) signal: Signal,
    /// A key such as Ctrl-C sent it to the whole foreground process group.
    pub(super) is_from_keyboard: bool,
}

/// Takes over the signals at once. Under `nohup`, `SIGHUP` stays ignored so that the command inherits that.
pub(super) fn listen() -> io::Result<mpsc::Receiver<Received>> {
    let mut numbers = vec![SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];
    if !ignores_hangup() {
        numbers.push(SIGHUP);
    }
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(numbers)?;

    let (sender, receiver) = mpsc::channel(QUEUED_MAX);
    thread::Builder::new().spawn(move || {
        for info in signals.forever() {
            let Some(signal) = Signal::from_named_raw(info.si_signo) else { continue };
            let is_from_keyboard =
                matches!(info.si_signo, SIGINT | SIGQUIT) && may_be_from_terminal(info.si_code);
            if sender.blocking_send(Received { signal, is_from_keyboard }).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}
