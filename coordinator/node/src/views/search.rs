//! Filters and sorts the partitions of a group, and describes one page of the result.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use tenure_core::state::{Group, PartitionState};
use tenure_core::{Rejection, State};
use tenure_model::{Epoch, GroupId, MemberId, Partition};
use tenure_proto::v1::{self, PartitionOrder};

use super::describe::describe_partition;
use super::diagnosis::{Diagnosis, Known};
use super::heard::Heard;
use super::history::history;
use super::lag::{self, Lags};
use super::progress::being_read;
use super::wire::count;
use crate::leader::member_status::Held;
use crate::naming::{member_name, short_id};

/// Smaller lags come and go, and would reorder the rows of a healthy group at each refresh.
const RANKED_LAG_MIN: u64 = 100;

pub(crate) fn search(
    state: &State,
    id: &GroupId,
    request: &v1::SearchPartitionsRequest,
    heard: Heard<'_>,
) -> Result<v1::SearchPartitionsResponse, Rejection> {
    let known = Known { state, id, group: state.group(id)?, heard };
    let filter = Filter::parse(request.search.trim(), known.group);
    let keys = Keys::new(known, request);

    let mut rows = Vec::new();
    for (partition, found) in &known.group.partitions {
        let Some(topic) = known.group.topics.get(&partition.topic_id) else { continue };
        let row = Row { topic: topic.name.as_str(), partition: *partition, found, key: None };
        let is_wanted = filter.matches(&row, known.group)
            && (!request.only_lagging || keys.lag(&row).is_some_and(|lag| lag > 0))
            && (!request.only_problems
                || keys.diagnosis(&row).is_some_and(|found| !found.passes()));
        if is_wanted {
            rows.push(Row { key: keys.of(&row), ..row });
        }
    }
    rows.sort_by(|left, right| compare(left, right, request.descending));

    let page = rows.iter().skip(request.skip as usize).take(request.limit as usize);
    Ok(v1::SearchPartitionsResponse {
        partitions: page.map(|row| describe(known, row, request.history)).collect(),
        total: count(rows.len()),
    })
}

/// Text sorts by the first part and numbers by the second.
type Key<'a> = (&'a str, u64);

struct Row<'a> {
    topic: &'a str,
    partition: Partition,
    found: &'a PartitionState,
    key: Option<Key<'a>>,
}

impl<'a> Row<'a> {
    fn name(&self) -> Key<'a> {
        (self.topic, self.partition.index.get().into())
    }

    fn owner(&self) -> Option<&'a str> {
        self.found.ownership.owner().map(MemberId::as_str)
    }

    /// An owner with a generated ID, as `ownerName` of the web UI shows it: `host (m-4b0c)`.
    fn shown_owner(&self, group: &Group) -> Option<String> {
        let owner = self.found.ownership.owner()?;
        let client = group.members.get(owner)?.client.as_str();
        let process = client.rsplit_once(':').filter(|(_, pid)| pid.parse::<u64>().is_ok());
        let host = process.map_or(client, |(host, _)| host);
        Some(format!("{host} ({})", short_id(owner)?))
    }
}

fn compare(left: &Row<'_>, right: &Row<'_>, descending: bool) -> Ordering {
    let by_key = match (left.key, right.key) {
        (Some(left), Some(right)) if !descending => left.cmp(&right),
        (left, right) => right.cmp(&left),
    };
    by_key.then_with(|| left.name().cmp(&right.name()))
}

