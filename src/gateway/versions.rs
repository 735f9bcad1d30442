//! The versions of a function: listing, rollback and download.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_api::function_config::FunctionConfig;
use faasm_api::versions::VersionsView;
use faasm_types::errno::Errno;
use faasm_types::id::FunctionKey;
use faasm_util::clock::now_ms;
use faasm_wire::function::{FunctionEntry, VersionOrigin};
use faasm_wire::package::{Package, PackageLayer, PackagePart};
use faasm_wire::versions::PutCondition;
use futures_util::future::try_join_all;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use http::{HeaderMap, Uri};

use super::access::RequestPrincipal;
use super::body::BodyReservation;
use super::error::ApiError;
use super::extract::{EmptyQuery, FunctionPath};
use super::state::{self, Gateway, HandlerResult};
use super::upload::commit::{self, Committed, MAX_ATTEMPTS, function_not_found};
use super::{functions, query};

/// Timeout for fetching the parts of a package from other nodes or from a bucket.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

/// `GET /v1/functions/{user}/{name}/versions`
pub async fn list(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let versions = gateway.handles.consensus.function_versions(&key);
    find(&key, &versions, None)?;
    let views = versions.iter().rev().map(|entry| functions::view(&gateway, &headers, &key, entry));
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
    let mut requested = parse_number(&uri)?;
    let respond = |committed| {
        functions::change_response(&functions::changed_view(&gateway, &headers, &key, committed))
    };
    for _ in 0..MAX_ATTEMPTS {
        let versions = commit::latest_versions(&gateway, &key).await?;
        let current = find(&key, &versions, None)?;
        // A retry keeps its target, or two concurrent rollbacks would go back two versions.
        requested = requested.or_else(|| previous(&versions));
        let number = requested.ok_or_else(|| {
            let detail = format!("{key} has no earlier version; see `faasm versions {key}`");
            ApiError::new(Errno::NoEnt, detail)
        })?;
        let origin = VersionOrigin::Rollback(number);
        if current.meta.number == number || current.meta.origin == origin {
            return respond(Committed::unchanged(current));
        }
        let mut entry = FunctionEntry::clone(find(&key, &versions, Some(number))?);
        commit::check_permitted(&gateway, &key, &FunctionConfig::of(&entry)).map_err(|error| {
            let detail = format!("cannot restore version {number}: {}", error.error().detail);
            error.with_detail(&detail)
        })?;
        (entry.meta.origin, entry.uploaded_ms) = (origin, now_ms());
        let becomes_public = entry.settings.public && !current.settings.public;
        let condition = PutCondition::IfCurrent(Some(current.version));
        if let Some(mut committed) = commit::add_version(&gateway, &key, entry, condition).await? {
            let warning = || format!("{key} is public again, as it was in version {number}");
            committed.warnings.extend(becomes_public.then(warning));
            return respond(committed);
        }
    }
    Err(commit::contention_error(&key))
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
    let deadline = Instant::now() + FETCH_TIMEOUT;
    let hashes = std::iter::once(entry.wasm).chain(layers.iter().map(|layer| layer.archive.hash));
    let fetches: Vec<_> = hashes.map(|hash| handles.blobs.get(hash, deadline)).collect();
    let mut parts = try_join_all(fetches).await?.into_iter().map(PackagePart::Inline);
    let module = parts.next().expect("the module is the first part");
    let names = layers.iter().map(|layer| layer.name.clone());
    let layers = names.zip(parts).map(|(name, archive)| PackageLayer { name, archive }).collect();
    let package = Package { module, layers, defaults: entry.package_defaults() };
    let encoded = handles.net.runtime().spawn_blocking(move || package.encode()).await;
    let bytes = encoded.map_err(ApiError::internal)?;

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

/// Finds the version with a number, or else the current one.
fn find<'a>(
    key: &FunctionKey,
    versions: &'a [Arc<FunctionEntry>],
    number: Option<u64>,
) -> Result<&'a Arc<FunctionEntry>, ApiError> {
    let current = versions.last().ok_or_else(|| function_not_found(key))?;
    let Some(number) = number else { return Ok(current) };
    versions.iter().find(|entry| entry.meta.number == number).ok_or_else(|| {
        let retained: Vec<_> = versions.iter().map(|entry| entry.meta.number.to_string()).collect();
        let detail = format!("{key} has no version {number}; it has {}", retained.join(", "));
        ApiError::new(Errno::NoEnt, detail)
    })
}

/// The number of the version that a rollback restores by default. A rollback stands for the version
/// that it copied, so that repeating it goes further back instead of restoring what it replaced.
fn previous(versions: &[Arc<FunctionEntry>]) -> Option<u64> {
    let mut position = versions.last()?.meta.number;
    for meta in versions.iter().rev().map(|entry| &entry.meta) {
        match meta.origin {
            _ if meta.number < position => return Some(meta.number),
            VersionOrigin::Rollback(source) if meta.number == position => position = source,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use faasm_types::id::BlobHash;
    use faasm_wire::function::VersionMeta;

    use super::VersionOrigin::{Config, Rollback, Upload};
    use super::*;

    fn previous_of(origins: &[VersionOrigin]) -> Option<u64> {
        let versions = origins.iter().zip(1..).map(|(&origin, number)| FunctionEntry {
            wasm: BlobHash::of(b""),
            size: 0,
            version: 0,
            uploaded_ms: 0,
            limits: Default::default(),
            options: Default::default(),
            settings: Arc::default(),
            meta: VersionMeta { number, origin, ..VersionMeta::default() },
        });
        previous(&Vec::from_iter(versions.map(Arc::new)))
    }

    #[test]
    fn repeated_rollbacks_go_further_back() {
        assert_eq!(previous_of(&[Upload]), None);
        assert_eq!(previous_of(&[Upload, Config, Upload]), Some(2));
        assert_eq!(previous_of(&[Upload, Config, Upload, Rollback(2)]), Some(1));
        assert_eq!(previous_of(&[Upload, Config, Upload, Rollback(2), Rollback(1)]), None);
    }

    #[test]
    fn a_version_that_was_rolled_back_is_skipped() {
        assert_eq!(previous_of(&[Upload, Upload, Upload, Rollback(2), Upload]), Some(4));
        let history = [Upload, Upload, Upload, Rollback(2), Upload, Rollback(4)];
        assert_eq!(previous_of(&history), Some(1));
    }
}
