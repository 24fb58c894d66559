//! Reads the parts of a group that a command needs, page by page, and resolves the names that users type.

use std::collections::HashSet;

use tenure_model::ErrorCode;
use tenure_proto::v1;

use crate::client::{Cluster, Ownership};
use crate::error::Failure;
use crate::render::{shown, some_of};

type Group = v1::DescribeGroupResponse;

/// Partitions per request, about 1 MB.
pub(crate) const PAGE_PARTITIONS: u32 = 5_000;

/// A query for the overview and all partitions of `group`.
pub(crate) fn whole(group: &str) -> v1::QueryGroupRequest {
    v1::QueryGroupRequest {
        group: group.to_owned(),
        overview: true,
        limit: PAGE_PARTITIONS,
        ..Default::default()
    }
}

impl Cluster {
    /// The group with all its partitions.
    pub(crate) async fn describe(&self, group: &str) -> Result<Group, Failure> {
        self.query(whole(group)).await
    }

    /// The group without its partitions.
    pub(crate) async fn overview(&self, group: &str) -> Result<Group, Failure> {
        self.query(v1::QueryGroupRequest { limit: 0, ..whole(group) }).await
    }

    /// The group with the partitions that `names` select, each as `TOPIC` or `TOPIC/INDEX`. No names select all.
    pub(crate) async fn describe_named(
        &self,
        group: &str,
        names: &[String],
    ) -> Result<Group, Failure> {
        if names.is_empty() {
            return self.describe(group).await;
        }

        let mut described = self.overview(group).await?;
        for name in names {
            if name.contains('/') {
                described.partitions.push(self.partition(group, name).await?);
            } else {
                described.partitions.extend(self.topic(group, name).await?);
            }
        }

        let mut seen = HashSet::new();
        described.partitions.retain(|info| seen.insert(info.partition.clone()));
        Ok(described)
    }

    async fn topic(&self, group: &str, topic: &str) -> Result<Vec<v1::PartitionInfo>, Failure> {
        let query =
            v1::QueryGroupRequest { overview: false, topic: topic.to_owned(), ..whole(group) };
        let partitions = self.query(query).await?.partitions;

        // An empty name, such as an unset shell variable, must not select every topic.
        if topic.is_empty() || partitions.is_empty() {
            return Err(Failure::usage(format!("group {group} has no topic {topic:?}"))
                .next(list_partitions(group)));
        }
        Ok(partitions)
    }

    /// One partition, named `TOPIC/INDEX` or `TOPIC_ID/INDEX`.
    pub(crate) async fn partition(
        &self,
        group: &str,
        name: &str,
    ) -> Result<v1::PartitionInfo, Failure> {
        let Some((topic, index)) = split_partition(name) else {
            return Err(Failure::usage(format!(
                "{name:?} is not a partition: write TOPIC/INDEX, for example orders/7"
            )));
        };
        let query = v1::QueryGroupRequest {
            overview: false,
            topic: topic.to_owned(),
            index: Some(index),
            ..whole(group)
        };
        let found = self.query(query).await?.partitions;

        only_partition(group, name, &Vec::from_iter(&found)).cloned()
    }

    /// Reads all pages. The revision is that of the first page, so a watch from there misses no change.
    pub(crate) async fn query(&self, mut query: v1::QueryGroupRequest) -> Result<Group, Failure> {
        let mut page = self.read(Ownership::query_group, query.clone()).await?;
        let mut group =
            Group { revision: page.revision, ..page.overview.take().unwrap_or_default() };

        loop {
            group.partitions.append(&mut page.partitions);
            if page.next.is_none() {
                return Ok(group);
            }
            query = v1::QueryGroupRequest { overview: false, from: page.next, ..query };
            page = self.read(Ownership::query_group, query.clone()).await?;
        }
    }

    /// Adds similar names to an `UNKNOWN_MEMBER` failure.
    pub(crate) async fn suggest_member<T>(
        &self,
        result: Result<T, Failure>,
        group: &str,
        name: &str,
    ) -> Result<T, Failure> {
        match result {
            Err(failure) if failure.has_code(ErrorCode::UnknownMember) => {
                let Ok(overview) = self.overview(group).await else { return Err(failure) };
                Err(unknown_member(group, name, &overview.members))
            }
            result => result,
        }
    }
}

fn split_partition(name: &str) -> Option<(&str, u32)> {
    let (topic, index) = name.rsplit_once('/').filter(|(topic, _)| !topic.is_empty())?;
    Some((topic, index.parse().ok()?))
}

/// The single match of `name`. The name of a recreated topic matches once per topic ID.
pub(crate) fn only_partition<'a>(
    group: &str,
    name: &str,
    found: &[&'a v1::PartitionInfo],
) -> Result<&'a v1::PartitionInfo, Failure> {
    match found {
        [one] => Ok(one),
        [] => Err(Failure::refused(
            ErrorCode::UnknownPartition,
            format!("the group has no partition {}", shown(name)),
        )
        .next(list_partitions(group))),
        several => {
            let ids = several
                .iter()
                .filter_map(|info| info.partition.as_ref())
                .map(|partition| &partition.topic_id);
            Err(Failure::usage(format!(
                "{name} is ambiguous because the topic was recreated: replace the topic name with one of the topic IDs {}",
                some_of(ids)
            )))
        }
    }
}

fn list_partitions(group: &str) -> String {
    format!("`tenure partitions {group}` lists the partitions")
}

/// Replaces a client name or an instance ID that only one member has with the ID of that member.
pub(crate) fn member_id<'a>(name: &'a str, members: &'a [v1::MemberInfo]) -> &'a str {
    let mut named = members.iter().filter(|info| {
        !name.is_empty()
            && [&info.member, &info.client, &info.instance_id].iter().any(|own| *own == name)
    });
    match (named.next(), named.next()) {
        (Some(only), None) => &only.member,
        _ => name,
    }
}

pub(crate) fn unknown_member(group: &str, name: &str, members: &[v1::MemberInfo]) -> Failure {
    let similar = members.iter().filter(|info| {
        info.member.starts_with(name) || info.client == name || info.instance_id == name
    });
    let hint = match some_of(similar.map(|info| &info.member)).as_str() {
        "" => String::new(),
        names => format!("; did you mean {names}?"),
    };

    Failure::refused(
        ErrorCode::UnknownMember,
        format!("the group has no member {}{hint}", shown(name)),
    )
    .next(format!("`tenure members {group}` lists the members"))
}

pub(crate) fn has_label(member: &v1::MemberInfo, label: &v1::Label) -> bool {
    member.labels.as_ref().is_some_and(|known| known.labels.contains(label))
}
