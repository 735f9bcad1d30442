//! Objects and the sessions that own them. Bodies are streamed in both directions.

use std::io;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::FromRequestParts;
use axum::response::IntoResponse;
use bytes::Bytes;
use faasm_api::objects::{ObjectRelease, ObjectSessionView, ObjectView};
use faasm_objects::{ObjectError, READ_AHEAD_BYTES};
use faasm_types::errno::Errno;
use faasm_wire::objects::{
    InvalidObjectId, OBJECT_CHUNK_BYTES, ObjectOwner, ObjectRef, ObjectSession,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{StatusCode, Uri};

use crate::actors::sessions::SessionActors;
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::body::{self, BodyChunks};
use crate::input::extract::{EmptyQuery, path_param};
use crate::input::query;
use crate::server::peer_reset::PeerReset;
use crate::state::{self, Gateway, HandlerResult};
use crate::values::outgoing::paced_body;
use crate::values::parameters::ValuesPath;

/// Holds the largest release, also if it is indented.
const MAX_RELEASE_BYTES: usize = 512 << 10;

/// The `{object}` of a path.
pub struct ObjectPath(ObjectRef);

/// The `{session}` of a path.
pub struct ObjectSessionPath(ObjectSession);

impl<S: Send + Sync> FromRequestParts<S> for ObjectPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        path_param(parts, "object").await?.parse().map(Self).map_err(invalid_id)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ObjectSessionPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        path_param(parts, "session").await?.parse().map(Self).map_err(invalid_id)
    }
}

/// `POST /v1/object-sessions/{user}/{session}/objects`
pub async fn put(
    gateway: Gateway,
    (principal, ValuesPath(user)): (RequestPrincipal, ValuesPath),
    _: EmptyQuery,
    ObjectSessionPath(session): ObjectSessionPath,
    body: Body,
) -> HandlerResult {
    let size = HttpBody::size_hint(&body).exact().ok_or_else(|| {
        ApiError::invalid("the size of an object must be known in advance; send Content-Length")
            .with_status(StatusCode::LENGTH_REQUIRED)
    })?;
    let objects = gateway.handles.objects.of_user(&user);
    let mut writer = objects.create(ObjectOwner::Session(session), size).await?;
    let mut chunks = BodyChunks::new(body, &gateway.budget.for_user(&principal.name));
    while let Some(chunk) = chunks.next(OBJECT_CHUNK_BYTES as usize).await? {
        // The buffer of the chunk may be twice as large as the object is charged for.
        writer.append(Bytes::copy_from_slice(&chunk.bytes)).await?;
    }
    state::json_ok(&ObjectView { object: writer.finish().await?.to_string(), size })
}

/// `PUT /v1/object-sessions/{user}/{session}`
pub async fn renew_session(
    gateway: Gateway,
    ValuesPath(user): ValuesPath,
    _: EmptyQuery,
    ObjectSessionPath(session): ObjectSessionPath,
) -> HandlerResult {
    let lease = gateway.handles.objects.of_user(&user).renew_session(session).await?;
    state::json_ok(&ObjectSessionView { lease_ms: lease.as_millis() as u64 })
}

/// `PUT /v1/object-sessions/{user}/{session}/hold`: renews the lease until the client disconnects.
/// The kernel keeps the connection of a paused client, and closes that of a killed one. A newline for
/// each renewal makes TCP detect the loss of the client's machine.
pub async fn hold_session(
    gateway: Gateway,
    ValuesPath(user): ValuesPath,
    uri: Uri,
    session: Result<ObjectSessionPath, ApiError>,
) -> HandlerResult {
    let actors = SessionActors::parse(&user, uri.query())?;
    let ObjectSessionPath(session) = session?;
    let mut hold = gateway.handles.objects.of_user(&user).hold_session(session).await?;
    let peer_reset = PeerReset::default();
    if let Some(actors) = actors {
        actors.delete_after(&gateway, hold.ends_session(), peer_reset.clone());
    }
    let renewals = stream::unfold(hold, |hold| async { hold.renew().await.then_some(((), hold)) });
    let lines = stream::iter([()]).chain(renewals).map(|()| io::Result::Ok("\n"));
    Ok(([(CONTENT_TYPE, "text/plain")], Extension(peer_reset), Body::from_stream(lines))
        .into_response())
}

