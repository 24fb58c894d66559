//! What observers are told of the past. Pure: from the state to the answers.

use tenure_core::State;
use tenure_core::command::ReleaseReason;
use tenure_core::event::{FreeCause, OperatorAction};
use tenure_core::history::{Change, ChangeKind, Forgotten, Grant, Moment, Past};
use tenure_core::intent::Scope;
use tenure_core::state::{Operation, PartitionState};
use tenure_model::limits::WATCH_MESSAGE_CHANGES_MAX;
use tenure_model::{Epoch, GroupId, Index, MemberId, NextOffset, Partition, RequestId};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

use super::findings;
use super::operations::operation_to_wire;
use super::wire::labels_to_wire;

/// Changes that are looked at for one page, wanted or not. Entries wait meanwhile.
const PAGE_LOOKS_MAX: usize = 5_000;

/// Where a watcher stands: the first change that it was not told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) revision: Index,
    pub(crate) position: u32,
}

/// The next few changes of one watcher.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Page {
    pub(crate) revisions: Vec<v1::RevisionChanges>,
    pub(crate) next: Cursor,
    /// What the node had applied.
    pub(crate) applied: Index,
    /// Whether this was all up to `applied`.
    pub(crate) is_last: bool,
}

/// What a watcher of `group`, or of all, is told next.
///
/// # Errors
///
/// [`Forgotten`] when some of it may be missing.
pub(crate) fn page(
    state: &State,
    cursor: Cursor,
    group: Option<&GroupId>,
    with_findings: bool,
) -> Result<Page, Forgotten> {
    let mut page = Page {
        revisions: Vec::new(),
        next: Cursor { revision: cursor.revision.max(Index(state.applied.0 + 1)), position: 0 },
        applied: state.applied,
        is_last: true,
    };
    if cursor.revision == page.next.revision {
        page.next.position = cursor.position;
    }
    let was_told = |(change, _): &(&Change, Option<u32>)| {
        change.at.revision == cursor.revision && change.position < cursor.position
    };
    let mut told = 0;
    let changes = numbered(state.changes.since(cursor.revision)?, with_findings);
    for (looked, (change, position)) in changes.skip_while(was_told).enumerate() {
        let is_wanted = position.is_some()
            && match (group, &change.group) {
                (Some(wanted), Some(found)) => wanted == found,
                (None, _) | (_, None) => true,
            };
        let to_wire = || change_to_wire(state, change, position.unwrap_or(0));
        // A page ends within a revision only before a change that is wanted: what follows is told.
        let is_full = (looked >= PAGE_LOOKS_MAX && change.position == 0)
            || (told >= WATCH_MESSAGE_CHANGES_MAX && is_wanted);
        if is_full {
            page.next = Cursor { revision: change.at.revision, position: change.position };
            page.is_last = false;
        }
        let of_revision =
            page.revisions.last_mut().filter(|last| last.revision == change.at.revision.0);
        match of_revision {
            Some(last) if is_full => last.last_of_revision = false,
            Some(last) if is_wanted => last.changes.push(to_wire()),
            None if is_wanted && !is_full => page.revisions.push(v1::RevisionChanges {
                revision: change.at.revision.0,
                time_unix_ms: change.at.time.0,
                changes: vec![to_wire()],
                last_of_revision: true,
            }),
            Some(_) | None => {}
        }
        if is_full {
            break;
        }
        told += usize::from(is_wanted);
    }
    Ok(page)
}

/// Adds the position under which a watcher sees each change. One that has not requested findings sees no gaps for them.
fn numbered<'a>(
    changes: impl Iterator<Item = &'a Change>,
    with_findings: bool,
) -> impl Iterator<Item = (&'a Change, Option<u32>)> {
    let mut hidden_count = 0;
    changes.map(move |change| {
        if change.position == 0 {
            hidden_count = 0;
        }

        let is_hidden = !with_findings && matches!(change.kind, ChangeKind::Judged { .. });
        hidden_count += u32::from(is_hidden);
        (change, (!is_hidden).then(|| change.position - hidden_count))
    })
}

