//! Calls and their records: `/v1/calls`.

mod actor_target;
pub mod call_frames;
pub mod inspection;
pub mod invoke;
pub mod jobs;
pub mod request;
pub mod schedules;
mod scheduling;

use axum::extract::Request;
use faasm_api::call_details::CallRequestView;
use faasm_api::calls::{
    CallView, CallsView, CancelledView, HttpView, LIVE_CURSOR, StdinView, SubmittedView,
    SummaryView,
};
use faasm_records::follow::LogFollower;
use faasm_records::{CallInput, RootListing};
use faasm_types::id::Name;
use faasm_wire::calls::INLINE_MAX;
use faasm_wire::calls::records::{ListRows, MAX_ROWS};
use http::{StatusCode, Uri};

use self::jobs::LogQuery;
use self::request::{CallsFilter, Cancellation};
use crate::admission::access::RequestPrincipal;
use crate::input::extract::{CallPath, EmptyQuery};
use crate::input::{body, query};
use crate::state::{self, Gateway, HandlerResult};

/// `GET /v1/calls`: lists the queued and running calls of all nodes, newest first. With `phase`,
/// `function` or `after`, completed calls are included. Only an admin sees other users' calls.
pub async fn list(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let CallsFilter { limit, user, recorded, live_after } =
        request::parse_calls_filter(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let user = user.as_ref().or(principal.user_filter());
    let records = &gateway.handles.records;
    if let Some(recorded) = recorded {
        let list = ListRows {
            user: user.map(Name::to_string).unwrap_or_default(),
            name: recorded.function,
            phases: recorded.phases,
            schedules: false,
            after: recorded.after,
            limit: u32::try_from(limit).unwrap_or(MAX_ROWS).min(MAX_ROWS),
        };
        let limit = list.limit as usize;
        let RootListing { mut rows, http } = records.list_roots(list).await?;
        // Hide the calls of a removed user of the same name.
        let since_us = principal.user_filter().map_or(0, |_| principal.since_ms * 1000);
        rows.retain(|row| row.requested_us >= since_us);
        let last = rows.last().filter(|_| rows.len() == limit);
        let next = last.map(|row| request::format_cursor((row.requested_us, row.call)));
        let calls = rows.iter().map(|row| SummaryView {
            http: http.get(&row.call).map(HttpView::from),
            ..SummaryView::from(row)
        });
        let calls = calls.filter(|call| principal.scope_includes(&call.function)).collect();
        return state::json_ok(&CallsView { calls, next });
    }
    let calls = records.list_active(user, live_after, limit).await?;
    let last = calls.last().filter(|_| calls.len() == limit);
    let position = last.map(|call| request::format_cursor((call.since_us, call.call)));
    let next = position.map(|position| format!("{LIVE_CURSOR}{position}"));
    let calls = calls.iter().map(SummaryView::from);
    let calls = calls.filter(|call| principal.scope_includes(&call.function)).collect();
    state::json_ok(&CallsView { calls, next })
}

/// `GET /v1/calls/{id}`: returns the call record. With `?wait`, first waits for completion.
pub async fn show(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let wait = request::parse_wait(uri.query())?;
    let records = &gateway.handles.records;
    let record = match wait.is_zero() {
        true => records.record(call).await?,
        false => records.wait(call, wait).await?,
    };
    state::json_ok(&CallView::from(&records.with_live_children(record).await))
}

/// `GET /v1/calls/{id}/request`: returns the function and arguments, if the input is retained.
pub async fn request(gateway: Gateway, CallPath(call): CallPath, _: EmptyQuery) -> HandlerResult {
    let CallInput { function, args, len, .. } = gateway.handles.records.input(call).await?;
    state::json_ok(&CallRequestView { function, args, input_bytes: len })
}

/// `GET /v1/calls/{id}/input`: returns the input, if it is retained.
pub async fn input(gateway: Gateway, CallPath(call): CallPath, _: EmptyQuery) -> HandlerResult {
    let records = &gateway.handles.records;
    Ok(state::bytes(records.read_input(records.input(call).await?).await?))
}

/// `POST /v1/calls/{id}/retry`: resubmits a failed call as a new call.
pub async fn retry(gateway: Gateway, CallPath(call): CallPath, _: EmptyQuery) -> HandlerResult {
    let call = gateway.handles.invoker.retry(call).await?;
    state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() })
}

