//! State values, locks and shards: `/v1/state`, `/v1/locks`, `/v1/shards`.
//!
//! Values are streamed in fragments in both directions. Only the fragments in memory are charged to
//! the body budget, and the client must keep up the minimum transfer rate of [`body`].
//! A GET returns a single version, and a PUT is atomic.

pub(super) mod conditions;
pub(super) mod outgoing;
pub(super) mod parameters;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::extract::{FromRef, Request, State};
use axum::response::{IntoResponse, Response};
use faasm_api::calls::DeletedView;
use faasm_api::values::{
    InfoView, LockView, LocksView, ShardView, ShardsView, ValueView, ValuesView, etag,
};
use faasm_config::units::format_size;
use faasm_state::global::{GlobalTier, StateError};
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_state::stream::{GlobalValue, ValueCommit, ValueWriter, max_fragment_len};
use faasm_types::errno::Errno;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, ListValues, MAX_FRAGMENT, MAX_STAGED, MAX_VALUE, OpRejection, ValueStat,
    ValueVersion, WriteCondition,
};
use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap, HeaderName,
    HeaderValue,
};
use http::{Method, StatusCode, Uri};

use self::conditions::{ConditionVerdict, HttpConditions, RangeSelection, select_range};
use self::parameters::{ValuePath, ValuesFilter, ValuesPath, WriteQuery};
use crate::admission::access::RequestPrincipal;
use crate::calls::request;
use crate::error::ApiError;
use crate::input::body::{self, BodyBudget, BodyChunks};
use crate::input::extract::EmptyQuery;
use crate::state::{self, GatewayState, HandlerResult};

/// Timeout for listing values across all shards.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for other nodes to report their cached values.
const CACHE_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How often staged data is kept alive while the client sends nothing.
const STAGING_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Timeout for reading the lock table or the shard table.
const TABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a GET is attempted if the value keeps changing concurrently.
const MAX_READ_ATTEMPTS: usize = 8;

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
        let node_overview = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
        let (global, overview) = (handles.state.global(), Arc::new(node_overview));
        Self { global, overview, budget: gateway.budget.clone() }
    }
}

/// `GET /v1/state/{user}`: lists a user's values.
pub async fn list(
    State(values): State<ValueRoutes>,
    ValuesPath(user): ValuesPath,
    uri: Uri,
) -> HandlerResult {
    let ValuesFilter { prefix, after, limit } = parameters::parse_filter(uri.query())?;
    let user = user.to_string();
    let after = after.map(|key| StateKey { user: user.clone(), key });
    let list = ListValues { user, prefix, after, limit };
    let listed = values.overview.list(list, Instant::now() + LIST_TIMEOUT).await;
    let listed = listed.map_err(|error| to_api_error(error, "the list of values"))?;
    let is_full_page = listed.len() >= usize::try_from(limit).unwrap_or(usize::MAX);
    let next = listed.last().filter(|_| is_full_page).map(|last| last.key.key.clone());
    let values = listed.iter().map(ValueView::listed).collect();
    state::json_ok(&ValuesView { values, next })
}

/// `GET` and `HEAD /v1/state/{user}/{*key}`: returns a value or a range of it. With `?info`,
/// returns its metadata instead.
pub async fn get(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    ValuePath(key): ValuePath,
    uri: Uri,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    if request::parse_flag(uri.query(), "info")? {
        return info(State(values), ValuePath(key), EmptyQuery).await;
    }
    content(State(values), (principal, EmptyQuery), ValuePath(key), method, headers).await
}

