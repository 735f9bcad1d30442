//! The retained versions of a function: lookup, rollback and download.

use std::sync::Arc;
use std::time::Instant;

use faasm_api::function_config::FunctionConfig;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_types::id::FunctionKey;
use faasm_util::clock::now_ms;
use faasm_wire::function::package::{Package, PackageLayer, PackagePart};
use faasm_wire::function::versions::PutCondition;
use faasm_wire::function::{FunctionEntry, VersionOrigin};
use futures_util::future::try_join_all;

use crate::actors;
use crate::commit::{self, Committed, MAX_ATTEMPTS};
use crate::error::DeployError;
use crate::package::FETCH_TIMEOUT;
use crate::permissions::check_permitted;

/// Adds a copy of the `requested` version, or else of the [`previous`] one.
pub async fn rollback(
    handles: &NodeHandles,
    key: &FunctionKey,
    mut requested: Option<u64>,
) -> Result<Committed, DeployError> {
    for _ in 0..MAX_ATTEMPTS {
        let versions = commit::latest_versions(handles, key).await?;
        let current = find(key, &versions, None)?;
        // A retry keeps its target, or two concurrent rollbacks would go back two versions.
        requested = requested.or_else(|| previous(&versions));
        let number = requested.ok_or_else(|| DeployError::NoEarlierVersion(key.clone()))?;
        let origin = VersionOrigin::Rollback(number);
        if current.meta.number == number || current.meta.origin == origin {
            return Ok(Committed::unchanged(current));
        }
        let mut entry = FunctionEntry::clone(find(key, &versions, Some(number))?);
        check_permitted(handles, key, &FunctionConfig::of(&entry))
            .map_err(|error| DeployError::Rollback(number, Box::new(error)))?;
        actors::check_mode_change(handles, key, entry.settings.actor)
            .await
            .map_err(|error| DeployError::Rollback(number, Box::new(error)))?;
        (entry.meta.origin, entry.uploaded_ms) = (origin, now_ms());
        let becomes_public = entry.settings.public && !current.settings.public;
        let condition = PutCondition::IfCurrent(Some(current.version));
        if let Some(mut committed) = commit::add_version(handles, key, entry, condition).await? {
            let warning = || format!("{key} is public again, as it was in version {number}");
            committed.warnings.extend(becomes_public.then(warning));
            return Ok(committed);
        }
    }
    Err(DeployError::Contention(key.clone()))
}

/// The module of a version, as a package if it was uploaded as one.
pub async fn download(
    handles: &NodeHandles,
    entry: &FunctionEntry,
) -> Result<Vec<u8>, DeployError> {
    let layers = &entry.settings.layers;
    let deadline = Instant::now() + FETCH_TIMEOUT;
    let hashes = std::iter::once(entry.wasm).chain(layers.iter().map(|layer| layer.archive.hash));
    let fetches: Vec<_> = hashes.map(|hash| handles.blobs.get(hash, deadline)).collect();
    let mut parts = try_join_all(fetches).await?.into_iter().map(PackagePart::Inline);
    let module = parts.next().expect("the module is the first part");
    let names = layers.iter().map(|layer| layer.name.clone());
    let layers = names.zip(parts).map(|(name, archive)| PackageLayer { name, archive }).collect();
    let package = Package { module, layers, defaults: entry.package_defaults() };
    let encoded = handles.net.runtime().spawn_blocking(move || package.encode()).await;
    Ok(encoded.map_err(ComponentError::internal)?)
}

/// Finds the version with a number, or else the current one.
pub fn find<'a>(
    key: &FunctionKey,
    versions: &'a [Arc<FunctionEntry>],
    number: Option<u64>,
) -> Result<&'a Arc<FunctionEntry>, DeployError> {
    let current = versions.last().ok_or_else(|| DeployError::NotFound(key.clone()))?;
    let Some(number) = number else { return Ok(current) };
    versions.iter().find(|entry| entry.meta.number == number).ok_or_else(|| {
        let retained: Vec<_> = versions.iter().map(|entry| entry.meta.number.to_string()).collect();
        DeployError::UnknownVersion { key: key.clone(), number, retained: retained.join(", ") }
    })
}

/// The number of the version that a rollback restores by default. A rollback stands for the version
/// that it copied, so that repeating it goes further back instead of restoring what it replaced.
pub fn previous(versions: &[Arc<FunctionEntry>]) -> Option<u64> {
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
