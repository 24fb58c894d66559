//! Who changed what, and who was refused: one line of the log each, target `tenure::audit`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// For how long a refusal that repeats itself is only counted.
const COUNTED_FOR: Duration = Duration::from_secs(60);

/// Most refusals that are counted apart; further ones are only told once there is room.
const REFUSALS_MAX: usize = 1_000;

/// What became of something that somebody asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome<'a> {
    Done,
    /// The Raft leader has the line with the outcome.
    Forwarded,
    /// With the stable code.
    NotDone(&'a str),
}

/// The lines, and the refusals that repeat themselves.
#[derive(Default)]
pub(super) struct Audit {
    refusals: Mutex<BTreeMap<Refused, Repeated>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Refused {
    identity: String,
    address: Option<IpAddr>,
    call: &'static str,
}

struct Repeated {
    since: Instant,
    count: u64,
}

/// One change that was asked for.
pub(super) struct Change<'a> {
    pub(super) identity: &'a str,
    pub(super) address: Option<SocketAddr>,
    /// The node that has forwarded the call.
    pub(super) via: Option<u64>,
    pub(super) call: &'static str,
    pub(super) group: &'a str,
    /// Who the caller says that he is.
    pub(super) claimed: &'a str,
    pub(super) reason: &'a str,
    pub(super) details: &'a Details,
}

/// What a call changes. A field is empty where the call and the group say it all.
#[derive(Clone, Default)]
pub(super) struct Details {
    pub(super) action: &'static str,
    pub(super) subject: String,
    pub(super) target: String,
    pub(super) dry_run: bool,
}

impl Audit {
    /// Writes down what was asked for, and what became of it.
    pub(super) fn changed(change: &Change<'_>, outcome: Outcome<'_>) {
        let Change { identity, address, via, call, group, claimed, reason, details } = change;
        let Details { action, subject, target, dry_run } = details;
        let address = shown(*address);
        let verdict = match outcome {
            Outcome::Done => "done",
            Outcome::Forwarded => "forwarded",
            Outcome::NotDone(code) => code,
        };
        tracing::info!(target: "tenure::audit", identity, address, call, group, verdict, claimed, reason, action, subject, target, dry_run, via = *via, "asked for a change");
    }

    /// Writes down a refusal; one that repeats itself is counted.
    pub(super) fn refused(
        &self,
        identity: &str,
        address: Option<SocketAddr>,
        call: &'static str,
        group: Option<&str>,
        reason: &str,
    ) {
        let refused = Refused {
            identity: identity.to_owned(),
            address: address.map(|found| found.ip()),
            call,
        };
        let mut refusals = self.refusals.lock();
        if let Some(repeated) = refusals.get_mut(&refused) {
            repeated.count += 1;
            return;
        }
        if refusals.len() >= REFUSALS_MAX {
            return;
        }
        refusals.insert(refused, Repeated { since: Instant::now(), count: 0 });
        drop(refusals);
        let (address, group) = (shown(address), group.unwrap_or_default());
        tracing::warn!(target: "tenure::audit", identity, address, call, group, verdict = "refused", reason, "refused");
    }

    /// Writes down how often refusals repeated themselves. Called now and then.
    pub(super) fn tell_repeated(&self) {
        let mut over = Vec::new();
        self.refusals.lock().retain(|refused, repeated| {
            let stays = repeated.since.elapsed() < COUNTED_FOR;
            if !stays && repeated.count > 0 {
                over.push((refused.clone(), repeated.count));
            }
            stays
        });
        for (Refused { identity, address, call }, times) in over {
            let address = address.map_or_else(String::new, |address| address.to_string());
            tracing::warn!(target: "tenure::audit", identity, address, call, times, verdict = "refused", "refused again");
        }
    }
}

fn shown(address: Option<SocketAddr>) -> String {
    address.map_or_else(String::new, |address| address.to_string())
}
