//! The gRPC services of a coordinator node.

use std::time::Duration;

use tenure_proto::v1;
use tenure_sdk::session::{CallError, Channel, CoordinatorClient, Repeat};
use tonic::{Response, Status};

pub(crate) type Letters = v1::letters_client::LettersClient<Channel>;
pub(crate) type Nodes = v1::cluster_client::ClusterClient<Channel>;
pub(crate) type Offsets = v1::offsets_client::OffsetsClient<Channel>;
pub(crate) type Operator = v1::operator_client::OperatorClient<Channel>;
pub(crate) type Ownership = v1::ownership_client::OwnershipClient<Channel>;

/// The description of a large group exceeds tonic's default of 4 MiB.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// A generated gRPC client.
pub(crate) trait Service {
    fn open(channel: Channel) -> Self;
}

/// The generated clients have the same methods, but no common trait.
macro_rules! services {
    ($($client:ty),+) => {
        $(impl Service for $client {
            fn open(channel: Channel) -> Self {
                Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
            }
        })+
    };
}

services!(Letters, Nodes, Offsets, Operator, Ownership);

/// Calls a method that is safe to repeat, on whichever node responds within `timeout`.
pub(crate) async fn call<S: Service, R: Clone, T>(
    client: &CoordinatorClient,
    timeout: Duration,
    method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
    request: R,
) -> Result<T, CallError> {
    let attempt = |channel| {
        let (method, request) = (&method, request.clone());
        async move { Ok(method(&mut S::open(channel), request).await?.into_inner()) }
    };
    client.call(Repeat::Safe, timeout, attempt).await
}
