//! Members whose connections to the coordinator keep breaking.

use tenure_model::MemberId;

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::breaks::{BreakCounts, WINDOW_MS};

/// Within the window, this many lost memberships are a problem, and this many reconnections a notice.
const LOSSES_MIN: usize = 3;
const BREAKS_MIN: usize = 5;

impl Known<'_> {
    pub(super) fn of_connection(&self, member: &MemberId) -> Option<Diagnosis> {
        let BreakCounts { all, losses } = self.heard.status(self.id, member)?.breaks;
        let (who, window) = (self.who(member), seconds(WINDOW_MS));

        if losses >= LOSSES_MIN {
            return Some(Diagnosis::new(
                Problem::ConnectionUnstable,
                format!(
                    "{who} has lost its connection to the coordinator and its partitions {losses} times in {window}, without a restart"
                ),
                "check the network and any proxy between it and the coordinators, and whether its process pauses",
            ));
        }
        (all >= BREAKS_MIN).then(|| {
            Diagnosis::new(
                Problem::ConnectionRecycled,
                format!(
                    "the connection of {who} to the coordinator has broken {all} times in {window}"
                ),
                "nothing if a proxy limits the age of connections\notherwise check the network",
            )
        })
    }
}
