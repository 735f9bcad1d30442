//! State values, locks and shards: `/v1/state`, `/v1/locks`, `/v1/shards`.
//!
//! Values are streamed in fragments in both directions. Only the fragments in memory are charged to
//! the body budget, and the client must keep up the minimum transfer rate of [`body`](super::body).
//! A GET returns a single version, and a PUT is atomic.

pub(super) mod asked;
pub(super) mod conditions;
pub(super) mod outgoing;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::extract::{FromRef, RawQuery, Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, TryStreamExt};
use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap, HeaderName,
    HeaderValue,
};
use http::{Method, StatusCode};

use self::asked::{ValuePath, ValuesPath};
use self::conditions::{ConditionVerdict, HttpConditions, SentRange, part};
use super::access::RequestPrincipal;
use super::body::{BodyBudget, BodyPieces};
use super::error::ApiError;
use super::request;
use super::state::{self, GatewayState, HandlerResult};
use crate::api::calls::DeletedView;
use crate::api::values::etag;
use crate::api::values::{
    InfoView, LockView, LocksView, ShardView, ShardsView, ValueView, ValuesView,
};
use crate::config::units::format_size;
use crate::errno::Errno;
use crate::id::Name;
use crate::state::global::{GlobalTier, StateError};
use crate::state::overview::{NodeOverview, StateOverview};
use crate::state::stream::{ValueCommit, ValueDoor, ValueWriter, room};
use crate::wire::shards::{FILES, StateKey};
use crate::wire::state::{
    ByteExtent, ListValues, MAX_STAGED, MAX_VALUE, OpRefusal, ValueStat, ValueVersion,
    WriteCondition,
};

/// Timeout for listing values across all shards.
const LIST: Duration = Duration::from_secs(15);
/// Timeout for other nodes to report their cached values.
const COPIES: Duration = Duration::from_secs(3);
/// How often staged data is kept alive while the client sends nothing.
const KEEP: Duration = Duration::from_secs(20);
/// Timeout for reading the lock table or the shard table.
const LOCKS: Duration = Duration::from_secs(5);
/// The page size for listing the values of a removed user.
const PAGE: u32 = 1_000;
const AT_ONCE: usize = 64;
/// Timeout for deleting all values of a removed user.
const REMOVE: Duration = Duration::from_secs(60);
/// How often a GET is attempted if the value keeps changing concurrently.
const TRIES: usize = 8;

/// The state that these routes need.
#[derive(Clone)]
pub struct ValueRoutes {
    pub global: Arc<dyn GlobalTier>,
    pub overview: Arc<dyn StateOverview>,
    pub budget: BodyBudget,
}

impl FromRef<Arc<GatewayState>> for ValueRoutes {
    fn from_ref(gateway: &Arc<GatewayState>) -> Self {
        let handles = &gateway.handles;
        let tools = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
        let (global, overview) = (handles.state.global(), Arc::new(tools));
        Self { global, overview, budget: gateway.budget.clone() }
    }
}

/// `GET /v1/state/{user}`: lists a user's values.
pub async fn list(
    State(values): State<ValueRoutes>,
    ValuesPath(user): ValuesPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let asked::ValuesFilter { prefix, after, most } = asked::listed(query.as_deref())?;
    let user = user.to_string();
    let after = after.map(|key| StateKey { user: user.clone(), key });
    let list = ListValues { user, prefix, after, most };
    let listed = values.overview.list(list, Instant::now() + LIST).await;
    let listed = listed.map_err(|error| told(error, "the list of values"))?;
    let full = listed.len() >= usize::try_from(most).unwrap_or(usize::MAX);
    let next = listed.last().filter(|_| full).map(|last| last.key.key.clone());
    let values = listed.iter().map(ValueView::listed).collect();
    state::json(StatusCode::OK, &ValuesView { values, next })
}