/// `GET` and `HEAD /v1/value-content/{user}/{*key}`: returns a value or a range of it.
pub async fn content(
    State(values): State<ValueRoutes>,
    (principal, _): (RequestPrincipal, EmptyQuery),
    ValuePath(key): ValuePath,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let conditions = HttpConditions::parse(&headers)?;
    let value = GlobalValue::new(values.global.clone(), key);
    let map_error = |error| to_api_error(error, value.key());
    let found =
        value.stat().await.map_err(map_error)?.ok_or_else(|| value_not_found(value.key()))?;
    let (mut current, mut len) = (found.version, found.len);
    for _ in 0..MAX_READ_ATTEMPTS {
        let selection = match conditions.evaluate_read(current) {
            ConditionVerdict::Proceed if method == Method::HEAD => RangeSelection::Whole,
            ConditionVerdict::Proceed => select_range(&headers, current, len),
            ConditionVerdict::NotModified => return Ok(not_modified(current, len)),
            ConditionVerdict::Failed => return Err(precondition_failed(value.key())),
        };
        let range = match selection {
            RangeSelection::Whole => ByteExtent { off: 0, len },
            RangeSelection::Partial(range) => range,
            RangeSelection::Unsatisfiable => return Ok(range_not_satisfiable(current, len)),
        };
        if method == Method::HEAD || range.len == 0 {
            return Ok(content_response(current, selection, len, Body::empty()));
        }
        // Reserve the memory before reading.
        let reservation =
            values.budget.for_user(&principal.name).reserve(outgoing::max_buffered(range.len))?;
        let first = value.read_first(range).await.map_err(map_error)?;
        if first.version == current {
            let body = outgoing::value_body(value.clone(), range, first, reservation);
            return Ok(content_response(current, selection, len, body));
        }
        (current, len) = (first.version, first.len);
    }
    Err(map_error(StateError::Rejected(OpRejection::Retry)))
}

/// `PUT /v1/state/{user}/{*key}`: replaces the value with the body. With `?offset=`, writes the
/// body into the existing value at that offset. With `?append`, appends it as one element.
pub async fn put(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    ValuePath(key): ValuePath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let WriteQuery { offset, append } = parameters::parse_write(head.uri.query())?;
    let conditions = HttpConditions::parse(&head.headers)?;
    if append {
        let value = GlobalValue::new(values.global.clone(), key);
        let budget = values.budget.for_user(&principal.name);
        return append_element(&value, &conditions, body, &budget).await;
    }
    let start = offset.unwrap_or(0);
    let len = HttpBody::size_hint(&body).lower();
    check_len(start, len)?;
    if len > MAX_STAGED {
        let limit = format_size(MAX_STAGED);
        let detail = format!("a request can write at most {limit}; write the rest with ?offset=N");
        return Err(ApiError::new(Errno::TooBig, detail));
    }
    let value = GlobalValue::new(values.global.clone(), key);
    let map_error = |error| to_api_error(error, value.key());
    let before = value.stat().await.map_err(map_error)?;
    let condition = write_condition(&conditions, before.as_ref(), offset.is_some(), value.key())?;
    let mut chunks = BodyChunks::new(body, &values.budget.for_user(&principal.name));
    let mut writer = ValueWriter::new(value.clone(), start);
    loop {
        let position = start.saturating_add(writer.bytes_written());
        let mut next =
            pin!(chunks.next(usize::try_from(max_fragment_len(position)).unwrap_or(usize::MAX)));
        let chunk = loop {
            match tokio::time::timeout(STAGING_KEEPALIVE_INTERVAL, next.as_mut()).await {
                Ok(next) => break next?,
                // The client is slow but within its deadline, so the staged data must not expire.
                Err(_) => writer.keep_alive().await.map_err(map_error)?,
            }
        };
        let Some(chunk) = chunk else { break };
        check_len(position, chunk.bytes.len() as u64)?;
        writer.write_fragment(chunk.bytes.clone(), chunk).await.map_err(map_error)?;
    }
    let commit = ValueCommit { replace: offset.is_none(), condition };
    let written = writer.commit(commit).await.map_err(map_error)?;
    let existed = before.is_some_and(|stat| stat.version.generation == written.version.generation);
    let status = if existed { StatusCode::OK } else { StatusCode::CREATED };
    let mut response = state::json(status, &ValueView::written(value.key(), &written))?;
    response.headers_mut().extend(etag_header(written.version));
    Ok(response)
}

async fn append_element(
    value: &GlobalValue,
    conditions: &HttpConditions,
    element: Body,
    budget: &BodyBudget,
) -> HandlerResult {
    if conditions.has_etag_conditions() {
        let reason = "cannot be conditional; write with If-Match and ?offset=N instead";
        return Err(crate::input::query::invalid_parameter("append", reason));
    }
    let element = body::read(element, MAX_FRAGMENT, budget).await?;
    let written = value.append(element.bytes.clone()).await;
    let written = written.map_err(|error| to_api_error(error, value.key()))?;
    let mut response = state::json_ok(&ValueView::written(value.key(), &written))?;
    response.headers_mut().extend(etag_header(written.version));
    Ok(response)
}

