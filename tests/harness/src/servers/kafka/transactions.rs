//! Kafka acknowledges a commit or an abort before it writes the marker to the partitions.
//! Until then, a `read_committed` consumer reaches the end of a partition at the transaction's first record.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::servers::wait_until;
use crate::wait::TIMEOUT;

/// Waits until `read_committed` consumers can read `partitions` up to their current high watermarks.
/// Returns `false` if a transaction is still open after `timeout`.
pub fn wait_for_markers(
    config: &ClientConfig,
    partitions: &TopicPartitionList,
    timeout: Duration,
) -> bool {
    let [uncommitted, committed] = ["read_uncommitted", "read_committed"].map(|level| {
        config.clone().set("isolation.level", level).create().expect("the settings are valid")
    });

    let mut high = None;
    wait_until(timeout, || {
        high = high.take().or_else(|| ends(&uncommitted, partitions));
        let (Some(high), Some(stable)) = (&high, ends(&committed, partitions)) else {
            return false;
        };
        stable.iter().zip(high).all(|(stable, high)| stable >= high)
    })
}

/// The end offsets at the isolation level of `client`. `None` if a partition is unavailable.
fn ends(client: &BaseConsumer, partitions: &TopicPartitionList) -> Option<Vec<i64>> {
    let mut request = partitions.clone();
    request.set_all_offsets(Offset::End).ok()?;

    let response = client.offsets_for_times(request, TIMEOUT).ok()?;
    let ends = response.elements().into_iter().map(|end| match (end.error(), end.offset()) {
        (Ok(()), Offset::Offset(offset)) => Some(offset),
        _ => None,
    });
    ends.collect()
}
