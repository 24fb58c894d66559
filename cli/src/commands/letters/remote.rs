//! Dead letters through the cluster, which passes each request to a running member.

use std::time::Duration;

use serde_json::json;
use tenure_model::ErrorCode;
use tenure_model::letters::PAGE_MAX;
use tenure_proto::{error_of_status, v1};
use tenure_sdk::session::{Channel, Repeat};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

use super::render::to_hex;
use super::store::{Change, Content, Letter};
use super::{ChangeArgs, ListArgs, Listing, Selection, TargetArgs};
use crate::client::operator::actor;
use crate::client::{Cluster, Letters, Nodes, QueryArgs, Service as _, request_id};
use crate::error::Failure;
use crate::render::shown;

/// A cluster that is down is reported long before the timeout of a request.
const CONNECT_MS_MAX: u64 = 20_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The feature level that has the calls.
const LEVEL: u32 = 6;

pub(super) struct Remote {
    cluster: Cluster,
    group: String,
    timeout: Duration,
}

impl Remote {
    pub(super) async fn open(target: &TargetArgs) -> Result<Self, Failure> {
        let connect = *target.cluster.connect.clone().map_err(Failure::usage)?;
        let timeout_ms = target.timeout_ms.min(CONNECT_MS_MAX);
        let cluster =
            Cluster::new(&QueryArgs { connect, output: target.output, wide: false, timeout_ms });

        let group = target.group.to_string();
        cluster.overview(&group).await?;
        Ok(Self { cluster, group, timeout: Duration::from_millis(target.timeout_ms) })
    }

    pub(super) async fn list(&self, args: &ListArgs) -> Result<Listing, Failure> {
        let mut listing = Listing { next_page: args.page.clone(), ..Listing::default() };
        let mut wanted = args.limit;
        loop {
            let limit = wanted.min(PAGE_MAX);
            let request = v1::ListLettersRequest {
                limit,
                page_token: listing.next_page.take().unwrap_or_default(),
                by_reason: args.by_reason,
                ..self.list_request(&args.selection)
            };
            let page = Box::pin(self.call(Letters::list, request, None)).await?;

            for notice in notices(&page) {
                if !listing.notices.contains(&notice) {
                    listing.notices.push(notice);
                }
            }
            listing.total = page.total;
            listing.letters.extend(page.letters.iter().map(letter));
            listing.reasons.extend(page.reasons.into_iter().map(|one| (one.reason, one.count)));
            listing.next_page = (!page.next_page_token.is_empty()).then_some(page.next_page_token);

            wanted -= limit;
            if wanted == 0 || listing.next_page.is_none() {
                return Ok(listing);
            }
        }
    }

    pub(super) async fn get(
        &self,
        selection: &Selection,
    ) -> Result<Option<(Letter, Content)>, Failure> {
        let request = v1::ListLettersRequest { content: true, ..self.list_request(selection) };
        let page = Box::pin(self.call(Letters::list, request, None)).await?;
        let Some(found) = page.letters.first() else { return Ok(None) };

        let headers = found.headers.iter().map(|one| (&one.name, one.value.as_deref().map(to_hex)));
        let content = Content {
            value: found.value.clone().map(|value| value.data),
            headers: json!(Vec::from_iter(headers)).to_string(),
            notices: notices(&page),
        };
        Ok(Some((letter(found), content)))
    }

    pub(super) async fn change(
        &self,
        args: &ChangeArgs,
        change: Change,
    ) -> Result<v1::ChangeLettersResponse, Failure> {
        let id = args.request_id.clone().unwrap_or_else(request_id);
        let context = v1::OperatorContext {
            request_id: id.clone(),
            reason: args.reason.clone(),
            actor: actor(args.actor.as_ref()),
            dry_run: args.dry_run,
        };
        let request = v1::ChangeLettersRequest {
            context: Some(context),
            group: self.group.clone(),
            selection: Some(selection_to_wire(&args.selection)),
            all: args.all,
        };

        let change_id = (!args.dry_run).then_some(id.as_str());
        match change {
            Change::Retry => Box::pin(self.call(Letters::retry, request, change_id)).await,
            Change::Discard => Box::pin(self.call(Letters::discard, request, change_id)).await,
        }
    }

    fn list_request(&self, selection: &Selection) -> v1::ListLettersRequest {
        v1::ListLettersRequest {
            group: self.group.clone(),
            selection: Some(selection_to_wire(selection)),
            ..Default::default()
        }
    }

