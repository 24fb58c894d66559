//! The SQL statements, for custom drivers. Replace `tenure_fence` with the configured table.
//!
//! A write, all in one transaction under READ COMMITTED with `autocommit = 0`: [`OPEN`], [`LOCK`], compare the row, and
//! send data only then; [`CHECK`], [`MOVE`], which must touch exactly one row; `COMMIT`. After any error: `ROLLBACK`,
//! because a lock timeout ends only its statement, whereas a deadlock ends the whole transaction.

/// Creates the fence table unless it exists. Its text is binary, so that no collation treats two resources as equal.
pub const MIGRATE: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence (
    resource    VARBINARY(1024) NOT NULL PRIMARY KEY,
    epoch       BIGINT          NOT NULL CHECK (epoch > 0),
    holder      VARBINARY(255)  NOT NULL,
    next_offset BIGINT          NULL CHECK (next_offset >= 0),
    sequence    BIGINT          NOT NULL DEFAULT 0,
    displaced   BIGINT          NULL
) ENGINE = InnoDB";

/// Creates the table of Kafka's leader epochs, by which a consumer detects a truncated log. A row whose offset differs from
/// the fence's means unknown.
pub const MIGRATE_LEADER_EPOCH: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence_leader_epoch (
    resource     VARBINARY(1024) NOT NULL PRIMARY KEY,
    next_offset  BIGINT          NOT NULL,
    leader_epoch INT             NULL
) ENGINE = InnoDB";

/// Fails unless the user can read that table.
pub(crate) const PROBE_LEADER_EPOCH: &str = "SELECT 1 FROM tenure_fence_leader_epoch LIMIT 0";

/// Parameters: resource, offset, leader epoch.
pub(crate) const STORE_LEADER_EPOCH: &str = "\
INSERT INTO tenure_fence_leader_epoch VALUES (?, ?, ?)
ON DUPLICATE KEY UPDATE next_offset = VALUES(next_offset), leader_epoch = VALUES(leader_epoch)";

/// Parameter: resource.
pub(crate) const READ_LEADER_EPOCH: &str = "\
SELECT next_offset, leader_epoch FROM tenure_fence_leader_epoch WHERE resource = ? AND leader_epoch IS NOT NULL";

/// Fails unless `table` exists and the user may read and write it. Changes nothing.
pub(crate) fn check_access(table: &str) -> String {
    format!(
        "UPDATE `{table}` SET next_offset = next_offset WHERE resource = ''; \
         INSERT INTO `{table}` SELECT * FROM `{table}` WHERE FALSE"
    )
}

/// Opens a transaction, whatever the session's defaults.
pub const OPEN: &str = "\
SET TRANSACTION ISOLATION LEVEL READ COMMITTED; START TRANSACTION READ WRITE; SAVEPOINT tenure_begin";

/// Fails (1305) when the transaction of [`OPEN`] is gone: rolled back by the server, or ended by a statement that
/// commits implicitly, such as `CREATE TABLE`.
pub const CHECK: &str = "RELEASE SAVEPOINT tenure_begin";

/// Reads and locks the fence: resource. A plain read could be older than the lock.
pub const LOCK: &str = "\
SELECT epoch, holder, next_offset, sequence, displaced FROM tenure_fence WHERE resource = ? FOR UPDATE";

/// Reads the fence: resource.
pub const READ: &str = "\
SELECT epoch, holder, next_offset, sequence, displaced FROM tenure_fence WHERE resource = ?";

/// Creates a fence or raises a lower one. Parameters: resource, epoch, holder. Check the result with [`READ`]. The
/// epoch is assigned last, because assignments are evaluated in order.
pub const REGISTER: &str = "\
INSERT INTO tenure_fence (resource, epoch, holder) VALUES (?, ?, ?)
ON DUPLICATE KEY UPDATE displaced = IF(epoch < VALUES(epoch), epoch, displaced),
    holder = IF(epoch < VALUES(epoch), VALUES(holder), holder), epoch = GREATEST(epoch, VALUES(epoch))";

/// Moves the offset, in the data's transaction: new offset, resource, epoch, sequence as read. Anything but one row: roll
/// back. The sequence changes in any case, so that changed and found rows are the same count.
pub const MOVE: &str = "\
UPDATE tenure_fence SET next_offset = ?, sequence = sequence + 1
WHERE resource = ? AND epoch = ? AND sequence = ?";

/// A value that needs no escaping: several statements go out in one piece of text, which takes no parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Literal<'a> {
    Text(&'a str),
    Number(i64),
    Null,
}

impl std::fmt::Display for Literal<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => {
                f.write_str("X'")?;
                text.bytes().try_for_each(|byte| write!(f, "{byte:02x}"))?;
                f.write_str("'")
            }
            Self::Number(number) => write!(f, "{number}"),
            Self::Null => f.write_str("NULL"),
        }
    }
}

/// Puts the values where the statement has its question marks.
pub(crate) fn fill(statement: &str, values: &[Literal<'_>]) -> String {
    let mut parts = statement.split('?');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    let mut values = values.iter();
    for part in parts {
        let value =
            values.next().expect("each statement is filled with as many values as it takes");
        filled.push_str(&value.to_string());
        filled.push_str(part);
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_leave_their_place() {
        let filled = fill(REGISTER, &[Literal::Text("a'?"), Literal::Number(7), Literal::Text("")]);
        assert!(filled.contains("VALUES (X'61273f', 7, X'')"), "{filled}");
    }
}