/// `GET` and `HEAD /v1/state/{user}/{*key}`: returns a value or a range of it. With `?info`,
/// returns its metadata instead.
pub async fn get(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    ValuePath(key): ValuePath,
    RawQuery(query): RawQuery,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    if request::flag(query.as_deref(), "info")? {
        return info(&values, key).await;
    }
    let conditions = HttpConditions::parse(&headers)?;
    let door = ValueDoor::new(values.global.clone(), key);
    let told = |error| told(error, door.key());
    let found = door.stat().await.map_err(told)?.ok_or_else(|| missing(door.key()))?;
    let (mut now, mut len) = (found.version, found.len);
    for _ in 0..TRIES {
        let part = match conditions.of_read(now) {
            ConditionVerdict::Holds => match method == Method::HEAD {
                true => SentRange::Whole,
                false => part(&headers, now, len),
            },
            ConditionVerdict::NotModified => {
                let mut answer = bare(StatusCode::NOT_MODIFIED, now);
                // The length of the value, although it is not sent.
                answer.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(len));
                return Ok(answer);
            }
            ConditionVerdict::Failed => return Err(failed(door.key())),
        };
        let range = match part {
            SentRange::Whole => ByteExtent { off: 0, len },
            SentRange::Some(range) => range,
            SentRange::Outside => return Ok(outside(now, len)),
        };
        if method == Method::HEAD || range.len == 0 {
            return Ok(head(now, part, len, Body::empty()));
        }
        // Reserve the memory before reading.
        let share = values.budget.of(&principal.name).share(outgoing::held(range.len))?;
        let first = door.first(range).await.map_err(told)?;
        if first.version == now {
            let body = outgoing::body(door.clone(), range, first, share);
            return Ok(head(now, part, len, body));
        }
        (now, len) = (first.version, first.len);
    }
    Err(told(StateError::Refused(OpRefusal::Again)))
}

/// `PUT /v1/state/{user}/{*key}`: replaces the value with the body. With `?offset=`, writes the
/// body into the existing value at that offset.
pub async fn put(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    ValuePath(key): ValuePath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let offset = asked::offset(head.uri.query())?;
    let conditions = HttpConditions::parse(&head.headers)?;
    let start = offset.unwrap_or(0);
    let len = HttpBody::size_hint(&body).lower();
    check_len(start, len)?;
    if len > MAX_STAGED {
        let detail = format!(
            "a request can write at most {}; write the rest with ?offset=N",
            format_size(MAX_STAGED)
        );
        return Err(ApiError::new(Errno::TooBig, detail));
    }
    let door = ValueDoor::new(values.global.clone(), key);
    let told = |error| told(error, door.key());
    let before = door.stat().await.map_err(told)?;
    let only = only(&conditions, before.as_ref(), offset.is_some(), door.key())?;
    let mut pieces = BodyPieces::new(body, &values.budget.of(&principal.name));
    let mut writer = ValueWriter::new(door.clone(), start);
    loop {
        let at = start.saturating_add(writer.taken());
        let mut next = pin!(pieces.next(usize::try_from(room(at)).unwrap_or(usize::MAX)));
        let held = loop {
            match tokio::time::timeout(KEEP, next.as_mut()).await {
                Ok(next) => break next?,
                // The client is slow but within its deadline, so the staged data must not expire.
                Err(_) => writer.keep().await.map_err(told)?,
            }
        };
        let Some(held) = held else { break };
        check_len(at, held.bytes.len() as u64)?;
        writer.piece(held.bytes.clone(), held).await.map_err(told)?;
    }
    let commit = ValueCommit { replace: offset.is_none(), only };
    let written = writer.commit(commit).await.map_err(told)?;
    let generation = before.map(|stat| stat.version.generation);
    let status = match generation == Some(written.version.generation) {
        true => StatusCode::OK,
        false => StatusCode::CREATED,
    };
    let mut answer = state::json(status, &ValueView::written(door.key(), &written))?;
    answer.headers_mut().extend(tag(written.version));
    Ok(answer)
}

/// `DELETE /v1/state/{user}/{*key}`
pub async fn delete(
    State(values): State<ValueRoutes>,
    ValuePath(key): ValuePath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    let conditions = HttpConditions::parse(&headers)?;
    let door = ValueDoor::new(values.global.clone(), key);
    let told = |error| told(error, door.key());
    let only = match conditions.any() {
        false => WriteCondition::Any,
        true => {
            let now = door.stat().await.map_err(told)?;
            only(&conditions, now.as_ref(), true, door.key())?
        }
    };
    door.delete(only).await.map_err(told)?;
    state::json(StatusCode::OK, &DeletedView { deleted: door.key().to_string() })
}