/// `POST /v1/calls/{id}/suspend`: saves a job and stops its ranks. Responds once it is suspended.
pub async fn suspend(gateway: Gateway, CallPath(call): CallPath, _: EmptyQuery) -> HandlerResult {
    let records = &gateway.handles.records;
    records.suspend(call).await?;
    state::json_ok(&CallView::from(&records.record(call).await?))
}

/// `POST /v1/calls/{id}/resume`: queues a suspended job, and leaves a running one alone.
pub async fn resume(gateway: Gateway, CallPath(call): CallPath, _: EmptyQuery) -> HandlerResult {
    let records = &gateway.handles.records;
    records.resume(call).await?;
    state::json_ok(&CallView::from(&records.record(call).await?))
}

/// `POST /v1/calls/{id}/continue`: submits a job that continues a failed one from its last checkpoint.
pub async fn continue_job(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let timeout = query::parse_single(uri.query(), "timeout", request::parse_job_timeout)?;
    let call = gateway.handles.invoker.continue_job(call, timeout).await?;
    state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() })
}

/// `POST /v1/calls/{id}/signal`: sends a signal to the ranks of a job.
pub async fn signal(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let records = &gateway.handles.records;
    records.signal(call, jobs::parse_signal(uri.query())?).await?;
    state::json_ok(&CallView::from(&records.record(call).await?))
}

/// `DELETE /v1/calls/{id}`: cancels the call and its descendants. With `?graceful` or `?sigterm`, it first asks the
/// call to stop by itself. Without either, a job loses its checkpoint even if it has ended.
pub async fn cancel(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let records = &gateway.handles.records;
    let ended = match request::parse_cancellation(uri.query())? {
        Cancellation::Graceful(scope) => records.interrupt(call, scope).await?,
        Cancellation::Sigterm { keeps_checkpoint } => {
            records.terminate(call, keeps_checkpoint).await?
        }
        Cancellation::Immediate => {
            let ended = records.cancel(call).await?;
            if let Some(record) = &ended {
                records.discard_kept_checkpoint(record).await?;
            }
            ended
        }
    };
    let ended = ended.as_ref().map(CallView::from);
    state::json_ok(&CancelledView { cancelled: call.to_string(), ended })
}

/// `GET /v1/calls/{id}/output`. With `?failed`, also returns the output of a failed call.
pub async fn output(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let include_failed = request::parse_flag(uri.query(), "failed")?;
    let records = &gateway.handles.records;
    let output = match include_failed {
        true => records.output_of_any_result(call).await?,
        false => records.output(call).await?,
    };
    Ok(state::bytes(output))
}

/// `GET /v1/calls/{id}/logs`: returns the log of a completed call or a suspended job. With
/// `?follow`, streams the log as it is written.
pub async fn logs(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let records = &gateway.handles.records;
    Ok(match LogQuery::parse(uri.query())? {
        LogQuery::Stored => state::bytes(records.log(call).await?),
        LogQuery::Follow => jobs::stream_log(LogFollower::open(records, call).await?),
        LogQuery::FollowFrom(position) => {
            let (follower, start) = LogFollower::open_at(records, call, position).await?;
            jobs::stream_log_from(follower, start)
        }
    })
}

/// `PUT /v1/calls/{id}/stdin`: writes up to 64 KiB to a running job's stdin.
pub async fn stdin(
    gateway: Gateway,
    principal: RequestPrincipal,
    CallPath(call): CallPath,
    request: Request,
) -> HandlerResult {
    let (head, input) = request.into_parts();
    let (offset, is_last) = request::parse_stdin_query(head.uri.query())?;
    let input = body::read(input, INLINE_MAX, &gateway.budget.for_user(&principal.name)).await?;
    let records = &gateway.handles.records;
    let offset = records.write_stdin(call, offset, input.bytes.clone(), is_last).await?;
    state::json_ok(&StdinView { at: offset })
}
