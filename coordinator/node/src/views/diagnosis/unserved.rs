//! Rows in the database of a group that no process serves.

use tenure_model::GroupId;
use tenure_proto::v1;

use super::work::is_stopped;
use super::{Diagnosis, Known, Problem};

/// A diagnosis names this many groups and topics.
const NAMED_MAX: usize = 3;

impl Known<'_> {
    pub(super) fn of_unserved_rows(&self) -> Option<Diagnosis> {
        let all = self.unserved_rows();
        let is_overdue = all.first()?.overdue > 0;

        let mut parts: Vec<_> = all.iter().take(NAMED_MAX).map(describe).collect();
        if all.len() > NAMED_MAX {
            parts.push(format!("and those of {} more", all.len() - NAMED_MAX));
        }
        Some(Diagnosis::new(
            if is_overdue { Problem::RowsUnserved } else { Problem::RowsLeft },
            format!("the database holds rows that no process serves: {}", parts.join("; ")),
            "run a service of that group that reads or publishes to their topic, or discard them\n\
             see \"Stored rows\" in docs/operate/groups.md",
        ))
    }

    /// The rows of groups without members, and of this group's topics that no member serves. Overdue ones come first.
    pub(in crate::views) fn unserved_rows(&self) -> Vec<v1::StoredRows> {
        let reports = || self.heard.work(self.id).map(|work| &work.unserved);
        let mut all: Vec<_> = reports().flatten().collect();
        all.sort_by_key(|rows| key(rows));
        all.dedup_by_key(|rows| key(rows));

        let group_of =
            |rows: &v1::StoredRows| self.state.groups.get(&GroupId::new(&rows.group).ok()?);
        all.retain(|rows| {
            if rows.group == self.id.as_str() {
                return reports().all(|report| report.iter().any(|other| key(other) == key(rows)));
            }
            group_of(rows).is_none_or(|group| group.members.is_empty())
        });

        let mut all: Vec<_> = all.into_iter().cloned().collect();
        for rows in
            all.iter_mut().filter(|rows| group_of(rows).is_some_and(|group| is_stopped(group)))
        {
            rows.overdue = 0;
        }
        all.sort_by_key(|rows| rows.overdue == 0);
        all
    }
}

/// Equal for the reports that several members make of the same rows.
fn key(rows: &v1::StoredRows) -> (&str, &str, bool) {
    (&rows.group, &rows.topic, rows.outbox > 0 && !rows.topic.is_empty())
}

fn describe(rows: &v1::StoredRows) -> String {
    let v1::StoredRows { group, topic, deferred, dead_letters, outbox, .. } = rows;
    let kinds =
        [(deferred, "deferred record"), (dead_letters, "dead letter"), (outbox, "outbox row")];
    let counts = kinds.into_iter().filter_map(|(count, noun)| match count {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{count} {noun}s")),
    });

    let place = if topic.is_empty() { format!("group {group}") } else { format!("topic {topic}") };
    format!("{place}: {}", counts.collect::<Vec<_>>().join(", "))
}
