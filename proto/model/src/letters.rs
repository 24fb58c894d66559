//! What services, nodes and the CLI agree on about stored dead letters.

use crate::limits::NAME_BYTES_MAX;
use crate::topic::TopicId;

/// Follows the group's name in the row of a record that an operator has skipped.
///
/// No group's name has a slash, so no release retries such a row with the group's other letters. With the longest name, it
/// still fits MySQL's column.
pub const SKIPPED_SUFFIX: &str = "/skip";

/// Starts the reason of a record that an operator has skipped. Rows of every release have it.
pub const SKIPPED_PREFIX: &str = "skipped by ";

/// The longest part of a reason that passes through the cluster, and the longest text that is matched with it.
pub const REASON_BYTES_MAX: usize = 4096;

/// The most letters or reasons in one response.
pub const PAGE_MAX: u32 = 200;

/// The most IDs in one selection, and the most letters that a member changes in one transaction.
pub const BATCH_MAX: usize = 500;

/// A batch of a retry in a topic that runs for this long is held up by one call.
pub const SLOW_RETRY_MS: u64 = 15_000;

/// Whether `text` is the ID of a stored record: `TOPIC_ID/INDEX/OFFSET`.
#[must_use]
pub fn is_id(text: &str) -> bool {
    let [topic, index, offset] = Vec::from_iter(text.splitn(3, '/'))[..] else { return false };
    text.len() <= NAME_BYTES_MAX
        && TopicId::parse(topic).is_ok()
        && index.parse::<u32>().is_ok()
        && offset.parse::<u64>().is_ok()
}
