//! Counts the calls of a node and their errors.

use std::collections::HashMap;

use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry};

use super::descriptors::{DESCRIPTORS, PACKAGE};

/// Upper bounds of calls, in seconds: from less than a write to disk takes to a call's whole patience.
const CALL_BOUNDS: [f64; 11] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0];

/// Upper bounds of moves, in seconds: from a planned handoff to a passed deadline.
const MOVE_BOUNDS: [f64; 12] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0];

/// What a node counts as it happens.
pub(crate) struct Metrics {
    pub(crate) registry: Registry,
    /// By path. Only single calls: a stream has no length that says anything.
    calls: HashMap<String, Histogram>,
    refusals: IntCounterVec,
    pub(super) moves: Histogram,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let calls = HistogramVec::new(
            HistogramOpts::new("tenure_call_duration_seconds", "Duration of calls")
                .buckets(CALL_BOUNDS.to_vec()),
            &["method"],
        )
        .expect("names and bounds are in order");
        let refusals = IntCounterVec::new(
            Opts::new("tenure_refusals_total", "Calls that were refused"),
            &["code"],
        );
        let refusals = refusals.expect("names are in order");
        let moves = HistogramOpts::new(
            "tenure_move_duration_seconds",
            "Time from revocation or loss of a partition until another member acquired it",
        );
        let moves = Histogram::with_opts(moves.buckets(MOVE_BOUNDS.to_vec()))
            .expect("the name and the bounds are valid");
        let registry = Registry::new();
        for collector in [
            Box::new(calls.clone()) as Box<dyn prometheus::core::Collector>,
            Box::new(refusals.clone()),
            Box::new(moves.clone()),
        ] {
            registry.register(collector).expect("each name is there once");
        }
        let services = DESCRIPTORS.services().filter(|service| service.package_name() == PACKAGE);
        let methods = services.flat_map(|service| service.methods().collect::<Vec<_>>());
        let single = methods.filter(|one| !one.is_client_streaming() && !one.is_server_streaming());
        let calls = single.map(|method| {
            let service = method.parent_service();
            let lengths =
                calls.with_label_values(&[&format!("{}/{}", service.name(), method.name())]);
            (format!("/{}/{}", service.full_name(), method.name()), lengths)
        });
        Self { registry, calls: calls.collect(), refusals, moves }
    }

    /// Where the lengths of calls of a path are noted; nothing for streams.
    pub(crate) fn lengths_of(&self, path: &str) -> Option<Histogram> {
        self.calls.get(path).cloned()
    }

    /// Notes that a call was refused with `code`.
    pub(crate) fn refused(&self, code: &str) {
        self.refusals.with_label_values(&[code]).inc();
    }
}
