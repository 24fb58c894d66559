//! Which records the owners of partitions have handled, and with which labels: so that all that a bad release has handled
//! can be handled again.
//!
//! Where the coordinator keeps no offsets, it hears of them only as owners acquire a partition, and as they reset it:
//!
//! | event                                        | `first` of the owner | `next` of the one before it, if open |
//! |----------------------------------------------|----------------------|--------------------------------------|
//! | it acquires the partition, and resumes there | there                | there                                |
//! | it finds the offset that a reset is to move  |                      | there, whatever the reset moves to   |
//! | it rewinds by itself                         | there, if lower      |                                      |
//!
//! Where the coordinator does keep the offset, `next` is known at the end of the grant. An owner that never acquired has
//! handled nothing; one that died before its word has arrived counts as such, and its records as those of the one before it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_model::limits::LABEL_SETS_MAX;
use tenure_model::{
    Incarnation, Index, LabelName, MemberId, NextOffset, OffsetTarget, Partition, Timestamp,
};

use crate::finished::Finished;
use crate::history::{Grant, PastGrant};
use crate::state::{Group, Member, PartitionState};

/// Labels of one member.
pub type Labels = BTreeMap<LabelName, String>;

/// The records that one owner has handled: from `first` up to, and without, `next`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// Nothing: it has read none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<NextOffset>,
    /// Nothing: not known yet. Of an owner that goes on: where it was before it went back by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<NextOffset>,
}

/// Names a set of labels in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LabelSetId(pub u32);

/// The labels that members of a group have or had. Each set is there once: past grants, of which there may be a million, and
/// members name it by its number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelSets {
    /// Those that no member has any more are at most `LABEL_SETS_MAX`, or a few more while there are fewer members.
    pub known: BTreeMap<Labels, LabelSet>,
    pub next: LabelSetId,
    /// Sets are forgotten: grants may have had any labels.
    pub has_forgotten: bool,
}

/// What is known of one set of labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelSet {
    pub id: LabelSetId,
    /// When the first member with it joined: no grant from before had it.
    pub joined: Index,
}

/// Says which grants are meant: those of which all this is true.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub labels: Labels,
    pub member: Option<MemberId>,
    /// The grant had not ended by then.
    pub since: Timestamp,
    /// The grant had begun by then.
    pub until: Option<Timestamp>,
}

/// What the selected owners of one partition have handled, and nobody since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handled {
    /// The first of these records. Nothing: there is none.
    pub first: Option<NextOffset>,
    /// How many there are. Nothing: it is not known how far an owner has come.
    pub count: Option<u64>,
    /// How many records that come after the first others have handled.
    pub by_others: u64,
    /// Who that was, each once, whoever handled the last ones first.
    pub others: Vec<MemberId>,
    /// How many records after the first nobody has handled who is remembered: an operator left them out.
    pub left_out: u64,
    /// Selected owners may have had the partition before this, or with labels that are forgotten. Nothing: none had.
    pub known_from: Option<Timestamp>,
}

/// Records that lie beside each other, and who was the last to handle them.
#[derive(Clone, Copy)]
struct Span<'a> {
    first: u64,
    next: u64,
    member: &'a MemberId,
    is_selected: bool,
}

impl PartitionState {
    /// Its owner reads from here on.
    pub(crate) fn begin_records(&mut self, first: NextOffset, incarnation: Incarnation) {
        self.end_records(first, incarnation);
        self.records.first = Some(first);
    }

    /// Whoever read the partition before its owner has handled what comes before `next`. If that was in an earlier
    /// incarnation, others may have been between them who are not known.
    pub(crate) fn end_records(&mut self, next: NextOffset, incarnation: Incarnation) {
        let mut past = self.past.iter_mut().flat_map(|past| past.grants.iter_mut().rev());
        let last = past.find(|grant| grant.records.first.is_some());
        if let Some(PastGrant { epoch, records, .. }) = last
            && records.next.is_none()
            && records.first <= Some(next)
            && epoch.get() >= incarnation.0
        {
            records.next = Some(next);
        }
    }

