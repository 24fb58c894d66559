//! The response to `Ownership.Verify`.

use tenure_core::{Rejection, State};
use tenure_model::{Epoch, GroupId, Home, MemberId, Partition};
use tenure_proto::convert::offset_target_to_wire;
use tenure_proto::v1;

use crate::error::CallError;

/// Verdicts on grants that `member` believes to hold.
pub fn verify(
    state: &State,
    group: &GroupId,
    member: &MemberId,
    grants: &[(Partition, Epoch)],
) -> Result<v1::VerifyResponse, Rejection> {
    let known = state.group(group)?;
    let home = known.settings.home;
    let verdicts = grants.iter().map(|(partition, epoch)| {
        match state.check_owner(group, member, *partition, *epoch) {
            Ok(found) => v1::VerifyVerdict {
                error: None,
                next_offset: match home {
                    Home::Coordinator => {
                        found.committed.as_ref().map(|committed| committed.next_offset.get())
                    }
                    Home::Sink | Home::KafkaTransaction => None,
                },
                home_initialised: found.home_initialised,
                starts_at_earliest: known.starts_at_earliest(*partition),
                reset: found.pending_reset().map(|reset| v1::PendingReset {
                    request: reset.request.to_string(),
                    to: Some(offset_target_to_wire(reset.wanted())),
                    found: reset.stage.found().map(|found| found.to.get()),
                }),
                fence_holds: known.is_fenced(),
                position: None,
            },
            Err(rejection) => v1::VerifyVerdict {
                error: Some(CallError::from(rejection).named(state, group).to_wire()),
                ..v1::VerifyVerdict::default()
            },
        }
    });
    Ok(v1::VerifyResponse { verdicts: verdicts.collect(), index: state.applied.0 })
}
