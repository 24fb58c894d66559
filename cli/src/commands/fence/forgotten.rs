//! Partitions that only the sinks remember, after a deletion or the loss of the cluster's data.
//!
//! No member can be granted them, so this process registers an epoch that the coordinator draws for the purpose.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{Epoch, GroupId, TopicId};
use tenure_proto::{convert, v1};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::FenceStore;

use super::FenceArgs;
use crate::error::Failure;
use crate::render::complain;
use crate::sinks::Database;

/// The forgotten partitions of one group.
#[derive(Default)]
pub(super) struct Forgotten {
    /// For each partition, the sinks that have a fence of it.
    partitions: BTreeMap<Resource, Vec<Database>>,
    /// The highest epoch in those fences.
    highest: u64,
}

/// Forgotten partitions at which an epoch has been registered.
#[derive(Default)]
pub(super) struct Fenced {
    /// Each as `TOPIC_ID/INDEX`: the name of its topic is not known.
    pub(super) partitions: Vec<String>,
    pub(super) sinks: BTreeSet<String>,
    pub(super) epoch: u64,
}

/// Whether the coordinator knows nothing of the group, except perhaps a fence.
pub(super) fn is_forgotten(group: &v1::DescribeGroupResponse) -> bool {
    let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
    group.members.is_empty()
        && group.topics.is_empty()
        && settings.is_none_or(|settings| settings.sinks.is_empty())
}

pub(super) fn has_forgotten_owner(group: &v1::DescribeGroupResponse) -> bool {
    group.summary.as_ref().is_some_and(|summary| summary.forgotten_owner_may_write)
}

impl Forgotten {
    pub(super) async fn find(
        args: &FenceArgs,
        group: &v1::DescribeGroupResponse,
        sinks: &[Database],
    ) -> Result<Self, Failure> {
        let id: GroupId = args.group.parse().map_err(Failure::usage)?;
        let mut known = BTreeSet::new();
        for info in &group.partitions {
            let partition = convert::partition("partition", info.partition.as_ref());
            known.insert(Resource::of_partition(&id, partition.map_err(Failure::failed)?));
        }

        let (mut found, expects_some) =
            (Self::default(), known.is_empty() || has_forgotten_owner(group));
        for sink in sinks.iter().filter(|sink| expects_some || !sink.scans_all_keys()) {
            let all = sink.resources(&args.table, &id).await?;
            for resource in
                all.into_iter().filter(|each| is_partition(each) && !known.contains(each))
            {
                let row = sink.fence_row(resource.clone()).await?;
                found.highest = found.highest.max(row.map_or(0, |row| row.epoch.get()));
                found.partitions.entry(resource).or_default().push(sink.clone());
            }
        }
        Ok(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn note_dry_run(&self) {
        if !self.is_empty() {
            let count = self.partitions.len();
            complain(format_args!(
                "note: the fence would also cover {count} partitions that only the sinks remember"
            ));
        }
    }

    /// Registers `epoch`, which is 0 if the coordinator has drawn none.
    pub(super) async fn register(self, epoch: u64) -> Result<Fenced, Failure> {
        let mut fenced = Fenced { epoch, ..Fenced::default() };
        if self.is_empty() {
            return Ok(fenced);
        }

        let count = self.partitions.len();
        let not_done = |why: String| {
            format!(
                "{count} partitions that the cluster has forgotten are not fenced, so their former owners may still write: {why}"
            )
        };
        let Ok(epoch) = Epoch::new(epoch) else {
            return Err(Failure::failed(not_done("the cluster drew no epoch for them".to_owned()))
                .next("repeat the command as a new request"));
        };
        if self.highest >= epoch.get() {
            let why =
                format!("a sink has seen e{}, which this cluster has not granted", self.highest);
            return Err(Failure::failed(not_done(why)).next(format_args!(
                "run `tenure raise-epoch-floor {} --reason TEXT`, and repeat the command",
                self.highest
            )));
        }

        for (resource, sinks) in self.partitions {
            let grant = Grant::external(resource.clone(), epoch);
            for sink in sinks {
                sink.raise(&grant).await.map_err(|error| {
                    Failure::unknown(not_done(format!("{}: {error}", sink.name())))
                        .next("repeat the command")
                })?;
                fenced.sinks.insert(sink.name().to_owned());
            }
            fenced
                .partitions
                .extend(resource.as_str().split_once('/').map(|(_, rest)| rest.to_owned()));
        }
        Ok(fenced)
    }
}

/// Whether a resource has the form `GROUP/TOPIC_ID/INDEX`. Applications may keep other fences in the same table.
fn is_partition(resource: &Resource) -> bool {
    let parts: Vec<&str> = resource.as_str().split('/').collect();
    matches!(parts[..], [_, topic, index] if TopicId::parse(topic).is_ok() && index.parse::<u32>().is_ok())
}
