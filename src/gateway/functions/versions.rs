//! The versions of a function: listing, rollback and download.

use bytes::Bytes;
use faasm_api::versions::VersionsView;
use faasm_deploy::versions::{self, find, previous};
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use http::{HeaderMap, Uri};

use super::{change_response, changed_view, view};
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::body::BodyReservation;
use crate::input::extract::{EmptyQuery, FunctionPath};
use crate::input::query;
use crate::state::{self, Gateway, HandlerResult};

/// `GET /v1/functions/{user}/{name}/versions`
pub async fn list(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let versions = gateway.handles.consensus.function_versions(&key);
    find(&key, &versions, None)?;
    let views = versions.iter().rev().map(|entry| view(&gateway, &headers, &key, entry));
    let (function, previous) = (key.to_string(), previous(&versions));
    state::json_ok(&VersionsView { function, versions: views.collect(), previous })
}

/// `POST /v1/functions/{user}/{name}/rollback`: adds a copy of an earlier version. With a number, it
/// is idempotent.
pub async fn rollback(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    let committed = versions::rollback(&gateway.handles, &key, parse_number(&uri)?).await?;
    change_response(&changed_view(&gateway, &headers, &key, committed))
}

/// `GET /v1/functions/{user}/{name}/module`: the module, as a package if it was uploaded as one.
pub async fn download(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    uri: Uri,
) -> HandlerResult {
    let handles = &gateway.handles;
    let entry =
        find(&key, &handles.consensus.function_versions(&key), parse_number(&uri)?)?.clone();
    let layers = &entry.settings.layers;
    let size = entry.size + layers.iter().map(|layer| layer.archive.size).sum::<u64>();
    let reservation = gateway.budget.for_user(&principal.name).reserve(size as usize)?;
    let bytes = versions::download(handles, &entry).await?;
    let body = Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation });
    let mut response = state::bytes(body);
    let disposition = format!("attachment; filename=\"{}-v{}.wasm\"", key.name, entry.meta.number);
    let disposition = HeaderValue::try_from(disposition).map_err(ApiError::internal)?;
    response.headers_mut().insert(CONTENT_DISPOSITION, disposition);
    Ok(response)
}

/// A response body that stays charged to the budget until it has been sent.
struct ReservedBytes {
    bytes: Vec<u8>,
    _reservation: BodyReservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn parse_number(uri: &Uri) -> Result<Option<u64>, ApiError> {
    let name = "version_number";
    query::parse_single(uri.query(), name, |value| {
        value.trim().parse().map_err(|_| query::invalid_parameter(name, "expected a whole number"))
    })
}
