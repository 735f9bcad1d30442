//! Parses the query strings and headers of invocations and of requests about calls.

use std::time::Duration;

use faasm_api::calls::LIVE_CURSOR;
use faasm_calls::{MAX_DEADLINE, MAX_JOB_DEADLINE};
use faasm_config::units::parse_duration;
use faasm_instance::ENV_ARG_PREFIX;
use faasm_instance::InterruptScope;
use faasm_records::InvokeRequest;
use faasm_telemetry::parse_traceparent;
use faasm_types::id::{CallId, FunctionKey, Name, NodeId};
use faasm_util::clock::now_us;
use faasm_wire::calls::records::{MAX_ROWS, RowPhase};
use faasm_wire::objects::ObjectRef;
use http::HeaderMap;

use super::actor_target::ActorParameters;
use super::jobs::JobParameters;
use super::scheduling::SchedulingParameters;
use crate::error::ApiError;
use crate::input::query;

const MAX_IDEMPOTENCY_KEY_BYTES: usize = 256;
/// Maximum duration of a long poll for a call's completion.
pub const MAX_WAIT: Duration = Duration::from_secs(300);
const DEFAULT_LIST_LIMIT: usize = 1000;
const MAX_LIST_LIMIT: usize = 10_000;

/// How far ahead a call may be scheduled: one year.
const MAX_DELAY_MS: u64 = 366 * 24 * 3_600_000;

const ALLOWED_PARAMETERS: &str = "async, at, in, timeout, arg, env, policy, node, mpi, map_by, hosts, \
                       tag_output, stdin, stream, logs, announce, fail, cpus, reserve_memory, \
                       memory_estimate, near, near_object, batch, actor, must_exist, generation, \
     checkpoint, checkpoint_every, checkpoint_anywhere, retries, queue, \
     cores_per_rank, memory_per_rank, ranks_per_node";

/// A parsed invocation, without its input.
#[derive(Debug)]
pub struct InvocationRequest {
    pub invoke: InvokeRequest,
    /// Whether to respond without waiting for completion (`?async`).
    pub detached: bool,
    /// Whether the response streams what the call writes.
    pub stream: bool,
    /// Whether the response carries the log as well as the outcome.
    pub logs: bool,
    /// Whether that response starts soon even if the call is silent, so that its id is known.
    pub announce: bool,
    /// Whether a non-zero return value results in 502.
    pub fail_status: bool,
    /// When a delayed call is due, in Unix milliseconds.
    pub due_ms: Option<u64>,
}

impl InvocationRequest {
    pub fn parse(
        key: FunctionKey,
        query: Option<&str>,
        headers: &HeaderMap,
        holders_of: impl FnOnce(&ObjectRef) -> Vec<NodeId>,
    ) -> Result<Self, ApiError> {
        Self::from_parameters(key, query::parse(query)?, headers, holders_of)
    }

