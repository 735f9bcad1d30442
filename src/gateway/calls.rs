//! Calls and their records: `/v1/calls`.

use std::sync::Arc;

use axum::extract::{RawQuery, Request, State};
use http::StatusCode;

use super::access::RequestPrincipal;
use super::extract::CallPath;
use super::request::{self, CallsFilter};
use super::state::{self, GatewayState, HandlerResult};
use super::{body, jobs};
use crate::api::calls::{
    CallView, CallsView, CancelledView, LIVE_CURSOR, StdinView, SubmittedView, SummaryView,
};
use crate::id::Name;
use crate::records::follow::LogFollower;
use crate::wire::calls::INLINE_MAX;
use crate::wire::records::{ListRows, MAX_ROWS};

/// `GET /v1/calls`: lists the queued and running calls of all nodes, newest first. With `phase`,
/// `function` or `after`, completed calls are included. Only an admin sees other users' calls.
pub async fn list(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let CallsFilter { limit, parse_user_filter: user, recorded, live_after } =
        request::parse_calls_filter(query.as_deref())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let records = &gateway.handles.records;
    if let Some(recorded) = recorded {
        let list = ListRows {
            user: user
                .as_ref()
                .or(principal.user_filter())
                .map(Name::to_string)
                .unwrap_or_default(),
            name: recorded.function,
            phases: recorded.parse_phases,
            schedules: false,
            after: recorded.after,
            limit: u32::try_from(limit).unwrap_or(MAX_ROWS).min(MAX_ROWS),
        };
        let limit = list.limit as usize;
        let mut rows = records.list_roots(list).await?;
        // Hide the calls of a removed user of the same name.
        let since_us = principal.user_filter().map_or(0, |_| principal.since_ms * 1000);
        rows.retain(|row| row.requested_us >= since_us);
        let last = rows.last().filter(|_| rows.len() == limit);
        let next = last.map(|row| request::format_cursor((row.requested_us, row.call)));
        let calls = rows.iter().map(SummaryView::from).collect();
        return state::json(StatusCode::OK, &CallsView { calls, next });
    }
    let calls =
        records.list_active(user.as_ref().or(principal.user_filter()), live_after, limit).await?;
    let last = calls.last().filter(|_| calls.len() == limit);
    let position = last.map(|call| request::format_cursor((call.since_us, call.call)));
    let next = position.map(|position| format!("{LIVE_CURSOR}{position}"));
    let calls = calls.iter().map(SummaryView::from).collect();
    state::json(StatusCode::OK, &CallsView { calls, next })
}

/// `GET /v1/calls/{id}`: returns the call record. With `?wait`, first waits for completion.
pub async fn show(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let wait = request::parse_wait(query.as_deref())?;
    let records = &gateway.handles.records;
    let record = match wait.is_zero() {
        true => records.record(call).await?,
        false => records.wait(call, wait).await?,
    };
    state::json(StatusCode::OK, &CallView::from(&record))
}

/// `POST /v1/calls/{id}/retry`: resubmits a failed call as a new call.
pub async fn retry(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::require_empty_query(query.as_deref())?;
    let call = gateway.handles.invoker.retry(call).await?;
    state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() })
}

/// `DELETE /v1/calls/{id}`: cancels the call and its descendants.
pub async fn cancel(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::require_empty_query(query.as_deref())?;
    let ended = gateway.handles.records.cancel(call).await?.as_ref().map(CallView::from);
    state::json(StatusCode::OK, &CancelledView { cancelled: call.to_string(), ended })
}

/// `GET /v1/calls/{id}/output`. With `?failed`, also returns the output of a failed call.
pub async fn output(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let include_failed = request::parse_flag(query.as_deref(), "failed")?;
    let records = &gateway.handles.records;
    let output = if include_failed {
        records.output_of_any_result(call).await
    } else {
        records.output(call).await
    };
    Ok(state::bytes(output?))
}

/// `GET /v1/calls/{id}/logs`: returns a completed call's log. With `?follow`, streams the log as it
/// is written.
pub async fn logs(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let records = &gateway.handles.records;
    if request::parse_flag(query.as_deref(), "follow")? {
        return Ok(jobs::stream_log(LogFollower::open(records, call).await?));
    }
    Ok(state::bytes(records.log(call).await?))
}

/// `PUT /v1/calls/{id}/stdin`: writes up to 64 KiB to a running job's stdin.
pub async fn stdin(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    CallPath(call): CallPath,
    request: Request,
) -> HandlerResult {
    let (head, input) = request.into_parts();
    let (offset, is_last) = request::parse_stdin_query(head.uri.query())?;
    let input = body::read(input, INLINE_MAX, &gateway.budget.for_user(&principal.name)).await?;
    let offset =
        gateway.handles.records.write_stdin(call, offset, input.bytes.clone(), is_last).await?;
    state::json(StatusCode::OK, &StdinView { at: offset })
}
