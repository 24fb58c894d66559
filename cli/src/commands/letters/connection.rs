//! The connection options of a command that may not need the cluster.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::client::ConnectArgs;
use crate::client::connect::node_address;

#[derive(Debug)]
pub(super) struct ClusterArgs {
    /// A broken context or certificate must not stop a command that connects to the database.
    pub(super) connect: Result<Box<ConnectArgs>, String>,
    /// Whether the command line names a cluster.
    pub(super) is_named: bool,
}

impl Args for ClusterArgs {
    fn augment_args(command: Command) -> Command {
        // `TENURE_COORDINATORS` is checked only when it is used.
        ConnectArgs::augment_args(command)
            .mut_arg("coordinators", |arg| arg.value_parser(clap::value_parser!(String)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ClusterArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        Ok(Self {
            connect: resolve(matches),
            is_named: is_given("coordinators") || is_given("context"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn resolve(matches: &ArgMatches) -> Result<Box<ConnectArgs>, String> {
    let mut connect = ConnectArgs::from_arg_matches(matches)
        .map_err(|error| error.to_string().trim_start_matches("error: ").trim_end().to_owned())?;

    for address in &mut connect.coordinators {
        *address = node_address(address)
            .map_err(|advice| format!("invalid coordinator {address:?}: {advice}"))?;
    }
    Ok(Box::new(connect))
}
