//! Transport below the services: accepted connections, their limits, and connections to other nodes.

pub(crate) mod admission;
pub(crate) mod connection;

use std::sync::Arc;

use tenure_proto::status_of_error;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::error::CallError;

/// Makes a connection of an endpoint at the first call over it, in place of TCP: the seam for simulations.
#[doc(hidden)]
pub type Dial = Arc<dyn Fn(Endpoint) -> Channel + Send + Sync>;

/// The host of `host:port`, without the brackets of IPv6.
pub(crate) fn host_of(address: &str) -> &str {
    let host = match address.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => host,
        Some(_) | None => address,
    };
    host.trim_start_matches('[').trim_end_matches(']')
}

impl From<CallError> for Status {
    fn from(refusal: CallError) -> Self {
        status_of_error(refusal.code, &refusal.message, &refusal.leader_address)
    }
}
