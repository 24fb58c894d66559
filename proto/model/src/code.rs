//! Stable error codes.

use std::fmt;

/// Whether a request may be retried, and whether it may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryClass {
    /// Retrying the same request cannot help.
    Never,
    /// Nothing happened; the same request may be sent again after a pause.
    AfterBackoff,
    /// Nothing happened; the same request belongs to another node.
    OtherNode,
    /// It may or may not have happened; read back, or repeat only what is safe to repeat.
    Unknown,
}

macro_rules! codes {
    ($( $(#[$doc:meta])* $name:ident = $text:literal, $class:ident; )*) => {
        /// Stable code of a refusal or failure. Part of the protocol: never renamed, never reused.
        ///
        /// `docs/reference/errors.md` lists them all.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ErrorCode {
            $( $(#[$doc])* $name, )*
        }

        impl ErrorCode {
            /// Every code, in order.
            pub const ALL: &[Self] = &[$( Self::$name, )*];

            /// The text that goes over the wire.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$name => $text, )* }
            }

            /// Whether and where the request may be sent again.
            #[must_use]
            pub const fn retry_class(self) -> RetryClass {
                match self { $( Self::$name => RetryClass::$class, )* }
            }

            /// Parses a code. Returns `None` if this version does not know it.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                match text { $( $text => Some(Self::$name), )* _ => None }
            }
        }
    };
}

codes! {
    /// A newer epoch exists. The caller lost the partition and must stop writing to it.
    Fenced = "FENCED", Never;
    /// The partition has no owner, or never had one. Refresh the assignment.
    NotOwned = "NOT_OWNED", Never;
    /// The group does not exist.
    UnknownGroup = "UNKNOWN_GROUP", Never;
    /// The member does not exist; it never joined, or it left or expired.
    UnknownMember = "UNKNOWN_MEMBER", Never;
    /// The member id was used by a membership that has ended. Join under a new id.
    MemberGone = "MEMBER_GONE", Never;
    /// The member epoch is of another membership.
    StaleMember = "STALE_MEMBER", Never;
    /// The member ID or holder name belongs to a process with another secret.
    MemberTaken = "MEMBER_TAKEN", Never;
    /// Another live process has this instance id.
    InstanceInUse = "INSTANCE_IN_USE", Never;
    /// An earlier process with this instance id has stopped sending heartbeats, but its lease has not ended yet.
    InstanceWaits = "INSTANCE_WAITS", AfterBackoff;
    /// The group does not know the topic or the partition.
    UnknownPartition = "UNKNOWN_PARTITION", Never;
    /// The join contradicts the group's settings.
    SettingsConflict = "SETTINGS_CONFLICT", Never;
    /// An offset would move back without a named rewind.
    OffsetRegressed = "OFFSET_REGRESSED", Never;
    /// A later commit of the same grant was already applied.
    StaleCommit = "STALE_COMMIT", Never;
    /// The group's offsets live elsewhere.
    WrongHome = "WRONG_HOME", Never;
    /// The group has changed since the target was computed, or since the dry run that is confirmed.
    StaleTarget = "STALE_TARGET", Never;
    /// The group was halted because an invariant would have been broken; an operator must investigate.
    GroupHalted = "GROUP_HALTED", Never;
    /// Members still use what is to be removed.
    InUse = "IN_USE", Never;
    /// The requested state already holds, or there is nothing to undo.
    NothingToDo = "NOTHING_TO_DO", Never;
    /// A limit would be exceeded.
    LimitReached = "LIMIT_REACHED", Never;
    /// The epoch counter is used up or a floor is demanded.
    EpochExhausted = "EPOCH_EXHAUSTED", Never;
    /// The requested history is no longer retained. List the current state, and watch from its revision.
    Compacted = "COMPACTED", Never;
    /// The watcher fell behind and was disconnected. Resume after the last complete revision.
    SlowWatcher = "SLOW_WATCHER", AfterBackoff;
    /// The caller's credentials are missing or not trusted.
    Unauthenticated = "UNAUTHENTICATED", Never;
    /// The caller is not authorized for this request.
    PermissionDenied = "PERMISSION_DENIED", Never;
    /// The request is malformed; the message names the field.
    InvalidArgument = "INVALID_ARGUMENT", Never;
    /// The request is larger than allowed.
    TooLarge = "TOO_LARGE", Never;
    /// The operation is not known to this version, or to the cluster's feature level.
    Unsupported = "UNSUPPORTED", Never;
    /// Another node is the raft leader; the response carries its address.
    NotLeader = "NOT_LEADER", OtherNode;
    /// The cluster has been restored, and this node predates the restore.
    OutdatedNode = "OUTDATED_NODE", OtherNode;
    /// There is no raft leader at the moment.
    NoLeader = "NO_LEADER", AfterBackoff;
    /// The node cannot accept more work.
    Overloaded = "OVERLOADED", AfterBackoff;
    /// The caller has exceeded a quota. The message names the limit and when to retry.
    QuotaExceeded = "QUOTA_EXCEEDED", AfterBackoff;
    /// The disk of the raft leader, or of too many others, is nearly full: changes that take space are refused until it has
    /// some again.
    DiskFull = "DISK_FULL", AfterBackoff;
    /// The node is shutting down.
    ShuttingDown = "SHUTTING_DOWN", OtherNode;
    /// No response arrived in time. The request may have taken effect.
    Unknown = "UNKNOWN", Unknown;
    /// A bug or a failed disk on the node; its log has the details.
    Internal = "INTERNAL", Unknown;
}

impl ErrorCode {
    /// Whether sending the same request again may succeed.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        match self.retry_class() {
            RetryClass::AfterBackoff | RetryClass::OtherNode => true,
            RetryClass::Never | RetryClass::Unknown => false,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_reads_back_what_it_prints() {
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::parse(code.as_str()), Some(*code));
        }
        assert_eq!(ErrorCode::parse("FENCED_"), None);
    }
}
