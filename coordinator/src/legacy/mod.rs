//! Recognizes the settings files and data directories of release 28246fe.

pub(crate) mod directory;
pub(crate) mod settings;
