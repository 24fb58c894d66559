//! A model of `keys.sql`, and of the statements that read its table.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_sdk::sink::rows::Columns;

use super::controls::Protection;
use super::database::{Fence, SqlError, Transaction, between};
use super::locks::Mode;

/// The start of each range, by its resource and its end.
pub(super) type Markers = BTreeMap<(String, u64), u64>;

/// The ranges of a resource, as pairs of start and end.
pub(super) fn ranges(markers: &Markers, resource: &str) -> Vec<(u64, u64)> {
    let rows = markers.range((resource.to_owned(), 0)..=(resource.to_owned(), u64::MAX));
    rows.map(|((_, next), first)| (*first, *next)).collect()
}

impl Transaction {
    /// Returns `None` for any other statement.
    pub(super) async fn marker_statement(
        &mut self,
        text: &str,
        quoted: &[&str],
    ) -> Option<Result<Option<Columns>, SqlError>> {
        let row = |columns: Vec<String>| Ok(Some(columns.into_iter().map(Some).collect()));

        Some(if text.contains("SELECT 'markers'") || text.contains("SELECT 'keys'") {
            row(vec![quoted[0].to_owned()])
        } else if text.contains("SELECT string_agg(first_offset") {
            let known =
                self.ranges(quoted[2]).into_iter().filter(|_| !Protection::MarkerRead.is_removed());
            let listed = Vec::from_iter(known.map(|(first, next)| format!("{first}-{next}")));
            row(vec![listed.join(" "), String::new(), self.fence(quoted[2])?.sequence.to_string()])
        } else if text.starts_with("SELECT count(*)::text FROM tenure_fence_done") {
            let offset: u64 = between(text, "next_offset = ", " ").parse().unwrap();
            let found = self.ranges(quoted[0]).into_iter().filter(|(_, next)| *next == offset + 1);
            row(vec![found.count().to_string()])
        } else if text.starts_with("SELECT tenure_fence_enter(") {
            self.enter(&arguments(text)).await.map(|()| None)
        } else if text.starts_with("SELECT tenure_fence_checkpoint(") {
            self.checkpoint(&arguments(text)).await.map(|()| None)
        } else if text.starts_with("SELECT pg_terminate_backend(pid)") {
            self.database
                .locks
                .holders(call_lock(text))
                .into_iter()
                .for_each(|holder| self.terminate(holder));
            Ok(None)
        } else if text.starts_with("SELECT pg_advisory_xact_lock(") && text.ends_with("IS NULL") {
            self.lock(call_lock(text), Mode::Exclusive).await.map(|()| None)
        } else {
            return None;
        })
    }

    async fn enter(&mut self, arguments: &[&str]) -> Result<(), SqlError> {
        let resource = arguments[0];
        let [epoch, sequence, offset] = [1, 2, 3].map(|at| arguments[at].parse::<u64>().unwrap());
        let previous = arguments[4].parse().ok();
        self.idle_timeout =
            self.idle_timeout.min(Duration::from_millis(arguments[6].parse().unwrap()));

        if !Protection::SharedLock.is_removed() {
            self.try_lock(resource, Mode::Shared, "55006").await?;
        }
        self.try_lock(
            &format!("'tenure_fence/{resource}#{epoch}', {offset}"),
            Mode::Exclusive,
            "TN007",
        )
        .await?;
        self.lock(&format!("primary key {resource} {offset}"), Mode::Exclusive).await?;

        let fence = self.fence_at(resource, epoch)?;
        let ranges = self.ranges(resource);
        let is_finished = |offset: u64| {
            Some(offset) < fence.next_offset
                || ranges.iter().any(|(first, next)| (*first..*next).contains(&offset))
        };

        let has_lost_commits = fence.sequence < sequence || !previous.is_none_or(is_finished);
        if has_lost_commits && !Protection::Predecessor.is_removed() {
            return Err("TN006".into());
        }
        if is_finished(offset) && !Protection::Marker.is_removed() {
            return Err("TN004".into());
        }

        self.marker_changes.push(((resource.to_owned(), offset + 1), Some(offset)));
        self.entered = Some((resource.to_owned(), epoch));
        Ok(())
    }

    async fn checkpoint(&mut self, arguments: &[&str]) -> Result<(), SqlError> {
        let resource = arguments[0];
        let [epoch, sequence, next] = [1, 2, 3].map(|at| arguments[at].parse::<u64>().unwrap());
        let [old_nexts, new_firsts, new_nexts] = [4, 5, 6].map(|at| {
            Vec::from_iter(
                between(arguments[at], "{", "}")
                    .split_terminator(',')
                    .map(|text| text.parse::<u64>().unwrap()),
            )
        });

        self.lock(resource, Mode::Shared).await?;
        let mut fence = self.fence_at(resource, epoch)?;
        if fence.sequence != sequence || fence.next_offset > Some(next) {
            return Err("TN003".into());
        }

        let ranges = self.ranges(resource);
        let exists = |old: &u64| ranges.iter().any(|(_, next)| next == old);
        if !old_nexts.iter().all(exists) && !Protection::CheckpointCount.is_removed() {
            return Err("TN006".into());
        }

        let removed = old_nexts.into_iter().map(|next| (next, None));
        let added = new_nexts.into_iter().zip(new_firsts.into_iter().map(Some));
        self.marker_changes
            .extend(removed.chain(added).map(|(next, first)| ((resource.to_owned(), next), first)));

        fence.next_offset = Some(next);
        fence.sequence += 1;
        self.fences.insert(resource.to_owned(), fence);
        Ok(())
    }

    async fn try_lock(&self, name: &str, mode: Mode, code: &'static str) -> Result<(), SqlError> {
        self.database
            .locks
            .acquire(self.id, name, mode, Duration::ZERO)
            .await
            .map_err(|_| code.into())
    }

    fn fence_at(&self, resource: &str, epoch: u64) -> Result<Fence, SqlError> {
        let fence = self.fence(resource).unwrap();
        if fence.epoch != epoch && !Protection::Fence.is_removed() {
            return Err(SqlError { code: "TN002", detail: Some(fence.epoch.to_string()) });
        }
        Ok(fence)
    }

    fn ranges(&self, resource: &str) -> Vec<(u64, u64)> {
        ranges(&self.database.state.lock().markers, resource)
    }
}

fn arguments(call: &str) -> Vec<&str> {
    between(call, "(", ")").split(", ").map(|argument| argument.trim_matches('\'')).collect()
}

fn call_lock(statement: &str) -> &str {
    between(statement, "hashtextextended(", ")")
}
