//! Lazy upload: `/v1/calls/{id}/wanted`. The client that submitted a job uploads a part of a file
//! only when a rank reads it.

use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use faasm_api::files::WantedView;
use faasm_files::FileError;
use faasm_types::id::BlobHash;
use faasm_util::clock;
use faasm_wire::jobs::lazy_upload::{LAZY_PART_BYTES, LazyPartId};
use http::Uri;
use http::request::Parts;

use super::jobs::job_tree;
use super::params::FilePath;
use super::responses::api_error;
use crate::admission::access::RequestPrincipal;
use crate::calls::request;
use crate::error::ApiError;
use crate::input::extract::{CallPath, path_param};
use crate::input::{body, query};
use crate::metrics::JOB_FILE_BYTES;
use crate::state::{self, Gateway, HandlerResult};

/// The maximum duration of a long poll.
const MAX_WAIT: Duration = Duration::from_secs(20);
/// The initial and maximum interval between checks for requested parts.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));

/// The `{part}` of a request's path.
#[derive(Debug)]
pub struct WantedPart(LazyPartId);

impl<S: Send + Sync> FromRequestParts<S> for WantedPart {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        path_param(parts, "part").await?.parse().map(Self).map_err(ApiError::invalid)
    }
}

/// `GET /v1/calls/{id}/wanted`: lists the parts that ranks are waiting for. `?wait=` long-polls
/// until there is one.
pub async fn wanted(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let wait = request::parse_unbounded_wait(uri.query())?;
    let (user, mount) = job_tree(&gateway, call).await?;
    let path = FilePath::of(user, "")?;
    let (deadline, mut pause) = (clock::now() + wait.min(MAX_WAIT), POLL_INTERVAL.0);
    loop {
        let wanted = match mount.requested_parts().await {
            Err(FileError::NotFound) => Vec::new(),
            wanted => wanted.map_err(|error| api_error(error, &path))?,
        };
        if !wanted.is_empty() || clock::now() >= deadline {
            let wanted = wanted.iter().map(LazyPartId::to_string).collect();
            return state::json_ok(&WantedView { wanted });
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 5 / 4).min(POLL_INTERVAL.1);
    }
}

/// `PUT /v1/calls/{id}/wanted/{part}`: uploads a part. `?keep` adds it to the user's content cache.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    (CallPath(call), WantedPart(part)): (CallPath, WantedPart),
    request: Request,
) -> HandlerResult {
    let should_cache = request::parse_flag(request.uri().query(), "keep")?;
    let (user, mount) = job_tree(&gateway, call).await?;
    let max_bytes = usize::try_from(LAZY_PART_BYTES).unwrap_or(usize::MAX);
    let budget = gateway.budget.for_user(&principal.name);
    let sent = body::read(request.into_body(), max_bytes, &budget).await?;
    metrics::counter!(JOB_FILE_BYTES).increment(sent.bytes.len() as u64);
    let path = FilePath::of(user, "")?;
    let stored = mount.store_part(part, sent.bytes.clone(), should_cache).await;
    stored.map_err(|error| api_error(error, &path))?;
    state::json_ok(&WantedView { wanted: Vec::new() })
}

/// `POST /v1/calls/{id}/wanted/{part}?hash=`: supplies a part from the user's content cache. On a
/// cache miss, the response lists the part, which the client must then upload.
pub async fn offer(
    gateway: Gateway,
    (CallPath(call), WantedPart(part)): (CallPath, WantedPart),
    uri: Uri,
) -> HandlerResult {
    let hash = query::parse_single(uri.query(), "hash", |value| {
        value.parse::<BlobHash>().map_err(|reason| query::invalid_parameter("hash", reason))
    })?;
    let hash =
        hash.ok_or_else(|| query::invalid_parameter("hash", "this parameter is required"))?;
    let (user, mount) = job_tree(&gateway, call).await?;
    let path = FilePath::of(user, "")?;
    let is_cached =
        mount.link_cached_part(part, hash).await.map_err(|error| api_error(error, &path))?;
    let wanted = if is_cached { Vec::new() } else { vec![part.to_string()] };
    state::json_ok(&WantedView { wanted })
}
