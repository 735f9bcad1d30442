//! Schedules: `/v1/schedules`.

use axum::extract::Request;
use faasm_api::calls::{DeletedView, SubmittedView};
use faasm_api::errors::split_result;
use faasm_api::schedules::{LastRunView, ScheduleView, SchedulesView};
use faasm_records::schedules::{self, LastRun, ScheduleRule, ScheduleSummary};
use faasm_types::errno::Errno;
use faasm_types::id::{FunctionKey, Name};
use http::{StatusCode, Uri};

use super::request::{self, InvocationRequest, SchedulesFilter};
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::{EmptyQuery, FunctionPath};
use crate::input::{body, query};
use crate::state::{self, Gateway, HandlerResult};

/// The number of due times in the response to a `PUT`: enough to notice a mistaken rule.
const UPCOMING_TIMES: usize = 3;
/// The number of schedules that the deletion of a function warns about by name.
const MAX_NAMED_SCHEDULES: usize = 20;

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
    let InvocationRequest { mut invoke, detached, stream, logs, fail_status, due_ms, .. } =
        InvocationRequest::parse(key, Some(&others), &head.headers, |object| {
            gateway.handles.objects.likely_holders(object)
        })?;
    if stream || logs || fail_status || detached || due_ms.is_some() || invoke.job.is_some() {
        let reason = "a schedule accepts only cron, zone, function, timeout, arg, env, policy, \
             node, actor and the scheduling parameters";
        return Err(ApiError::invalid(reason));
    }
    let limit = gateway.options.body_bytes;
    let mut buffered = body::read(input, limit, &gateway.budget.for_user(&principal.name)).await?;
    invoke.input = std::mem::take(&mut buffered.bytes);
    let rule = ScheduleRule::new(cron, zone);
    let added = schedules::add(&gateway.handles.invoker, &schedule.name, rule, invoke).await?;
    // The rule was already evaluated successfully, so this stops only if it has no later time.
    let times = std::iter::successors(added.next_ms, |at| added.rule.next(*at).ok().flatten());
    let upcoming_ms = times.take(UPCOMING_TIMES).collect();
    state::json_ok(&ScheduleView { upcoming_ms, ..schedule_view(&added) })
}

/// `POST /v1/schedules/{user}/{name}/run`: creates an additional call now.
pub async fn run(
    gateway: Gateway,
    FunctionPath(schedule): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    let call = schedules::run_now(&gateway.handles.records, &schedule).await?;
    let call = call.ok_or_else(|| not_found(&schedule))?;
    state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() })
}

/// `POST /v1/schedules/{user}/{name}/pause`.
pub async fn pause(
    gateway: Gateway,
    FunctionPath(schedule): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    set_paused(&gateway, &schedule, true).await
}

/// `POST /v1/schedules/{user}/{name}/resume`.
pub async fn resume(
    gateway: Gateway,
    FunctionPath(schedule): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    set_paused(&gateway, &schedule, false).await
}

async fn set_paused(gateway: &Gateway, schedule: &FunctionKey, paused: bool) -> HandlerResult {
    let summary = schedules::set_paused(&gateway.handles.records, schedule, paused).await?;
    state::json_ok(&schedule_view(&summary.ok_or_else(|| not_found(schedule))?))
}

/// `DELETE /v1/schedules/{user}/{name}`.
pub async fn delete(
    gateway: Gateway,
    FunctionPath(schedule): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    if !schedules::remove(&gateway.handles.records, &schedule.user, &schedule.name).await? {
        return Err(not_found(&schedule));
    }
    state::json_ok(&DeletedView { deleted: schedule.to_string() })
}

/// The schedules of a deleted function remain, because it may be uploaded again.
pub async fn warnings_after_deletion(gateway: &Gateway, function: &FunctionKey) -> Vec<String> {
    let limit = MAX_NAMED_SCHEDULES as u32 + 1;
    let warn = |(at, name): (usize, &String)| {
        let schedule = format!("{}/{name}", function.user);
        match at {
            MAX_NAMED_SCHEDULES => {
                format!("more schedules call {function}; list them with `faasm schedule ls`")
            }
            _ => format!(
                "schedule {schedule} still calls {function}, and its calls will fail; delete it \
                 with `faasm schedule rm {schedule}`"
            ),
        }
    };
    match schedules::names_calling(&gateway.handles.records, function, limit).await {
        Ok(names) => names.iter().enumerate().map(warn).collect(),
        Err(error) => vec![format!(
            "failed to check whether schedules call {function} ({}); see `faasm schedule ls`",
            error.code
        )],
    }
}

fn not_found(schedule: &FunctionKey) -> ApiError {
    let detail = format!("schedule {schedule} not found; list schedules with `faasm schedule ls`");
    ApiError::new(Errno::NoEnt, detail)
}

fn last_run_view(run: &LastRun) -> LastRunView {
    let (result, error) = split_result(&run.result);
    let LastRun { call, due_ms, ended_ms, .. } = *run;
    LastRunView { call: call.to_string(), due_ms, ended_ms, result, error }
}

fn schedule_view(summary: &ScheduleSummary) -> ScheduleView {
    let zone = if summary.rule.zone.is_empty() { "UTC" } else { &summary.rule.zone };
    ScheduleView {
        schedule: format!("{}/{}", summary.user, summary.name),
        function: format!("{}/{}", summary.user, summary.function),
        cron: summary.rule.cron.clone(),
        zone: zone.to_owned(),
        next_ms: summary.next_ms.unwrap_or(0),
        paused: summary.next_ms.is_none(),
        last_run: summary.last_run.as_ref().map(last_run_view),
        upcoming_ms: Vec::new(),
    }
}
