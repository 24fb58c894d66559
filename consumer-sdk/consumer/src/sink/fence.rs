//! Judgement over a fence row, for sinks that keep one in the resource.
//!
//! A sink brings the statements and the lock; what a row means for a writer is decided here, once for all of them.

use tenure_model::{Epoch, FenceRow, NextOffset};

use super::{Resolved, SinkError, Verified};

/// What the row's offset means to a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The sink is the offset's home: a write moves it from exactly the expected offset.
    Home,
    /// The sink is secondary. Its offset is a watermark that identifies replays, and only increases.
    Also,
}

/// Whether a writer compares anything at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fencing {
    /// Epoch and offset are compared.
    #[default]
    On,
    /// Nothing is compared and every write goes through: the negative control that shows the damage.
    Off,
}

/// The state of one writer: the offset that it expects, and whether it may still write.
///
/// | from    | event                    | to      |
/// |---------|--------------------------|---------|
/// | Unread  | resumed, initialised     | At      |
/// | At      | write sent               | InDoubt |
/// | InDoubt | response, resolved       | At      |
/// | any     | a newer epoch was seen   | Fenced  |
///
/// There is no edge out of `Fenced`.
#[derive(Clone, Debug)]
pub struct Standing {
    ours: Epoch,
    role: Role,
    fencing: Fencing,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Unread,
    At(Option<NextOffset>),
    InDoubt { sequence: u64, before: Option<NextOffset>, next: NextOffset },
    Fenced { seen: Option<Epoch> },
}

impl Standing {
    /// Standing of a new writer.
    #[must_use]
    pub const fn new(ours: Epoch, role: Role, fencing: Fencing) -> Self {
        Self { ours, role, fencing, state: State::Unread }
    }

