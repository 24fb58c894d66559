//! Calls from clients of release 28246fe: no secrets, and `Operator.Drain`.

use tenure_core::legacy::{LEVEL, NO_SECRET};
use tenure_model::{ErrorCode, SecretHash};
use tenure_proto::v1;

use super::Services;
use crate::error::CallError;

impl Services {
    /// Refuses an empty secret on a node with access control.
    pub(super) fn check_legacy_call(&self, secret: SecretHash) -> Result<(), CallError> {
        if secret == NO_SECRET && self.0.settings.access_file.is_some() {
            let message = "secret: a cluster with access control requires one: upgrade the client, \
                           or send the same 16 to 64 random bytes with the join and every later call";
            return Err(CallError::new(ErrorCode::InvalidArgument, message));
        }
        Ok(())
    }

    /// Also defers a join without a secret until all nodes know the rules for such members.
    pub(super) fn check_legacy_join(&self, secret: SecretHash) -> Result<(), CallError> {
        self.check_legacy_call(secret)?;

        if secret == NO_SECRET && self.0.raft.with_machine(|machine| machine.state().level) < LEVEL
        {
            let message = format!(
                "a join without a secret requires feature level {LEVEL}: retry when all nodes are upgraded"
            );
            // A code that those clients retry: a new cluster reaches the level shortly after it starts.
            return Err(CallError::new(ErrorCode::Overloaded, message));
        }
        Ok(())
    }
}

pub(super) fn drain_as_intent(drain: v1::DrainRequest) -> v1::ChangeIntentRequest {
    let v1::DrainRequest { context, group, member, undrain: lift } = drain;
    let kind = "drain".to_owned();
    v1::ChangeIntentRequest { context, group, kind, lift, member, ..Default::default() }
}
