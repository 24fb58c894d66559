//! The response to `Ownership.Verify`.

use tenure_core::{Rejection, State};
use tenure_model::{Epoch, ErrorCode, GroupId, Home, MemberId, Partition};
use tenure_proto::convert::offset_target_to_wire;
use tenure_proto::v1;

use super::crashes::follows_lost_owners;
use super::wire::position_to_wire;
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
            // The reset or the fence for which it was granted has been withdrawn.
            Ok(found) if found.is_stopped() && !known.is_fenced() && !found.only_registers() => {
                let message =
                    "the partition is stopped because its log was truncated: see `tenure why`";
                let error = CallError::new(ErrorCode::NotOwned, message);
                v1::VerifyVerdict { error: Some(error.to_wire()), ..v1::VerifyVerdict::default() }
            }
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
                    shift: reset.shift,
                }),
                fence_holds: known.is_fenced() || found.only_registers(),
                position: found.position.as_deref().map(position_to_wire),
                follows_lost_owners: follows_lost_owners(known, found, state.now),
            },
            Err(rejection) => v1::VerifyVerdict {
                error: Some(CallError::from(rejection).named(state, group).to_wire()),
                ..v1::VerifyVerdict::default()
            },
        }
    });
    Ok(v1::VerifyResponse { verdicts: verdicts.collect(), index: state.applied.0 })
}