/// `DELETE /v1/object-sessions/{user}/{session}`
pub async fn close_session(
    gateway: Gateway,
    ValuesPath(user): ValuesPath,
    _: EmptyQuery,
    ObjectSessionPath(session): ObjectSessionPath,
) -> HandlerResult {
    gateway.handles.objects.of_user(&user).close_session(session).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /v1/objects/{user}/{object}`
pub async fn get(
    gateway: Gateway,
    (principal, ValuesPath(user)): (RequestPrincipal, ValuesPath),
    uri: Uri,
    object: Result<ObjectPath, ApiError>,
) -> HandlerResult {
    let (offset, max_len) = parse_range(uri.query())?;
    let reader = gateway.handles.objects.of_user(&user).open(object?.0).await?;
    let range = reader.clamp(offset, max_len)?;
    let len = range.end - range.start;
    let buffered = len.min(READ_AHEAD_BYTES) as usize;
    let reservation = gateway.budget.for_user(&principal.name).reserve(buffered)?;
    let mut pieces = reader.read(range);
    // Only an error before the first piece can still become a status.
    let first = pieces.try_next().await?;
    let pieces = stream::iter(first.map(Ok)).chain(pieces.map_err(io::Error::other));
    let headers = [
        (CONTENT_LENGTH, HeaderValue::from(len)),
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
    ];
    Ok((headers, paced_body(pieces.boxed(), reservation)).into_response())
}

/// `DELETE /v1/objects/{user}/{object}`
pub async fn release(
    gateway: Gateway,
    ValuesPath(user): ValuesPath,
    _: EmptyQuery,
    ObjectPath(object): ObjectPath,
) -> HandlerResult {
    gateway.handles.objects.of_user(&user).release(vec![object]).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /v1/object-releases/{user}`
pub async fn release_many(
    gateway: Gateway,
    (principal, ValuesPath(user)): (RequestPrincipal, ValuesPath),
    _: EmptyQuery,
    body: Body,
) -> HandlerResult {
    let budget = gateway.budget.for_user(&principal.name);
    let body = body::read(body, MAX_RELEASE_BYTES, &budget).await?;
    let ObjectRelease { objects } = serde_json::from_slice(&body.bytes)
        .map_err(|error| ApiError::invalid(format!("invalid list of objects: {error}")))?;
    let objects: Result<Vec<ObjectRef>, _> = objects.iter().map(|text| text.parse()).collect();
    gateway.handles.objects.of_user(&user).release(objects.map_err(invalid_id)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns the offset and the maximum length.
fn parse_range(parameters: Option<&str>) -> Result<(u64, u64), ApiError> {
    let (mut offset, mut length) = (0, u64::MAX);
    for (name, value) in query::parse(parameters)? {
        let field = match name.as_str() {
            "offset" => &mut offset,
            "length" => &mut length,
            _ => return Err(query::unknown_parameter(&name, "offset, length")),
        };
        *field = value.parse().map_err(|_| query::invalid_parameter(&name, "must be a number"))?;
    }
    Ok((offset, length))
}

fn invalid_id(error: InvalidObjectId) -> ApiError {
    ApiError::invalid(error.to_string())
}

impl From<ObjectError> for ApiError {
    fn from(error: ObjectError) -> Self {
        let response = Self::new(error.errno(), error.to_string());
        match error.errno() {
            Errno::Quota => response.with_status(StatusCode::FORBIDDEN),
            _ => response,
        }
    }
}
