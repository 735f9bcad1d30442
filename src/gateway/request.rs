//! Parses the query strings and headers of invocations and of requests about calls.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;

use super::error::ApiError;
use super::jobs::JobParameters;
use super::upload;
use crate::api::calls::LIVE_CURSOR;
use crate::calls::MAX_DEADLINE;
use crate::clock::now_us;
use crate::config::units::parse_duration;
use crate::gateway::query;
use crate::id::{CallId, FunctionKey, Name};
use crate::instance::VARIABLE;
use crate::records::InvokeRequest;
use crate::telemetry::parse_traceparent;
use crate::wire::records::{MAX_ROWS, RowPhase};

const MAX_KEY: usize = 256;
/// Maximum duration of a long poll for a call's completion.
pub const MAX_WAIT: Duration = Duration::from_secs(300);
const DEFAULT_LIST: usize = 1000;
const MAX_LIST: usize = 10_000;

/// How far ahead a call may be scheduled: one year.
const LATEST: u64 = 366 * 24 * 3_600_000;

const ALLOWED: &str = "async, at, in, timeout, arg, env, policy, node, mpi, map_by, hosts, \
                       tag_output, stdin, stream, fail";

/// A parsed invocation, without its input.
#[derive(Debug)]
pub struct InvocationRequest {
    pub invoke: InvokeRequest,
    /// Whether to respond without waiting for completion (`?async`).
    pub detached: bool,
    /// Whether the response streams what the call writes.
    pub stream: bool,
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
    ) -> Result<Self, ApiError> {
        let (mut detached, mut stream, mut due_ms) = (false, false, None);
        let mut fail_status = false;
        let mut job = JobParameters::default();
        let (trace, caller_span) = trace(headers);
        let mut invoke = InvokeRequest {
            key,
            input: Bytes::new(),
            args: Vec::new(),
            timeout: None,
            policy: None,
            pin: Vec::new(),
            idempotency: idempotency(headers)?,
            trace,
            caller_span,
            job: None,
        };
        for (name, value) in query::parse(query)? {
            match name.as_str() {
                "async" => detached = query::switch(&name, &value)?,
                "at" | "in" => due_ms = Some(due(&name, &value)?),
                "timeout" => invoke.timeout = Some(timeout(&value)?),
                "arg" => invoke.args.push(argument(value)?),
                "env" => invoke.args.push(variable(value)?),
                "policy" => invoke.policy = Some(upload::policy(&value)?),
                "node" => invoke.pin = upload::pins(&name, &value)?,
                "stream" => stream = query::switch(&name, &value)?,
                "fail" if value.trim().eq_ignore_ascii_case("status") => fail_status = true,
                "fail" => return Err(query::bad("fail", "expected `status`")),
                _ if job.takes(&name, &value)? => {}
                _ => return Err(query::unknown(&name, ALLOWED)),
            }
        }
        invoke.job = job.spec(&invoke)?;
        if stream && (detached || invoke.idempotency.is_some()) {
            let why = "cannot be combined with async or an Idempotency-Key; follow the call's log \
                 instead";
            return Err(query::bad("stream", why));
        }
        if due_ms.is_some() && (stream || invoke.job.is_some()) {
            return Err(query::bad("at", "cannot be combined with stream or mpi"));
        }
        if fail_status && (detached || stream || due_ms.is_some()) {
            let why = "cannot be combined with async, at, in or stream, which send the status \
                 before the call completes";
            return Err(query::bad("fail", why));
        }
        Ok(Self { invoke, detached, stream, fail_status, due_ms })
    }
}

/// Parses `?wait` of `GET /v1/calls/{id}`; zero if it is absent.
pub fn wait(query: Option<&str>) -> Result<Duration, ApiError> {
    let mut wait = Duration::ZERO;
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "wait" => wait = parse_duration(&value).map_err(|why| query::bad("wait", why))?,
            _ => return Err(query::unknown(&name, "wait")),
        }
    }
    if wait > MAX_WAIT {
        let why =
            format!("must be at most {}s; repeat the request to wait longer", MAX_WAIT.as_secs());
        return Err(query::bad("wait", why));
    }
    Ok(wait)
}