enum Filter<'a> {
    Partition(&'a str, u64),
    Index(u32),
    Name(&'a str),
    PartOfName(&'a str),
}

impl<'a> Filter<'a> {
    fn parse(text: &'a str, group: &Group) -> Self {
        if let Some((topic, index)) = text.rsplit_once('/')
            && let Ok(index) = index.parse()
        {
            return Self::Partition(topic, index);
        }

        let text = text.trim_end_matches('/');
        let topics = group.topics.values().map(|topic| topic.name.as_str());
        if topics.chain(group.members.keys().map(MemberId::as_str)).any(|name| name == text) {
            return Self::Name(text);
        }
        text.parse().map_or(Self::PartOfName(text), Self::Index)
    }

    fn matches(&self, row: &Row<'_>, group: &Group) -> bool {
        match *self {
            Self::Partition(topic, index) => row.name() == (topic, index),
            Self::Index(index) => row.partition.index.get() == index,
            Self::Name(name) => row.topic == name || row.owner() == Some(name),
            Self::PartOfName(part) => {
                let owner = row.found.ownership.owner();
                row.topic.contains(part)
                    || owner.is_some_and(|id| id.as_str().contains(part))
                    || owner.is_some_and(|id| member_name(group, id).contains(part))
                    || row.shown_owner(group).is_some_and(|owner| owner.contains(part))
            }
        }
    }
}

/// Computes sort keys. It indexes the heartbeats only for the orders that need them.
struct Keys<'a> {
    known: Known<'a>,
    order: PartitionOrder,
    lags: Option<Lags<'a>>,
    held: BTreeMap<Partition, &'a Held>,
}

impl<'a> Keys<'a> {
    fn new(known: Known<'a>, request: &v1::SearchPartitionsRequest) -> Self {
        let (Known { id, group, heard, .. }, order) = (known, request.order());
        let needs_lags =
            request.only_lagging || matches!(order, PartitionOrder::Lag | PartitionOrder::State);
        let lags = needs_lags.then(|| Lags::new(id, group, heard));

        let mut held = BTreeMap::new();
        if order == PartitionOrder::Position
            && let Some(reports) = heard.statuses.and_then(|statuses| statuses.members.get(id))
        {
            let grants = reports.values().flat_map(|report| being_read(group, report));
            held = grants.map(|held| (held.partition, held)).collect();
        }
        Self { known, order, lags, held }
    }

    fn of(&self, row: &Row<'a>) -> Option<Key<'a>> {
        let number = match self.order {
            PartitionOrder::Unspecified => return Some(row.name()),
            PartitionOrder::Owner => return Some((row.owner()?, 0)),
            PartitionOrder::State => self.state_rank(row),
            PartitionOrder::Epoch => row.found.epoch.map(Epoch::get)?,
            PartitionOrder::Position => match self.held.get(&row.partition) {
                Some(held) => held.position,
                None => super::heard::committed(row.found, None)?,
            },
            PartitionOrder::Lag => self.lag(row)?,
            PartitionOrder::Changed => row.found.changed_at.0,
        };
        Some(("", number))
    }

    fn lag(&self, row: &Row<'_>) -> Option<u64> {
        Some(self.lags.as_ref()?.of(row.partition)?.records)
    }

    fn diagnosis(&self, row: &Row<'_>) -> Option<Diagnosis> {
        self.known.of_partition(row.partition, row.found)
    }

    /// The severity in the highest byte, and the inverted lag below it.
    fn state_rank(&self, row: &Row<'_>) -> u64 {
        const LAG_MAX: u64 = u64::MAX >> 8;
        let severity = self.diagnosis(row).map_or(u8::MAX.into(), |found| found.severity());
        let lag = self.lag(row).filter(|lag| *lag >= RANKED_LAG_MIN).unwrap_or(0);
        severity << 56 | LAG_MAX.saturating_sub(lag)
    }
}

fn describe(known: Known<'_>, row: &Row<'_>, with_history: bool) -> v1::FoundPartition {
    let Row { partition, found, .. } = *row;
    let diagnosis = known.of_partition(partition, found);
    let info = v1::PartitionInfo {
        lag: lag::of_partition(known.id, known.group, partition, found, known.heard),
        ..describe_partition(known, partition, found, diagnosis.as_ref())
    };

    let past = with_history.then(|| history(known.state, known.id, partition, found, None));
    let v1::HistoryResponse { grants, known_from_unix_ms, .. } =
        past.and_then(Result::ok).unwrap_or_default();
    v1::FoundPartition { info: Some(info), grants, known_from_unix_ms }
}
