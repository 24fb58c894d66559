//! Service `Offsets`.

use tenure_core::{Command, Rejection, Reply, State};
use tenure_model::{GroupId, Partition};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;
use tonic::{Request, Response, Status};

use super::{Services, validate};
use crate::access::Call;
use crate::driver;
use crate::error::unexpected;
use crate::views::lag;

#[tonic::async_trait]
impl v1::offsets_server::Offsets for Services {
    async fn commit(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (commit, secret) = validate::commit(request.into_inner())?;
        self.at_leader().await?;
        self.check_secret(&commit.group, &commit.member, secret).await?;
        let group = commit.group.clone();
        let grants: Vec<_> = commit.commits.iter().map(|one| (one.partition, one.epoch)).collect();
        let proposed = self.0.proposer.propose(Command::CommitOffsets(commit)).await;
        let verdict = proposed?;
        let refusal = |rejection| self.refusal(&group, rejection);
        let verdicts = match verdict.result().map_err(refusal)? {
            Reply::Verdicts(verdicts) => verdicts,
            Reply::Joined { .. } | Reply::Done | Reply::Operated { .. } => {
                return Err(unexpected("commit").into());
            }
        };
        for (grant, verdict) in grants.into_iter().zip(verdicts) {
            if let Err(rejection) = verdict {
                self.record_rejected_commit(&group, grant, rejection);
            }
        }

        let verdicts = verdicts.iter().map(|verdict| v1::CommitVerdict {
            error: verdict.as_ref().err().map(|rejection| refusal(rejection).to_wire()),
        });
        let verdicts = verdicts.collect();
        Ok(Response::new(v1::CommitResponse { verdicts, index: verdict.index.0 }))
    }

    async fn rewind(
        &self,
        request: Request<v1::RewindRequest>,
    ) -> Result<Response<v1::RewindResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (rewind, secret) = validate::rewind(request.into_inner())?;
        self.at_leader().await?;
        self.check_secret(&rewind.group, &rewind.member, secret).await?;
        let group = rewind.group.clone();
        let proposed = self.0.proposer.propose(Command::RewindOffset(rewind)).await;
        let verdict = proposed?;
        verdict.result().map_err(|rejection| self.refusal(&group, rejection))?;
        Ok(Response::new(v1::RewindResponse { index: verdict.index.0 }))
    }

    async fn advance_reset(
        &self,
        request: Request<v1::AdvanceResetRequest>,
    ) -> Result<Response<v1::AdvanceResetResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (advance, secret) = validate::advance_reset(request.get_ref())?;
        self.at_leader().await?;
        self.check_secret(&advance.group, &advance.member, secret).await?;
        let group = advance.group.clone();
        let verdict = self.0.proposer.propose(Command::AdvanceReset(advance)).await?;
        verdict.result().map_err(|rejection| self.refusal(&group, rejection))?;
        Ok(Response::new(v1::AdvanceResetResponse { index: verdict.index.0 }))
    }

    async fn fetch(
        &self,
        request: Request<v1::FetchRequest>,
    ) -> Result<Response<v1::FetchResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let mut wire = request.into_inner();
        self.resolve_topics(&wire.group, &mut wire.partitions).await?;
        let (group, partitions) = validate::fetch(&wire)?;
        self.at_leader().await?;
        self.linearize().await?;
        let fetched =
            self.0.raft.with_machine(|machine| fetch(machine.state(), &group, &partitions));
        Ok(Response::new(fetched.map_err(|rejection| self.refusal(&group, rejection))?))
    }

    async fn report_ends(
        &self,
        request: Request<v1::ReportEndsRequest>,
    ) -> Result<Response<v1::ReportEndsResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (group, ends) = lag::ends(request.get_ref())?;
        self.at_leader().await?;
        let known = self.0.raft.with_machine(|machine| machine.state().group(&group).map(drop));
        known.map_err(|rejection| self.refusal(&group, rejection))?;
        self.0.driver.send(driver::Request::Ends { group, ends }).await;
        Ok(Response::new(v1::ReportEndsResponse {}))
    }
}

fn fetch(
    state: &State,
    group: &GroupId,
    partitions: &[Partition],
) -> Result<v1::FetchResponse, Rejection> {
    let found = state.group(group)?;
    let all: Vec<Partition>;
    let partitions = if partitions.is_empty() {
        all = found.partitions.keys().copied().collect();
        &all
    } else {
        partitions
    };
    let offset = |partition: &Partition| {
        let committed = state.committed(group, *partition)?;

        Ok(v1::CommittedOffset {
            partition: Some(partition_to_wire(*partition)),
            topic: state.topic_name(group, *partition).to_owned(),
            next_offset: committed.map(|committed| committed.next_offset.get()),
            epoch: committed.map_or(0, |committed| committed.epoch.get()),
            metadata: committed.map_or_else(Vec::new, |committed| committed.metadata.clone()),
        })
    };
    let offsets = partitions.iter().map(offset).collect::<Result<_, Rejection>>()?;
    Ok(v1::FetchResponse { offsets, index: state.applied.0 })
}