    pub fn from_parameters(
        key: FunctionKey,
        parameters: Vec<(String, String)>,
        headers: &HeaderMap,
        holders_of: impl FnOnce(&ObjectRef) -> Vec<NodeId>,
    ) -> Result<Self, ApiError> {
        let (mut detached, mut stream, mut due_ms) = (false, false, None);
        let (mut logs, mut fail_status) = (false, false);
        let mut announce = false;
        let mut timeout = None;
        let mut actor = ActorParameters::default();
        let mut job = JobParameters::default();
        let mut scheduling = SchedulingParameters::default();
        let (trace, caller_span) = parse_trace_context(headers);
        let idempotency = parse_idempotency_key(headers)?;
        let mut invoke =
            InvokeRequest { idempotency, trace, caller_span, ..InvokeRequest::new(key) };
        for (name, value) in parameters {
            match name.as_str() {
                "async" => detached = query::parse_bool(&name, &value)?,
                "at" | "in" => due_ms = Some(parse_due_time(&name, &value)?),
                "timeout" => timeout = Some(value),
                "arg" => invoke.args.push(parse_argument(value)?),
                "env" => invoke.args.push(parse_env_variable(value)?),
                "policy" => invoke.policy = Some(faasm_deploy::parse_policy(&value)?),
                "node" => invoke.pin = faasm_deploy::parse_pins(&name, &value)?,
                "stream" => stream = query::parse_bool(&name, &value)?,
                "logs" => logs = query::parse_bool(&name, &value)?,
                "announce" => announce = query::parse_bool(&name, &value)?,
                "fail" if value.trim().eq_ignore_ascii_case("status") => fail_status = true,
                "fail" => return Err(query::invalid_parameter("fail", "expected `status`")),
                _ if scheduling.parse_parameter(&name, &value)? => {}
                _ if actor.parse_parameter(&name, &value)? => {}
                _ if job.parse_parameter(&name, &value)? => {}
                _ => return Err(query::unknown_parameter(&name, ALLOWED_PARAMETERS)),
            }
        }
        invoke.scheduling = scheduling.resolve(holders_of);
        invoke.job = job.into_spec(&invoke)?;
        let parse = if invoke.job.is_some() { parse_job_timeout } else { parse_timeout };
        invoke.timeout = timeout.as_deref().map(parse).transpose()?;
        invoke.actor = actor.into_target(&invoke)?;
        if stream && (detached || invoke.idempotency.is_some()) {
            let reason = "cannot be combined with async or an Idempotency-Key; follow the call's log \
                 instead";
            return Err(query::invalid_parameter("stream", reason));
        }
        if due_ms.is_some() && (stream || invoke.job.is_some()) {
            return Err(query::invalid_parameter("at", "cannot be combined with stream or mpi"));
        }
        if fail_status && (detached || stream || due_ms.is_some()) {
            let reason = "cannot be combined with async, at, in or stream, which send the status \
                 before the call completes";
            return Err(query::invalid_parameter("fail", reason));
        }
        let is_durable = detached || due_ms.is_some() || invoke.idempotency.is_some();
        if logs && (is_durable || stream || fail_status) {
            let reason =
                "cannot be combined with async, at, in, stream, fail or an Idempotency-Key";
            return Err(query::invalid_parameter("logs", reason));
        }
        if announce && !logs {
            return Err(query::invalid_parameter("announce", "requires logs"));
        }
        Ok(Self { invoke, detached, stream, logs, announce, fail_status, due_ms })
    }
}

/// Parses the query of `DELETE /v1/calls/{id}`.
pub fn parse_cancellation(parameters: Option<&str>) -> Result<Cancellation, ApiError> {
    let mut is_graceful = false;
    let mut is_recursive = true;
    let mut is_sigterm = false;
    let mut keeps_checkpoint = false;
    for (name, value) in query::parse(parameters)? {
        match name.as_str() {
            "graceful" => is_graceful = query::parse_bool(&name, &value)?,
            "recursive" => is_recursive = query::parse_bool(&name, &value)?,
            "sigterm" => is_sigterm = query::parse_bool(&name, &value)?,
            "keep_checkpoint" => keeps_checkpoint = query::parse_bool(&name, &value)?,
            _ => {
                return Err(query::unknown_parameter(
                    &name,
                    "graceful, recursive, sigterm, keep_checkpoint",
                ));
            }
        }
    }
    if !is_graceful && !is_recursive {
        return Err(query::invalid_parameter("recursive", "can be false only with graceful"));
    }
    if keeps_checkpoint && !is_sigterm {
        return Err(query::invalid_parameter("keep_checkpoint", "requires sigterm"));
    }
    match (is_graceful, is_sigterm) {
        (true, true) => Err(query::invalid_parameter("sigterm", "conflicts with graceful")),
        (true, false) => Ok(Cancellation::Graceful(InterruptScope::new(is_recursive))),
        (false, true) => Ok(Cancellation::Sigterm { keeps_checkpoint }),
        (false, false) => Ok(Cancellation::Immediate),
    }
}

/// How `DELETE /v1/calls/{id}` ends a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cancellation {
    Immediate,
    Graceful(InterruptScope),
    Sigterm { keeps_checkpoint: bool },
}

/// Parses `?wait` of `GET /v1/calls/{id}`; zero if it is absent.
pub fn parse_wait(query: Option<&str>) -> Result<Duration, ApiError> {
    let wait = parse_unbounded_wait(query)?;
    if wait > MAX_WAIT {
        let reason =
            format!("must be at most {}s; repeat the request to wait longer", MAX_WAIT.as_secs());
        return Err(query::invalid_parameter("wait", reason));
    }
    Ok(wait)
}

/// Parses a query whose only allowed parameter is the duration `wait`; zero if it is absent.
pub fn parse_unbounded_wait(query: Option<&str>) -> Result<Duration, ApiError> {
    let invalid = |reason| query::invalid_parameter("wait", reason);
    let wait = query::parse_single(query, "wait", |value| parse_duration(value).map_err(invalid))?;
    Ok(wait.unwrap_or_default())
}

