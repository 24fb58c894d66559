//! The dead letters that a group keeps in its database.

use tenure_model::Home;

use super::Known;

impl Known<'_> {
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