fn change_to_wire(state: &State, change: &Change, position: u32) -> v1::Change {
    let mut wire = v1::Change {
        position,
        group: change.group.as_ref().map_or_else(String::new, ToString::to_string),
        ..v1::Change::default()
    };
    let mut set = |kind: v1::ChangeKind, member: Option<&MemberId>| {
        wire.kind = kind.into();
        wire.member = member.map_or_else(String::new, ToString::to_string);
    };
    match &change.kind {
        ChangeKind::Granted { partition, member, epoch } => {
            set(v1::ChangeKind::Granted, Some(member));
            name_grant(&mut wire, state, change, *partition, *epoch);
        }
        ChangeKind::Acquired { partition, member, epoch } => {
            set(v1::ChangeKind::Acquired, Some(member));
            name_grant(&mut wire, state, change, *partition, *epoch);
        }
        ChangeKind::Revoked { partition, member, epoch } => {
            set(v1::ChangeKind::Revoked, Some(member));
            name_grant(&mut wire, state, change, *partition, *epoch);
        }
        ChangeKind::Released { partition, member, epoch, cause } => {
            set(v1::ChangeKind::Released, Some(member));
            name_grant(&mut wire, state, change, *partition, *epoch);
            wire.cause = cause_to_wire(*cause).into();
        }
        ChangeKind::MemberJoined { member } => set(v1::ChangeKind::MemberJoined, Some(member)),
        ChangeKind::MemberLeft { member } => set(v1::ChangeKind::MemberLeft, Some(member)),
        ChangeKind::MemberExpired { member } => set(v1::ChangeKind::MemberExpired, Some(member)),
        ChangeKind::MemberDrained { member, draining: true } => {
            set(v1::ChangeKind::MemberDrained, Some(member));
        }
        ChangeKind::MemberDrained { member, draining: false } => {
            set(v1::ChangeKind::MemberUndrained, Some(member));
        }
        ChangeKind::Judged { member, finding } => {
            set(v1::ChangeKind::Judged, Some(member));
            let to_wire = |group| findings::to_wire(state, group, change.at, member, finding);
            wire.finding = change.group.as_ref().map(to_wire);
        }
        ChangeKind::GroupRemoved => set(v1::ChangeKind::GroupRemoved, None),
        ChangeKind::Operated { request, action } => {
            set(v1::ChangeKind::Operated, None);
            let group = change.group.as_ref();
            wire.operated = Some(operated(state, group, change.at.revision, request, *action));
        }
    }
    wire
}

fn name_grant(
    wire: &mut v1::Change,
    state: &State,
    change: &Change,
    partition: Partition,
    epoch: Epoch,
) {
    wire.partition = Some(partition_to_wire(partition));
    wire.topic = match (&change.topic, &change.group) {
        (Some(topic), _) => topic.to_string(),
        (None, Some(group)) => state.topic_name(group, partition).to_owned(),
        (None, None) => String::new(),
    };
    wire.epoch = epoch.get();
}

/// What an operator did at `revision`; without his name and reason once that is forgotten.
pub(super) fn operated(
    state: &State,
    group: Option<&GroupId>,
    revision: Index,
    request: &RequestId,
    action: OperatorAction,
) -> v1::Operated {
    let start = state.operations.partition_point(|operation| operation.index < revision);
    let then = state.operations.range(start..).take_while(|known| known.index == revision);
    let found =
        then.into_iter().find(|done| done.request == *request && done.group.as_ref() == group);
    found.map_or_else(
        || v1::Operated {
            request_id: request.to_string(),
            action: action.as_str().to_owned(),
            ..v1::Operated::default()
        },
        |operation| operation_to_wire(state, operation),
    )
}

/// The last thing that an operator did, while the grant went on, to take the partition from its owner.
fn ended_by<'a>(
    state: &'a State,
    group: &GroupId,
    partition: Partition,
    grant: &Grant,
) -> Option<&'a Operation> {
    let (ended, cause) = grant.end?;
    if !matches!(
        cause,
        FreeCause::Released(ReleaseReason::Revoked) | FreeCause::DrainDeadline | FreeCause::Evicted
    ) {
        return None;
    }
    let start = state.operations.partition_point(|done| done.index <= grant.granted.revision);
    let meanwhile = state.operations.range(start..).map(AsRef::as_ref);
    let meanwhile = meanwhile.take_while(|done: &&Operation| done.index <= ended.revision);
    let takes = |done: &&Operation| {
        let member = Some(&grant.member);
        done.group.as_ref() == Some(group)
            && done
                .moves
                .iter()
                .any(|one| one.partition == partition && one.from.as_ref() == member)
    };
    meanwhile.filter(takes).last()
}

/// The last request that let the partition run again, between the previous grant and this one.
fn resumed_by<'a>(
    state: &'a State,
    id: &GroupId,
    partition: Partition,
    grant: &Grant,
) -> Option<&'a Operation> {
    let group = state.group(id).ok()?;
    let topic = &group.topics.get(&partition.topic_id)?.name;
    let past = group.partitions.get(&partition)?.past.as_ref()?;
    let previous = past.grants.iter().rfind(|one| one.epoch < grant.epoch)?;

    let start = state.operations.partition_point(|done| done.index <= previous.granted.revision);
    let meanwhile = state.operations.range(start..).map(AsRef::as_ref);
    let meanwhile = meanwhile.take_while(|done: &&Operation| done.index <= grant.granted.revision);
    let scopes = [Scope::Group, Scope::Topic(topic.clone()), Scope::Partition(partition)];
    let resumes = |done: &&Operation| {
        let is_named = || scopes.iter().any(|scope| scope.to_string() == done.subject);
        matches!(done.action, OperatorAction::ResumeGroup | OperatorAction::Unfence)
            || (done.action == OperatorAction::Resume && is_named())
    };
    meanwhile.filter(|done| done.group.as_ref() == Some(id)).filter(resumes).last()
}

