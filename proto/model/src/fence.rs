//! What a resource keeps to tell its owner from earlier ones.

use crate::epoch::Epoch;
use crate::offset::NextOffset;

/// One fence, which a resource stores with the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceRow {
    /// Highest epoch that was registered.
    pub epoch: Epoch,
    /// Who registered it.
    pub holder: String,
    /// The committed offset at the home, or the first unapplied offset at a secondary sink. `None` if there is none
    /// yet.
    pub next_offset: Option<NextOffset>,
    /// A counter of writes, which shows whether a write whose response was lost has been applied.
    pub sequence: u64,
    /// Epoch that the last registration replaced.
    pub displaced: Option<Epoch>,
}

/// A fence contains an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the fence row is damaged: {0}")]
pub struct DamagedFence(String);

impl FenceRow {
    /// First row of a resource.
    #[must_use]
    pub const fn new(epoch: Epoch, holder: String) -> Self {
        Self { epoch, holder, next_offset: None, sequence: 0, displaced: None }
    }

    /// Makes a row of the signed numbers that a database carries, in the order of the fields.
    ///
    /// # Errors
    ///
    /// [`DamagedFence`] for an invalid epoch, offset or sequence.
    pub fn from_columns(
        epoch: i64,
        holder: String,
        next_offset: Option<i64>,
        sequence: i64,
        displaced: Option<i64>,
    ) -> Result<Self, DamagedFence> {
        let to_epoch =
            |value: i64| Epoch::new(u64::try_from(value).map_err(damaged)?).map_err(damaged);
        Ok(Self {
            epoch: to_epoch(epoch)?,
            holder,
            next_offset: next_offset.map(NextOffset::from_signed).transpose().map_err(damaged)?,
            sequence: u64::try_from(sequence).map_err(damaged)?,
            displaced: displaced.map(to_epoch).transpose()?,
        })
    }

    /// As [`FenceRow::from_columns`], where the columns come as text.
    ///
    /// # Errors
    ///
    /// As [`FenceRow::from_columns`]; also for an epoch, a holder or a sequence that is absent.
    pub fn from_texts(texts: [Option<&str>; 5]) -> Result<Self, DamagedFence> {
        let [epoch, holder, next_offset, sequence, displaced] = texts;
        let number = |text: &str| text.parse::<i64>().map_err(damaged);
        let (Some(epoch), Some(holder), Some(sequence)) = (epoch, holder, sequence) else {
            return Err(damaged("a column is empty"));
        };
        Self::from_columns(
            number(epoch)?,
            holder.to_owned(),
            next_offset.map(number).transpose()?,
            number(sequence)?,
            displaced.map(number).transpose()?,
        )
    }
}

fn damaged(error: impl std::fmt::Display) -> DamagedFence {
    DamagedFence(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_that_nobody_writes_is_damage_and_not_a_row() {
        let row = FenceRow::from_texts([Some("07"), Some("ann"), None, Some("3"), Some("5")]);
        let fresh = FenceRow::new(Epoch::new(7).unwrap(), "ann".into());
        assert_eq!(row, Ok(FenceRow { sequence: 3, displaced: Epoch::new(5).ok(), ..fresh }));
        for texts in [
            [Some("0"), Some("ann"), None, Some("3"), None],
            [Some("7"), Some("ann"), Some("-1"), Some("3"), None],
            [Some("7"), Some("ann"), None, None, None],
            [Some("seven"), Some("ann"), None, Some("3"), None],
        ] {
            FenceRow::from_texts(texts).unwrap_err();
        }
    }
}
