//! The files of the web UI, embedded as they are. `tests/scripts/check-web` type-checks and lints them.

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The UI loads nothing from other hosts, runs no inline code, and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! embed {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("ui/", $name)))),+] };
}

const FILES: &[(&str, &str)] = embed![
    "actions.js",
    "api.js",
    "chart.js",
    "columns.js",
    "details.js",
    "dialog.js",
    "dom.js",
    "events.js",
    "format.js",
    "group.js",
    "health.js",
    "icon.svg",
    "letter.js",
    "letters.js",
    "location.js",
    "main.js",
    "overview.js",
    "owners.js",
    "reset.js",
    "rollout.js",
    "session.js",
    "style.css",
    "table.js",
    "timeline.js",
    "updates.js",
    "widgets.js",
];

pub(super) async fn index() -> Response {
    respond("text/html; charset=utf-8", include_str!("ui/index.html"))
}

pub(super) async fn file(Path(name): Path<String>) -> Response {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    respond(content_type, content)
}

fn respond(content_type: &'static str, content: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, content).into_response()
}
