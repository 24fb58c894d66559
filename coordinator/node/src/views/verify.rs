//! The response to `Ownership.Verify`.

use std::collections::BTreeSet;

use tenure_core::event::OperatorAction;
use tenure_core::opinion::{Stage, Verdict};
use tenure_core::reset::OffsetReset;
use tenure_core::state::{Group, Member};
use tenure_core::{Rejection, State};
use tenure_model::{
    Epoch, ErrorCode, GroupId, Home, MemberId, NextOffset, OffsetTarget, Partition,
};
use tenure_proto::convert::offset_target_to_wire;
use tenure_proto::v1;

use super::crashes::follows_lost_owners;
use super::history::operated;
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
    let caller = known.members.get(member);
    let own = caller.and_then(|caller| caller.standing.as_ref());
    let lenders = known.members.iter();
    let lenders =
        Vec::from_iter(lenders.filter(|(name, one)| {
            own.is_some() && *name != member && one.loans().next().is_some()
        }));

    let has_second_opinion =
        own.is_some() && !state.has_opinions_off && !has_only_outsiders(known, member);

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
                    skipped_by: skip_author(state, group, reset),
                }),
                fence_holds: known.is_fenced() || found.only_registers(),
                position: found.position.as_deref().map(position_to_wire),
                follows_lost_owners: follows_lost_owners(known, found, state.now),
                loans: loans(known, caller, &lenders, *partition),
                has_second_opinion,
                is_retest: caller.is_some_and(|caller| is_retest(caller, &lenders, *partition)),
            },
            Err(rejection) => v1::VerifyVerdict {
                error: Some(CallError::from(rejection).named(state, group).to_wire()),
                ..v1::VerifyVerdict::default()
            },
        }
    });
    let verdicts = Vec::from_iter(verdicts);

    let named = verdicts.iter().flat_map(|verdict| &verdict.loans);
    let named = BTreeSet::from_iter(named.map(|loan| loan.lender.as_str()));
    let selections = lenders.iter().filter_map(|(name, lender)| {
        let text = &lender.standing.as_ref()?.selection;
        let is_declared = lender.selection_id.and(caller?.selection_id).is_some();
        let is_needed = named.contains(name.as_str()) && *text != own?.selection && !is_declared;
        is_needed.then(|| v1::Selection { member: name.to_string(), text: text.clone() })
    });
    Ok(v1::VerifyResponse { selections: selections.collect(), verdicts, index: state.applied.0 })
}

/// Whether `member` has peers, none of which can be a witness.
fn has_only_outsiders(group: &Group, member: &MemberId) -> bool {
    let mut peers = group.members.iter().filter(|(name, _)| *name != member);
    group.members.len() > 1 && peers.all(|(_, peer)| peer.standing.is_none())
}

fn skip_author(state: &State, group: &GroupId, reset: &OffsetReset) -> Option<v1::SkipAuthor> {
    if !matches!(reset.to, OffsetTarget::Past(_)) {
        return None;
    }

    let action = OperatorAction::ResetOffsets;
    let v1::Operated { actor, reason, .. } =
        operated(state, Some(group), reset.asked.revision, &reset.request, action);
    Some(v1::SkipAuthor { actor, reason })
}

/// A younger member may run a fix, so it may also skip or reject a record at which the lender fails.
fn loans(
    group: &Group,
    caller: Option<&Member>,
    lenders: &[(&MemberId, &Member)],
    partition: Partition,
) -> Vec<v1::Loan> {
    let is_younger = |lender: &Member| caller.is_some_and(|caller| caller.is_younger_than(lender));
    let binding = lenders.iter().filter(|(_, lender)| group.is_bound_by(lender, partition));
    let to_wire = |(name, lender): &(&MemberId, &Member)| v1::Loan {
        lender: name.to_string(),
        offset: lender
            .loan(partition)
            .filter(|loan| loan.is_rejection || !is_younger(lender))
            .and_then(|loan| loan.record)
            .map(NextOffset::get),
    };
    binding.map(to_wire).collect()
}

/// A record that has come back from its witness, or that fails on another member, may be rejected as usual.
fn is_retest(owner: &Member, lenders: &[(&MemberId, &Member)], partition: Partition) -> bool {
    owner.verdict().is_some_and(Verdict::is_failure)
        && lenders
            .iter()
            .all(|(_, lender)| lender.loan(partition).is_none_or(|loan| loan.record.is_none()))
        && owner.loan(partition).is_none_or(|loan| loan.stage != Stage::Returned)
}