const fn cause_to_wire(cause: FreeCause) -> v1::EndCause {
    match cause {
        FreeCause::Released(ReleaseReason::Revoked) => v1::EndCause::Revoked,
        FreeCause::Released(ReleaseReason::Shutdown) => v1::EndCause::Shutdown,
        FreeCause::Released(ReleaseReason::LeaseLost) => v1::EndCause::LeaseLost,
        FreeCause::Released(ReleaseReason::Fenced) => v1::EndCause::Fenced,
        FreeCause::Released(ReleaseReason::AcquireFailed) => v1::EndCause::AcquireFailed,
        FreeCause::Released(ReleaseReason::HandlerFailed) => v1::EndCause::HandlerFailed,
        FreeCause::Released(ReleaseReason::Registered) => v1::EndCause::Registered,
        FreeCause::Expired => v1::EndCause::Expired,
        FreeCause::Left => v1::EndCause::Left,
        FreeCause::DrainDeadline => v1::EndCause::DrainDeadline,
        FreeCause::AcquireDeadline => v1::EndCause::AcquireDeadline,
        FreeCause::Evicted => v1::EndCause::Evicted,
    }
}

/// The grants of one partition, or the one that covers a point in the past.
///
/// # Errors
///
/// [`Forgotten`] when that point is before what is remembered.
pub(crate) fn history(
    state: &State,
    group: &GroupId,
    partition: Partition,
    found: &PartitionState,
    past: Option<Past>,
) -> Result<v1::HistoryResponse, Forgotten> {
    let grants: Vec<Grant> = match past {
        None => found.grants().collect(),
        Some(past) => found.grant_at(past)?.into_iter().collect(),
    };
    let known_from = found.forgotten();
    Ok(v1::HistoryResponse {
        grants: grants.iter().map(|grant| grant_to_wire(state, group, partition, grant)).collect(),
        topic: state.topic_name(group, partition).to_owned(),
        known_from_revision: known_from.revision.0,
        known_from_unix_ms: known_from.time.0,
        revision: state.applied.0,
        why: String::new(),
    })
}

/// The grants of a named resource, of before it was forgotten too, as far as the newest changes tell of them.
///
/// # Errors
///
/// [`Forgotten`] when the point in the past is before those.
pub(crate) fn history_of_resource(
    state: &State,
    group: &GroupId,
    partition: Partition,
    grants: Vec<Grant>,
    past: Option<Past>,
) -> Result<v1::HistoryResponse, Forgotten> {
    let before = Moment { revision: state.changes.compacted, ..Moment::default() };
    let covers = |grant: &Grant| past.is_none_or(|past| grant.covers(past));
    let grants: Vec<Grant> = grants.into_iter().filter(covers).collect();
    if grants.is_empty() && past.is_some_and(|past| !past.reaches(before)) {
        return Err(Forgotten { before });
    }
    Ok(v1::HistoryResponse {
        grants: grants.iter().map(|grant| grant_to_wire(state, group, partition, grant)).collect(),
        topic: state.topic_name(group, partition).to_owned(),
        known_from_revision: before.revision.0,
        known_from_unix_ms: 0,
        revision: state.applied.0,
        why: String::new(),
    })
}

fn grant_to_wire(
    state: &State,
    group: &GroupId,
    partition: Partition,
    grant: &Grant,
) -> v1::GrantRecord {
    v1::GrantRecord {
        member: grant.member.to_string(),
        epoch: grant.epoch.get(),
        granted_revision: grant.granted.revision.0,
        granted_unix_ms: grant.granted.time.0,
        end: grant.end.map(|(ended, cause)| v1::GrantEnd {
            revision: ended.revision.0,
            time_unix_ms: ended.time.0,
            cause: cause_to_wire(cause).into(),
            finding: findings::ended_by(state, group, partition, grant),
            operated: ended_by(state, group, partition, grant)
                .map(|operation| operation_to_wire(state, operation)),
        }),
        resumed: resumed_by(state, group, partition, grant)
            .map(|operation| operation_to_wire(state, operation)),
        first_offset: grant.records.first.map(NextOffset::get),
        // Whoever goes on may have gone back.
        next_offset: grant.end.and(grant.records.next).map(NextOffset::get),
        labels: state
            .group(group)
            .ok()
            .and_then(|group| group.labels_of(grant))
            .map(labels_to_wire),
    }
}

#[cfg(test)]
mod tests;
