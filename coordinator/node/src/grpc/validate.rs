//! The edge: from requests to commands. What is malformed is refused here, by the name of the field.

use tenure_core::command::{
    AdvanceReset, CommitOffsets, OffsetCommit, OperatorContext, RewindOffset,
};
use tenure_core::intent::{IntentId, Scope, Selector};
use tenure_model::limits::{NAME_BYTES_MAX, REASON_BYTES_MAX, REQUEST_PARTITIONS_MAX};
use tenure_model::{CommitSequence, Epoch, GroupId, MemberId, Partition, RequestId, SecretHash};
use tenure_proto::convert::{Malformed, at_most, epoch, name, next_offset, offset_move, partition};
use tenure_proto::v1;

use crate::raft::NodeId;
use crate::session::validate::{Seen, read_label, secret};
pub use crate::session::validate::{
    acquired, join, leave, prepared, release, report, report_topics, text,
};
use crate::settings::is_address;

/// Reads what an operator wants, and of what. Fields that do not belong to its kind are refused.
pub fn intent(wire: &v1::ChangeIntentRequest) -> Result<IntentId, Malformed> {
    let names_members =
        !wire.member.is_empty() || !wire.instance_id.is_empty() || wire.label.is_some();
    let members = |kind: fn(Selector) -> IntentId| {
        if wire.partition.is_some() || !wire.topic.is_empty() {
            return Err(Malformed::new(
                "kind",
                format!("is {}, which is about members", wire.kind),
            ));
        }
        Ok(kind(selector(wire)?))
    };
    let partitions = |kind: fn(Scope) -> IntentId| {
        if names_members {
            let problem = format!("is {}, which is about partitions", wire.kind);
            return Err(Malformed::new("kind", problem));
        }
        Ok(kind(scope(wire)?))
    };
    match wire.kind.as_str() {
        "fence" if names_members || wire.partition.is_some() || !wire.topic.is_empty() => Err(
            Malformed::new("kind", "is fence, which is about the whole group: name nothing else"),
        ),
        "fence" => Ok(IntentId::Fence),
        "pin" => Ok(IntentId::Pin(partition("partition", wire.partition.as_ref())?)),
        "freeze" => partitions(IntentId::Freeze),
        "pause" => partitions(IntentId::Pause),
        "drain" => members(IntentId::Drain),
        "cordon" => members(IntentId::Cordon),
        "cap" => members(IntentId::Cap),
        other => {
            let problem =
                format!("is {other:?}: use fence, freeze, pause, drain, cordon, cap or pin");
            Err(Malformed::new("kind", problem))
        }
    }
}

fn scope(wire: &v1::ChangeIntentRequest) -> Result<Scope, Malformed> {
    match (&wire.partition, wire.topic.as_str()) {
        (None, "") => Ok(Scope::Group),
        (None, topic) => Ok(Scope::Topic(name("topic", topic)?)),
        (found, "") => Ok(Scope::Partition(partition("partition", found.as_ref())?)),
        (Some(_), _) => {
            Err(Malformed::new("topic", "is set together with partition: set only one"))
        }
    }
}

fn selector(wire: &v1::ChangeIntentRequest) -> Result<Selector, Malformed> {
    match (wire.member.as_str(), wire.instance_id.as_str(), &wire.label) {
        (member, "", None) => Ok(Selector::Member(name("member", member)?)),
        ("", instance, None) => Ok(Selector::Instance(name("instance_id", instance)?)),
        ("", "", Some(label)) => {
            let (name, value) = read_label("label", label)?;
            Ok(Selector::Label { name, value })
        }
        _ => {
            let problem = "is set together with instance_id or label: set only one";
            Err(Malformed::new("member", problem))
        }
    }
}

/// Reads a commit of offsets, and what its caller proves itself by.
pub fn commit(wire: v1::CommitRequest) -> Result<(CommitOffsets, SecretHash), Malformed> {
    const FIELD: &str = "commits";
    let group = name("group", &wire.group)?;
    let member = name("member", &wire.member)?;
    if wire.commits.is_empty() {
        return Err(Malformed::new(FIELD, "is empty: name at least one partition"));
    }
    at_most(FIELD, wire.commits.len(), REQUEST_PARTITIONS_MAX)?;
    let mut seen = Seen::new(FIELD);
    let commits = wire.commits.into_iter().map(|commit| {
        if commit.sequence == 0 {
            return Err(Malformed::new(FIELD, "sequence is 0: count from 1 within an epoch"));
        }
        Ok(OffsetCommit {
            partition: seen.once(partition(FIELD, commit.partition.as_ref())?)?,
            epoch: epoch(FIELD, commit.epoch)?,
            sequence: CommitSequence(commit.sequence),
            next_offset: next_offset(FIELD, commit.next_offset)?,
            metadata: commit.metadata,
            leader_epoch: commit.leader_epoch,
        })
    });
    let commits = commits.collect::<Result<_, Malformed>>()?;
    Ok((CommitOffsets { group, member, commits }, secret("secret", &wire.secret)?))
}

/// Reads a rewind of one offset, and what its caller proves itself by.
pub fn rewind(wire: v1::RewindRequest) -> Result<(RewindOffset, SecretHash), Malformed> {
    let v1::RewindRequest { group, member, commit, request, secret } = wire;
    let one = v1::CommitRequest { group, member, commits: commit.into_iter().collect(), secret };
    let (CommitOffsets { group, member, commits }, secret) = self::commit(one)?;
    let commit = commits.into_iter().next();
    let commit = commit.ok_or_else(|| Malformed::new("commit", "is missing: name the offset"))?;
    let request = name("request", &request)?;
    Ok((RewindOffset { group, member, commit, request }, secret))
}