/// Parses the offset of a chunk of a job's stdin, and whether it is the last chunk.
pub fn parse_stdin_query(query: Option<&str>) -> Result<(u64, bool), ApiError> {
    let (mut offset, mut is_last) = (0, false);
    let invalid_offset = || query::invalid_parameter("at", "expected a byte offset");
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "at" => offset = value.parse().map_err(|_| invalid_offset())?,
            "end" => is_last = query::parse_bool(&name, &value)?,
            _ => return Err(query::unknown_parameter(&name, "at, end")),
        }
    }
    Ok((offset, is_last))
}

/// The query of `GET /v1/calls`.
#[derive(Debug, PartialEq, Eq)]
pub struct CallsFilter {
    pub limit: usize,
    /// `None` selects all users whose calls the caller may see.
    pub user: Option<Name>,
    /// Set if completed calls are included; `None` lists only queued and running calls.
    pub recorded: Option<RecordedFilter>,
    /// The pagination cursor for queued and running calls.
    pub live_after: Option<(u64, CallId)>,
}

/// Filters a listing that includes completed calls.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecordedFilter {
    /// Empty matches every function.
    pub function: String,
    /// Empty matches every phase.
    pub phases: Vec<RowPhase>,
    /// The pagination cursor: only older calls are listed.
    pub after: Option<(u64, CallId)>,
}

pub fn parse_calls_filter(query: Option<&str>) -> Result<CallsFilter, ApiError> {
    let mut filter =
        CallsFilter { limit: DEFAULT_LIST_LIMIT, user: None, recorded: None, live_after: None };
    for (name, value) in query::parse(query)? {
        let recorded = &mut filter.recorded;
        match name.as_str() {
            "limit" => filter.limit = value.parse().unwrap_or(0),
            "user" => filter.user = Some(Name::new(&value)?),
            "function" => {
                let function = match value.split_once('/') {
                    None => Name::new(&value)?,
                    Some((user, function)) => {
                        filter.user = Some(Name::new(user)?);
                        Name::new(function)?
                    }
                };
                recorded.get_or_insert_default().function = function.to_string();
            }
            "phase" => recorded.get_or_insert_default().phases = parse_phases(&value)?,
            "after" => match value.strip_prefix(LIVE_CURSOR) {
                Some(position) => filter.live_after = Some(parse_cursor(position)?),
                None => recorded.get_or_insert_default().after = Some(parse_cursor(&value)?),
            },
            _ => {
                return Err(query::unknown_parameter(&name, "limit, user, function, phase, after"));
            }
        }
    }
    query::check_limit(filter.limit, MAX_LIST_LIMIT)?;
    if filter.live_after.is_some() && filter.recorded.is_some() {
        let reason = "this cursor cannot be combined with phase or function";
        return Err(query::invalid_parameter("after", reason));
    }
    Ok(filter)
}

/// The query of `GET /v1/schedules`.
#[derive(Debug, PartialEq, Eq)]
pub struct SchedulesFilter {
    pub limit: u32,
    /// `None` selects all users whose schedules the caller may see.
    pub user: Option<Name>,
    /// The pagination cursor.
    pub after: Option<(u64, CallId)>,
}

pub fn parse_schedules_filter(query: Option<&str>) -> Result<SchedulesFilter, ApiError> {
    let mut filter = SchedulesFilter { limit: MAX_ROWS, user: None, after: None };
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "limit" => filter.limit = value.parse().unwrap_or(0),
            "user" => filter.user = Some(Name::new(&value)?),
            "after" => filter.after = Some(parse_cursor(&value)?),
            _ => return Err(query::unknown_parameter(&name, "limit, user, after")),
        }
    }
    query::check_limit(filter.limit, MAX_ROWS)?;
    Ok(filter)
}

fn parse_phases(value: &str) -> Result<Vec<RowPhase>, ApiError> {
    let phase = |word: &str| match word.trim().to_ascii_lowercase().as_str() {
        "all" => Ok(Vec::new()),
        "queued" => Ok(vec![RowPhase::Waiting]),
        "running" => Ok(vec![RowPhase::Running]),
        "done" => Ok(vec![RowPhase::Succeeded, RowPhase::Failed]),
        "failed" => Ok(vec![RowPhase::Failed]),
        _ => {
            Err(query::invalid_parameter("phase", "expected queued, running, done, failed or all"))
        }
    };
    let phases = value.split(',').map(phase).collect::<Result<Vec<_>, _>>()?;
    Ok(if phases.iter().any(Vec::is_empty) { Vec::new() } else { phases.concat() })
}

/// Formats a pagination cursor, for the `next` field of a page.
pub fn format_cursor((time_us, call): (u64, CallId)) -> String {
    format!("{time_us}-{call}")
}