/// Deletes all values of a removed user, so that a later user of the same name does not inherit
/// them.
pub async fn remove_all(values: &ValueRoutes, user: &Name) -> Result<(), ApiError> {
    let gone = async {
        // The values that store files are hidden from normal listings, and are deleted last.
        let mut prefixes = vec![FILES.to_string(), String::new()];
        loop {
            let Some(prefix) = prefixes.last().cloned() else { return Ok(()) };
            let list = ListValues { user: user.to_string(), prefix, after: None, most: PAGE };
            let some = values.overview.list(list, Instant::now() + LIST).await?;
            if some.is_empty() {
                prefixes.pop();
                continue;
            }
            let doors = some.into_iter().map(|one| ValueDoor::new(values.global.clone(), one.key));
            let deletes = doors.map(|door| async move {
                match door.delete(WriteCondition::Any).await {
                    Ok(_) | Err(StateError::Refused(OpRefusal::Missing)) => Ok(()),
                    Err(error) => Err(error),
                }
            });
            let all = futures_util::stream::iter(deletes).buffer_unordered(AT_ONCE);
            all.try_collect::<()>().await?;
        }
    };
    let late = || StateError::Unavailable("timed out".into());
    let gone = tokio::time::timeout(REMOVE, gone).await.unwrap_or_else(|_| Err(late()));
    gone.map_err(|error| {
        let detail = format!(
            "user {user} was removed, but some of its values remain ({error}); list them with \
             `faasm state ls {user}` and remove them"
        );
        ApiError::new(error.errno(), detail)
    })
}

/// `GET /v1/locks`: lists the global locks on the caller's values, or all locks for an admin.
pub async fn locks(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let user = request::user(query.as_deref())?;
    user.as_ref().map_or(Ok(()), |user| principal.check(user))?;
    let user = user.as_ref().or(principal.only()).map(|user| user.as_str());
    let locks = values.overview.locks(Instant::now() + LOCKS).await;
    let locks = locks.map_err(|error| told(error, "the lock table"))?;
    let locks = locks.iter().filter(|lock| user.is_none_or(|user| lock.key.user == user));
    state::json(StatusCode::OK, &LocksView { locks: locks.map(LockView::from).collect() })
}

/// `GET /v1/shards`: lists each shard's primary and replicas.
pub async fn shards(State(values): State<ValueRoutes>, RawQuery(query): RawQuery) -> HandlerResult {
    request::nothing(query.as_deref())?;
    let shards = values.overview.shards(Instant::now() + LOCKS).await;
    let shards = shards.map_err(|error| told(error, "the shard table"))?;
    let shards = shards.iter().map(|(id, shard)| ShardView::new(*id, shard)).collect();
    state::json(StatusCode::OK, &ShardsView { shards })
}

async fn info(values: &ValueRoutes, key: StateKey) -> HandlerResult {
    let door = ValueDoor::new(values.global.clone(), key);
    let by = Instant::now() + COPIES;
    let copies = values.overview.copies(door.key().clone(), by);
    let locks = values.overview.locks(Instant::now() + LOCKS);
    let shards = values.overview.shards(Instant::now() + LOCKS);
    let (stat, copies, locks, shards) = tokio::join!(door.stat(), copies, locks, shards);
    let stat = stat.map_err(|error| told(error, door.key()))?;
    let stat = stat.ok_or_else(|| missing(door.key()))?;
    let id = door.key().shard();
    let shards = shards.map_err(|error| told(error, door.key()))?;
    let shard = shards.iter().find(|(known, _)| *known == id);
    let shard = shard.map(|(id, shard)| ShardView::new(*id, shard));
    let locks = locks.map_err(|error| told(error, door.key()))?;
    let lock = locks.iter().find(|lock| lock.key == **door.key());
    state::json(StatusCode::OK, &InfoView::new(door.key(), &stat, shard, &copies, lock))
}

/// Converts HTTP preconditions into the condition that the write must satisfy when it is applied.
fn only(
    conditions: &HttpConditions,
    now: Option<&ValueStat>,
    inside: bool,
    key: &StateKey,
) -> Result<WriteCondition, ApiError> {
    // Preconditions are ignored if the request would fail without them (RFC 9110, 13.2.1).
    if inside && now.is_none() {
        return Err(missing(key));
    }
    conditions.of_write(now.map(|stat| stat.version)).ok_or_else(|| failed(key))
}

