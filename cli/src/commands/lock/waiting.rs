//! When and why `tenure lock` stops waiting.

use std::time::Duration;

use tenure_model::{ErrorCode, MemberId};
use tenure_proto::v1;
use tenure_sdk::session::{CallError, CoordinatorClient};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{ConnectArgs, Ownership, call, handshake};
use crate::error::{Failure, exit};

/// How long connecting, joining and receiving a free lock may take, however short the wait.
const ATTEMPT: Duration = Duration::from_secs(10);

/// The timeout of one query for the owner. It covers an election.
const QUERY: Duration = Duration::from_secs(3);

const QUERY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Waiter<'a> {
    pub(super) connect: &'a ConnectArgs,
    pub(super) group: &'a str,
    pub(super) name: &'a str,
    pub(super) member: &'a MemberId,
}

enum Owner {
    /// Confirmed by the Raft leader.
    Other(String),
    /// The lock may still be granted. Holds what is known.
    Undecided(String),
}

impl Waiter<'_> {
    /// Completes when waiting longer is pointless or not wanted.
    pub(super) async fn give_up(&self, wait_ms: Option<u64>) -> Failure {
        let Self { connect: ConnectArgs { coordinators, credentials }, group, name, .. } = self;
        let started = Instant::now();
        match handshake::check(coordinators, credentials.as_ref()).await {
            Ok(()) => {}
            Err(failure) if failure.exit == exit::USAGE => return failure,
            Err(failure) => return Failure { exit: exit::LOCK_REFUSED, ..failure },
        }

        let Some(wait_ms) = wait_ms else { return std::future::pending().await };
        sleep_until(started + Duration::from_millis(wait_ms)).await;

        let client = CoordinatorClient::identified(coordinators.clone(), credentials.clone());
        let cause = loop {
            match self.owner(&client).await {
                Ok(Owner::Other(owner)) => {
                    let message = format!("{name} is still owned by {owner} after {wait_ms} ms");
                    return Failure::new(exit::LOCK_NOT_IN_TIME, message).next(format_args!(
                        "wait longer, or inspect it with `tenure describe {group}`"
                    ));
                }
                Ok(Owner::Undecided(_)) if started.elapsed() < ATTEMPT => sleep(QUERY_PAUSE).await,
                Ok(Owner::Undecided(cause)) => break cause,
                Err(CallError::Refused(refused))
                    if matches!(
                        refused.code,
                        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied
                    ) =>
                {
                    return Failure::new(exit::LOCK_REFUSED, refused);
                }
                Err(error) => break error.to_string(),
            }
        };

        let message =
            format!("{name} is not owned after {wait_ms} ms, nor known to be another's: {cause}");
        Failure::new(exit::LOCK_OWNER_UNKNOWN, message)
    }

    async fn owner(&self, client: &CoordinatorClient) -> Result<Owner, CallError> {
        let request = v1::DescribeGroupRequest { group: self.group.to_owned() };
        let group = match call(client, QUERY, Ownership::describe_group, request).await {
            Ok(group) => group,
            Err(CallError::Refused(refused)) if refused.code == ErrorCode::UnknownGroup => {
                return Ok(Owner::Undecided(refused.to_string()));
            }
            Err(error) => return Err(error),
        };

        let lock = group.partitions.iter().find(|info| info.topic == self.name);
        let owner = lock.map_or("", |info| info.member.as_str());
        if owner.is_empty() || owner == self.member.as_str() {
            return Ok(Owner::Undecided(match lock.and_then(|info| info.diagnosis.as_ref()) {
                Some(v1::Diagnosis { cause, next, .. }) => format!("{cause}\nnext: {next}"),
                None => "no other process holds it, wait longer".to_owned(),
            }));
        }

        // Only the raft leader knows of leases.
        let has_lease =
            |info: &v1::MemberInfo| info.member == owner && info.lease_remaining_ms.is_some();
        if group.members.iter().any(has_lease) {
            Ok(Owner::Other(owner.to_owned()))
        } else {
            Ok(Owner::Undecided("no Raft leader responds".to_owned()))
        }
    }
}