/// Parses a pagination cursor, as returned in [`faasm_api::calls::CallsView::next`].
fn parse_cursor(value: &str) -> Result<(u64, CallId), ApiError> {
    let parts = value.split_once('-');
    let parsed = parts.and_then(|(at, call)| Some((at.parse().ok()?, call.parse().ok()?)));
    parsed.ok_or_else(|| {
        query::invalid_parameter("after", "expected the `next` value of an earlier response")
    })
}

/// Parses `at` (a timestamp) or `in` (a delay) into Unix milliseconds.
fn parse_due_time(name: &str, value: &str) -> Result<u64, ApiError> {
    let now = now_us() / 1000;
    let due = match name {
        "in" => parse_duration(value)
            .map(|delay| now.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)))
            .map_err(|reason| reason.to_string()),
        _ => value
            .trim()
            .parse::<jiff::Timestamp>()
            .map(|at| u64::try_from(at.as_millisecond()).unwrap_or(0))
            .map_err(|_| format!("invalid time `{value}`; use the format 2030-01-31T18:00:00Z")),
    };
    let due = due.map_err(|reason| query::invalid_parameter(name, reason))?;
    if due > now + MAX_DELAY_MS {
        return Err(query::invalid_parameter(name, "must be at most one year from now"));
    }
    Ok(due.max(1))
}

/// Parses a query whose only allowed parameter is the boolean `flag`.
pub fn parse_flag(query: Option<&str>, flag: &str) -> Result<bool, ApiError> {
    let is_set = query::parse_single(query, flag, |value| Ok(query::parse_bool(flag, value)?))?;
    Ok(is_set.unwrap_or(false))
}

/// Parses a query whose only allowed parameter is `user`.
pub fn parse_user_filter(query: Option<&str>) -> Result<Option<Name>, ApiError> {
    query::parse_single(query, "user", |value| Ok(Name::new(value)?))
}

pub fn parse_timeout(value: &str) -> Result<Duration, ApiError> {
    parse_timeout_up_to(value, MAX_DEADLINE, "24h")
}

pub fn parse_job_timeout(value: &str) -> Result<Duration, ApiError> {
    parse_timeout_up_to(value, MAX_JOB_DEADLINE, "365d")
}

fn parse_timeout_up_to(value: &str, max: Duration, max_text: &str) -> Result<Duration, ApiError> {
    let timeout =
        parse_duration(value).map_err(|reason| query::invalid_parameter("timeout", reason))?;
    if timeout.is_zero() || timeout > max {
        let reason = format!("must be between 1ms and {max_text}");
        return Err(query::invalid_parameter("timeout", reason));
    }
    Ok(timeout)
}

/// Rejects NUL, because `main` receives its arguments as C strings.
fn parse_argument(value: String) -> Result<String, ApiError> {
    match value.contains('\0') {
        true => Err(query::invalid_parameter("arg", "an argument must not contain a NUL byte")),
        false => Ok(value),
    }
}

/// Encodes an environment variable as a prefixed entry of the argument list.
fn parse_env_variable(value: String) -> Result<String, ApiError> {
    match value.split_once('=') {
        Some((name, _)) if !name.is_empty() && !value.contains('\0') => {
            Ok(format!("{ENV_ARG_PREFIX}{value}"))
        }
        _ => Err(query::invalid_parameter("env", "expected NAME=VALUE without NUL bytes")),
    }
}

fn parse_idempotency_key(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok(key) if (1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => Err(ApiError::invalid(format!(
            "the Idempotency-Key header must have 1 to {MAX_IDEMPOTENCY_KEY_BYTES} visible ASCII characters"
        ))),
    }
}

