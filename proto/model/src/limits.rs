//! Limits of everything that comes from outside.
//!
//! Each limit is checked where input enters (the conversions of `tenure-proto`) and, where it bounds the
//! replicated state, once more by the group state machine.

/// How far an epoch floor may exceed the highest epoch that could have been granted or that a sink has reported.
/// Skipped epochs cannot be used again, and there are only 2^53.
pub const EPOCH_FLOOR_STEP_MAX: u64 = 1 << 20;

/// How far the epoch that a member reports from a sink is trusted beyond the epoch of the current time: about 100 days
/// of epochs. This limits the effect of a false report on the allowed epoch floor.
pub const EPOCH_SEEN_AHEAD_MAX: u64 = 1 << 44;

/// Longest group, member, instance, topic or sink name, in bytes (Kafka's limit for topics).
pub const NAME_BYTES_MAX: usize = 249;

/// The allowed size of the secret that authenticates a member, in bytes.
pub const SECRET_BYTES: std::ops::RangeInclusive<usize> = 16..=64;

/// Longest reason or actor of an operator's request, in bytes.
pub const REASON_BYTES_MAX: usize = 1024;

/// Longest metadata of a committed offset, in bytes (Kafka's default limit).
pub const METADATA_BYTES_MAX: usize = 4096;

/// Longest error text that a member may report, in bytes; longer texts are cut by the SDK.
pub const ERROR_TEXT_BYTES_MAX: usize = 2048;

/// Largest gRPC request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Groups in one cluster.
pub const GROUPS_MAX: usize = 10_000;

/// Members in one group.
pub const MEMBERS_MAX: usize = 10_000;

/// Topics known to one group.
pub const TOPICS_MAX: usize = 10_000;

/// Partitions of one topic.
pub const TOPIC_PARTITIONS_MAX: u32 = 100_000;

/// Partitions known to one group, over all its topics.
pub const GROUP_PARTITIONS_MAX: usize = 1_000_000;

/// Racks in which the replicas of one partition are known to be.
pub const REPLICA_RACKS_MAX: usize = 16;

/// Distinct sets of such racks in one topic, including the empty set for unknown racks.
pub const RACK_SETS_MAX: usize = 255;

/// The most extra partitions that a member may own so that they are read in a replica's rack.
pub const RACK_SLACK_MAX: u32 = 100;

/// Topic names in one subscription.
pub const SUBSCRIPTION_TOPICS_MAX: usize = 1_000;

/// Patterns of one member, and those that a group remembers.
pub const PATTERNS_MAX: usize = 1_000;

/// Sinks named in one group's settings.
pub const SINKS_MAX: usize = 64;

/// Largest weight of a member: its share of partitions relative to others.
pub const WEIGHT_MAX: u32 = 20;

/// The number of consecutive acquires that must fail at a sink before it is reported as unreachable. Fewer suffice if
/// fewer members could own the partition.
pub const SINK_UNREACHABLE_AFTER: u32 = 3;

/// Labels of one member.
pub const LABELS_MAX: usize = 16;

/// Partitions in one request (commit, release, verify).
pub const REQUEST_PARTITIONS_MAX: usize = 10_000;

/// Commands in one raft entry.
pub const ENTRY_COMMANDS_MAX: usize = 1_024;

/// Members that left or expired and are still remembered, in one group.
pub const TOMBSTONES_MAX: usize = 1_000;
/// Names of rewinds that are remembered for each partition, so that each takes effect once.
pub const REWINDS_MAX: usize = 16;

/// Past grants remembered for each partition. Default of the history setting.
///
/// Fewer in a group of many partitions: see [`GROUP_GRANT_HISTORY_MAX`].
pub const GRANT_HISTORY_MAX: usize = 100;

/// Past grants remembered in one group, shared evenly by its partitions: 100 each up to 10,000 partitions, one each
/// at [`GROUP_PARTITIONS_MAX`]. One takes 80 bytes.
pub const GROUP_GRANT_HISTORY_MAX: usize = 1_000_000;

/// The distinct label sets that a group retains for past grants, in addition to those of its current members.
pub const LABEL_SETS_MAX: usize = 1_000;

/// Changes remembered in one cluster for watchers. One takes about 100 bytes.
///
/// Whole revisions are forgotten: a single entry with more changes than this leaves none.
pub const CHANGE_HISTORY_MAX: usize = 50_000;

/// Changes in one message of a watch; a revision with more is sent in parts.
pub const WATCH_MESSAGE_CHANGES_MAX: usize = 500;

/// Messages that wait for one watcher to read them.
pub const WATCH_QUEUE_MAX: usize = 16;

/// Intents of operators in one group.
pub const INTENTS_MAX: usize = 10_000;

/// Operator actions remembered in one cluster. Default of the history setting.
pub const OPERATOR_HISTORY_MAX: usize = 10_000;

/// Most moves that are kept with one remembered operator action; a pause of a large group has a million.
pub const OPERATION_MOVES_MAX: usize = 10_000;

/// Longest ttl a member may request, in milliseconds (one hour).
pub const TTL_MS_MAX: u64 = 3_600_000;

/// Longest time that a static member's place may be kept for its return, in milliseconds (one hour).
pub const RETURNING_WITHIN_MS_MAX: u64 = 3_600_000;

/// Shortest ttl a member may request, in milliseconds.
pub const TTL_MS_MIN: u64 = 300;

/// The shortest silence after which a member may request its replacement, in milliseconds.
pub const SILENCE_MS_MIN: u64 = 2_000;

/// The number of heartbeats that such a member sends within its longest silence.
pub const HEARTBEATS_PER_SILENCE: u32 = 6;

/// Largest description of the records that a member selects, in bytes.
pub const SELECTION_BYTES_MAX: usize = 16 * 1024;

/// The start of the text that replaces a larger description.
pub const OVERSIZED_SELECTION: &str = "digest ";

/// The words by which a partition's error reports that it has reached its limit of consecutive dead letters.
pub const STREAK_ERROR: &str = "dead letters in a row";

/// Most partitions whose totals a member reports.
pub const PARTITION_TOTALS_MAX: usize = 256;

/// Longest drain that a member may declare, in milliseconds: two days.
pub const DRAIN_MS_MAX: u64 = 2 * 86_400_000;

/// Topics, and likewise partitions, whose handler times a heartbeat reports.
pub const HANDLER_TIMES_MAX: usize = 64;