/// `DELETE /v1/state/{user}/{*key}`
pub async fn delete(
    State(values): State<ValueRoutes>,
    ValuePath(key): ValuePath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let conditions = HttpConditions::parse(&headers)?;
    let value = GlobalValue::new(values.global.clone(), key);
    let map_error = |error| to_api_error(error, value.key());
    let condition = match conditions.has_etag_conditions() {
        false => WriteCondition::Any,
        true => {
            let current = value.stat().await.map_err(map_error)?;
            write_condition(&conditions, current.as_ref(), true, value.key())?
        }
    };
    value.delete(condition).await.map_err(map_error)?;
    state::json_ok(&DeletedView { deleted: value.key().to_string() })
}

/// `GET /v1/locks`: lists the global locks on the caller's values, or all locks for an admin.
pub async fn locks(
    State(values): State<ValueRoutes>,
    principal: RequestPrincipal,
    uri: Uri,
) -> HandlerResult {
    let user = request::parse_user_filter(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let user = user.as_ref().or(principal.user_filter()).map(|user| user.as_str());
    let locks = values.overview.locks(Instant::now() + TABLE_TIMEOUT).await;
    let locks = locks.map_err(|error| to_api_error(error, "the lock table"))?;
    let locks = locks.iter().filter(|lock| user.is_none_or(|user| lock.key.user == user));
    state::json_ok(&LocksView { locks: locks.map(LockView::from).collect() })
}

/// `GET /v1/shards`: lists each shard's primary and replicas.
pub async fn shards(State(values): State<ValueRoutes>, _: EmptyQuery) -> HandlerResult {
    let shards = values.overview.shards(Instant::now() + TABLE_TIMEOUT).await;
    let shards = shards.map_err(|error| to_api_error(error, "the shard table"))?;
    let shards = shards.iter().map(|(id, shard)| ShardView::new(*id, shard)).collect();
    state::json_ok(&ShardsView { shards })
}

/// `GET /v1/value-info/{user}/{*key}`
pub async fn info(
    State(values): State<ValueRoutes>,
    ValuePath(key): ValuePath,
    _: EmptyQuery,
) -> HandlerResult {
    let value = GlobalValue::new(values.global.clone(), key);
    let deadline = Instant::now() + CACHE_QUERY_TIMEOUT;
    let copies = values.overview.cached_on(value.key().clone(), deadline);
    let locks = values.overview.locks(Instant::now() + TABLE_TIMEOUT);
    let shards = values.overview.shards(Instant::now() + TABLE_TIMEOUT);
    let (stat, copies, locks, shards) = tokio::join!(value.stat(), copies, locks, shards);
    let stat = stat.map_err(|error| to_api_error(error, value.key()))?;
    let stat = stat.ok_or_else(|| value_not_found(value.key()))?;
    let id = value.key().shard();
    let shards = shards.map_err(|error| to_api_error(error, value.key()))?;
    let shard = shards.iter().find(|(known, _)| *known == id);
    let shard = shard.map(|(id, shard)| ShardView::new(*id, shard));
    let locks = locks.map_err(|error| to_api_error(error, value.key()))?;
    let lock = locks.iter().find(|lock| lock.key == **value.key());
    state::json_ok(&InfoView::new(value.key(), &stat, shard, &copies, lock))
}

/// Converts HTTP preconditions into the condition that the write must satisfy when it is applied.
fn write_condition(
    conditions: &HttpConditions,
    current: Option<&ValueStat>,
    must_exist: bool,
    key: &StateKey,
) -> Result<WriteCondition, ApiError> {
    // Preconditions are ignored if the request would fail without them (RFC 9110, 13.2.1).
    if must_exist && current.is_none() {
        return Err(value_not_found(key));
    }
    conditions
        .evaluate_write(current.map(|stat| stat.version))
        .ok_or_else(|| precondition_failed(key))
}

/// Builds a 200 or 206 response for a value or file of `len` bytes.
pub(super) fn content_response(
    version: ValueVersion,
    selection: RangeSelection,
    len: u64,
    body: Body,
) -> Response {
    let (status, sent) = match selection {
        RangeSelection::Partial(range) => (StatusCode::PARTIAL_CONTENT, range.len),
        _ => (StatusCode::OK, len),
    };
    let mut response = versioned_response(status, version);
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, HeaderValue::from(sent));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let RangeSelection::Partial(range) = selection {
        let last = range.off.saturating_add(range.len).saturating_sub(1);
        headers.extend(text_header(CONTENT_RANGE, format!("bytes {}-{last}/{len}", range.off)));
    }
    *response.body_mut() = body;
    response
}

