//! The error type of all commands, and the exit codes.

use std::fmt::Display;

use tenure_model::ErrorCode;

/// Why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The cause, followed by the next step if there is one.
    pub(crate) message: String,
    pub(crate) exit: u8,
    /// Set if the request was refused with a code, by a node or by this program.
    pub(crate) code: Option<ErrorCode>,
}

impl Failure {
    pub(crate) fn new(exit: u8, message: impl Display) -> Self {
        Self { message: message.to_string(), exit, code: None }
    }

    /// The request was refused with `code`, which starts the message.
    pub(crate) fn refused(code: ErrorCode, message: impl Display) -> Self {
        Self { code: Some(code), ..Self::failed(format_args!("{code}: {message}")) }
    }

    /// The request was refused or failed, and nothing changed.
    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new(exit::FAILED, message)
    }

    /// An argument or an input file is invalid.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self::new(exit::USAGE, message)
    }

    /// The request may have taken effect, or has not finished.
    pub(crate) fn unknown(message: impl Display) -> Self {
        Self::new(exit::UNKNOWN, message)
    }

    /// Whether the request was refused with `code`.
    pub(crate) fn has_code(&self, code: ErrorCode) -> bool {
        self.code == Some(code)
    }

    /// Adds the step that the user should take.
    pub(crate) fn next(self, step: impl Display) -> Self {
        Self { message: format!("{}\nnext: {step}", self.message), ..self }
    }
}

impl From<tenure_text::ReadError> for Failure {
    fn from(error: tenure_text::ReadError) -> Self {
        Self::usage(error)
    }
}

/// Exit codes, as the help says them.
pub(crate) mod exit {
    /// Refused or failed; nothing half done.
    pub(crate) const FAILED: u8 = 1;
    /// Wrong usage.
    pub(crate) const USAGE: u8 = 2;
    /// No answer: it may or may not have happened.
    pub(crate) const UNKNOWN: u8 = 3;
    /// `tenure cluster`: a majority answers, and a node is down or has another problem.
    pub(crate) const NODE_DOWN: u8 = 4;
    /// `tenure why --exit-code`: the subject has a problem.
    pub(crate) const PROBLEM: u8 = 4;
    /// `tenure cluster`: there is no majority, or no raft leader.
    pub(crate) const NO_MAJORITY: u8 = 5;
    /// `tenure serve`: the node was removed from the cluster. Starting it again is of no use.
    pub(crate) const NODE_REMOVED: u8 = 6;

    /// `tenure serve`: the cluster was restored without this node. Starting it again is of no use.
    pub(crate) const NODE_OUTDATED: u8 = 7;
    /// `tenure replay`: others than those found may have handled such records, too long ago to be remembered.
    pub(crate) const HISTORY_TOO_SHORT: u8 = 8;
    /// `tenure serve`: the data directory is a copy or a second restore, and an operator has to decide.
    pub(crate) const NODE_DUPLICATE: u8 = 9;

    /// `tenure lock`: the coordinator refuses the lock for good.
    pub(crate) const LOCK_REFUSED: u8 = 69;
    /// `tenure lock`: another owns it, and the wait is over. The command did not start.
    pub(crate) const LOCK_NOT_IN_TIME: u8 = 75;
    /// `tenure lock`: the wait is over, and no coordinator says that another owns it. The command did not start.
    pub(crate) const LOCK_OWNER_UNKNOWN: u8 = 76;
    /// `tenure lock`: the command was stopped, because the lock was at risk, asked for or lost.
    pub(crate) const LOCK_LOST: u8 = 79;
    /// `tenure lock`: the command is there and cannot be started.
    pub(crate) const COMMAND_NOT_STARTED: u8 = 126;
    /// `tenure lock`: there is no such command.
    pub(crate) const COMMAND_NOT_FOUND: u8 = 127;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_a_field_and_not_read_from_the_message() {
        let refused = Failure::refused(ErrorCode::UnknownGroup, "no such group").next("list them");
        assert_eq!(refused.message, "UNKNOWN_GROUP: no such group\nnext: list them");
        assert!(refused.has_code(ErrorCode::UnknownGroup));
        assert!(!Failure::failed(refused.message).has_code(ErrorCode::UnknownGroup));
    }
}
