//! `/ready`, `/live` and `/metrics`.

use std::sync::{Arc, LazyLock, OnceLock};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tenure_sdk::consumer::Readiness;

/// Histogram buckets, in seconds.
const BUCKETS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];

/// `None` if the application has installed a recorder of its own.
static RECORDER: LazyLock<Option<PrometheusHandle>> =
    LazyLock::new(|| PrometheusBuilder::new().set_buckets(&BUCKETS).ok()?.install_recorder().ok());

pub(crate) type SharedState = Arc<ServiceState>;

#[derive(Default)]
pub(crate) struct ServiceState {
    /// Empty until the startup checks have passed.
    pub(crate) readiness: OnceLock<Readiness>,
    /// The error that has ended the service, with its causes.
    pub(crate) failure: OnceLock<String>,
}

/// What the probes report, for an application that serves them itself.
#[derive(Clone)]
pub struct Status(pub(crate) SharedState);

impl Status {
    /// Whether the startup checks have passed.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.0.readiness.get().is_some()
    }

    /// Whether `/ready` succeeds.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.readiness.get().is_some_and(Readiness::is_ready)
    }

    /// Whether the coordinator has found that this member does clearly worse than others.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.0.readiness.get().is_some_and(Readiness::is_failing)
    }

    /// Why a rollout should halt at this member, with the next step. `/ready?work` then fails.
    #[must_use]
    pub fn rollout_halt(&self) -> Option<String> {
        self.0.readiness.get()?.rollout_halt()
    }

    /// The error that has ended the service. `/live` then fails, because only a restart resumes the work.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.0.failure.get().map(String::as_str)
    }
}

/// Returns the content of `/metrics`. Metrics are recorded from the first call of this or of [`maintain_metrics`].
pub fn render_metrics() -> String {
    RECORDER.as_ref().map(PrometheusHandle::render).unwrap_or_default()
}

/// Empties the buffers of the histograms, which grow until then.
pub fn maintain_metrics() {
    RECORDER.iter().for_each(PrometheusHandle::run_upkeep);
}

pub(crate) fn router<S>(state: SharedState) -> Router<S> {
    let mut router = Router::new().route("/ready", get(ready)).route("/live", get(live));
    if let Some(recorder) = &*RECORDER {
        router = router.route("/metrics", get(async || recorder.render()));
    }
    router.with_state(state)
}

/// The probes have no authentication, so the cause is only in the log.
async fn live(State(state): State<SharedState>) -> (StatusCode, &'static str) {
    match state.failure.get() {
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "the service has stopped; see the log\n"),
        None => (StatusCode::OK, "live\n"),
    }
}

async fn ready(State(state): State<SharedState>, uri: Uri) -> (StatusCode, String) {
    // `/metrics` may never be requested.
    maintain_metrics();

    let mut parameters = uri.query().unwrap_or_default().split('&');
    let asks_for_work = parameters.any(|each| each.split('=').next() == Some("work"));

    match obstacle(&state, asks_for_work) {
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
        None => (StatusCode::OK, "ready\n".to_owned()),
    }
}

/// Why the service is not ready.
fn obstacle(state: &ServiceState, asks_for_work: bool) -> Option<String> {
    let reason = match state.readiness.get() {
        _ if state.failure.get().is_some() => "the service has stopped; see the log",
        None => "the startup checks have not passed; see the log",
        Some(readiness) if readiness.is_ready() => {
            let halt = readiness.rollout_halt().filter(|_| asks_for_work)?;
            return Some(format!("the rollout halts at this member: {halt}"));
        }
        Some(readiness) if readiness.is_refused() => {
            "a login or a certificate keeps being refused; see the log"
        }
        Some(readiness) if readiness.awaits_other_members() => {
            "another member has not yet acknowledged this release's event types; see `tenure why`"
        }
        Some(_) => {
            "not in the group, or the lease has expired; check the connection to the coordinators"
        }
    };
    Some(reason.to_owned())
}