/// Parses the offset of a chunk of a job's stdin, and whether it is the last chunk.
pub fn stdin(query: Option<&str>) -> Result<(u64, bool), ApiError> {
    let (mut at, mut last) = (0, false);
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "at" => at = value.parse().map_err(|_| query::bad("at", "expected a byte offset"))?,
            "end" => last = query::switch(&name, &value)?,
            _ => return Err(query::unknown(&name, "at, end")),
        }
    }
    Ok((at, last))
}

/// The query of `GET /v1/calls`.
#[derive(Debug, PartialEq, Eq)]
pub struct CallsFilter {
    pub most: usize,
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

pub fn listed(query: Option<&str>) -> Result<CallsFilter, ApiError> {
    let mut listed =
        CallsFilter { most: DEFAULT_LIST, user: None, recorded: None, live_after: None };
    for (name, value) in query::parse(query)? {
        let recorded = &mut listed.recorded;
        match name.as_str() {
            "limit" => listed.most = value.parse().unwrap_or(0),
            "user" => listed.user = Some(Name::new(&value)?),
            "function" => {
                let function = match value.split_once('/') {
                    None => Name::new(&value)?,
                    Some((user, function)) => {
                        listed.user = Some(Name::new(user)?);
                        Name::new(function)?
                    }
                };
                recorded.get_or_insert_default().function = function.to_string();
            }
            "phase" => recorded.get_or_insert_default().phases = phases(&value)?,
            "after" => match value.strip_prefix(LIVE_CURSOR) {
                Some(position) => listed.live_after = Some(cursor(position)?),
                None => recorded.get_or_insert_default().after = Some(cursor(&value)?),
            },
            _ => return Err(query::unknown(&name, "limit, user, function, phase, after")),
        }
    }
    if !(1..=MAX_LIST).contains(&listed.most) {
        return Err(query::bad("limit", format!("must be between 1 and {MAX_LIST}")));
    }
    if listed.live_after.is_some() && listed.recorded.is_some() {
        return Err(query::bad("after", "this cursor cannot be combined with phase or function"));
    }
    Ok(listed)
}

/// The query of `GET /v1/schedules`.
#[derive(Debug, PartialEq, Eq)]
pub struct SchedulesFilter {
    pub most: u32,
    /// `None` selects all users whose schedules the caller may see.
    pub user: Option<Name>,
    /// The pagination cursor.
    pub after: Option<(u64, CallId)>,
}

pub fn schedules(query: Option<&str>) -> Result<SchedulesFilter, ApiError> {
    let mut listed = SchedulesFilter { most: MAX_ROWS, user: None, after: None };
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "limit" => listed.most = value.parse().unwrap_or(0),
            "user" => listed.user = Some(Name::new(&value)?),
            "after" => listed.after = Some(cursor(&value)?),
            _ => return Err(query::unknown(&name, "limit, user, after")),
        }
    }
    if !(1..=MAX_ROWS).contains(&listed.most) {
        return Err(query::bad("limit", format!("must be between 1 and {MAX_ROWS}")));
    }
    Ok(listed)
}

fn phases(value: &str) -> Result<Vec<RowPhase>, ApiError> {
    let phase = |word: &str| match word.trim().to_ascii_lowercase().as_str() {
        "all" => Ok(Vec::new()),
        "queued" => Ok(vec![RowPhase::Waiting]),
        "running" => Ok(vec![RowPhase::Running]),
        "done" => Ok(vec![RowPhase::Ended, RowPhase::Failed]),
        "failed" => Ok(vec![RowPhase::Failed]),
        _ => Err(query::bad("phase", "expected queued, running, done, failed or all")),
    };
    let phases: Result<Vec<_>, _> = value.split(',').map(phase).collect();
    let phases = phases?;
    Ok(if phases.iter().any(Vec::is_empty) { Vec::new() } else { phases.concat() })
}

/// Formats a pagination cursor, for the `next` field of a page.
pub fn cursor_text((time_us, call): (u64, CallId)) -> String {
    format!("{time_us}-{call}")
}

