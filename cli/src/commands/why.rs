//! Why something does not run: the cause, the next step, and what is known. The coordinator finds the cause.

use clap::Args;
use serde_json::json;
use tenure_proto::v1;

use crate::client::lookup::find_partition;
use crate::client::{Cluster, Ownership, QueryArgs};
use crate::error::Failure;
use crate::render::history::{grant_json, grants_table};
use crate::render::metadata::Metadata;
use crate::render::tables::{
    diagnosis_json, member_json, members_table, partition_facts, partitions_json, partitions_table,
};
use crate::render::{line, shown};

/// Diagnose a problem and print the next step.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tenure why billing
  tenure why billing orders/7")]
pub(crate) struct WhyArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partition, as TOPIC/INDEX, or member. Default: the most severe problem of the group.
    #[arg(value_name = "PARTITION|MEMBER")]
    pub(crate) subject: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Newest grants of a partition that are shown.
const GRANTS_SHOWN: usize = 5;

/// What is known of the group, the partition or the member that was asked about.
struct Evidence {
    diagnosis: Option<v1::Diagnosis>,
    partitions: Vec<v1::PartitionInfo>,
    members: Vec<v1::MemberInfo>,
    /// Of one partition alone.
    grants: Option<Vec<v1::GrantRecord>>,
    /// Why it is where it is.
    why: String,
}

pub(crate) async fn run(args: &WhyArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let group = cluster.describe(&args.group).await?;
    let subject = args.subject.as_deref();
    let is_known = subject.is_some() || group.partitions.iter().all(|info| info.error.is_some());
    let member = group.members.iter().find(|member| Some(member.member.as_str()) == subject);
    let found = match (subject, member) {
        (None, _) => of_group(group),
        (Some(_), Some(member)) => of_member(&group, member),
        (Some(gone), None) if !gone.contains('/') => {
            let message = format!(
                "UNKNOWN_MEMBER: the group has no member {gone}\n\
                 next: `tenure members {}` lists the members; a partition is written TOPIC/INDEX",
                args.group
            );
            return Err(Failure::failed(message));
        }
        (Some(partition), None) => of_partition(&cluster, args, &group, partition).await?,
    };
    let none = Metadata::default();
    let json = json!({
        "diagnosis": diagnosis_json(found.diagnosis.as_ref()),
        "why": found.why,
        "partitions": partitions_json(&found.partitions, &none),
        "members": found.members.iter().map(member_json).collect::<Vec<_>>(),
        "grants": found.grants.iter().flatten().map(grant_json).collect::<Vec<_>>(),
    });
    cluster.print(json, || {
        if let Some(diagnosis) = &found.diagnosis {
            // One member or partition that waits is no problem of its group.
            if subject.is_none() && diagnosis.passes && is_known {
                line(format_args!(
                    "nothing is wrong with {}: {}",
                    args.group,
                    shown(&diagnosis.cause)
                ));
            } else {
                line(shown(&diagnosis.cause));
            }
            line(format_args!("next: {}", shown(&diagnosis.next)));
        } else if !is_known || found.partitions.iter().any(|info| info.error.is_none()) {
            line("not known: the raft leader does not answer, or has not heard the owner yet");
            line("next: look again; `tenure cluster` shows the raft leader");
        } else {
            line(format_args!("nothing is wrong with {}", subject.unwrap_or(&args.group)));
            line("next: nothing");
        }
        if let ([info], Some(_)) = (found.partitions.as_slice(), &found.grants) {
            line("");
            partition_facts(info, &found.why);
        } else if !found.partitions.is_empty() {
            line("");
            partitions_table(&found.partitions, &none, cluster.wide);
        }
        if !found.members.is_empty() {
            line("");
            members_table(&found.members, cluster.wide);
        }
        if let Some(grants) = &found.grants {
            line("");
            grants_table(grants, cluster.wide);
        }
    });
    Ok(())
}

/// Everything that has a problem.
fn of_group(group: v1::DescribeGroupResponse) -> Evidence {
    let v1::DescribeGroupResponse { diagnosis, mut partitions, mut members, .. } = group;
    partitions.retain(|info| info.diagnosis.is_some());
    members.retain(|member| member.diagnosis.is_some());
    Evidence { diagnosis, partitions, members, grants: None, why: String::new() }
}

/// The member, what it owns, and what it is to own.
fn of_member(group: &v1::DescribeGroupResponse, member: &v1::MemberInfo) -> Evidence {
    let name = &member.member;
    let concerned = group.partitions.iter();
    let concerned = concerned.filter(|info| info.member == *name || info.target_member == *name);
    Evidence {
        diagnosis: member.diagnosis.clone(),
        partitions: concerned.cloned().collect(),
        members: vec![member.clone()],
        grants: None,
        why: String::new(),
    }
}

/// The partition, its present and its next owner, and who had it before.
async fn of_partition(
    cluster: &Cluster,
    args: &WhyArgs,
    group: &v1::DescribeGroupResponse,
    text: &str,
) -> Result<Evidence, Failure> {
    let partition = find_partition(group, text)?;
    let is_meant = |info: &&v1::PartitionInfo| info.partition.as_ref() == Some(&partition);
    let partitions: Vec<_> = group.partitions.iter().filter(is_meant).cloned().collect();
    let concerned = |member: &&v1::MemberInfo| {
        let name = &member.member;
        partitions.iter().any(|info| info.member == *name || info.target_member == *name)
    };
    let members = group.members.iter().filter(concerned).cloned().collect();
    let request = v1::HistoryRequest {
        group: args.group.clone(),
        partition: Some(partition.clone()),
        at: None,
        explain: true,
    };
    let v1::HistoryResponse { mut grants, why, .. } =
        cluster.read(Ownership::history, request).await?;
    let grants = grants.split_off(grants.len().saturating_sub(GRANTS_SHOWN));
    let diagnosis = partitions.iter().find_map(|info| info.diagnosis.clone());
    Ok(Evidence { diagnosis, partitions, members, grants: Some(grants), why })
}