    /// Its owner goes back, or ahead, by itself.
    pub(crate) fn rewind_records(&mut self, from: NextOffset, to: NextOffset) {
        if to < from {
            self.clear_finished_from(to);
        }

        let Records { first, next } = &mut self.records;
        if let Some(first) = first {
            *first = to.min(*first);
            *next = Some(from).max(*next);
        }
    }

    /// What the owner has handled whose grant ends now.
    pub(crate) fn take_records(&mut self) -> Records {
        let Records { first, next } = std::mem::take(&mut self.records);
        let committed = self.committed.as_ref().map(|committed| committed.next_offset);
        // A client may say of its place what it likes.
        Records {
            first,
            next: next.max(committed).filter(|_| first.is_some() && first <= committed),
        }
    }

    /// Where the next owner will read, as far as that is known. `position` is the word of others.
    fn place(&self, position: Option<NextOffset>) -> Option<NextOffset> {
        let reset = self.offset_reset.as_ref().filter(|reset| reset.is_pending());
        match reset.map(|reset| (reset.stage.found(), reset.to)) {
            Some((Some(found), _)) => Some(found.to),
            Some((None, OffsetTarget::At(to))) => Some(to),
            Some((None, OffsetTarget::BackTo(to))) => {
                Some(self.position(position).map_or(to, |position| position.min(to)))
            }
            Some((None, OffsetTarget::Earliest)) => Some(NextOffset::ZERO),
            Some((None, OffsetTarget::Latest | OffsetTarget::Since(_) | OffsetTarget::Past(_)))
            | None => self.position(position),
        }
    }

    /// How far the last one has come that has read it.
    fn position(&self, position: Option<NextOffset>) -> Option<NextOffset> {
        self.committed.as_ref().map(|committed| committed.next_offset).or(position)
    }
}

impl LabelSets {
    /// The labels of a set; nothing once they are forgotten.
    #[must_use]
    pub fn get(&self, id: LabelSetId) -> Option<&Labels> {
        self.known.iter().find(|(_, set)| set.id == id).map(|(labels, _)| labels)
    }
}

impl Group {
    /// The set that holds just these labels, for a member that joins now.
    pub(crate) fn label_set(&mut self, labels: &Labels, joined: Index) -> LabelSetId {
        if let Some(set) = self.label_sets.known.get(labels) {
            return set.id;
        }
        if self.label_sets.known.len() >= self.members.len() + LABEL_SETS_MAX {
            self.forget_label_sets();
        }
        let id = self.label_sets.next;
        self.label_sets.next = LabelSetId(id.0 + 1);
        self.label_sets.known.insert(labels.clone(), LabelSet { id, joined });
        id
    }

    /// Forgets the older half of the sets that no member has.
    fn forget_label_sets(&mut self) {
        let used: BTreeSet<LabelSetId> =
            self.members.values().map(|member| member.label_set).collect();
        let unused = self.label_sets.known.values().map(|set| set.id);
        let mut unused: Vec<LabelSetId> = unused.filter(|id| !used.contains(id)).collect();
        unused.sort_unstable();
        unused.truncate(unused.len() / 2);
        let Some(last) = unused.last() else { return };
        self.label_sets.known.retain(|_, set| set.id > *last || used.contains(&set.id));
        self.label_sets.has_forgotten = true;
    }

    /// The labels of whoever had a grant; nothing once they are forgotten.
    #[must_use]
    pub fn labels_of(&self, grant: &Grant) -> Option<&Labels> {
        match grant.label_set {
            Some(id) => self.label_sets.get(id),
            None => self.members.get(&grant.member).map(|member| &member.labels),
        }
    }