/// Parses a pagination cursor, as returned in [`crate::api::calls::CallsView::next`].
fn cursor(value: &str) -> Result<(u64, CallId), ApiError> {
    let parts = value.split_once('-');
    let parsed = parts.and_then(|(at, call)| Some((at.parse().ok()?, call.parse().ok()?)));
    parsed.ok_or_else(|| query::bad("after", "expected the `next` value of an earlier response"))
}

/// Parses `at` (a timestamp) or `in` (a delay) into Unix milliseconds.
fn due(name: &str, value: &str) -> Result<u64, ApiError> {
    let now = now_us() / 1000;
    let due = match name {
        "in" => parse_duration(value)
            .map(|pause| now.saturating_add(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)))
            .map_err(|why| why.to_string()),
        _ => value
            .trim()
            .parse::<jiff::Timestamp>()
            .map(|at| u64::try_from(at.as_millisecond()).unwrap_or(0))
            .map_err(|_| format!("invalid time `{value}`; use the format 2030-01-31T18:00:00Z")),
    };
    let due = due.map_err(|why| query::bad(name, why))?;
    if due > now + LATEST {
        return Err(query::bad(name, "must be at most one year from now"));
    }
    Ok(due.max(1))
}

/// Parses a query whose only allowed parameter is the boolean `flag`.
pub fn flag(query: Option<&str>, flag: &str) -> Result<bool, ApiError> {
    let mut on = false;
    for (name, value) in query::parse(query)? {
        if name != flag {
            return Err(query::unknown(&name, flag));
        }
        on = query::switch(&name, &value)?;
    }
    Ok(on)
}

/// Parses a query whose only allowed parameter is `user`.
pub fn user(query: Option<&str>) -> Result<Option<Name>, ApiError> {
    let mut user = None;
    for (name, value) in query::parse(query)? {
        match name.as_str() {
            "user" => user = Some(Name::new(&value)?),
            _ => return Err(query::unknown(&name, "user")),
        }
    }
    Ok(user)
}

/// Rejects any query parameter.
pub fn nothing(query: Option<&str>) -> Result<(), ApiError> {
    match query::parse(query)?.first() {
        None => Ok(()),
        Some((name, _)) => Err(query::unknown(name, "none")),
    }
}

fn timeout(value: &str) -> Result<Duration, ApiError> {
    let timeout = parse_duration(value).map_err(|why| query::bad("timeout", why))?;
    if timeout.is_zero() || timeout > MAX_DEADLINE {
        let most = MAX_DEADLINE.as_secs() / 3600;
        return Err(query::bad("timeout", format!("must be between 1ms and {most}h")));
    }
    Ok(timeout)
}

/// Rejects NUL, because `main` receives its arguments as C strings.
fn argument(value: String) -> Result<String, ApiError> {
    match value.contains('\0') {
        true => Err(query::bad("arg", "an argument must not contain a NUL byte")),
        false => Ok(value),
    }
}

/// Encodes an environment variable as a prefixed entry of the argument list.
fn variable(value: String) -> Result<String, ApiError> {
    match value.split_once('=') {
        Some((name, _)) if !name.is_empty() && !value.contains('\0') => {
            Ok(format!("{VARIABLE}{value}"))
        }
        _ => Err(query::bad("env", "expected NAME=VALUE without NUL bytes")),
    }
}

fn idempotency(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok(key) if (1..=MAX_KEY).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => Err(ApiError::invalid(format!(
            "the Idempotency-Key header must have 1 to {MAX_KEY} visible ASCII characters"
        ))),
    }
}

