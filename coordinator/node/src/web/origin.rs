//! Refuses what other sites' pages make a browser send here, also on loopback.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::grpc::Services;
use crate::net::host_of;

pub(super) async fn check(
    State(services): State<Services>,
    mut request: Request,
    next: Next,
) -> Response {
    // An alert or a runbook may link to the UI. Its document contains no data.
    if request.uri().path() == "/" {
        request.headers_mut().remove("sec-fetch-site");
    }

    let own = services.http_hosts();
    // HTTP/2 has the address in the request's target.
    let address = request.uri().authority().map(|address| address.as_str().to_owned());
    match foreign(request.headers(), address.as_deref(), &own) {
        None => next.run(request).await,
        Some(why) => {
            tracing::warn!(path = request.uri().path(), why, "a call of another site was refused");
            (StatusCode::FORBIDDEN, format!("refused: {why}\n")).into_response()
        }
    }
}

/// Why a request is another site's, if it is. Scripts send none of the headers that browsers do.
fn foreign(
    headers: &HeaderMap,
    address: Option<&str>,
    own_hosts: &[String],
) -> Option<&'static str> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // The health check of a load balancer, such as HAProxy, uses HTTP/1.0. A browser always names the host.
    if address.is_none() && !headers.contains_key(header::HOST) {
        return None;
    }
    let Some(address) = address.or_else(|| text(header::HOST.as_str())) else {
        return Some("its Host header is not text");
    };
    let host = host_of(address);
    // A foreign name that leads to this machine: the browser takes both for one site.
    let is_known = host.parse::<std::net::IpAddr>().is_ok()
        || host == "localhost"
        || own_hosts.iter().any(|own| own.eq_ignore_ascii_case(host));
    if !is_known {
        return Some(
            "the name in the address is not this node's: use its IP address, or add the name to http_hosts",
        );
    }
    if text("sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none")) {
        return Some("it was sent from another site");
    }
    let origin = text(header::ORIGIN.as_str())?;
    let own_page = origin.split_once("://").is_some_and(|(_, origin)| origin == address);
    (!own_page).then_some("it was sent from another site")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(headers: &[(&'static str, &'static str)]) -> bool {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }
        foreign(&map, None, &["node-1.internal".to_owned()]).is_none()
    }

    #[test]
    fn odd_headers_of_browsers_are_read_without_a_panic() {
        let good = b"[::1]:7400 http://[::1]:7400 same-origin".to_vec();
        crate::fuzz::try_all("headers of a browser", &[good], |text| {
            let mut map = HeaderMap::new();
            for (name, value) in ["host", "origin", "sec-fetch-site"]
                .into_iter()
                .zip(text.split(|byte| *byte == b' '))
            {
                let Ok(value) = header::HeaderValue::from_bytes(value) else { return false };
                map.insert(name, value);
            }
            foreign(&map, None, &[]).is_none()
        });
    }

    #[test]
    fn calls_of_other_sites_are_refused_and_those_of_the_page_and_of_scripts_are_not() {
        let host = ("host", "127.0.0.1:7400");
        assert!(check(&[host]), "a script");
        assert!(check(&[]), "a health check");
        assert!(check(&[host, ("sec-fetch-site", "none")]), "an address typed by hand");
        let own = ("origin", "http://127.0.0.1:7400");
        assert!(check(&[host, own, ("sec-fetch-site", "same-origin")]), "the page");
        assert!(!check(&[host, ("origin", "http://evil.example")]));
        assert!(!check(&[host, ("sec-fetch-site", "cross-site")]));
        assert!(!check(&[host, ("origin", "http://127.0.0.1:7401")]), "another port");
        assert!(!check(&[("host", "evil.example:7400")]), "a name that leads here");
        assert!(check(&[("host", "node-1.internal:7400")]));
        assert!(check(&[("host", "[::1]:7400")]));
        assert!(check(&[("host", "localhost")]));
    }
}
