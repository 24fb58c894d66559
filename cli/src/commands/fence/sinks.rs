//! Sinks that this process registers at, by their names in the group's settings.

use std::collections::BTreeMap;

use tenure_proto::v1;
use tenure_sdk::grant::Resource;

use super::FenceArgs;
use super::forgotten::is_forgotten;
use crate::error::Failure;
use crate::input::address::Ways;
use crate::sinks::{Database, SinkUrl};

/// How the addresses are given.
const SINKS: Ways =
    Ways { argument: "--sink", file: "--sink-file", variable: "TENURE_FENCE_SINKS" };

/// Addresses by the name of the sink.
type Addresses = BTreeMap<String, SinkUrl>;

/// Connects to the sinks, if any are given, and checks that they are the group's. Changes nothing.
pub(super) async fn open(
    args: &FenceArgs,
    group: &v1::DescribeGroupResponse,
) -> Result<Option<Vec<Database>>, Failure> {
    let Some(addresses) = addresses(args, group)? else { return Ok(None) };

    let mut sinks = Vec::new();
    for (name, url) in addresses {
        let named = |failure| of_sink(&name, &failure);
        let sink = url.open(Some(&name), Some(&args.table), &args.group).await.map_err(named)?;
        if !args.allow_empty_sink {
            check_known(&sink, args, group).await.map_err(named)?;
        }
        sinks.push(sink);
    }
    Ok(Some(sinks))
}

/// Refuses a sink in which no former owner has registered: fencing it would leave the real one unprotected.
async fn check_known(
    sink: &Database,
    args: &FenceArgs,
    group: &v1::DescribeGroupResponse,
) -> Result<(), Failure> {
    let granted = group.partitions.iter().filter(|info| info.epoch > 0);
    let granted: Vec<_> = granted.filter_map(|info| info.partition.as_ref()).collect();
    if granted.is_empty() {
        return Ok(());
    }

    let name = args.group.parse().map_err(Failure::usage)?;
    for partition in granted {
        let partition = tenure_proto::convert::partition("partition", Some(partition))
            .map_err(Failure::failed)?;
        if sink.fence_row(Resource::of_partition(&name, partition)).await?.is_some() {
            return Ok(());
        }
    }

    Err(Failure::failed(format_args!(
        "{} has no row of {name}, although its partitions have had owners; nothing was changed",
        args.table
    ))
    .next("check the URL and --table; if this is the group's database, repeat with --allow-empty-sink"))
}

/// Reads the addresses, if there are any. There has to be one for each sink of the group, and for no other.
fn addresses(
    args: &FenceArgs,
    group: &v1::DescribeGroupResponse,
) -> Result<Option<Addresses>, Failure> {
    let text = match &args.sink_file {
        Some(path) => Some(tenure_text::read(path)?),
        None => SINKS.find(args.sink.as_ref(), None)?.map(|text| text.expose().to_owned()),
    };
    let Some(text) = text else { return Ok(None) };

    let mut found = Addresses::new();
    for word in text.split_whitespace() {
        // What is no pair may be a password.
        let Some((name, url)) = word.split_once('=').filter(|(name, _)| !name.contains(':')) else {
            return Err(Failure::usage("--sink: give NAME=URL, with a space before the next one"));
        };
        let address = parse(url).map_err(|failure| of_sink(name, &failure))?;
        found.insert(name.to_owned(), address);
    }
    let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
    let named = settings.map(|settings| &settings.sinks[..]).unwrap_or_default();
    let named: Vec<&str> = named.iter().map(|sink| sink.name.as_str()).collect();
    let has_all = found.len() == named.len() && named.iter().all(|name| found.contains_key(*name));
    if has_all || is_forgotten(group) {
        return Ok(Some(found));
    }
    let group = &args.group;
    if named.is_empty() {
        return Err(Failure::usage(format!("--sink: {group} names no sink: leave it out")));
    }
    let named = named.join(", ");
    Err(Failure::usage(format!("--sink: the sinks of {group} are {named}: give each of them")))
}

fn parse(url: &str) -> Result<SinkUrl, Failure> {
    let url = SinkUrl::parse(url)?;
    if let SinkUrl::Sqlite(path) = &url
        && !path.is_file()
    {
        return Err(Failure::usage(format_args!("there is no file {}", path.display())));
    }
    Ok(url)
}

fn of_sink(name: &str, failure: &Failure) -> Failure {
    Failure::new(failure.exit, format_args!("--sink {name}: {}", failure.message))
}
