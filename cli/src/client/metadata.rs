//! Fetches the metadata of committed offsets.

use std::collections::BTreeMap;

use tenure_model::limits::METADATA_BYTES_MAX;
use tenure_proto::v1;

use crate::client::{Cluster, Offsets};
use crate::error::Failure;
use crate::render::metadata::Metadata;

/// Partitions asked for at once: an answer stays below 8 MiB whatever they hold.
const ASKED_MAX: usize = (1 << 22) / METADATA_BYTES_MAX;

/// Reads the metadata of every partition with an offset at the coordinator.
pub(crate) async fn read(
    cluster: &Cluster,
    group: &str,
    partitions: &[v1::PartitionInfo],
) -> Result<Metadata, Failure> {
    // Only JSON, YAML and wide tables show it.
    if cluster.prints_tables() && !cluster.wide {
        return Ok(Metadata::default());
    }

    let committed = partitions.iter().filter(|info| info.committed.is_some());
    let asked: Vec<_> = committed.filter_map(|info| info.partition.clone()).collect();
    let mut found = BTreeMap::new();
    for partitions in asked.chunks(ASKED_MAX) {
        let request = v1::FetchRequest { group: group.to_owned(), partitions: partitions.to_vec() };
        let response = cluster.read(Offsets::fetch, request).await?;
        for offset in response.offsets {
            if let Some(partition) = offset.partition
                && !offset.metadata.is_empty()
            {
                found.insert((partition.topic_id, partition.index), offset.metadata);
            }
        }
    }
    Ok(Metadata(found))
}
