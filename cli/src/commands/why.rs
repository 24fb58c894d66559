//! Why something does not run: the cause, the next step, and what is known. The coordinator finds the cause.

mod verdict;

use clap::Args;
use serde_json::json;
use tenure_proto::v1;

use self::verdict::Verdict;
use crate::client::lookup::{member_id, unknown_member, whole};
use crate::client::problems::{self, Problem};
use crate::client::survey::Survey;
use crate::client::{Cluster, Ownership, QueryArgs};
use crate::error::Failure;
use crate::render::diagnosis::diagnosis_text;
use crate::render::history::{grant_json, grants_table};
use crate::render::letters::{stored_json, stored_line};
use crate::render::metadata::Metadata;
use crate::render::tables::{
    diagnosis_json, member_json, members_table, partition_facts, partitions_json, partitions_table,
    stored_rows_json, stored_rows_table, summary_json, urgency,
};
use crate::render::{count, line, shown};

/// Diagnose a problem and print the next step.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes with --exit-code: 0 healthy, or the cause is temporary or intended; 1 the query failed; \
3 the status is unknown; 4 there is a problem. Stored dead letters do not affect the code.

Examples:
  tenure why
  tenure why billing
  tenure why billing orders/7
  tenure why billing --exit-code")]
pub(crate) struct WhyArgs {
    /// Name of the group. Default: the nodes and all groups.
    pub(crate) group: Option<String>,
    /// Partition, as TOPIC/INDEX, or member, by ID or unique client name. Default: the most severe problem of the group.
    #[arg(value_name = "PARTITION|MEMBER")]
    pub(crate) subject: Option<String>,
    /// Exit with 4 if there is a problem, and with 3 if the status is unknown.
    #[arg(long)]
    pub(crate) exit_code: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Partitions that are shown without `--wide`.
const PARTITIONS_SHOWN: usize = 50;

const UNKNOWN: &str = "\
status unknown: the Raft leader is unreachable, or has no heartbeat from an owner yet
next: retry; `tenure cluster` shows the Raft leader";

/// Newest grants of a partition that are shown.
const GRANTS_SHOWN: usize = 5;

/// What is known of the group, the partition or the member that was asked about.
struct Evidence {
    /// Whether all owners have reported their status.
    is_known: bool,
    diagnosis: Option<v1::Diagnosis>,
    partitions: Vec<v1::PartitionInfo>,
    members: Vec<v1::MemberInfo>,
    /// Of one partition alone.
    grants: Option<Vec<v1::GrantRecord>>,
    /// Of the group alone. A more severe problem must not hide them.
    unserved_rows: Vec<v1::StoredRows>,
    stored_letters: Option<v1::StoredLetters>,
    /// Why it is where it is.
    why: String,
    /// What to do if the subject has no problem itself.
    next: Option<String>,
}

pub(crate) async fn run(args: &WhyArgs) -> Result<(), Failure> {
    let verdict = diagnose(args).await?;
    if args.exit_code { verdict.into_result() } else { Ok(()) }
}

async fn diagnose(args: &WhyArgs) -> Result<Verdict, Failure> {
    let cluster = Cluster::new(&args.query);
    let Some(group) = &args.group else { return of_cluster(&cluster).await };
    let found = match &args.subject {
        None => of_group(&cluster, group).await?,
        Some(name) if name.contains('/') => of_partition(&cluster, group, name).await?,
        Some(name) => of_member(&cluster, group, name).await?,
    };

    let json = json!({
        "diagnosis": diagnosis_json(found.diagnosis.as_ref()),
        "why": found.why,
        "unserved_rows": stored_rows_json(&found.unserved_rows),
        "stored_letters": found.stored_letters.map(stored_json),
        "members": found.members.iter().map(member_json).collect::<Vec<_>>(),
        "grants": found.grants.iter().flatten().map(grant_json).collect::<Vec<_>>(),
    });
    let none = Metadata::default();
    cluster.print_rows(json, "partitions", partitions_json(&found.partitions, &none), || {
        found.print_verdict(args.subject.as_ref().unwrap_or(group));
        found.print_details(cluster.wide);
    });
    Ok(Verdict::of(found.diagnosis.as_ref(), found.is_known))
}

impl Evidence {
    fn print_verdict(&self, subject: &str) {
        match &self.diagnosis {
            Some(found) => line(diagnosis_text(found)),
            None if self.is_known => {
                let next = self.next.as_deref().unwrap_or("nothing");
                line(format_args!("nothing is wrong with {subject}\nnext: {}", shown(next)))
            }
            None => line(UNKNOWN),
        }
    }

