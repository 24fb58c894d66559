//! The result of `tenure why --exit-code`.

use tenure_proto::v1;

use crate::error::{Failure, exit};

/// Of several verdicts, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// Healthy, or the cause is temporary or intended.
    Passes,
    Unknown,
    Problem,
}

impl Verdict {
    /// `is_known` is whether all owners have reported their status.
    pub(super) fn of(diagnosis: Option<&v1::Diagnosis>, is_known: bool) -> Self {
        match diagnosis {
            Some(found) if !found.passes => Self::Problem,
            Some(found) if found.problem == "not-reported" => Self::Unknown,
            // A follower without heartbeats still sees a handoff, but not the failures of other partitions.
            Some(_) | None if !is_known => Self::Unknown,
            Some(_) | None => Self::Passes,
        }
    }

    /// For a group that is listed for review, so it is not healthy even without a diagnosis.
    pub(super) fn of_listed(group: &v1::GroupSummary) -> Self {
        let is_known = group.diagnosis.is_some() && group.not_advancing.is_some();
        Self::of(group.diagnosis.as_ref(), is_known)
    }

    pub(super) fn into_result(self) -> Result<(), Failure> {
        match self {
            Self::Passes => Ok(()),
            Self::Unknown => Err(Failure::unknown("the status is unknown")),
            Self::Problem => Err(Failure::new(exit::PROBLEM, "a problem needs attention")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_status_is_neither_a_success_nor_a_problem() {
        for (diagnosis, is_known, code) in [
            (None, true, None),
            (None, false, Some(3)),
            (Some(("acquiring", true)), true, None),
            (Some(("acquiring", true)), false, Some(3)),
            (Some(("not-reported", true)), true, Some(3)),
            (Some(("no-members", false)), false, Some(4)),
        ] {
            let found = diagnosis.map(|(problem, passes): (&str, bool)| v1::Diagnosis {
                problem: problem.to_owned(),
                passes,
                ..v1::Diagnosis::default()
            });
            let failure = Verdict::of(found.as_ref(), is_known).into_result().err();
            assert_eq!(failure.map(|failure| failure.exit), code, "{diagnosis:?}, {is_known}");
        }
    }
}
