//! The version of this build. Internal to Tenure.
//!
//! Each commit rebuilds this crate and its dependents, so only the program and the Python module depend on it.

/// The release number, followed by `+` and the abbreviated commit if that is known: `0.1.4+1a2b3c4`.
pub const VERSION: &str = env!("TENURE_VERSION");
