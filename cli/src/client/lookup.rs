//! Resolves partition names.

use tenure_proto::v1;

use crate::error::Failure;

/// Finds `TOPIC/INDEX` among the partitions of a group; of two lives of a topic the newer one has to be named by its
/// id.
pub(crate) fn find_partition(
    group: &v1::DescribeGroupResponse,
    text: &str,
) -> Result<v1::Partition, Failure> {
    let (topic, index) = text
        .rsplit_once('/')
        .and_then(|(topic, index)| Some((topic, index.parse::<u32>().ok()?)))
        .ok_or_else(|| {
            Failure::usage(format!(
                "{text:?} is not a partition: write TOPIC/INDEX, for example orders/7"
            ))
        })?;
    let found: Vec<&v1::Partition> = group
        .partitions
        .iter()
        .filter_map(|info| {
            let partition = info.partition.as_ref()?;
            let named = info.topic == topic || partition.topic_id == topic;
            (named && partition.index == index).then_some(partition)
        })
        .collect();
    match found.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(Failure::failed(format!(
            "UNKNOWN_PARTITION: the group has no partition {text}\n\
                 next: `tenure partitions GROUP` lists the partitions"
        ))),
        several => Err(Failure::usage(format!(
            "{text} names {} partitions, of several lives of the topic: write TOPIC_ID/INDEX, one of {}",
            several.len(),
            several.iter().map(|p| p.topic_id.as_str()).collect::<Vec<_>>().join(", ")
        ))),
    }
}

/// The partitions that `TOPIC/INDEX` and `TOPIC` name; all of the group where nothing does.
pub(crate) fn find_partitions(
    group: &v1::DescribeGroupResponse,
    names: &[String],
) -> Result<Vec<v1::Partition>, Failure> {
    let mut found: Vec<v1::Partition> = Vec::new();
    let of_topic = |topic: Option<&str>| -> Vec<v1::Partition> {
        let is_meant = |info: &&v1::PartitionInfo| topic.is_none_or(|topic| info.topic == topic);
        let wanted = group.partitions.iter().filter(is_meant);
        wanted.filter_map(|info| info.partition.clone()).collect()
    };
    for name in names {
        let before = found.len();
        found.extend(of_topic(Some(name)));
        if found.len() == before {
            found.push(find_partition(group, name)?);
        }
    }
    if names.is_empty() {
        found.extend(of_topic(None));
    }
    found.sort_by(|a, b| (&a.topic_id, a.index).cmp(&(&b.topic_id, b.index)));
    found.dedup();
    Ok(found)
}
