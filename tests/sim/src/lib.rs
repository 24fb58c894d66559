//! One-thread simulator: the real parts of both ends of the protocol in a virtual world.
//!
//! Real are the group state machine behind its stored forms, the raft leader's lease table, deadlines and answers, the
//! planner, the sessions of a node, and the SDK's machines of a session and of a partition. Modelled are the
//! replicated log, the network, the clocks, the sinks, the records and the handlers. openraft and tonic are tested
//! elsewhere.
//!
//! A run is a function of its seed: faults for three quarters of a minute and more, then everything is healed, and every
//! partition must come back. `invariants` says what must hold, `matrix` counts which refusals each fault has met.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "a property looks at the few facts and events that it is about"
)]

pub mod clock;
pub mod control;
pub mod event;
pub mod faults;
pub mod incident;
pub mod inputs;
pub mod invariants;
pub mod log;
pub mod matrix;
pub mod member;
pub mod network;
pub mod node;
pub mod oracle;
pub mod rng;
pub mod sink;
pub mod world;

use control::Protection;
use faults::Kind;
use inputs::Inputs;
use matrix::Matrix;

/// What a run is made from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan {
    /// Everything random follows from it.
    pub seed: u64,
    /// The protection that is taken away; nothing in an honest run.
    pub without: Option<Protection>,
    /// Whether members prepare for partitions before they get them.
    pub is_warm: bool,
    /// Whether the only fault is a member that crashes at its first write and is restarted.
    pub is_crash_loop: bool,
    /// Whether the only fault is a partition whose first record crashes the group's only member.
    pub has_crashing_record: bool,
    /// Whether a sink is the home, most members continue without the coordinators, and some hand over when they stop.
    pub continues: bool,
    /// As `continues`, with the scripted outage of [`faults::outage`] in place of random faults.
    pub has_outage: bool,
    /// The kind of most faults. It makes a race frequent that a mix of all kinds rarely reaches.
    pub focus: Option<Kind>,
    /// Whether each step is printed.
    pub prints: bool,
}

impl Plan {
    /// Whether the run has the default settings and no fault but crashes.
    pub(crate) const fn has_only_crashes(self) -> bool {
        self.is_crash_loop || self.has_crashing_record
    }

    pub(crate) const fn has_continuing_members(self) -> bool {
        self.continues || self.has_outage
    }
}

/// How a run went.
#[derive(Clone, Debug)]
pub struct Report {
    /// What was broken first; nothing in a good run.
    pub violation: Option<Violation>,
    /// Hash over everything that happened, in order.
    pub trace: u64,
    /// Virtual time that passed, in milliseconds.
    pub simulated_ms: u64,
    pub member_count: usize,
    pub fault_count: usize,
    /// Partitions that went from one member to another and were acquired there.
    pub handoff_count: usize,
    /// Preparations that came to their end, by their members' word or by their deadline.
    pub prepared_count: usize,
    /// Entries committed.
    pub entry_count: usize,
    /// Events handled.
    pub event_count: u64,
    pub matrix: Matrix,
    /// What the machines were told.
    pub inputs: Inputs,
}

/// A broken property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the property.
    pub property: &'static str,
    /// What happened.
    pub what: String,
    /// Virtual time, in milliseconds.
    pub at_ms: u64,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {} ms: {}", self.property, self.at_ms, self.what)
    }
}

/// Plays one run to its end, or to the first broken property.
#[must_use]
pub fn run(plan: Plan) -> Report {
    world::World::new(plan).run()
}

/// The command that plays a seed again, with every step printed.
#[must_use]
pub fn replay(plan: Plan) -> String {
    let without =
        plan.without.map_or_else(String::new, |gone| format!(" --without {}", gone.as_str()));
    let warm = if plan.is_warm { " --warm" } else { "" };
    let crash_loop = if plan.is_crash_loop { " --crash-loop" } else { "" };
    let record = if plan.has_crashing_record { " --crashing-record" } else { "" };
    let continues = if plan.continues { " --continues" } else { "" };
    let outage = if plan.has_outage { " --outage" } else { "" };
    let focus = plan.focus.map_or_else(String::new, |kind| format!(" --focus '{}'", kind.as_str()));
    let options = format!("{without}{warm}{crash_loop}{record}{continues}{outage}{focus}");
    format!("cargo run -p tenure-sim --bin sim -- --seed {}{options}", plan.seed)
}
