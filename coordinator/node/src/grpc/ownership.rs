//! Service `Ownership`.

use std::time::Duration;

use tenure_core::history::Past;
use tenure_core::{Rejection, State};
use tenure_model::{ErrorCode, GroupId, Incarnation, Index, Timestamp};
use tenure_proto::convert::{name, partition};
use tenure_proto::v1;
use tenure_proto::v1::history_request::At;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tonic::{Request, Response, Status};

use super::forwarding::Relay;
use super::{Services, validate, watching};
use crate::access::Call;
use crate::blocking::off_thread;
use crate::error::{CallError, unexpected};
use crate::leader::reasons;
use crate::raft::ProposeError;
use crate::replica::GroupMachine;
use crate::session::join::check_incarnation;
use crate::session::validate::optional;
use crate::views::heard::heard;
use crate::views::pages::{self, Page};
use crate::views::records::Question;
use crate::views::verify::verify;
use crate::views::{describe, history, records};

/// How long a node that is behind waits for a revision before it refers to the raft leader.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);

/// The page of a query without a limit. It fits into the 4 MiB that gRPC clients accept by default.
const DEFAULT_PAGE_PARTITIONS: u32 = 1_000;

#[tonic::async_trait]
impl v1::ownership_server::Ownership for Services {
    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let ask = |mut leader: OwnershipClient<Relay>, question| async move {
            leader.list_groups(question).await
        };
        let call = Call::of(&request)?;
        if let Some(mut answer) = self.ask_leader(&request, ask).await? {
            answer.get_mut().groups.retain(|group| call.sees(&group.group));
            return Ok(answer);
        }
        self.catch_up_if_leader().await?;
        let statuses = self.statuses(None).await;
        let mut listed = self
            .look(move |state| describe::list_groups(state, heard(state, statuses.as_ref())))
            .await?;
        listed.groups.retain(|group| call.sees(&group.group));
        Ok(Response::new(listed))
    }

    async fn describe_group(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let id: GroupId = name("group", &request.get_ref().group)?;
        let ask = |mut leader: OwnershipClient<Relay>, question| async move {
            leader.describe_group(question).await
        };
        if let Some(answer) = self.ask_leader(&request, ask).await? {
            return Ok(answer);
        }
        self.catch_up_if_leader().await?;
        let statuses = self.statuses(Some(id.clone())).await;
        let described = self.look(move |state| {
            let group = state.group(&id)?;
            let heard = heard(state, statuses.as_ref());
            Ok::<_, Rejection>(describe::describe_group(state, &id, group, heard))
        });
        Ok(Response::new(described.await?.map_err(CallError::from)?))
    }

    async fn query_group(
        &self,
        request: Request<v1::QueryGroupRequest>,
    ) -> Result<Response<v1::QueryGroupResponse>, Status> {
        let mut query = request.get_ref().clone();
        Call::of(&request)?.permit(&query.group)?;
        if query.limit == 0 && !query.overview {
            query.limit = DEFAULT_PAGE_PARTITIONS;
        }
        let page = Page::read(&query.group, &query.topic, query.from.as_ref(), query.limit)?;

        let ask = |mut leader: OwnershipClient<Relay>, question| async move {
            leader.query_group(question).await
        };
        if let Some(response) = self.ask_leader(&request, ask).await? {
            return Ok(response);
        }

        self.catch_up_if_leader().await?;
        let statuses = self.statuses(Some(page.group.clone())).await;
        let found = self.look(move |state| {
            pages::query_group(state, &page, &query, heard(state, statuses.as_ref()))
        });
        Ok(Response::new(found.await?.map_err(CallError::from)?))
    }

    async fn verify(
        &self,
        request: Request<v1::VerifyRequest>,
    ) -> Result<Response<v1::VerifyResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (group, member, grants) = validate::verify(request.get_ref())?;
        self.at_leader().await?;
        self.linearize().await?;
        let verified =
            self.0.raft.with_machine(|machine| verify(machine.state(), &group, &member, &grants));
        Ok(Response::new(verified.map_err(CallError::from)?))
    }

    type WatchStream = watching::WatchStream;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let call = Call::of(&request)?;
        let wire = request.get_ref();
        if !wire.group.is_empty() {
            call.permit(&wire.group)?;
        }
        let group = optional("group", &wire.group)?;
        let (from, seen) = (Index(wire.from_revision), Incarnation(wire.incarnation));
        Ok(Response::new(self.open_watch(call.clone(), group, from, seen, wire.findings).await?))
    }

    async fn history(
        &self,
        request: Request<v1::HistoryRequest>,
    ) -> Result<Response<v1::HistoryResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let mut wire = request.into_inner();
        let id: GroupId = name("group", &wire.group)?;
        self.resolve_topics(&wire.group, wire.partition.as_mut_slice()).await?;
        let partition = partition("partition", wire.partition.as_ref())?;
        let past = wire.at.map(|at| match at {
            At::Revision(revision) => Past::Revision(Index(revision)),
            At::TimeUnixMs(time) => Past::Time(Timestamp(time)),
        });
        self.catch_up_if_leader().await?;
        if let Some(Past::Revision(revision)) = past {
            self.reach(revision, revision).await?;
        }
        let mut response = self.0.raft.with_machine(|machine| {
            let state = machine.state();
            let found = state.partition(&id, partition);
            let told = match found {
                Ok(found) if state.resource_name(&id, partition).is_none() => {
                    history::history(state, &id, partition, found, past)
                }
                found => {
                    let grants = state.resource_grants(&id, partition);
                    if grants.is_empty() {
                        found?;
                    }
                    history::history_of_resource(state, &id, partition, grants, past)
                }
            };
            told.map_err(CallError::forgotten)
        })?;
        if wire.explain {
            let why = self.look(move |state| reasons::why(state, &id, partition)).await?;
            response.why = why.unwrap_or_default();
        }
        Ok(Response::new(response))
    }

    async fn group_history(
        &self,
        request: Request<v1::GroupHistoryRequest>,
    ) -> Result<Response<v1::GroupHistoryResponse>, Status> {
        use v1::group_history_request::At;

        let wire = request.get_ref();
        Call::of(&request)?.permit(&wire.group)?;
        let page = Page::read(&wire.group, &wire.topic, wire.from.as_ref(), wire.limit)?;
        let past = wire.at.map(|at| match at {
            At::Revision(revision) => Past::Revision(Index(revision)),
            At::TimeUnixMs(time) => Past::Time(Timestamp(time)),
        });

        self.catch_up_if_leader().await?;
        if let Some(Past::Revision(revision)) = past {
            self.reach(revision, revision).await?;
        }
        let found = self.look(move |state| pages::group_history(state, &page, past));
        Ok(Response::new(found.await?.map_err(CallError::from)?))
    }

    async fn find_records(
        &self,
        request: Request<v1::FindRecordsRequest>,
    ) -> Result<Response<v1::FindRecordsResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let question = Question::read(request.get_ref())?;
        self.at_leader().await?;
        self.linearize().await?;
        let statuses = self.statuses(Some(question.group.clone())).await;
        // It looks at all partitions: not while entries wait.
        let found =
            self.look(move |state| records::find(state, &question, statuses.as_ref())).await?;
        Ok(Response::new(found.map_err(CallError::from)?))
    }

    async fn signing_keys(
        &self,
        _request: Request<v1::SigningKeysRequest>,
    ) -> Result<Response<v1::SigningKeysResponse>, Status> {
        Ok(Response::new(v1::SigningKeysResponse { keys: self.0.signer.public_keys() }))
    }

    async fn describe_cluster(
        &self,
        _request: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let status = self.0.raft.status();
        let nodes = status.nodes.iter().map(|node| v1::NodeInfo {
            node: node.node.0,
            client_address: node.addresses.client_address.clone(),
            raft_address: node.addresses.raft_address.clone(),
            voter: node.is_voter,
        });
        Ok(Response::new(v1::DescribeClusterResponse {
            cluster: self.0.settings.cluster.clone(),
            node: status.node.0,
            leader: status.leader.map_or(0, |leader| leader.0),
            term: status.term.0,
            applied: status.applied.map_or(0, |index| index.0),
            nodes: nodes.collect(),
        }))
    }
}

