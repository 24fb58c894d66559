//! Completions and manual pages, made from the help of the commands.

use std::path::PathBuf;

use clap::{Args, CommandFactory as _};

use super::Cli;
use crate::error::Failure;
use crate::render::line;

/// Print a shell completion script.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure completions bash > ~/.local/share/bash-completion/completions/tenure"
)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for.
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Write the manual pages into a directory.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure man ~/.local/share/man/man1")]
pub(crate) struct ManArgs {
    /// Output directory. Created if it does not exist.
    #[arg(value_name = "DIRECTORY")]
    pub(crate) folder: PathBuf,
}

pub(crate) async fn completions(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "tenure", &mut text);
    line(String::from_utf8_lossy(&text).trim_end());
    Ok(())
}

pub(crate) async fn pages(args: &ManArgs) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(&args.folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), &args.folder));
    written.map_err(|error| Failure::failed(format!("{}: {error}", args.folder.display())))?;
    line(format_args!("written: {}", args.folder.display()));
    Ok(())
}