    /// Epoch of the writer.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.ours
    }

    /// What the row's offset means to the writer.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// Refuses a call on a writer that was fenced or has a write in doubt.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], permanently, or [`SinkError::Unknown`], until the write is resolved.
    pub fn check(&self) -> Result<(), SinkError> {
        match self.state {
            State::Fenced { seen } => Err(SinkError::Fenced { ours: self.ours, seen }),
            State::InDoubt { next, .. } => Err(SinkError::Unknown(
                format!("the write up to {next} is not resolved: resolve it first").into(),
            )),
            State::Unread | State::At(_) => Ok(()),
        }
    }

    /// Validates the row that a write has locked.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], [`SinkError::FenceRegressed`], [`SinkError::OffsetConflict`], or
    /// [`SinkError::Misconfigured`] without a row, or at the home before the resume point was read.
    pub fn admit(&mut self, row: Option<FenceRow>) -> Result<FenceRow, SinkError> {
        let Some(row) = row else {
            return Err(match self.role {
                // The home's writer comes from a registration: the row was there.
                Role::Home => SinkError::FenceRegressed { ours: self.ours, seen: None },
                Role::Also => SinkError::of_epochs(self.ours, None),
            });
        };
        if self.fencing == Fencing::Off {
            return Ok(row);
        }
        self.compare(&row)?;
        match (self.role, &self.state) {
            (Role::Also, _) => Ok(row),
            (Role::Home, State::At(Some(expected))) => match row.next_offset {
                Some(found) if found == *expected => Ok(row),
                Some(found) => Err(SinkError::OffsetConflict { expected: *expected, found }),
                None => Err(SinkError::Misconfigured(format!(
                    "the offset at the home is gone, {expected} was expected"
                ))),
            },
            (Role::Home, State::Unread | State::At(None)) => Err(SinkError::Misconfigured(
                "the home's offset was not read: resume, and initialise if there is none".into(),
            )),
            (Role::Home, State::InDoubt { .. } | State::Fenced { .. }) => {
                Err(self.check().expect_err("both states are refused"))
            }
        }
    }

    /// Validates the row and returns the offset to resume at.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the home was initialised and has no offset; [`SinkError::FenceRegressed`]
    /// when the row is gone or below ours; [`SinkError::Fenced`].
    pub fn resume(
        &mut self,
        row: Option<&FenceRow>,
        verified: &Verified,
    ) -> Result<Option<NextOffset>, SinkError> {
        let must_exist = verified.home_initialised() && self.role == Role::Home;
        let absent = |what: &str| {
            SinkError::Misconfigured(format!(
                "the home was initialised and {what}: another or an emptied database; \
                 restore it or copy all tables of Tenure to it, or set the offsets with `tenure offsets reset`"
            ))
        };
        let Some(row) = row else {
            return Err(if must_exist {
                absent("has no fence row")
            } else {
                SinkError::FenceRegressed { ours: self.ours, seen: None }
            });
        };
        if self.fencing == Fencing::On {
            self.compare(row)?;
        }
        if row.next_offset.is_none() && must_exist {
            return Err(absent("its fence row has no offset"));
        }
        self.state = State::At(row.next_offset);
        Ok(row.next_offset)
    }

    /// Validates the row after its offset was initialised, and returns the stored offset.
    ///
    /// # Errors
    ///
    /// As [`Standing::admit`].
    pub fn initialised(&mut self, row: Option<&FenceRow>) -> Result<NextOffset, SinkError> {
        let row = row.ok_or(SinkError::FenceRegressed { ours: self.ours, seen: None })?;
        if self.fencing == Fencing::On {
            self.compare(row)?;
        }
        let offset = row.next_offset.ok_or_else(|| {
            SinkError::Misconfigured("the start was set and is not there: a trigger?".into())
        })?;
        self.state = State::At(Some(offset));
        Ok(offset)
    }

    /// The first unapplied offset in a locked row. Records below it are replays. Returns `None` if fencing is off.
    #[must_use]
    pub const fn applied(&self, row: &FenceRow) -> Option<NextOffset> {
        match self.fencing {
            Fencing::On => row.next_offset,
            Fencing::Off => None,
        }
    }

    /// The offset that the row must have once the write up to `next` is applied.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the home would move back, which only a named rewind may do.
    pub fn target(&self, row: &FenceRow, next: NextOffset) -> Result<NextOffset, SinkError> {
        match (self.role, self.fencing, row.next_offset) {
            (_, Fencing::Off, _) | (_, Fencing::On, None) => Ok(next),
            (Role::Also, Fencing::On, Some(found)) => Ok(found.max(next)),
            (Role::Home, Fencing::On, Some(found)) if next < found => {
                Err(SinkError::Misconfigured(format!(
                    "the write ends at {next} and the home is at {found}: a rewind has a name"
                )))
            }
            (Role::Home, Fencing::On, Some(_)) => Ok(next),
        }
    }

    /// Records that a write is about to be sent. It is in doubt until its outcome is known.
    pub const fn sent(&mut self, row: &FenceRow, target: NextOffset) {
        let (sequence, before) = (row.sequence, row.next_offset);
        self.state = State::InDoubt { sequence, before, next: target };
    }

    /// Sequence that the write in doubt was to follow, if there is one.
    #[must_use]
    pub const fn in_doubt(&self) -> Option<u64> {
        match self.state {
            State::InDoubt { sequence, .. } => Some(sequence),
            State::Unread | State::At(_) | State::Fenced { .. } => None,
        }
    }

    /// Notes a refusal by the resource itself: the writer is fenced permanently.
    ///
    /// # Errors
    ///
    /// Those of `result`.
    pub fn note<T>(&mut self, result: Result<T, SinkError>) -> Result<T, SinkError> {
        let Err(SinkError::Fenced { seen, .. }) = result else { return result };
        if self.fencing == Fencing::Off {
            return Err(SinkError::transient("another owner was here: begin again"));
        }
        self.state = State::Fenced { seen };
        result
    }

    /// Records that the write was applied.
    pub const fn landed(&mut self, target: NextOffset) {
        self.state = State::At(Some(target));
    }

    /// Notes that the write certainly did not happen and the row is as it was.
    pub const fn refused(&mut self, row: &FenceRow) {
        self.state = State::At(row.next_offset);
    }

    /// Determines the outcome of the write in doubt. `row` must be read after that write has ended at the resource, or
    /// has been fenced by adding 2 to the sequence.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], [`SinkError::FenceRegressed`], [`SinkError::OffsetConflict`] when another writer of the
    /// same epoch was there, [`SinkError::Misconfigured`] when nothing is in doubt and nothing was read.
    pub fn resolve(&mut self, row: Option<&FenceRow>) -> Result<Resolved, SinkError> {
        let (sequence, before, next) = match self.state {
            State::Fenced { seen } => return Err(SinkError::Fenced { ours: self.ours, seen }),
            State::At(Some(offset)) => return Ok(Resolved::Applied(offset)),
            State::Unread | State::At(None) => {
                return Err(SinkError::Misconfigured("nothing was written yet".into()));
            }
            State::InDoubt { sequence, before, next } => (sequence, before, next),
        };
        let row = row.ok_or(SinkError::FenceRegressed { ours: self.ours, seen: None })?;
        if self.fencing == Fencing::On {
            self.compare(row)?;
        }
        let at = row.next_offset.unwrap_or(NextOffset::ZERO);
        let was_shut_out = row.sequence == sequence + 2 && row.next_offset == before;
        if row.sequence == sequence || was_shut_out {
            self.state = State::At(row.next_offset);
            Ok(Resolved::NotApplied(at))
        } else if row.sequence == sequence + 1 && at == next {
            self.state = State::At(Some(next));
            Ok(Resolved::Applied(next))
        } else {
            Err(SinkError::OffsetConflict { expected: next, found: at })
        }
    }

    /// Validates a registration that changed no row. It succeeds for this holder's own retry, or if fencing is off.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`]; also for the same epoch under another holder, which no coordinator gives out.
    pub fn registered(&mut self, row: &FenceRow, holder: &str) -> Result<(), SinkError> {
        if self.fencing == Fencing::Off {
            return Ok(());
        }
        self.compare(row)?;
        if row.holder == holder {
            return Ok(());
        }
        self.note(Err(SinkError::Fenced { ours: self.ours, seen: Some(row.epoch) }))
    }

    fn compare(&mut self, row: &FenceRow) -> Result<(), SinkError> {
        if row.epoch == self.ours {
            return Ok(());
        }
        self.note(Err(SinkError::of_epochs(self.ours, Some(row.epoch))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(value: u64) -> Epoch {
        Epoch::new(value).unwrap()
    }

    fn row(at_epoch: u64, next_offset: Option<u64>, sequence: u64) -> FenceRow {
        let next_offset = next_offset.map(|value| NextOffset::new(value).unwrap());
        FenceRow { next_offset, sequence, ..FenceRow::new(epoch(at_epoch), "ann".into()) }
    }

    fn home() -> Standing {
        let mut standing = Standing::new(epoch(5), Role::Home, Fencing::On);
        standing.resume(Some(&row(5, Some(10), 3)), &Verified::without_coordinator(true)).unwrap();
        standing
    }

    #[test]
    fn newer_epoch_poisons_the_writer_for_good() {
        let mut standing = home();
        assert!(matches!(standing.admit(Some(row(6, Some(10), 3))), Err(SinkError::Fenced { .. })));
        assert!(matches!(standing.check(), Err(SinkError::Fenced { .. })));
        assert!(matches!(standing.resolve(None), Err(SinkError::Fenced { .. })));
    }

    #[test]
    fn fence_below_ours_is_never_raised_silently() {
        let mut standing = home();
        let answer = standing.admit(Some(row(4, Some(10), 3)));
        assert!(matches!(answer, Err(SinkError::FenceRegressed { .. })));
    }

    #[test]
    fn absent_offset_at_an_initialised_home_is_no_fresh_start() {
        let verified = Verified::without_coordinator(true);
        for found in [None, Some(row(5, None, 0))] {
            let mut standing = Standing::new(epoch(5), Role::Home, Fencing::On);
            let answer = standing.resume(found.as_ref(), &verified);
            assert!(matches!(answer, Err(SinkError::Misconfigured(_))), "{answer:?}");
        }
    }

    #[test]
    fn write_in_doubt_blocks_the_writer_until_the_row_tells() {
        let mut standing = home();
        let before = standing.admit(Some(row(5, Some(10), 3))).unwrap();
        let next = NextOffset::new(12).unwrap();
        standing.sent(&before, next);
        assert!(matches!(standing.check(), Err(SinkError::Unknown(_))));
        let mut other = standing.clone();
        assert_eq!(standing.resolve(Some(&row(5, Some(12), 4))).unwrap(), Resolved::Applied(next));
        let stayed = other.resolve(Some(&row(5, Some(10), 3))).unwrap();
        assert_eq!(stayed, Resolved::NotApplied(NextOffset::new(10).unwrap()));
        standing.check().unwrap();
        other.check().unwrap();
    }

    #[test]
    fn watermark_beside_the_home_only_rises() {
        let standing = Standing::new(epoch(5), Role::Also, Fencing::On);
        let at = NextOffset::new(10).unwrap();
        let target = standing.target(&row(5, Some(10), 3), NextOffset::new(4).unwrap());
        assert_eq!(target.unwrap(), at);
    }

    #[test]
    fn home_is_not_moved_back_by_a_write() {
        let answer = home().target(&row(5, Some(10), 3), NextOffset::new(4).unwrap());
        assert!(matches!(answer, Err(SinkError::Misconfigured(_))));
    }
}