impl Services {
    /// Looks at the whole state as it is now. It takes long where there are many partitions: entries do not wait for it.
    pub(super) async fn look<T: Send + 'static>(
        &self,
        action: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let state = self.0.raft.with_machine(GroupMachine::state_now);
        off_thread(move || action(&state)).await.map_err(|_panic| unexpected("look at the state"))
    }

    /// Refuses a caller that has seen a later incarnation of the cluster.
    pub(super) fn check_incarnation(&self, seen: Incarnation) -> Result<Incarnation, CallError> {
        self.0.raft.with_machine(|machine| check_incarnation(machine.state(), seen))
    }

    /// The raft leader answers with everything committed; another node that answers by itself with what it has, and its
    /// revision, as long as a majority is there.
    pub(super) async fn catch_up_if_leader(&self) -> Result<(), CallError> {
        self.check_majority()?;
        let is_me = self.0.raft.leadership().borrow().is_me;
        if is_me {
            self.check_serving().await?;
            self.linearize().await?;
        }
        Ok(())
    }
}

impl Services {
    /// Goes on once this node has applied `revision`. The raft leader, which has just caught up, answers at once;
    /// another node waits a moment, and then refers to the leader. `asked` is what the caller asked for.
    pub(super) async fn reach(&self, revision: Index, asked: Index) -> Result<(), CallError> {
        let mut applied = self.0.raft.applied();
        let leads = self.0.raft.leadership().borrow().is_me;
        if !leads {
            let reached = applied.wait_for(|applied| *applied >= revision);
            let reached =
                tokio::time::timeout(CATCH_UP_WAIT, reached).await.map(|reached| reached.is_ok());
            match reached {
                Ok(true) => return Ok(()),
                Ok(false) => return Err(ProposeError::Stopped.into()),
                Err(_elapsed) => self.at_leader().await?,
            }
        }
        let stands_at = *applied.borrow();
        if stands_at >= revision {
            return Ok(());
        }
        Err(CallError::new(
            ErrorCode::InvalidArgument,
            format!(
                "revision {asked} is ahead of the cluster, which is at {stands_at}: list the groups and resume \
                 after the revision of the list; a newly bootstrapped cluster counts from the start"
            ),
        ))
    }
}