fn trace(headers: &HeaderMap) -> (u128, u64) {
    let header = headers.get("traceparent").and_then(|value| value.to_str().ok());
    header.and_then(parse_traceparent).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::id::NodeId;
    use crate::wire::function::PlacementPolicy;

    fn parse(query: &str, headers: &HeaderMap) -> Result<InvocationRequest, ApiError> {
        InvocationRequest::parse(FunctionKey::new("alice", "count").unwrap(), Some(query), headers)
    }

    #[test]
    fn ended_calls_are_listed_by_phase_function_and_place() {
        let listed = listed(Some(
            "phase=failed,running&function=bob/f&after=12-0000000000000000000000000000000f",
        ))
        .unwrap();
        assert_eq!(listed.user, Some(Name::new("bob").unwrap()));
        let phases = vec![RowPhase::Failed, RowPhase::Running];
        let after = Some((12, CallId(15)));
        let expected = RecordedFilter { function: "f".into(), phases, after };
        assert_eq!(listed.recorded, Some(expected));
        for wrong in ["phase=ended", "after=12", "function=a/b/c"] {
            assert!(super::listed(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_call_is_due_at_a_time_or_after_a_pause() {
        assert_eq!(due("at", "2001-09-09T01:46:40Z").unwrap(), 1_000_000_000_000);
        let soon = due("in", "10m").unwrap() - now_us() / 1000;
        assert!((599_000..=600_000).contains(&soon), "{soon}");
        for (name, value) in [("at", "tomorrow"), ("in", "soon"), ("in", "9999d")] {
            assert!(due(name, value).is_err(), "{value}");
        }
    }

    #[test]
    fn an_invocation_takes_all_it_names() {
        let mut headers = HeaderMap::new();
        headers.insert("idempotency-key", HeaderValue::from_static("k 1"));
        let traceparent = "00-0000000000000000000000000000000f-00f067aa0ba902b7-01";
        headers.insert("traceparent", HeaderValue::from_static(traceparent));
        let query = "async&timeout=5s&arg=a&env=A%3D1%3D2&arg=b%20c&arg=&policy=locality&node=2";
        let asked = parse(query, &headers).unwrap();
        assert!(asked.detached);
        let invoke = asked.invoke;
        assert_eq!(invoke.args, ["a", "\0A=1=2", "b c", ""]);
        assert_eq!(invoke.timeout, Some(Duration::from_secs(5)));
        assert_eq!(invoke.policy, Some(PlacementPolicy::Locality));
        assert_eq!(invoke.pin, [NodeId(2)]);
        assert_eq!(invoke.idempotency.as_deref(), Some("k 1"));
        assert_eq!(invoke.trace, 15);
    }

    #[test]
    fn what_is_not_named_is_left_to_the_function() {
        let asked = parse("", &HeaderMap::new()).unwrap();
        assert!(!asked.detached);
        assert_eq!(
            (asked.invoke.timeout, asked.invoke.policy, asked.invoke.trace),
            (None, None, 0)
        );
        assert!(asked.invoke.pin.is_empty() && asked.invoke.idempotency.is_none());
        assert!(asked.invoke.job.is_none() && !asked.stream);
    }

    #[test]
    fn what_is_not_allowed_is_refused() {
        let none = HeaderMap::new();
        for query in ["timeout=0s", "timeout=25h", "arg=%00", "node=x", "asnyc", "policy=x"] {
            assert_eq!(parse(query, &none).unwrap_err().status(), 400, "{query}");
        }
        for key in ["", &"x".repeat(MAX_KEY + 1), "\u{e4}"] {
            let mut headers = HeaderMap::new();
            headers.insert("idempotency-key", HeaderValue::from_bytes(key.as_bytes()).unwrap());
            assert_eq!(parse("", &headers).unwrap_err().status(), 400, "{key:?}");
        }
    }

    #[test]
    fn waits_and_lists_are_bounded() {
        assert_eq!(wait(Some("wait=10s")), Ok(Duration::from_secs(10)));
        assert_eq!(wait(None), Ok(Duration::ZERO));
        assert!(wait(Some("wait=1h")).is_err() && wait(Some("wiat=1s")).is_err());
        assert_eq!(
            listed(None),
            Ok(CallsFilter { most: DEFAULT_LIST, user: None, recorded: None, live_after: None })
        );
        let bobs = CallsFilter {
            most: 5,
            user: Some(Name::new("bob").unwrap()),
            recorded: None,
            live_after: None,
        };
        assert_eq!(listed(Some("limit=5&user=bob")), Ok(bobs));
        assert!(listed(Some("limit=0")).is_err() && listed(Some("limit=99999")).is_err());
        assert!(user(Some("user=a/b")).is_err());
        assert!(nothing(Some("x=1")).is_err() && nothing(None).is_ok());
    }
}
