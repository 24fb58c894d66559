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

/// Empty until the startup checks have passed.
pub(crate) type SharedReadiness = Arc<OnceLock<Readiness>>;

/// What the probes report, for an application that serves them itself.
#[derive(Clone)]
pub struct Status(pub(crate) SharedReadiness);

impl Status {
    /// Whether the startup checks have passed.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.0.get().is_some()
    }

    /// Whether `/ready` succeeds.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.get().is_some_and(Readiness::is_ready)
    }

    /// Whether the coordinator has found that this member fails records through its own fault. `/ready?work` then fails.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.0.get().is_some_and(Readiness::is_failing)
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

pub(crate) fn router<S>(readiness: SharedReadiness) -> Router<S> {
    let mut router = Router::new().route("/ready", get(ready)).route("/live", get("live\n"));
    if let Some(recorder) = &*RECORDER {
        router = router.route("/metrics", get(async || recorder.render()));
    }
    router.with_state(readiness)
}

async fn ready(State(readiness): State<SharedReadiness>, uri: Uri) -> (StatusCode, &'static str) {
    // `/metrics` may never be requested.
    maintain_metrics();

    let mut parameters = uri.query().unwrap_or_default().split('&');
    let asks_for_work = parameters.any(|each| each.split('=').next() == Some("work"));

    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    match readiness.get().map(Readiness::is_ready) {
        Some(true) if asks_for_work && readiness.get().is_some_and(Readiness::is_failing) => (
            unavailable,
            "not ready: this member fails records that others do not; see `tenure why`\n",
        ),
        Some(true) => (StatusCode::OK, "ready\n"),
        Some(false) if readiness.get().is_some_and(Readiness::is_refused) => {
            (unavailable, "not ready: a login or a certificate keeps being refused; see the log\n")
        }
        Some(false) => (
            unavailable,
            "not ready: not in the group, or the lease has expired; check the connection to the coordinators\n",
        ),
        None => (unavailable, "not ready: the startup checks have not passed; see the log\n"),
    }
}