pub fn parse_trace_context(headers: &HeaderMap) -> (u128, u64) {
    let header = headers.get("traceparent").and_then(|value| value.to_str().ok());
    header.and_then(parse_traceparent).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use faasm_wire::function::PlacementPolicy;
    use http::HeaderValue;

    use super::*;

    fn parse(query: &str, headers: &HeaderMap) -> Result<InvocationRequest, ApiError> {
        let key = FunctionKey::new("alice", "count").unwrap();
        InvocationRequest::parse(key, Some(query), headers, |_| Vec::new())
    }

    #[test]
    fn the_calls_filter_has_phase_function_and_cursor() {
        let filter = parse_calls_filter(Some(
            "phase=failed,running&function=bob/f&after=12-0000000000000000000000000000000f",
        ))
        .unwrap();
        assert_eq!(filter.user, Some(Name::new("bob").unwrap()));
        let phases = vec![RowPhase::Failed, RowPhase::Running];
        let after = Some((12, CallId(15)));
        let expected = RecordedFilter { function: "f".into(), phases, after };
        assert_eq!(filter.recorded, Some(expected));
        for wrong in ["phase=ended", "after=12", "function=a/b/c"] {
            assert!(super::parse_calls_filter(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_call_is_due_at_a_time_or_after_a_pause() {
        assert_eq!(parse_due_time("at", "2001-09-09T01:46:40Z").unwrap(), 1_000_000_000_000);
        let soon = parse_due_time("in", "10m").unwrap() - now_us() / 1000;
        assert!((599_000..=600_000).contains(&soon), "{soon}");
        for (name, value) in [("at", "tomorrow"), ("in", "soon"), ("in", "9999d")] {
            assert!(parse_due_time(name, value).is_err(), "{value}");
        }
    }

    #[test]
    fn all_invocation_parameters_are_parsed() {
        let mut headers = HeaderMap::new();
        headers.insert("idempotency-key", HeaderValue::from_static("k 1"));
        let traceparent = "00-0000000000000000000000000000000f-00f067aa0ba902b7-01";
        headers.insert("traceparent", HeaderValue::from_static(traceparent));
        let query = "async&timeout=5s&arg=a&env=A%3D1%3D2&arg=b%20c&arg=&policy=locality&node=2";
        let parsed = parse(query, &headers).unwrap();
        assert!(parsed.detached);
        let invoke = parsed.invoke;
        assert_eq!(invoke.args, ["a", "\0A=1=2", "b c", ""]);
        assert_eq!(invoke.timeout, Some(Duration::from_secs(5)));
        assert_eq!(invoke.policy, Some(PlacementPolicy::Locality));
        assert_eq!(invoke.pin, [NodeId(2)]);
        assert_eq!(invoke.idempotency.as_deref(), Some("k 1"));
        assert_eq!(invoke.trace, 15);
    }

    #[test]
    fn what_is_not_named_is_left_to_the_function() {
        let parsed = parse("", &HeaderMap::new()).unwrap();
        assert!(!parsed.detached);
        assert_eq!(
            (parsed.invoke.timeout, parsed.invoke.policy, parsed.invoke.trace),
            (None, None, 0)
        );
        assert!(parsed.invoke.pin.is_empty() && parsed.invoke.idempotency.is_none());
        assert!(parsed.invoke.job.is_none() && !parsed.stream);
    }

    #[test]
    fn invalid_invocations_are_rejected() {
        let none = HeaderMap::new();
        for query in ["timeout=0s", "timeout=25h", "arg=%00", "node=x", "asnyc", "policy=x"] {
            assert_eq!(parse(query, &none).unwrap_err().status(), 400, "{query}");
        }
        for query in ["actor=", "actor=%00", "actor=a&arg=x", "actor=a&mpi=2", "must_exist"] {
            assert!(parse(query, &none).unwrap_err().body().contains("parameter actor"), "{query}");
        }
        for key in ["", &"x".repeat(MAX_IDEMPOTENCY_KEY_BYTES + 1), "\u{e4}"] {
            let mut headers = HeaderMap::new();
            headers.insert("idempotency-key", HeaderValue::from_bytes(key.as_bytes()).unwrap());
            assert_eq!(parse("", &headers).unwrap_err().status(), 400, "{key:?}");
        }
    }

    #[test]
    fn waits_and_lists_are_bounded() {
        assert_eq!(parse_wait(Some("wait=10s")), Ok(Duration::from_secs(10)));
        assert_eq!(parse_wait(None), Ok(Duration::ZERO));
        assert!(parse_wait(Some("wait=1h")).is_err() && parse_wait(Some("wiat=1s")).is_err());
        assert_eq!(
            parse_calls_filter(None),
            Ok(CallsFilter {
                limit: DEFAULT_LIST_LIMIT,
                user: None,
                recorded: None,
                live_after: None
            })
        );
        let bobs = CallsFilter {
            limit: 5,
            user: Some(Name::new("bob").unwrap()),
            recorded: None,
            live_after: None,
        };
        assert_eq!(parse_calls_filter(Some("limit=5&user=bob")), Ok(bobs));
        assert!(
            parse_calls_filter(Some("limit=0")).is_err()
                && parse_calls_filter(Some("limit=99999")).is_err()
        );
        assert!(parse_user_filter(Some("user=a/b")).is_err());
        assert!(query::require_empty(Some("x=1")).is_err() && query::require_empty(None).is_ok());
    }
}
