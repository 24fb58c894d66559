//! `tenure context`: named clusters.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use crate::client::connect::{CONTEXT_RULES, node_address};
use crate::client::contexts::{Context, Contexts, unknown};
use crate::error::Failure;
use crate::render::{Output, Table, line, or_dash, structured};

/// Save the addresses and credentials of clusters under names.
#[derive(Debug, Subcommand)]
#[command(after_help = CONTEXT_RULES)]
pub(crate) enum ContextCommand {
    /// List the contexts and mark the current one.
    #[command(after_help = "Examples:\n  tenure context list")]
    List {
        /// Output format.
        #[arg(long, short = 'o', value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Create or replace a context. The first one becomes the current context.
    #[command(
        after_help = "Examples:\n  tenure context set prod --coordinators n1:7400,n2:7400 --authority authority.pem"
    )]
    Set(SetContextArgs),
    /// Select the context for commands that name no cluster.
    #[command(after_help = "Examples:\n  tenure context use prod")]
    Use {
        /// Name of the context.
        name: String,
    },
    /// Remove a context. Its certificate and token files are kept.
    #[command(after_help = "Examples:\n  tenure context remove prod")]
    Remove {
        /// Name of the context.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetContextArgs {
    /// Name of the context.
    pub(crate) name: String,
    /// Client addresses of its nodes, comma-separated.
    #[arg(long, short = 'c', required = true, value_delimiter = ',', value_parser = node_address)]
    pub(crate) coordinators: Vec<String>,
    /// CA certificate (PEM). Enables TLS.
    #[arg(long, value_name = "FILE")]
    pub(crate) authority: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "key", requires = "authority")]
    pub(crate) certificate: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub(crate) key: Option<PathBuf>,
    /// File with a token, instead of a client certificate.
    #[arg(long, value_name = "FILE", requires = "authority", conflicts_with = "certificate")]
    pub(crate) token_file: Option<PathBuf>,
}

pub(crate) async fn run(command: &ContextCommand) -> Result<(), Failure> {
    let mut all = Contexts::read().map_err(Failure::usage)?;
    let done = match command {
        ContextCommand::List { output } => {
            list(&all, *output);
            return Ok(());
        }
        ContextCommand::Set(args) => {
            set(&mut all, args).map_err(Failure::usage)?;
            let is_in_use = all.in_use.as_ref() == Some(&args.name);
            let next = match is_in_use {
                true => "it is in use".to_owned(),
                false => format!("`tenure context use {}` selects it", args.name),
            };
            format!("context {} is set: {next}", args.name)
        }
        ContextCommand::Use { name } => {
            if !all.contexts.contains_key(name) {
                return Err(Failure::usage(unknown(name)));
            }
            all.in_use = Some(name.clone());
            format!("context {name} is in use")
        }
        ContextCommand::Remove { name } => {
            all.contexts.remove(name).ok_or_else(|| Failure::usage(unknown(name)))?;
            let was_in_use = all.in_use.as_ref() == Some(name);
            all.in_use = all.in_use.filter(|other| other != name);
            match was_in_use {
                true => format!("context {name} is removed, and none is in use"),
                false => format!("context {name} is removed"),
            }
        }
    };
    let written = all.write();
    written.map_err(Failure::failed)?;
    line(done);
    Ok(())
}

fn set(all: &mut Contexts, args: &SetContextArgs) -> Result<(), String> {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
    if args.name.is_empty() || !args.name.chars().all(is_plain) {
        return Err("a context name may contain only letters, digits, '.', '_' and '-'".to_owned());
    }
    let context = Context {
        coordinators: args.coordinators.clone(),
        authority: absolute(args.authority.as_deref())?,
        certificate: absolute(args.certificate.as_deref())?,
        key: absolute(args.key.as_deref())?,
        token_file: absolute(args.token_file.as_deref())?,
    };
    all.contexts.insert(args.name.clone(), context);
    all.in_use.get_or_insert_with(|| args.name.clone());
    Ok(())
}

fn list(all: &Contexts, output: Output) {
    if output != Output::Table {
        return structured(output, &json!({ "in_use": all.in_use, "contexts": all.contexts }));
    }
    if all.contexts.is_empty() {
        return line("no contexts: `tenure context set NAME --coordinators HOST:PORT` creates one");
    }
    let mut table = Table::new(&["IN USE", "NAME", "COORDINATORS", "AUTHORITY", "IDENTITY"]);
    let file = |path: Option<&PathBuf>| {
        or_dash(path.map(|path| path.display().to_string()).unwrap_or_default())
    };
    for (name, context) in &all.contexts {
        let is_in_use = all.in_use.as_ref() == Some(name);
        table.row(vec![
            if is_in_use { "*".to_owned() } else { String::new() },
            name.clone(),
            context.coordinators.join(","),
            file(context.authority.as_ref()),
            file(context.certificate.as_ref().or(context.token_file.as_ref())),
        ]);
    }
    table.print();
}

/// A file that a later command finds from any folder.
fn absolute(path: Option<&Path>) -> Result<Option<PathBuf>, String> {
    let Some(path) = path else { return Ok(None) };
    let found = std::path::absolute(path).and_then(|path| path.metadata().map(|_found| path));
    found.map(Some).map_err(|error| format!("{}: {error}", path.display()))
}
