//! The dead letters that a group keeps in its database.

use tenure_model::Home;
use tenure_proto::v1;

use super::{Diagnosis, Known, Problem, seconds};

impl Known<'_> {
    pub(super) fn of_stored_letters(&self) -> Option<Diagnosis> {
        let v1::StoredLetters { count, has_more, age_ms } = self.stored_letters()?;
        let letters = match (count, has_more) {
            (0, _) => return None,
            (1, false) => "1 dead letter waits".to_owned(),
            (_, false) => format!("{count} dead letters wait"),
            (_, true) => format!("more than {count} dead letters wait"),
        };

        Some(Diagnosis::new(
            Problem::LettersStored,
            format!("{letters} in the database, counted {} ago", seconds(age_ms)),
            format!(
                "{} shows the reasons; fix them and retry, or discard",
                self.query("letters list", None)
            ),
        ))
    }

    pub(in crate::views) fn stored_letters(&self) -> Option<v1::StoredLetters> {
        self.heard.statuses?.stored_letters.get(self.id).copied()
    }

    /// Whether a skip stores its record; `None` if the members differ, or have not all reported.
    pub(in crate::views) fn keeps_skipped_records(&self) -> Option<bool> {
        if !self.state.supports_letters() || self.group.settings.home != Home::Sink {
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