    /// Repeats a call after the loss of a node or a member. [`Cluster::change`] would also repeat one that is only slow.
    async fn call<R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut Letters, R) -> Result<Response<T>, Status>,
        request: R,
        change_id: Option<&str>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut is_in_doubt = false;

        let failure = loop {
            let mut client = match Box::pin(self.channel()).await {
                Ok(channel) => Letters::open(channel),
                Err(failure) => break failure,
            };
            let status = match timeout_at(deadline, method(&mut client, request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded("no response within --timeout-ms"),
            };

            let error = error_of_status(&status);
            let code = ErrorCode::parse(&error.code).unwrap_or(ErrorCode::Unknown);
            is_in_doubt |= [ErrorCode::Unknown, ErrorCode::Internal].contains(&code);
            let may_pass = code.is_retryable() || code == ErrorCode::Unknown;
            if !may_pass || Instant::now() + RETRY_PAUSE >= deadline {
                break Failure::refused(code, shown(&error.message));
            }
            sleep(RETRY_PAUSE).await;
        };

        Err(match change_id.filter(|_| is_in_doubt) {
            Some(id) => Failure::unknown(failure.message).next(format_args!(
                "check with `tenure letters list`, or repeat the command with --request-id {id}"
            )),
            None => failure,
        })
    }

    /// A connection to the Raft leader, or to a node that has just forwarded a call to it.
    async fn channel(&self) -> Result<Channel, Failure> {
        let probe =
            self.cluster.client.call(Repeat::Safe, self.cluster.timeout, |channel| async move {
                let mut nodes = Nodes::open(channel.clone());
                let status = nodes.status(v1::ClusterStatusRequest { local: false }).await;
                status.map(|status| (channel, status.get_ref().feature_level))
            });

        match Box::pin(probe).await {
            Ok((channel, level)) if level >= LEVEL => Ok(channel),
            Ok(_) => {
                let problem = format!("this requires feature level {LEVEL}");
                let next = "upgrade all nodes, or name the database with --database";
                Err(Failure::refused(ErrorCode::Unsupported, problem).next(next))
            }
            Err(error) => Err(Box::pin(self.cluster.explained(&error, true)).await),
        }
    }
}

fn selection_to_wire(selection: &Selection) -> v1::LetterSelection {
    let partition = selection.partition.as_ref();
    v1::LetterSelection {
        ids: selection.id.clone(),
        topic: partition.map(|(topic, _)| topic.to_string()).unwrap_or_default(),
        partition: partition.and_then(|(_, index)| *index),
        since_unix_ms: selection.since,
        until_unix_ms: selection.until,
        matching: selection.matching.clone().unwrap_or_default(),
        reason_key: None,
        deferred: selection.deferred,
    }
}

fn letter(wire: &v1::Letter) -> Letter {
    Letter {
        id: wire.id.clone(),
        topic: wire.topic.clone(),
        partition: wire.partition.into(),
        offset: wire.offset.cast_signed(),
        key: wire.key.clone().map(|key| key.data),
        reason: wire.reason.clone(),
        time_ms: wire.time_unix_ms.cast_signed(),
        attempts: wire.attempts.map(i64::from),
        is_skipped: wire.skipped,
    }
}

/// What the letters of a page lack.
fn notices(page: &v1::ListLettersResponse) -> Vec<String> {
    let is_cut = |part: &v1::Excerpt| part.size_bytes > part.data.len() as u64;
    let mut notices = Vec::new();
    for letter in &page.letters {
        let possible = [
            (
                page.records_withheld,
                "the service withholds keys, headers and values without TENURE_REPORT_RECORDS=on",
            ),
            (
                page.reasons_withheld,
                "the service withholds reasons because of TENURE_REPORT_REASONS=off",
            ),
            (letter.reason_cut, "a long reason is cut"),
            (letter.key.as_ref().is_some_and(is_cut), "a long key is cut"),
            (letter.headers_omitted, "the headers are too large, and are omitted"),
        ];
        notices.extend(
            possible.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()),
        );

        if let Some(value) = &letter.value
            && is_cut(value)
        {
            notices.push(format!(
                "the value is cut to {} of {} bytes",
                value.data.len(),
                value.size_bytes
            ));
        }
    }
    notices
}
