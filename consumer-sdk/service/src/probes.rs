//! `/ready`, `/live` and `/metrics`.

use std::sync::{Arc, LazyLock, OnceLock};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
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

pub(crate) fn router<S>(readiness: SharedReadiness) -> Router<S> {
    let mut router = Router::new().route("/ready", get(ready)).route("/live", get("live\n"));
    if let Some(recorder) = &*RECORDER {
        router = router.route("/metrics", get(async || recorder.render()));
    }
    router.with_state(readiness)
}

async fn ready(State(readiness): State<SharedReadiness>) -> (StatusCode, &'static str) {
    // Histograms buffer their samples until then, and `/metrics` may never be requested.
    RECORDER.iter().for_each(PrometheusHandle::run_upkeep);

    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    match readiness.get().map(Readiness::is_ready) {
        Some(true) => (StatusCode::OK, "ready\n"),
        Some(false) => (unavailable, "not ready: not in the group, or the lease has expired\n"),
        None => (unavailable, "not ready: the startup checks have not passed; see the log\n"),
    }
}
