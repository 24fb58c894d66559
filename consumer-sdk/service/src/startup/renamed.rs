//! Notices a group that may have been renamed by mistake.

use std::collections::BTreeSet;

use tenure_sdk::model::{GroupId, TopicName};
use tenure_sdk::sink::rows::text;
use tenure_sdk::source::{RecordSource, TopicInfo};

use super::missing::FENCE_DEFAULT;
use crate::home::Home;

/// Warns about each topic of which the database holds the offsets of other groups, and none of `group`.
///
/// Several groups may share a topic and a database on purpose, so this refuses nothing.
pub(crate) async fn warn<H: Home>(
    database: &H,
    source: &dyn RecordSource,
    topics: &[TopicName],
    group: &GroupId,
) {
    if !H::ABILITIES.stores_records {
        return;
    }
    let fence = database.fence_sql().map_or(FENCE_DEFAULT.to_owned(), |(table, _)| table);

    for TopicInfo { topic, topic_id, .. } in source.topics(topics).await.unwrap_or_default() {
        // Every group that reads a topic has its partition 0.
        let suffix = format!("/{topic_id}/0");
        let query = format!(
            "SELECT resource FROM {fence} WHERE next_offset IS NOT NULL AND resource LIKE '%{suffix}'"
        );
        let rows = database.inspect(&query).await.unwrap_or_default();

        let groups =
            BTreeSet::from_iter(rows.iter().filter_map(|row| text(row, 0)?.strip_suffix(&suffix)));
        if !groups.is_empty() && !groups.contains(group.as_str()) {
            tracing::warn!(
                "group {group} has no offsets for topic {topic} and starts at its reset policy, but the database holds those of {}; \
                 if you renamed the group, stop it and see \"Rename a group\" in docs/operate/groups.md, or records are processed again",
                Vec::from_iter(groups).join(", ")
            );
        }
    }
}
