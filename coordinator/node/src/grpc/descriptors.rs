//! Protobuf descriptors of the public services.

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

/// Package of the services that members, operators and observers call.
pub(crate) const PACKAGE: &str = "tenure.v1";

/// What the services and their messages look like.
pub(crate) static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(tenure_proto::DESCRIPTORS);
    pool.expect("the descriptors were compiled with this program")
});
