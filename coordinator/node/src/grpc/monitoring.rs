//! Service `Monitoring`.

use tenure_core::State;
use tenure_model::{GroupId, Timestamp};
use tenure_proto::convert::{Malformed, at_most, name};
use tenure_proto::v1;
use tonic::{Request, Response, Status};

use super::Services;
use crate::access::Call;
use crate::clock::wall_clock;
use crate::error::CallError;
use crate::views::heard::heard;
use crate::views::search::search;

const ACTIVITY_GROUPS_MAX: usize = 100;
const PAGE_PARTITIONS_MAX: u32 = 500;

#[tonic::async_trait]
impl v1::monitoring_server::Monitoring for Services {
    async fn describe_caller(
        &self,
        request: Request<v1::DescribeCallerRequest>,
    ) -> Result<Response<v1::DescribeCallerResponse>, Status> {
        let call = Call::of(&request)?;
        let group = Some(request.get_ref().group.as_str()).filter(|group| !group.is_empty());
        if let Some(group) = group {
            call.permit(group)?;
        }

        let (name, role) = call.name_and_role(group);
        Ok(Response::new(v1::DescribeCallerResponse {
            name: name.to_owned(),
            role: role.to_string(),
        }))
    }

    async fn activity(
        &self,
        request: Request<v1::ActivityRequest>,
    ) -> Result<Response<v1::ActivityResponse>, Status> {
        let wire = request.get_ref();
        at_most("groups", wire.groups.len(), ACTIVITY_GROUPS_MAX)?;
        let mut ids: Vec<GroupId> = Vec::new();
        for group in &wire.groups {
            Call::of(&request)?.permit(group)?;
            ids.push(name("groups", group)?);
        }
        self.at_leader().await?;

        let (services, details, now_unix_ms) = (self.clone(), wire.details, wall_clock().0);
        let since = match wire.max_age_ms {
            0 => Timestamp(0),
            age_ms => Timestamp(now_unix_ms.saturating_sub(age_ms)),
        };
        let response = self.look(move |state| {
            let groups =
                ids.iter().map(|id| services.group_activity(state, id, since, details)).collect();
            let since_unix_ms = services.0.activity.series.lock().since.0;
            v1::ActivityResponse { groups, now_unix_ms, since_unix_ms }
        });
        Ok(Response::new(response.await?))
    }

    async fn search_partitions(
        &self,
        request: Request<v1::SearchPartitionsRequest>,
    ) -> Result<Response<v1::SearchPartitionsResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let mut wire = request.into_inner();
        let id: GroupId = name("group", &wire.group)?;
        at_most("limit", wire.limit as usize, PAGE_PARTITIONS_MAX as usize)?;
        if wire.limit == 0 {
            wire.limit = PAGE_PARTITIONS_MAX;
        }
        v1::PartitionOrder::try_from(wire.order).map_err(|error| Malformed::new("order", error))?;
        self.at_leader().await?;

        let statuses = self.statuses(Some(id.clone())).await;
        let found =
            self.look(move |state| search(state, &id, &wire, heard(state, statuses.as_ref())));
        Ok(Response::new(found.await?.map_err(CallError::from)?))
    }
}

impl Services {
    fn group_activity(
        &self,
        state: &State,
        id: &GroupId,
        since: Timestamp,
        details: bool,
    ) -> v1::GroupActivity {
        let samples = self.0.activity.series.lock().samples(id, since);
        let mut activity =
            v1::GroupActivity { group: id.to_string(), samples, ..Default::default() };

        if details {
            let refusals = self.0.activity.events.lock().refusals(id, since);
            activity.refusals = refusals.iter().map(|refusal| refusal.to_wire(state, id)).collect();
            activity.members = self.0.activity.series.lock().members(id);
        }
        activity
    }
}
