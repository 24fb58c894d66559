//! The keys that a node signs grants with.

use std::io;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tenure_token::SigningKey;

use crate::error::Failure;
use crate::files;
use crate::render::line;

/// Create or rotate the key that signs grants, and print the public keys.
#[derive(Debug, Args)]
#[command(after_help = "\
The file is created if it does not exist. The active key is printed first.

Examples:
  tenure signing-key signing.key
  tenure signing-key signing.key --step add")]
pub(crate) struct SigningKeyArgs {
    /// Key file, as in a node's `signing_key_file`. Keep it secret.
    pub(crate) file: PathBuf,
    /// Step of a key rotation. Distribute the file to all nodes after each step.
    #[arg(long, value_enum)]
    pub(crate) step: Option<KeyStep>,
}

/// A step from one signing key to the next.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KeyStep {
    /// Add a new key that does not sign yet.
    Add,
    /// Sign with the other key.
    Switch,
    /// Remove all keys except the active one.
    Clean,
}

pub(crate) async fn run(args: &SigningKeyArgs) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::failed(format!("{}: {error}", args.file.display()))
    };
    let (mut keys, is_new) = match tenure_text::read(&args.file) {
        Ok(text) => (SigningKey::parse_file(&text).map_err(|error| failed(&error))?, false),
        Err(error) if error.kind() == io::ErrorKind::NotFound && args.step.is_none() => {
            (vec![new_key()], true)
        }
        Err(error) => return Err(failed(&error.problem())),
    };
    if let Some(step) = args.step {
        take(step, &mut keys).map_err(|problem| failed(&problem))?;
    }
    if is_new || args.step.is_some() {
        let text: String = keys.iter().map(SigningKey::to_file_text).collect();
        files::write(&args.file, &text, 0o600)?;
    }
    for key in keys {
        line(key.public());
    }
    Ok(())
}

fn take(step: KeyStep, keys: &mut Vec<SigningKey>) -> Result<(), &'static str> {
    match step {
        KeyStep::Add if keys.len() > 1 => {
            return Err("there is another key already: end that change with --step clean first");
        }
        KeyStep::Add => keys.push(new_key()),
        KeyStep::Switch if keys.len() == 1 => {
            return Err("there is no other key: add one with --step add first");
        }
        KeyStep::Switch => keys.rotate_right(1),
        KeyStep::Clean => keys.truncate(1),
    }
    Ok(())
}

fn new_key() -> SigningKey {
    SigningKey::from_secret(&rand::random())
}
