//! A membership belongs to the process that joined it: whoever acts in its name shows the secret of its join.

use tenure_model::{GroupId, MemberId, SecretHash};

use super::Services;
use crate::error::CallError;
use crate::session::join::knows_member;

impl Services {
    /// Passes only the process that joined as `member`, before anything is logged.
    ///
    /// A member that this node does not know is looked for again once all that is committed is applied. Whoever is not
    /// known then owns nothing, and the state says so.
    pub(super) async fn check_secret(
        &self,
        group: &GroupId,
        member: &MemberId,
        secret: SecretHash,
    ) -> Result<(), CallError> {
        if !self.knows_member(group, member, secret)? {
            self.linearize().await?;
            self.knows_member(group, member, secret)?;
        }
        Ok(())
    }

    /// Whether this node knows the member; an error if it is another process's.
    pub(super) fn knows_member(
        &self,
        group: &GroupId,
        member: &MemberId,
        secret: SecretHash,
    ) -> Result<bool, CallError> {
        self.0.raft.with_machine(|machine| knows_member(machine.state(), group, member, secret))
    }
}