    /// What the selected owners have handled and nobody since, of each partition from `from` on, in order; only where there
    /// is something, or where the history is too short to tell. `position` says how far the present owner of a partition has
    /// come, where the coordinator does not keep its offset, and `finished` what it has finished beyond that.
    pub fn handled<'a>(
        &'a self,
        selection: &'a Selection,
        from: Option<Partition>,
        position: impl Fn(Partition) -> Option<NextOffset> + 'a,
        finished: impl Fn(Partition) -> Option<Finished> + 'a,
    ) -> impl Iterator<Item = (Partition, Handled)> + 'a {
        let has_all = |labels: &Labels| {
            selection.labels.iter().all(|(name, value)| labels.get(name) == Some(value))
        };
        let sets = self.label_sets.known.iter().map(|(labels, set)| (set, has_all(labels)));
        let first_joined = sets.clone().filter(|(_, has)| *has).map(|(set, _)| set.joined).min();
        let sets: BTreeMap<LabelSetId, bool> = sets.map(|(set, has)| (set.id, has)).collect();
        let names_labels = !selection.labels.is_empty();
        let is_sure = names_labels && !self.label_sets.has_forgotten;
        let joined = selection.member.as_ref().and_then(|member| self.members.get(member));
        let since = joined
            .map_or(selection.since, |Member { joined_at, .. }| selection.since.max(*joined_at));
        self.partitions.iter_from(from).filter_map(move |(partition, state)| {
            let topic = self.topics.get(&partition.topic_id)?;
            if topic.frozen_by.is_some() || topic.is_resource(partition.topic_id) {
                return None;
            }
            let mut known_from = None;
            let grants = state.grants().map(|grant| {
                let owner = || self.members.get(&grant.member).map(|member| member.label_set);
                let has_labels = match grant.label_set.or_else(owner) {
                    Some(_) | None if !names_labels => Some(true),
                    Some(set) => sets.get(&set).copied(),
                    None => None,
                };
                let is_meant = selection.has(&grant);
                if is_meant && has_labels.is_none() {
                    let ended = grant.end.map(|(ended, _)| ended.time);
                    known_from = known_from.max(ended.filter(|ended| *ended > selection.since));
                }
                (grant, is_meant && has_labels == Some(true))
            });
            let grants: Vec<(Grant, bool)> = grants.collect();
            let forgotten = state.forgotten();
            let may_have_had = !is_sure || first_joined.is_some_and(|at| at < forgotten.revision);
            if forgotten.time > since && may_have_had {
                known_from = known_from.max(Some(forgotten.time));
            }
            let handled = handled(state, &grants, position(*partition), finished(*partition));
            let handled = Handled { known_from, ..handled };
            let has_news = handled.first.is_some() || known_from.is_some();
            has_news.then_some((*partition, handled))
        })
    }
}

impl Selection {
    /// Whether it means a grant, as far as its labels do not matter.
    fn has(&self, grant: &Grant) -> bool {
        self.member.as_ref().is_none_or(|member| *member == grant.member)
            && self.until.is_none_or(|until| grant.granted.time <= until)
            && grant.end.is_none_or(|(ended, _)| ended.time >= self.since)
    }
}

/// From where on records have come since or come anyway, while nobody has said how far the partition is.
fn unheard_place(
    state: &PartitionState,
    (last_reader, is_selected): &(Grant, bool),
) -> Option<NextOffset> {
    let reset = state.offset_reset.as_ref();
    if reset.is_some_and(|reset| reset.is_pending()) {
        return None;
    }
    let Records { first, next } = last_reader.records;
    match next {
        // An operator has moved the offset, and nobody has read since.
        Some(_) => Some(reset?.stage.found()?.to),
        None => first.filter(|_| !is_selected),
    }
}