/// Builds a 200 or 206 response for a value or file of `len` bytes.
pub(super) fn head(version: ValueVersion, part: SentRange, len: u64, body: Body) -> Response {
    let (status, sent) = match part {
        SentRange::Some(range) => (StatusCode::PARTIAL_CONTENT, range.len),
        _ => (StatusCode::OK, len),
    };
    let mut response = bare(status, version);
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, HeaderValue::from(sent));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let SentRange::Some(range) = part {
        let last = range.off.saturating_add(range.len).saturating_sub(1);
        headers.extend(text(CONTENT_RANGE, format!("bytes {}-{last}/{len}", range.off)));
    }
    *response.body_mut() = body;
    response
}

/// Builds a 416 response.
pub(super) fn outside(version: ValueVersion, len: u64) -> Response {
    let detail = format!("the requested range is outside the content, whose length is {len}");
    let error = ApiError::invalid(detail).with_status(StatusCode::RANGE_NOT_SATISFIABLE);
    let mut response = error.into_response();
    response.headers_mut().extend(text(CONTENT_RANGE, format!("bytes */{len}")));
    response.headers_mut().extend(tag(version));
    response
}

/// Builds a response with an `ETag` and no body.
pub(super) fn bare(status: StatusCode, version: ValueVersion) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response.headers_mut().insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    response.headers_mut().extend(tag(version));
    response
}

pub(super) fn tag(version: ValueVersion) -> Option<(HeaderName, HeaderValue)> {
    text(ETAG, etag(version))
}

fn text(name: HeaderName, value: String) -> Option<(HeaderName, HeaderValue)> {
    HeaderValue::try_from(value).ok().map(|value| (name, value))
}

fn check_len(at: u64, more: u64) -> Result<(), ApiError> {
    if at.saturating_add(more) <= MAX_VALUE {
        return Ok(());
    }
    let detail = format!("the value would exceed the maximum size of {}", format_size(MAX_VALUE));
    Err(ApiError::new(Errno::TooBig, detail))
}

fn missing(key: &StateKey) -> ApiError {
    let detail = format!("value {} not found; list values with `faasm state ls {}`", key, key.user);
    ApiError::new(Errno::NoEnt, detail)
}

fn failed(key: &StateKey) -> ApiError {
    let detail =
        format!("the If-Match or If-None-Match precondition failed for {key}; nothing was changed");
    ApiError::new(Errno::Exist, detail).with_status(StatusCode::PRECONDITION_FAILED)
}

/// Converts a state error into an HTTP error. `context` names what was accessed.
fn told(error: StateError, what: impl std::fmt::Display) -> ApiError {
    let code = error.errno();
    if let StateError::Unsure(why) = &error {
        let detail = format!(
            "{what}: {why}; the operation may have taken effect, or may still do so when the \
             nodes recover; check before retrying"
        );
        return ApiError::new(Errno::TimedOut, detail);
    }
    let StateError::Refused(refusal) = error else {
        // Temporary outages are far more common than permanent losses, so the hint assumes one.
        let hint = "a majority of the shard's replicas must be up, including the most recently \
             written ones; check with `faasm nodes`";
        return ApiError::new(code, format!("{what}: {error}; {hint}"));
    };
    let detail = match refusal {
        OpRefusal::Missing => {
            let detail = format!("value {what} not found; list values with `faasm state ls USER`");
            return ApiError::new(Errno::NoEnt, detail);
        }
        OpRefusal::Mismatch(_) => {
            let detail = format!("{what} was modified concurrently; this request changed nothing");
            let status = StatusCode::PRECONDITION_FAILED;
            return ApiError::new(code, detail).with_status(status);
        }
        OpRefusal::NoSpace => {
            let detail = format!("{what}: the disks of the nodes that store it are full");
            let status = StatusCode::INSUFFICIENT_STORAGE;
            return ApiError::new(Errno::Full, detail).with_status(status);
        }
        OpRefusal::TooBig(why) => {
            let detail = format!("{what}: {why}");
            return ApiError::new(code, detail).with_status(StatusCode::FORBIDDEN);
        }
        OpRefusal::Locked => {
            format!("a call holds the global write lock on {what}; find it with `faasm locks`")
        }
        OpRefusal::Again => format!("{what} kept changing during the request; retry"),
        OpRefusal::Invalid(why) | OpRefusal::Unavailable(why) => format!("{what}: {why}"),
        other => format!("{what}: {other:?}"),
    };
    ApiError::new(code, detail)
}

#[cfg(test)]
mod tests;
