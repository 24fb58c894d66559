//! Local files that several commands read or write.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use tenure_coordinator::settings::NodeSettings;

use crate::error::Failure;

/// Reads the settings file of a node.
pub(crate) fn read_settings(file: &Path) -> Result<NodeSettings, Failure> {
    NodeSettings::from_toml(&tenure_text::read(file)?).map_err(|error| {
        Failure::usage(format!("{}: {}", file.display(), tenure_text::excerpt(&error.to_string())))
    })
}

/// The flags that select a node's settings, quoted for a shell.
pub(crate) fn node_flags(config: &Path, node: Option<u64>, data_dir: Option<&Path>) -> String {
    let mut words = vec!["--config".to_owned(), config.display().to_string()];
    if let Some(node) = node {
        words.extend(["--node".to_owned(), node.to_string()]);
    }
    if let Some(directory) = data_dir {
        words.extend(["--data-dir".to_owned(), directory.display().to_string()]);
    }

    shlex::try_join(words.iter().map(String::as_str)).expect("arguments contain no NUL")
}

/// Writes a file whole or not at all, so that a node never reads half of one.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let part = path.with_added_extension("part");
    let written = || {
        // A leftover could be readable by others.
        match fs::remove_file(&part) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&part)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&part, path)
    };
    written().map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
}