/// Of the grants of one partition, some are selected.
fn handled(
    state: &PartitionState,
    grants: &[(Grant, bool)],
    position: Option<NextOffset>,
    reported: Option<Finished>,
) -> Handled {
    if !grants.iter().any(|(grant, is_selected)| *is_selected && grant.records.first.is_some()) {
        return Handled::default();
    }
    let last_reader = grants.iter().rposition(|(grant, _)| grant.records.first.is_some());
    let unheard = || unheard_place(state, &grants[last_reader?]);
    let place = state.place(position).or_else(unheard).map_or(u64::MAX, NextOffset::get);
    let (mut spans, mut open) = (Vec::<Span<'_>>::new(), None::<u64>);
    for (at, (Grant { member, records, end, .. }, is_selected)) in grants.iter().enumerate() {
        let Some(first) = records.first.map(NextOffset::get) else { continue };
        let is_known = end.is_some() && records.next.is_some();
        let reached =
            if is_known || Some(at) != last_reader { None } else { state.position(position) };
        let Some(next) = records.next.max(reached).map(NextOffset::get) else {
            // It has handled some from there on, and nobody knows how many.
            if *is_selected {
                open = Some(open.map_or(first, |open| open.min(first)));
            }
            continue;
        };
        let next = next.max(first);
        // However far that one came: this one has handled it since.
        open = open.map(|open| if (first..next).contains(&open) { next } else { open });
        // Who handled a record last is what counts.
        overwrite(&mut spans, Span { first, next, member, is_selected: *is_selected });
    }

    // Later owners pass the records that are finished beyond an offset without handling them.
    let is_moving_back = state.position(position).is_some_and(|now| place < now.get());
    let released = state.home_offset.filter(|_| place == u64::MAX);
    let offset = released.map_or(place, |home| home.next_offset.get());
    let mut selected_ahead = 0;
    for (grant, _) in grants.iter().filter(|(_, is_selected)| *is_selected) {
        let Some(finished) = state.finished_by(grant, reported) else { continue };
        let first = finished.offset.get() + 1;
        let next = finished.end.get().max(first);
        overwrite(&mut spans, Span { first, next, member: &grant.member, is_selected: true });
        if !is_moving_back {
            selected_ahead = selected_ahead.max(finished.count_from(offset));
        }
    }
    let all_ahead = reported.map_or_else(|| state.finished_count(offset), |all| all.count);
    let others_ahead = if is_moving_back { 0 } else { all_ahead.saturating_sub(selected_ahead) };

    // Only a backward move makes finished records unfinished, so that also repeats the record before the offset.
    let step_back = (selected_ahead > 0).then(|| offset.saturating_sub(1));

    // What comes after the place where the partition is read comes anyway.
    let spans = spans.into_iter().map(|span| Span { next: span.next.min(place), ..span });
    let spans: Vec<Span<'_>> = spans.filter(|span| span.first < span.next).collect();
    let open = open.filter(|first| *first < place);
    let selected = spans.iter().filter(|span| span.is_selected);
    let Some(first) = selected.clone().map(|span| span.first).chain(open).chain(step_back).min()
    else {
        return Handled::default();
    };
    let count: u64 = selected.map(|span| span.next - span.first).sum();
    let mut later: Vec<Span<'_>> = spans
        .iter()
        .filter(|span| !span.is_selected && span.next > first)
        .map(|span| Span { first: span.first.max(first), ..*span })
        .collect();
    later.sort_unstable_by_key(|span| std::cmp::Reverse(span.first));
    let by_others: u64 = later.iter().map(|span| span.next - span.first).sum();
    let mut others: Vec<MemberId> = Vec::new();
    for span in later {
        if !others.contains(span.member) {
            others.push(span.member.clone());
        }
    }
    let is_counted = open.is_none() && place != u64::MAX;
    Handled {
        first: NextOffset::new(first).ok(),
        count: open.is_none().then_some(count + selected_ahead),
        by_others: by_others + others_ahead,
        others,
        left_out: if is_counted { place - first - count - by_others } else { 0 },
        known_from: None,
    }
}

/// Adds `new`, and removes its records from the other spans.
fn overwrite<'a>(spans: &mut Vec<Span<'a>>, new: Span<'a>) {
    let before = spans.iter().flat_map(|span| {
        let left = Span { next: span.next.min(new.first), ..*span };
        let right = Span { first: span.first.max(new.next), ..*span };
        [left, right]
    });
    *spans = before.filter(|span| span.first < span.next).collect();
    spans.push(new);
}
