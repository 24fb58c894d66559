//! The dead letters that a group keeps in its database or in a topic, and their retries.

use tenure_core::state::PartitionState;
use tenure_model::letters::SLOW_RETRY_MS;
use tenure_model::{Home, Partition};
use tenure_proto::v1;

use super::{Diagnosis, Known, OWNERS_LOST, Problem, first_unprocessed, seconds};

impl Known<'_> {
    pub(super) fn of_retried_letters(&self) -> Option<Diagnosis> {
        let cause = match self.heard.work(self.id).map(|work| work.retried_letters).max()? {
            0 => return None,
            1 => "1 retried letter remains".to_owned(),
            count => format!("{count} retried letters remain"),
        };

        let undo = self.command("letters undo", None, " --all --reason TEXT");
        Some(Diagnosis::new(
            Problem::LettersRetrying,
            cause,
            format!("wait, or take the retry back with {undo}"),
        ))
    }

    /// The stored record that the lost owners of a partition took first, as the end of a cause and the next step.
    pub(super) fn crashing_stored_record(
        &self,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<(String, String)> {
        let topic = &self.group.topics.get(&partition.topic_id)?.name;
        let all = self.heard.work(self.id).flat_map(|work| &work.first_due);
        let record = all
            .filter(|due| due.topic == topic.as_str() && due.partition == partition.index.get())
            .min_by_key(|due| due.due_for_ms)?;

        // The last owner followed lost ones, so it began with the records that were due, one at a time.
        let last = *self.group.lost_owners(found, OWNERS_LOST)?.first()?;
        let was_due = record.due_for_ms >= self.heard.now.0.saturating_sub(last.granted.time.0);

        // After a rewind, the owner leaves the records that it will read again.
        let offset: u64 = record.id.rsplit('/').next()?.parse().ok()?;
        let is_read_again = record.id.starts_with(&partition.topic_id.to_string())
            && first_unprocessed(found).is_some_and(|first| first <= offset);

        (was_due && !is_read_again).then(|| {
            let undo = self.change("letters undo", None, &[("--id", &record.id)]);
            (
                format!("\nthe cause is probably the stored record {}, from offset {offset}, which is due", record.id),
                format!("{undo} turns it into a dead letter, and deletes nothing\n"),
            )
        })
    }

    /// Whether a stored record may have been due at the last crashes. One that was taken back since is a letter.
    pub(super) fn may_have_had_due_records(&self) -> bool {
        let has_counted = self.heard.work(self.id).any(|work| work.counts_own_rows);
        let has_letters = self.stored_letters().is_some_and(|stored| stored.count > 0);
        self.group.settings.home == Home::Sink && (!has_counted || has_letters)
    }

    pub(super) fn of_stored_letters(&self) -> Option<Diagnosis> {
        let stored = self.stored_letters().filter(|stored| stored.count > 0)?;
        let count = stored.count;
        let letters = match (count, stored.has_more, stored.is_upper_bound) {
            (1, _, true) => "at most 1 dead letter waits".to_owned(),
            (_, _, true) => format!("at most {count} dead letters wait"),
            (_, true, false) => format!("more than {count} dead letters wait"),
            (1, false, false) => "1 dead letter waits".to_owned(),
            (_, false, false) => format!("{count} dead letters wait"),
        };

        let place = if stored.in_topic { "Kafka" } else { "the database" };
        let expiry = stored.expires_in_ms.map(|ms| match ms / 60_000 {
            0 => format!("\nretention may remove the oldest in {}", seconds(ms)),
            minutes => format!(
                "\nretention may remove the oldest in {} h {} min",
                minutes / 60,
                minutes % 60
            ),
        });
        Some(Diagnosis::new(
            Problem::LettersStored,
            format!(
                "{letters} in {place}, counted {} ago{}",
                seconds(stored.age_ms),
                expiry.unwrap_or_default()
            ),
            format!(
                "{}{} shows the reasons\nfix them and retry, or discard",
                read_advice(stored),
                self.query("letters list", None)
            ),
        ))
    }

    pub(super) fn of_slow_letter(&self) -> Option<Diagnosis> {
        let stored = self.stored_letters().filter(|stored| stored.retry_ms >= SLOW_RETRY_MS)?;
        let discard = self.command("letters discard", None, " --until TIME --reason TEXT");
        Some(Diagnosis::new(
            Problem::LetterSlow,
            format!(
                "the call for a retried dead letter has run for {}, and may hold up its member's partitions",
                seconds(stored.retry_ms)
            ),
            format!(
                "wait for the call's deadline, which makes a new letter of it\nor restart that member, and pass the oldest letters with {discard}"
            ),
        ))
    }

    pub(super) fn of_removed_letters(&self) -> Option<Diagnosis> {
        let stored =
            self.stored_letters().filter(|stored| stored.removed > 0 || stored.was_replaced)?;
        let cause = match stored.was_replaced {
            true => "the dead-letter topic was deleted or replaced, with any letters that were open in it".to_owned(),
            false => format!("Kafka has removed dead letters that were neither retried nor discarded, at most {}", stored.removed),
        };

        let retry = self.command("letters retry", None, " --all --reason TEXT");
        Some(Diagnosis::new(
            Problem::LettersRemoved,
            cause,
            format!(
                "find their records in the members' logs, and check the topic's retention\n{}{retry}, or a discard, ends this report",
                read_advice(stored)
            ),
        ))
    }

    pub(in crate::views) fn stored_letters(&self) -> Option<v1::StoredLetters> {
        self.heard.statuses?.stored_letters.get(self.id).copied()
    }

    /// Whether a skip stores its record; `None` if the members differ, or have not all reported.
    pub(in crate::views) fn keeps_skipped_records(&self) -> Option<bool> {
        // Without a database, only a service with a dead-letter topic keeps records.
        let has_topic = || self.heard.work(self.id).any(|work| work.keeps_skipped_records);
        if self.group.settings.home != Home::Sink && !has_topic() {
            return Some(false);
        }

        let mut members = self.group.members.keys().map(|name| {
            let work = self.heard.report(self.id, name)?.work.as_ref()?;
            Some(work.keeps_skipped_records)
        });
        let first = members.next()?;
        first.filter(|_| members.all(|other| other == first))
    }
}

const fn read_advice(stored: v1::StoredLetters) -> &'static str {
    if stored.is_upper_bound {
        "allow the service READ on the dead-letter topic\nthen "
    } else {
        ""
    }
}
