//! The gRPC services of a coordinator node.

use tenure_proto::v1;
use tenure_sdk::session::Channel;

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

impl Service for Letters {
    fn open(channel: Channel) -> Self {
        Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }
}

impl Service for Nodes {
    fn open(channel: Channel) -> Self {
        Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }
}

impl Service for Offsets {
    fn open(channel: Channel) -> Self {
        Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }
}

impl Service for Operator {
    fn open(channel: Channel) -> Self {
        Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }
}

impl Service for Ownership {
    fn open(channel: Channel) -> Self {
        Self::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }
}