    fn print_details(&self, wide: bool) {
        if let ([info], Some(_)) = (self.partitions.as_slice(), &self.grants) {
            line("");
            partition_facts(info, &self.why);
        } else if !self.partitions.is_empty() {
            line("");
            self.print_partitions(wide);
        }
        if !self.members.is_empty() {
            line("");
            members_table(&self.members, wide);
        }
        if let Some(stored) = self.stored_letters.and_then(stored_line)
            && self.diagnosis.as_ref().is_none_or(|found| found.problem != "letters-stored")
        {
            line(format_args!("\n{stored}"));
        }
        if !self.unserved_rows.is_empty() {
            line("\ndeferred records, dead letters and outbox rows that no process serves:");
            stored_rows_table(&self.unserved_rows);
        }
        if let Some(grants) = &self.grants {
            line("");
            grants_table(grants, wide);
        }
    }

    fn print_partitions(&self, wide: bool) {
        let mut sorted = Vec::from_iter(&self.partitions);
        sorted.sort_by_key(|info| urgency(info));
        let limit = if wide { usize::MAX } else { PARTITIONS_SHOWN };
        let first: Vec<_> = sorted.into_iter().take(limit).cloned().collect();

        partitions_table(&first, &Metadata::default(), wide);
        if self.partitions.len() > limit {
            line(format_args!("and {} more; --wide shows all", self.partitions.len() - limit));
        }
    }
}

/// Prints the problems of the nodes and the most severe problem of each group.
async fn of_cluster(cluster: &Cluster) -> Result<Verdict, Failure> {
    let listed = cluster.read(Ownership::list_groups, v1::ListGroupsRequest {}).await?;
    let survey = Survey::take(cluster).await?;
    let (status, down) = (&survey.status, survey.down());
    let problems = problems::find(&survey, &down);

    let total = listed.groups.len();
    let mut groups = listed.groups;
    groups.retain(|group| group_verdict(group).is_some());
    groups.sort_by_key(|group| group.diagnosis.as_ref().is_none_or(|found| found.passes));

    let json = json!({
        "nodes_down": down,
        "node_problems": problems,
        "groups_checked": total,
        "revision": listed.revision,
    });
    cluster.print_rows(json, "groups", groups.iter().map(summary_json), || {
        for Problem { message, next, .. } in &problems {
            line(format_args!("{}\nnext: {}\n", shown(message), shown(next)));
        }
        for group in &groups {
            line(format_args!("{}: {}\n", group.group, group_verdict(group).unwrap_or_default()));
        }
        line(format_args!(
            "{} of {} up; {} checked, {} to review",
            status.nodes.len() - down.len(),
            count(status.nodes.len(), "node"),
            count(total, "group"),
            groups.len()
        ));
    });

    let of_nodes = if problems.is_empty() {
        Verdict::of(None, status.leader == status.node)
    } else {
        Verdict::Problem
    };
    Ok(groups.iter().map(Verdict::of_listed).fold(of_nodes, Verdict::max))
}

/// The cause and the next step, unless the group is known to be healthy.
fn group_verdict(group: &v1::GroupSummary) -> Option<String> {
    match &group.diagnosis {
        Some(found) => Some(diagnosis_text(found)),
        None if group.health() == v1::Health::Healthy => None,
        None => group.not_advancing.is_none().then(|| UNKNOWN.to_owned()),
    }
}

fn are_reported(partitions: &[v1::PartitionInfo]) -> bool {
    partitions.iter().all(is_reported)
}

/// A new owner has not sent a heartbeat yet, but its partition cannot have stalled either.
const fn is_reported(info: &v1::PartitionInfo) -> bool {
    info.not_advancing.is_some()
}

/// The partitions and members that have a problem.
async fn of_group(cluster: &Cluster, group: &str) -> Result<Evidence, Failure> {
    let query = v1::QueryGroupRequest { only_problems: true, ..whole(group) };
    let v1::DescribeGroupResponse { diagnosis, mut partitions, mut members, summary, .. } =
        cluster.query(query).await?;

    let is_known = are_reported(&partitions);
    partitions.retain(|info| info.diagnosis.is_some());
    members.retain(|member| member.diagnosis.is_some());
    Ok(Evidence {
        diagnosis: most_severe(diagnosis, &partitions),
        is_known,
        partitions,
        members,
        grants: None,
        stored_letters: summary.as_ref().and_then(|summary| summary.stored_letters),
        unserved_rows: summary.unwrap_or_default().unserved_rows,
        why: String::new(),
        next: None,
    })
}

/// The overview of a large group diagnoses only a sample of its partitions.
fn most_severe<'a>(
    overview: Option<v1::Diagnosis>,
    partitions: impl IntoIterator<Item = &'a v1::PartitionInfo>,
) -> Option<v1::Diagnosis> {
    let all = overview
        .into_iter()
        .chain(partitions.into_iter().filter_map(|info| info.diagnosis.clone()));
    all.min_by_key(|found| found.passes)
}

