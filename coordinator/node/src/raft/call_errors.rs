//! Maps Raft errors to the errors that callers receive.

use tenure_model::ErrorCode;
use tonic::Status;

use super::{ChangeError, LinearizeError, ProposeError, TransferError};
use crate::error::CallError;

/// Lets a service end with `?` on what the node's own calls fail with.
macro_rules! fails_with {
    ($($error:ty),+) => {
        $(impl From<$error> for Status {
            fn from(error: $error) -> Self {
                CallError::from(error).into()
            }
        })+
    };
}

fails_with!(ProposeError, LinearizeError, TransferError);

impl From<ProposeError> for CallError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::not_leader(leader.as_deref()),
            ProposeError::NoLeader => Self::not_leader(None),
            ProposeError::Overloaded => Self::new(
                ErrorCode::Overloaded,
                "too many commands wait on this node: try again after a pause",
            ),
            ProposeError::DiskFull => Self::new(
                ErrorCode::DiskFull,
                "the disk is nearly full on a node that `tenure cluster` shows: free some space, and the cluster resumes automatically",
            ),
            ProposeError::TooLarge { .. } => {
                Self::new(ErrorCode::TooLarge, format!("{error}: send it in parts"))
            }
            ProposeError::Unknown => Self::new(
                ErrorCode::Unknown,
                "no quorum responded in time, it may or may not have happened: read back before repeating it",
            ),
            ProposeError::Stopped => Self::stopped(),
        }
    }
}

impl From<LinearizeError> for CallError {
    fn from(error: LinearizeError) -> Self {
        match error {
            LinearizeError::NotLeader { leader } => Self::not_leader(leader.as_deref()),
            LinearizeError::NoLeader => Self::not_leader(None),
            LinearizeError::TimedOut => Self::new(
                ErrorCode::NoLeader,
                "no quorum confirmed the raft leader in time: try again shortly",
            ),
            LinearizeError::Stopped => Self::stopped(),
        }
    }
}

impl From<ChangeError> for CallError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotLeader { leader } => Self::not_leader(leader.as_deref()),
            ChangeError::NoLeader => Self::not_leader(None),
            ChangeError::UnknownNode { .. } | ChangeError::LastVoter { .. } => {
                Self::new(ErrorCode::InvalidArgument, error.to_string())
            }
            ChangeError::AddressTaken { .. }
            | ChangeError::NotThere { .. }
            | ChangeError::CannotJoin { .. } => {
                Self::new(ErrorCode::InvalidArgument, format!("raft_address: {error}"))
            }
            ChangeError::Busy | ChangeError::Behind { .. } | ChangeError::NoQuorumAfter { .. } => {
                Self::new(ErrorCode::Overloaded, format!("{error}: try again after a pause"))
            }
            ChangeError::Unknown => Self::new(
                ErrorCode::Unknown,
                "the change was not confirmed in time: repeat it, or look at the cluster first",
            ),
            ChangeError::Stopped => Self::stopped(),
        }
    }
}

impl From<TransferError> for CallError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::NotLeader => Self::not_leader(None),
            TransferError::NoTarget => {
                Self::new(ErrorCode::InvalidArgument, format!("to: {error}"))
            }
            TransferError::Busy => {
                Self::new(ErrorCode::Overloaded, format!("{error}: try again after a pause"))
            }
            TransferError::TimedOut => {
                Self::new(ErrorCode::Unknown, format!("{error}: look at the cluster"))
            }
            TransferError::Another(_) => Self::new(
                ErrorCode::NoLeader,
                format!("{error}: `tenure cluster` shows whether that one responds"),
            ),
            TransferError::Stopped => Self::stopped(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_carries_the_address_and_a_lost_answer_is_unknown() {
        let to = ProposeError::NotLeader { leader: Some("b:2".to_owned()) };
        let status = Status::from(CallError::from(to));
        let error = tenure_proto::error_of_status(&status);
        assert_eq!((error.code.as_str(), error.leader_address.as_str()), ("NOT_LEADER", "b:2"));
        assert_eq!(CallError::from(ProposeError::Unknown).code, ErrorCode::Unknown);
        assert_eq!(CallError::from(LinearizeError::TimedOut).code, ErrorCode::NoLeader);
        let nobody = ProposeError::NotLeader { leader: None };
        assert_eq!(CallError::from(nobody).code, ErrorCode::NoLeader);
    }
}
