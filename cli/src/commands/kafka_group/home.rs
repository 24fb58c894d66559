//! The sink that stores a group's offsets.

use std::path::PathBuf;

use clap::Args;
use tenure_kafka::KafkaSettings;
use tenure_model::GroupId;
use tenure_sdk::sink::FencedSink;
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings};

use crate::error::Failure;
use crate::input::address::{Address, Ways};
use crate::sinks::{Database, SinkUrl};

/// How the address is given.
const HOME: Ways = Ways { argument: "--home", file: "--home-file", variable: "TENURE_IMPORT_HOME" };

#[derive(Debug, Args)]
pub(super) struct HomeArgs {
    /// Sink that stores the group's offsets: a database URL, or `kafka` for the Kafka sink. Default:
    /// TENURE_IMPORT_HOME, or else the coordinator. Use --home-file or the variable to hide a password from `ps`.
    #[arg(long, value_name = "URL", conflicts_with = "home_file")]
    home: Option<Address>,
    /// File that holds the address of that sink on one line.
    #[arg(long, value_name = "FILE")]
    home_file: Option<PathBuf>,
    /// Name of that sink in the settings of the group's services. Default: its type, such as postgres.
    #[arg(long)]
    home_name: Option<String>,
    /// Its fence table (default tenure_fence), or the prefix of the Kafka sink (default tenure).
    #[arg(long)]
    home_table: Option<String>,
}

impl HomeArgs {
    /// Returns the address of the home, or `None` for the coordinator.
    pub(super) fn address(&self) -> Result<Option<Address>, Failure> {
        let found = HOME.find(self.home.as_ref(), self.home_file.as_deref())?;
        if found.is_none() && (self.home_name.is_some() || self.home_table.is_some()) {
            return Err(Failure::usage(format!(
                "--home-name and --home-table require a home: specify it with {} FILE, {} or {}",
                HOME.file, HOME.variable, HOME.argument
            )));
        }
        Ok(found)
    }
}

/// Where a group stores its offsets.
pub(super) enum Home {
    Coordinator,
    Database(Database),
    Kafka(KafkaSink),
}

impl Home {
    pub(super) async fn open(
        args: &HomeArgs,
        address: Option<&Address>,
        group: &GroupId,
        kafka: &KafkaSettings,
    ) -> Result<Self, Failure> {
        let Some(url) = address.map(Address::expose) else { return Ok(Self::Coordinator) };
        let (name, table) = (args.home_name.as_deref(), args.home_table.as_deref());

        if url == "kafka" {
            let mut settings = KafkaSinkSettings::from(kafka);
            settings.name = name.map_or(settings.name, str::to_owned);
            settings.prefix = table.map_or(settings.prefix, str::to_owned);
            return KafkaSink::new(settings).map(Self::Kafka).map_err(Failure::usage);
        }

        let named = |failure: Failure| {
            Failure::new(failure.exit, format_args!("home: {}", failure.message))
        };
        let url = SinkUrl::parse(url).map_err(named)?;
        url.open(name, table, group.as_str()).await.map(Self::Database).map_err(named)
    }

    /// Name of the sink in the group's settings.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Coordinator => None,
            Self::Database(sink) => Some(sink.name()),
            Self::Kafka(sink) => Some(sink.name()),
        }
    }
}
