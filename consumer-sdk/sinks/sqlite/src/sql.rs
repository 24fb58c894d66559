//! The SQL statements, for custom drivers. Replace `tenure_fence` with the configured table.

/// Creates the fence table; does nothing when it is there.
pub const MIGRATE: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence (
    resource    TEXT    NOT NULL PRIMARY KEY,
    epoch       INTEGER NOT NULL CHECK (epoch > 0),
    holder      TEXT    NOT NULL,
    next_offset INTEGER CHECK (next_offset >= 0),
    sequence    INTEGER NOT NULL DEFAULT 0,
    displaced   INTEGER
) WITHOUT ROWID";

/// Creates the table of Kafka's leader epochs, by which a consumer detects a truncated log. A row whose offset differs from
/// the fence's means unknown.
pub const MIGRATE_LEADER_EPOCH: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence_leader_epoch (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID";

/// Parameters: resource, offset, leader epoch.
#[doc(hidden)]
pub const STORE_LEADER_EPOCH: &str =
    "INSERT OR REPLACE INTO tenure_fence_leader_epoch VALUES (?1, ?2, ?3)";

/// Parameter: resource.
#[doc(hidden)]
pub const READ_LEADER_EPOCH: &str = "\
SELECT next_offset, leader_epoch FROM tenure_fence_leader_epoch WHERE resource = ?1 AND leader_epoch IS NOT NULL";

/// Creates a fence or raises a lower one. Parameters: resource, epoch, holder. Check the result with [`READ`].
pub const REGISTER: &str = "\
INSERT INTO tenure_fence (resource, epoch, holder) VALUES (?1, ?2, ?3)
ON CONFLICT (resource) DO UPDATE
    SET displaced = tenure_fence.epoch, epoch = excluded.epoch, holder = excluded.holder
    WHERE tenure_fence.epoch < excluded.epoch";

/// Reads the fence: resource.
pub const READ: &str = "\
SELECT epoch, holder, next_offset, sequence, displaced FROM tenure_fence WHERE resource = ?1";

/// Moves the offset, in the data's transaction: resource, epoch, sequence as read, new offset. Anything but one row: roll
/// back.
pub const MOVE: &str = "\
UPDATE tenure_fence SET next_offset = ?4, sequence = sequence + 1
WHERE resource = ?1 AND epoch = ?2 AND sequence = ?3";