/// Builds a 416 response.
pub(super) fn range_not_satisfiable(version: ValueVersion, len: u64) -> Response {
    let detail = format!("the requested range is outside the content, whose length is {len}");
    let error = ApiError::invalid(detail).with_status(StatusCode::RANGE_NOT_SATISFIABLE);
    let mut response = error.into_response();
    response.headers_mut().extend(text_header(CONTENT_RANGE, format!("bytes */{len}")));
    response.headers_mut().extend(etag_header(version));
    response
}

/// Builds a 304 response. It has the length of the content, although that is not sent.
pub(super) fn not_modified(version: ValueVersion, len: u64) -> Response {
    let mut response = versioned_response(StatusCode::NOT_MODIFIED, version);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(len));
    response
}

/// Builds a response with an `ETag` and no body.
fn versioned_response(status: StatusCode, version: ValueVersion) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response.headers_mut().insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    response.headers_mut().extend(etag_header(version));
    response
}

pub(super) fn etag_header(version: ValueVersion) -> Option<(HeaderName, HeaderValue)> {
    text_header(ETAG, etag(version))
}

fn text_header(name: HeaderName, value: String) -> Option<(HeaderName, HeaderValue)> {
    HeaderValue::try_from(value).ok().map(|value| (name, value))
}

fn check_len(position: u64, more: u64) -> Result<(), ApiError> {
    if position.saturating_add(more) <= MAX_VALUE {
        return Ok(());
    }
    let detail = format!("the value would exceed the maximum size of {}", format_size(MAX_VALUE));
    Err(ApiError::new(Errno::TooBig, detail))
}

fn value_not_found(key: &StateKey) -> ApiError {
    let detail = format!("value {} not found; list values with `faasm state ls {}`", key, key.user);
    ApiError::new(Errno::NoEnt, detail)
}

fn precondition_failed(key: &StateKey) -> ApiError {
    let detail =
        format!("the If-Match or If-None-Match precondition failed for {key}; nothing was changed");
    ApiError::new(Errno::Exist, detail).with_status(StatusCode::PRECONDITION_FAILED)
}

/// Converts a state error into an HTTP error. `context` names what was accessed.
fn to_api_error(error: StateError, context: impl std::fmt::Display) -> ApiError {
    let code = error.errno();
    if let StateError::Indeterminate(reason) = &error {
        let detail = format!(
            "{context}: {reason}; the operation may have taken effect, or may still do so when the \
             nodes recover; check before retrying"
        );
        return ApiError::new(Errno::TimedOut, detail);
    }
    let StateError::Rejected(rejection) = error else {
        // Temporary outages are far more common than permanent losses, so the hint assumes one.
        let hint = "a majority of the shard's replicas must be up, including the most recently \
             written ones; check with `faasm nodes`";
        return ApiError::new(code, format!("{context}: {error}; {hint}"));
    };
    let detail = match rejection {
        OpRejection::Missing => {
            let detail =
                format!("value {context} not found; list values with `faasm state ls USER`");
            return ApiError::new(Errno::NoEnt, detail);
        }
        OpRejection::Mismatch(_) => {
            let detail =
                format!("{context} was modified concurrently; this request changed nothing");
            return ApiError::new(code, detail).with_status(StatusCode::PRECONDITION_FAILED);
        }
        OpRejection::NoSpace => {
            let detail = format!("{context}: the disks of the nodes that store it are full");
            let status = StatusCode::INSUFFICIENT_STORAGE;
            return ApiError::new(Errno::Full, detail).with_status(status);
        }
        OpRejection::TooBig(reason) => {
            let detail = format!("{context}: {reason}");
            return ApiError::new(code, detail).with_status(StatusCode::FORBIDDEN);
        }
        OpRejection::Locked => {
            format!("a call holds the global write lock on {context}; find it with `faasm locks`")
        }
        OpRejection::Retry => format!("{context} kept changing during the request; retry"),
        OpRejection::Invalid(reason) | OpRejection::Unavailable(reason) => {
            format!("{context}: {reason}")
        }
        OpRejection::Damaged { reason, .. } => reason,
        other => format!("{context}: {other:?}"),
    };
    ApiError::new(code, detail)
}

#[cfg(test)]
mod tests;
