//! What a node says to browsers, scripts and Prometheus, at the address where members and operators call it.
//!
//! | path | answer |
//! |---|---|
//! | `/`, `/ui/FILE` | the web UI |
//! | `/api/SERVICE/METHOD` | any gRPC method, with JSON in both directions |
//! | `/metrics` | metrics as Prometheus reads them |
//! | `/live`, `/ready` | one word for probes |

mod assets;
mod gateway;
mod metrics;
mod origin;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};

use crate::access;
use crate::error::CallError;
use crate::grpc::Services;

/// Adds the paths above to those of the gRPC services.
pub(crate) fn router(grpc: Router, services: Services) -> Router {
    let api = Router::new()
        .route("/api/{service}/{method}", post(gateway::answer))
        .with_state(grpc.clone());
    let rest = Router::new()
        .route("/", get(assets::index))
        .route("/ui/{name}", get(assets::file))
        .route("/metrics", get(scrape))
        .route("/live", get(|| async { "live\n" }))
        .route("/ready", get(ready))
        .with_state(services.clone());
    let own = api.merge(rest).layer(axum::middleware::from_fn_with_state(services, origin::check));
    // The gRPC paths keep their own answer to what is not there.
    grpc.merge(own)
}

async fn scrape(State(services): State<Services>, request: Request) -> Response {
    let call = match access::admit(&request) {
        Ok(call) => call,
        Err(refusal) => {
            let refused = CallError::new(refusal.code(), refusal.to_string());
            return gateway::refuse_as(&refused.into());
        }
    };
    match metrics::scrape(&services, &call).await {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "metrics cannot be written");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// A rollout stops the next voter once this succeeds, so the node must be able to complete a majority.
async fn ready(State(services): State<Services>) -> Response {
    if !services.hears_a_majority() {
        (StatusCode::SERVICE_UNAVAILABLE, "no majority\n").into_response()
    } else if !services.is_caught_up() {
        (StatusCode::SERVICE_UNAVAILABLE, "not caught up with a Raft leader\n").into_response()
    } else {
        "ready\n".into_response()
    }
}