/// Reads how far an owner is with a reset, and what it proves itself by.
pub fn advance_reset(
    wire: &v1::AdvanceResetRequest,
) -> Result<(AdvanceReset, SecretHash), Malformed> {
    let advance = AdvanceReset {
        group: name("group", &wire.group)?,
        member: name("member", &wire.member)?,
        partition: partition("partition", wire.partition.as_ref())?,
        epoch: epoch("epoch", wire.epoch)?,
        request: name("request", &wire.request)?,
        found: wire.found.as_ref().map(|found| offset_move("found", found)).transpose()?,
        is_kept: wire.kept,
    };
    Ok((advance, secret("secret", &wire.secret)?))
}

/// Reads a fetch: the group, and the partitions; none means all.
pub fn fetch(wire: &v1::FetchRequest) -> Result<(GroupId, Vec<Partition>), Malformed> {
    let group = name("group", &wire.group)?;
    at_most("partitions", wire.partitions.len(), REQUEST_PARTITIONS_MAX)?;
    Ok((group, partitions(&wire.partitions)?))
}

pub(super) fn partitions(wire: &[v1::Partition]) -> Result<Vec<Partition>, Malformed> {
    let mut seen = Seen::new("partitions");
    wire.iter().map(|wire| seen.once(partition("partitions", Some(wire))?)).collect()
}

/// Grants to verify, and whose they are said to be.
pub type Verify = (GroupId, MemberId, Vec<(Partition, Epoch)>);

/// Reads a verify.
pub fn verify(wire: &v1::VerifyRequest) -> Result<Verify, Malformed> {
    let group = name("group", &wire.group)?;
    let member = name("member", &wire.member)?;
    if wire.grants.is_empty() {
        return Err(Malformed::new("grants", "is empty: name at least one grant"));
    }
    at_most("grants", wire.grants.len(), REQUEST_PARTITIONS_MAX)?;
    let mut seen = Seen::new("grants");
    let grants = wire.grants.iter().map(|grant| {
        let partition = seen.once(partition("grants", grant.partition.as_ref())?)?;
        Ok((partition, epoch("grants", grant.epoch)?))
    });
    Ok((group, member, grants.collect::<Result<_, Malformed>>()?))
}

/// Reads who asks and why; makes a request id when there is none. Also says whether it is a dry run.
pub fn operator(
    wire: Option<&v1::OperatorContext>,
    is_authenticated: bool,
) -> Result<(OperatorContext, bool), Malformed> {
    let wire = wire.ok_or_else(|| Malformed::new("context", "is missing: set actor and reason"))?;
    let request = match wire.request_id.as_str() {
        "" => name("context.request_id", &format!("op-{:032x}", rand::random::<u128>()))?,
        given => name::<RequestId>("context.request_id", given)?,
    };
    if wire.reason.trim().is_empty() {
        let problem = format!("is empty: specify a reason of 1 to {REASON_BYTES_MAX} bytes");
        return Err(Malformed::new("context.reason", problem));
    }
    if wire.actor.trim().is_empty() && !(is_authenticated && wire.actor.is_empty()) {
        let problem = format!("is empty: specify a name of 1 to {NAME_BYTES_MAX} bytes");
        return Err(Malformed::new("context.actor", problem));
    }
    let operator = OperatorContext {
        request,
        reason: text("context.reason", &wire.reason, REASON_BYTES_MAX)?,
        actor: text("context.actor", &wire.actor, NAME_BYTES_MAX)?,
    };
    Ok((operator, wire.dry_run))
}

/// Who changes the cluster, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterChange {
    pub actor: String,
    pub reason: String,
}

/// Reads who changes the cluster and why.
pub fn cluster_change(
    wire: Option<&v1::ClusterChange>,
    is_authenticated: bool,
) -> Result<ClusterChange, Malformed> {
    let wire = wire.ok_or_else(|| Malformed::new("change", "is missing: set actor and reason"))?;
    if wire.reason.trim().is_empty() {
        let problem = format!("is empty: specify a reason of 1 to {REASON_BYTES_MAX} bytes");
        return Err(Malformed::new("change.reason", problem));
    }
    if wire.actor.trim().is_empty() && !(is_authenticated && wire.actor.is_empty()) {
        let problem = format!("is empty: specify a name of 1 to {NAME_BYTES_MAX} bytes");
        return Err(Malformed::new("change.actor", problem));
    }
    Ok(ClusterChange {
        actor: text("change.actor", &wire.actor, NAME_BYTES_MAX)?,
        reason: text("change.reason", &wire.reason, REASON_BYTES_MAX)?,
    })
}

/// Reads the id of a node.
pub fn node(field: &'static str, node: u64) -> Result<NodeId, Malformed> {
    if node == 0 || node >> 63 != 0 {
        return Err(Malformed::new(field, format!("is {node}: give 1 to 2^63 - 1")));
    }
    Ok(NodeId(node))
}

/// Reads an address as `host:port`.
pub fn address(field: &'static str, address: &str) -> Result<String, Malformed> {
    if !is_address(address) {
        return Err(Malformed::new(field, format!("is {address:?}: write host:port")));
    }
    text(field, address, REASON_BYTES_MAX)
}