/// A member and the partitions that it owns or is assigned.
async fn of_member(cluster: &Cluster, group: &str, name: &str) -> Result<Evidence, Failure> {
    let known = cluster.overview(group).await?.members;
    let name = member_id(name, &known);

    let query = v1::QueryGroupRequest { member: name.to_owned(), ..whole(group) };
    let v1::DescribeGroupResponse { partitions, members, .. } = cluster.query(query).await?;
    let Some(member) = members.iter().find(|info| info.member == name) else {
        let failure = unknown_member(group, name, &members);
        return Err(Failure::failed(failure.message + "; a partition is written TOPIC/INDEX"));
    };

    let owned = partitions.iter().filter(|info| info.member == name);
    Ok(Evidence {
        diagnosis: most_severe(member.diagnosis.clone(), owned),
        is_known: are_reported(&partitions),
        partitions,
        members: vec![member.clone()],
        grants: None,
        unserved_rows: Vec::new(),
        stored_letters: None,
        why: String::new(),
        next: None,
    })
}

/// A partition with its current, next and past owners.
async fn of_partition(cluster: &Cluster, group: &str, name: &str) -> Result<Evidence, Failure> {
    let info = cluster.partition(group, name).await?;
    let v1::DescribeGroupResponse { mut members, diagnosis, .. } = cluster.overview(group).await?;
    members.retain(|member| [&info.member, &info.target_member].contains(&&member.member));

    // Dead letters and stuck rows are reported for the group, although they may belong to this partition.
    let shared = diagnosis.filter(|found| found.partition.is_empty() && !found.passes);
    let next = shared.map(|found| {
        format!("`tenure why {group}` explains the problem {} of its group", found.problem)
    });

    let request = v1::HistoryRequest {
        group: group.to_owned(),
        partition: info.partition.clone(),
        at: None,
        explain: true,
    };
    let v1::HistoryResponse { mut grants, why, .. } =
        cluster.read(Ownership::history, request).await?;
    let grants = Some(grants.split_off(grants.len().saturating_sub(GRANTS_SHOWN)));

    Ok(Evidence {
        diagnosis: info.diagnosis.clone(),
        is_known: is_reported(&info),
        partitions: vec![info],
        members,
        grants,
        unserved_rows: Vec::new(),
        stored_letters: None,
        why,
        next,
    })
}
