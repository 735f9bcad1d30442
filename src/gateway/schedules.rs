//! Schedules: `/v1/schedules`.

use axum::extract::Request;
use http::Uri;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::extract::{EmptyQuery, FunctionPath};
use super::request::{self, InvocationRequest, SchedulesFilter};
use super::state::{self, Gateway, HandlerResult};
use super::{body, query};
use crate::api::calls::{DeletedView, ScheduleView, SchedulesView};
use crate::errno::Errno;
use crate::id::{FunctionKey, Name};
use crate::records::schedules::{self, ScheduleRule, ScheduleSummary};

/// The number of due times in the response to a `PUT`: enough to notice a mistaken rule.
const UPCOMING_TIMES: usize = 3;

/// `GET /v1/schedules`: lists a page of the caller's schedules, or of all schedules for an admin.
pub async fn list(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let SchedulesFilter { limit, user, after } = request::parse_schedules_filter(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let user = user.as_ref().or(principal.user_filter());
    let page = schedules::list(&gateway.handles.records, user, after, limit).await?;
    let schedules = page.schedules.iter().map(schedule_view).collect();
    let next = page.next.map(request::format_cursor);
    state::json_ok(&SchedulesView { schedules, next })
}

/// `PUT /v1/schedules/{user}/{name}`: schedules calls of a function by a `cron` rule. The other
/// query parameters are those of an invocation, and the body is the input.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(schedule): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, input) = request.into_parts();
    let (mut cron, mut zone, mut function) = (None, String::new(), None);
    for (name, value) in query::parse(head.uri.query())? {
        match name.as_str() {
            "cron" => cron = Some(value),
            "zone" => zone = value,
            "function" => function = Some(Name::new(&value)?),
            _ => {}
        }
    }
    let missing = |name| query::invalid_parameter(name, "a value is required");
    let cron = cron.ok_or_else(|| missing("cron"))?;
    let function = function.ok_or_else(|| missing("function"))?;
    let schedule_parameters = ["cron", "zone", "function"];
    let parts = head.uri.query().unwrap_or_default().split('&');
    let others = parts
        .filter(|part| !schedule_parameters.contains(&part.split('=').next().unwrap_or_default()));
    let others = others.collect::<Vec<_>>().join("&");
    let key = FunctionKey { user: schedule.user.clone(), name: function };
    let InvocationRequest { mut invoke, detached, stream, logs, fail_status, due_ms } =
        InvocationRequest::parse(key, Some(&others), &head.headers)?;
    if stream || logs || fail_status || detached || due_ms.is_some() || invoke.job.is_some() {
        let reason =
            "a schedule accepts only cron, zone, function, timeout, arg, env, policy and node";
        return Err(ApiError::invalid(reason));
    }
    let limit = gateway.options.body_bytes;
    let mut buffered = body::read(input, limit, &gateway.budget.for_user(&principal.name)).await?;
    invoke.input = std::mem::take(&mut buffered.bytes);
    let rule = ScheduleRule::new(cron, zone);
    let function = invoke.key.name.to_string();
    let next_ms =
        schedules::add(&gateway.handles.invoker, &schedule.name, rule.clone(), invoke).await?;
    let (user, name) = (schedule.user.to_string(), schedule.name.to_string());
    // The rule was already evaluated successfully, so this stops only if it has no later time.
    let times = std::iter::successors(Some(next_ms), |at| rule.next(*at).ok().flatten());
    let upcoming_ms = times.take(UPCOMING_TIMES).collect();
    let added = schedule_view(&ScheduleSummary { user, name, function, rule, next_ms });
    state::json_ok(&ScheduleView { upcoming_ms, ..added })
}

/// `DELETE /v1/schedules/{user}/{name}`.
pub async fn delete(
    gateway: Gateway,
    FunctionPath(schedule): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    if !schedules::remove(&gateway.handles.records, &schedule.user, &schedule.name).await? {
        let detail =
            format!("schedule {schedule} not found; list schedules with `faasm schedule ls`");
        return Err(ApiError::new(Errno::NoEnt, detail));
    }
    state::json_ok(&DeletedView { deleted: schedule.to_string() })
}

fn schedule_view(summary: &ScheduleSummary) -> ScheduleView {
    let zone = if summary.rule.zone.is_empty() { "UTC" } else { &summary.rule.zone };
    ScheduleView {
        schedule: format!("{}/{}", summary.user, summary.name),
        function: format!("{}/{}", summary.user, summary.function),
        cron: summary.rule.cron.clone(),
        zone: zone.to_owned(),
        next_ms: summary.next_ms,
        upcoming_ms: Vec::new(),
    }
}
