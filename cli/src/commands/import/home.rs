//! The sink that keeps a group's offsets.

use super::ImportArgs;
use crate::error::Failure;
use crate::input::address::{Address, Ways};
use crate::sinks::{Database, SinkUrl};

/// How the address is given.
const HOME: Ways = Ways { argument: "--home", file: "--home-file", variable: "TENURE_IMPORT_HOME" };

/// Address of the home; nothing for the coordinator.
pub(super) fn address(args: &ImportArgs) -> Result<Option<Address>, Failure> {
    let found = HOME.find(args.home.as_ref(), args.home_file.as_deref())?;
    if found.is_none() && (args.home_name.is_some() || args.home_table.is_some()) {
        return Err(Failure::usage(format!(
            "--home-name and --home-table are about a home: give it by {} FILE, {} or {}",
            HOME.file, HOME.variable, HOME.argument
        )));
    }
    Ok(found)
}

/// Where a group keeps its offsets.
pub(super) enum Home {
    Coordinator,
    Sink(Database),
}

impl Home {
    /// Connects to the home that was named.
    pub(super) async fn open(
        args: &ImportArgs,
        address: Option<&Address>,
    ) -> Result<Self, Failure> {
        let Some(url) = address.map(Address::expose) else { return Ok(Self::Coordinator) };
        let named = |failure: Failure| {
            Failure::new(failure.exit, format_args!("home: {}", failure.message))
        };

        let (name, table) = (args.home_name.as_deref(), args.home_table.as_deref());
        let url = SinkUrl::parse(url).map_err(named)?;
        url.open(name, table, args.group.as_ref().unwrap_or(&args.kafka_group))
            .await
            .map(Self::Sink)
            .map_err(named)
    }
}
