//! Backup and restore: `/v1/backup` and `/v1/restore`. Each is one streamed request.

use std::time::Duration;

use axum::extract::Request;
use faasm_api::backup::{BackupStoredView, KEY_HEADER};
use faasm_api::calls::DeletedView;
use faasm_backup::format::{BackupKey, MAX_PAYLOAD};
use faasm_util::clock::now_ms;
use http::HeaderMap;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};

use crate::admission::access::AdminCaller;
use crate::error::ApiError;
use crate::input::body::BodyChunks;
use crate::input::extract::EmptyQuery;
use crate::metrics::LAST_BACKUP;
use crate::server::write_timeout::ExtraWriteTime;
use crate::state::{self, Gateway, HandlerResult};
use crate::values::outgoing::unpaced_body;

/// What a backup or a restore reserves of the memory for bodies, for the data that it has in flight.
const RESERVED_BYTES: usize = 16 << 20;
/// How long the destination of a backup may stall. It exceeds the retries of an upload to S3.
const MAX_STALL: Duration = Duration::from_secs(20 * 60);

/// `GET /v1/backup`: streams a backup of the cluster.
pub async fn download(
    gateway: Gateway,
    _: AdminCaller,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let key = parse_key(&headers)?.ok_or_else(|| {
        let detail = format!(
            "a backup needs a key for its secrets in the {KEY_HEADER} header; use `faasm backup`"
        );
        ApiError::invalid(detail)
    })?;
    let reservation = gateway.budget.reserve(RESERVED_BYTES)?;
    let body =
        unpaced_body(faasm_backup::export(gateway.handles.clone(), &key).await?, reservation);
    let mut response = axum::response::Response::new(body);
    response.extensions_mut().insert(ExtraWriteTime(MAX_STALL));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// `PUT /v1/backup/stored`: only the client knows that a backup has reached its destination.
pub async fn stored(_: AdminCaller, _: EmptyQuery) -> HandlerResult {
    let stored_ms = now_ms();
    metrics::gauge!(LAST_BACKUP).set((stored_ms / 1000) as f64);
    state::json_ok(&BackupStoredView { stored_ms })
}

/// `GET /v1/restore`: whether the cluster is empty, and how its last restore ended.
pub async fn restore_status(gateway: Gateway, _: AdminCaller, _: EmptyQuery) -> HandlerResult {
    state::json_ok(&faasm_backup::restore_status(&gateway.handles).await?)
}

/// `PUT /v1/restore`: restores the backup in the body.
pub async fn restore(
    gateway: Gateway,
    _: AdminCaller,
    _: EmptyQuery,
    request: Request,
) -> HandlerResult {
    let key = parse_key(request.headers())?;
    let _reservation = gateway.budget.reserve(RESERVED_BYTES)?;
    let body = BodyChunks::new(request.into_body(), &gateway.budget);
    let input = futures_util::stream::unfold(body, |mut body| async move {
        let chunk = body.next(MAX_PAYLOAD).await.transpose()?;
        Some((chunk.map(|chunk| chunk.bytes).map_err(|error| error.error().clone()), body))
    });
    state::json_ok(&faasm_backup::restore(&gateway.handles, Box::pin(input), key).await?)
}

/// `DELETE /v1/restore`: gives up an incomplete restore, and keeps what it has restored.
pub async fn abandon_restore(gateway: Gateway, _: AdminCaller, _: EmptyQuery) -> HandlerResult {
    let deleted = faasm_backup::abandon_restore(&gateway.handles).await?;
    state::json_ok(&DeletedView { deleted })
}

fn parse_key(headers: &HeaderMap) -> Result<Option<BackupKey>, ApiError> {
    let key = headers.get(KEY_HEADER).map(|text| String::from_utf8_lossy(text.as_bytes()).parse());
    key.transpose()
        .map_err(|error| ApiError::invalid(format!("the {KEY_HEADER} header is {error}")))
}
