//! Backs up and restores the retained versions of functions. Compiled code is not included: the
//! nodes compile a module when it is registered.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};

use super::shared::{about, commit, misplaced_record, retain_members};
use super::sink::RecordSink;
use super::source::RecordSource;
use crate::api::backup::record::{BackupRecord, VersionSecrets};
use crate::api::backup::{BackupEntry, MAX_PAYLOAD};
use crate::blobs::MAX_BLOB;
use crate::gateway::error::ApiError;
use crate::gateway::upload::pins::UploadPins;
use crate::handles::NodeHandles;
use crate::id::{BlobHash, FunctionKey};
use crate::wire::function::{FunctionEntry, StoredBlob};
use crate::wire::versions::{StoredVersion, import_command};

/// The timeout for reading one blob.
const BLOB_TIMEOUT: Duration = Duration::from_secs(300);

pub async fn export(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), ApiError> {
    let functions = handles.consensus.all_function_versions();
    let entries = functions.iter().flat_map(|(_, versions)| versions);
    let hashes: Vec<BlobHash> =
        entries.flat_map(|entry| entry.blobs()).map(|blob| blob.hash).collect();
    let _pins = handles.blobs.pin(hashes);
    let mut written = HashSet::new();
    for (key, versions) in &functions {
        for (index, entry) in versions.iter().enumerate() {
            let failed = |error| about(format!("version {} of {key}", entry.meta.number), error);
            let blobs: Vec<StoredBlob> = entry.blobs().collect();
            for blob in blobs {
                // A snapshot is the memory of a function that has seen its secrets.
                let encrypted = entry.settings.image == Some(blob);
                if written.insert((blob.hash, encrypted)) {
                    export_blob(handles, blob.hash, encrypted, sink).await.map_err(failed)?;
                }
            }
            let is_current = index + 1 == versions.len();
            export_version(handles, (key, entry), is_current, sink).await.map_err(failed)?;
        }
    }
    Ok(())
}

async fn export_blob(
    handles: &NodeHandles,
    hash: BlobHash,
    encrypted: bool,
    sink: &mut RecordSink,
) -> Result<(), ApiError> {
    let bytes = handles.blobs.get(hash, Instant::now() + BLOB_TIMEOUT).await?;
    let record = BackupRecord::Blob { hash, size: bytes.len() as u64, encrypted };
    // An empty blob needs a record too.
    for start in (0..bytes.len().max(1)).step_by(MAX_PAYLOAD) {
        sink.push(record.clone(), &bytes[start..bytes.len().min(start + MAX_PAYLOAD)]).await?;
    }
    Ok(())
}

async fn export_version(
    handles: &NodeHandles,
    (key, entry): (&FunctionKey, &FunctionEntry),
    current: bool,
    sink: &mut RecordSink,
) -> Result<(), ApiError> {
    let mut version = Box::new(StoredVersion::from(entry));
    let settings = &mut version.settings;
    handles.consensus.decrypt_settings(&key.user, settings).await?;
    let secrets = VersionSecrets {
        secrets: std::mem::take(&mut settings.secrets),
        image_key: std::mem::take(&mut settings.image_key),
    };
    let payload = match secrets == VersionSecrets::default() {
        true => Vec::new(),
        false => serde_json::to_vec(&secrets).expect("secrets are strings"),
    };
    let (user, name) = (key.user.to_string(), key.name.to_string());
    sink.push(BackupRecord::Version { user, name, current, version }, &payload).await
}

/// Returns warnings.
pub async fn restore(
    handles: &NodeHandles,
    source: &mut RecordSource,
) -> Result<Vec<String>, ApiError> {
    let (pins, mut stored) = (UploadPins::new(handles), HashSet::new());
    let (mut parts, mut warnings) = (BytesMut::new(), Vec::new());
    while let Some(BackupEntry { record, payload, lacks_key }) = source.next_in_section().await? {
        match record {
            BackupRecord::Blob { .. } if lacks_key => {}
            BackupRecord::Blob { hash, size, .. } if size <= MAX_BLOB => {
                parts.extend_from_slice(&payload);
                if parts.len() as u64 >= size {
                    let put = pins.put(std::mem::take(&mut parts).freeze()).await;
                    stored.insert(put.map_err(|error| about(format!("blob {hash}"), error))?);
                }
            }
            BackupRecord::Version { user, name, current, mut version } => {
                let key = FunctionKey::new(&user, &name)?;
                let what = format!("version {} of {key}", version.meta.number);
                let secrets = (!lacks_key).then_some(payload);
                let changes = adapt(handles, &mut version, secrets, &stored);
                let changes = changes.map_err(|error| about(&what, error))?;
                if current {
                    warnings
                        .extend(changes.iter().map(|change| format!("function {key} {change}")));
                }
                import(handles, &pins, &key, *version)
                    .await
                    .map_err(|error| about(&what, error))?;
            }
            _ => return Err(misplaced_record()),
        }
    }
    Ok(warnings)
}

/// Puts a version's secrets back, and removes what this cluster cannot provide. Returns a
/// description of each removal.
fn adapt(
    handles: &NodeHandles,
    version: &mut StoredVersion,
    secrets: Option<Bytes>,
    stored: &HashSet<BlobHash>,
) -> Result<Vec<&'static str>, ApiError> {
    let (settings, mut changes) = (&mut version.settings, Vec::new());
    match &secrets {
        Some(json) if json.is_empty() => {}
        Some(json) => {
            let parsed =
                serde_json::from_slice(json).map_err(|_| ApiError::invalid("invalid secrets"))?;
            VersionSecrets { secrets: settings.secrets, image_key: settings.image_key } = parsed;
        }
        None => changes.push("lacks its secrets; set them with `faasm config`"),
    }
    if settings.image.take_if(|image| !stored.contains(&image.hash)).is_some() {
        changes.push("lacks its snapshot, and starts more slowly until it is uploaded again");
    }
    let mut blobs = settings.layers.iter().map(|layer| layer.archive).chain([version.module]);
    if let Some(blob) = blobs.find(|blob| !stored.contains(&blob.hash)) {
        return Err(ApiError::invalid(format!("the backup lacks blob {}", blob.hash)));
    }
    if retain_members(handles, &mut version.pin) {
        changes.push(match version.pin.is_empty() {
            true => "was pinned to nodes that this cluster does not have, and now runs on any node",
            false => "is now pinned only to those of its nodes that this cluster has",
        });
    }
    Ok(changes)
}

async fn import(
    handles: &NodeHandles,
    pins: &UploadPins,
    key: &FunctionKey,
    mut version: StoredVersion,
) -> Result<(), ApiError> {
    handles.consensus.encrypt_settings(&key.user, &mut version.settings).await?;
    let entry = version.into_entry();
    pins.register(&entry, commit(handles, import_command(key, &entry))).await
}
