//! Checks ownership before an effect that no sink fences.

use super::SinkError;
use crate::grant::Grant;

impl Grant {
    /// Checks that no successor has registered, before an effect that no sink fences.
    ///
    /// Reads the fence at the home only while the lease is not [confirmed](crate::lease::Lease::is_confirmed). A successor may still register
    /// right after the check.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`] or [`SinkError::LeaseEnded`] if the grant is over; any other if the home cannot be read.
    pub async fn check_owner(&self) -> Result<(), SinkError> {
        self.lease.check()?;
        let is_unconfirmed = self.lease.is_live() && !self.lease.is_confirmed();
        let Some(check) = self.lease.journal().fence_check().filter(|_| is_unconfirmed) else {
            return Ok(());
        };

        check()
            .await
            .map_err(|error| error.downcast().map_or_else(SinkError::transient, |error| *error))
    }
}
