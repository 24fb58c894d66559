//! Statements of parallel keys. `keys.sql` has their functions.

use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::Ordering;

use tenure_sdk::finished::{Checkpoint, Marker, StoredMarkers};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::{Columns, text};

use super::many::leader_epoch;
use super::own::RELEASE_SNAPSHOT;
use super::{Frame, Holder, Move, Scoping, Statements, Terms};
use crate::closed::closed;
use crate::settings::{Timeouts, millis};
use crate::sql::{self, identifier, quoted};

impl Statements {
    /// Declares that the sink's user reads the markers after each registration, and skips their records.
    pub fn declare_marker_reader(&self) {
        self.reads_markers.store(true, Ordering::Relaxed);
    }

    /// Precedes a registration. Without it, the database refuses a partition that has markers.
    pub(crate) fn admit_registration(&self) -> &'static str {
        let reads_markers = self.reads_markers.load(Ordering::Relaxed);
        if reads_markers { "SET LOCAL tenure.reads_markers = on" } else { "" }
    }

    /// Returns a row if the table of markers exists.
    pub(crate) fn select_marker_table(&self) -> String {
        format!("SELECT 'markers' WHERE to_regclass('{}_done') IS NOT NULL", self.settings.table)
    }

    /// Returns a row if the functions and the trigger of parallel keys are installed, and this role may use them.
    pub fn select_keys_installed(&self) -> String {
        let table = &self.settings.table;
        format!(
            "SELECT 'keys' FROM pg_trigger WHERE tgrelid = to_regclass({}) AND tgname = 'tenure_refuse' AND tgenabled <> 'D' \
             AND {table}_version() >= {} \
             AND has_function_privilege(to_regproc('{table}_enter'), 'EXECUTE') \
             AND has_function_privilege(to_regproc('{table}_checkpoint'), 'EXECUTE') \
             AND (SELECT bool_and(has_table_privilege(to_regclass('{table}_done'), privilege)) \
                 FROM unnest(ARRAY['SELECT', 'INSERT', 'DELETE']) AS privilege)",
            quoted(&identifier(table)),
            sql::VERSION
        )
    }

    /// Installs them in the schema of the fence.
    pub fn install_keys(&self) -> String {
        let table = &self.settings.table;
        format!(
            "SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = to_regclass({}); {}",
            quoted(&identifier(table)),
            closed(&sql::parallel_keys(table))
        )
    }

    /// Returns the one row that [`Statements::stored_markers`] reads.
    pub(crate) fn select_markers(&self, grant: &Grant) -> String {
        let table = &self.settings.table;
        let resource = quoted(grant.resource.as_str());
        format!(
            "SELECT string_agg(first_offset || '-' || next_offset, ' '), max(leader_epoch)::text, \
             (SELECT sequence::text FROM {} WHERE resource = {resource}) FROM {table}_done WHERE resource = {resource}",
            identifier(&self.settings.table)
        )
    }

    pub(crate) fn stored_markers(row: &Columns) -> Option<StoredMarkers> {
        let range = |text: &str| {
            let (first, next) = text.split_once('-')?;
            Some(first.parse().ok()?..next.parse().ok()?)
        };
        Some(StoredMarkers {
            rows: text(row, 0)
                .unwrap_or_default()
                .split_whitespace()
                .map(range)
                .collect::<Option<_>>()?,
            leader_epoch: text(row, 1).and_then(|text| text.parse().ok()),
            sequence: text(row, 2)?.parse().ok()?,
        })
    }

    /// The frame of a call that shares the fence with those of other keys.
    pub(crate) fn marked_frame(&self, grant: &Grant, marker: &Marker, timeouts: Timeouts) -> Frame {
        let scoping = if self.has_default_sessions() { Scoping::Reset } else { Scoping::Restore };
        let mut begin = Vec::from_iter(scoping.start().map(|start| format!("SELECT {start}")));
        let honors_any_default = self.prepare_limits(timeouts, &mut begin);

        begin.push(format!(
            "SELECT {}_enter({}, '{}', '{}', '{}', {}, {}, '{}', {honors_any_default})",
            self.settings.table,
            quoted(grant.resource.as_str()),
            grant.epoch.get(),
            marker.sequence,
            position(marker),
            or_null(marker.previous),
            or_null(marker.leader_epoch),
            millis(timeouts.idle),
        ));
        if !self.is_direct() {
            begin.push(RELEASE_SNAPSHOT.to_owned());
        }
        self.frame(&begin.join("; "), Terms::new(false, timeouts), scoping)
    }

    /// Waits until the call of `marker` has ended. The last row is whether it has committed.
    pub(crate) fn select_outcome(&self, grant: &Grant, marker: Marker) -> String {
        format!(
            "{}; SELECT pg_advisory_xact_lock({}) IS NULL; \
             SELECT count(*)::text FROM {}_done WHERE resource = {} AND next_offset = {} + 1",
            self.settings.bounds(&grant.lease),
            self.lock_key(Holder { grant, marker: Some(marker) }),
            self.settings.table,
            quoted(grant.resource.as_str()),
            marker.offset
        )
    }

    /// A whole write, which applies `checkpoint`.
    pub(crate) fn checkpoint(&self, to: Move<'_>, checkpoint: &Checkpoint) -> String {
        let resource = quoted(to.grant.resource.as_str());
        format!(
            "{}; SELECT {}_checkpoint({resource}, '{}', '{}', '{}', {}, {}, {}, {}); {}",
            self.settings.bounds(&to.grant.lease),
            self.settings.table,
            to.grant.epoch.get(),
            to.sequence,
            to.next,
            array(&checkpoint.removed, |range| range.end),
            array(&checkpoint.added, |range| range.start),
            array(&checkpoint.added, |range| range.end),
            or_null(checkpoint.finished.leader_epoch),
            self.store_leader_epoch(&format!("{resource}, {}, {}", to.next, leader_epoch(&to)))
        )
    }

    /// A whole write, which moves the offset back and deletes all markers.
    pub(crate) fn move_back(&self, to: Move<'_>) -> String {
        format!(
            "{}; {}; DELETE FROM {}_done WHERE resource = {}",
            self.settings.bounds(&to.grant.lease),
            self.move_only(&[to]),
            self.settings.table,
            quoted(to.grant.resource.as_str())
        )
    }
}

/// The offset of a record from the topic, or a negative number for a stored one, which may be of an earlier topic ID.
pub(super) fn position(marker: &Marker) -> i64 {
    if marker.is_stored { -marker.offset.signed() - 1 } else { marker.offset.signed() }
}

fn or_null(value: Option<impl Display>) -> String {
    value.map_or_else(|| "NULL".to_owned(), |value| format!("'{value}'"))
}

fn array(ranges: &[Range<u64>], bound: impl Fn(&Range<u64>) -> u64) -> String {
    let bounds = Vec::from_iter(ranges.iter().map(|range| bound(range).to_string()));
    format!("'{{{}}}'", bounds.join(","))
}
