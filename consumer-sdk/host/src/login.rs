//! The current credentials for a connection of the other language's driver.

use tenure::Settings;
use tenure::sdk::sink::{LoginValues, SinkError};

/// Reads the database's user name and password from their files or commands. Blocks.
///
/// # Errors
///
/// If they have never been readable.
pub fn read_login(settings: &Settings) -> Result<LoginValues, SinkError> {
    if !settings.database_login.is_set() {
        return Ok(LoginValues::default());
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(SinkError::transient)?.block_on(settings.database_login.read())
}
