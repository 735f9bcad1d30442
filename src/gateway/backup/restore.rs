//! Restores a backup into an empty cluster, section by section.

use axum::body::Body;
use faasm_api::backup::record::{BackupRecord, BackupSection};
use faasm_api::backup::{BackupEntry, BackupKey, RestoredView};
use faasm_handles::NodeHandles;
use faasm_types::id::Name;
use http::StatusCode;

use super::marker::{
    RestoreClaim, RestoreMarker, StoredMarker, TAKEOVER_DELAY, find_content, wait_for_takeover,
};
use super::restore_files::TreeRestore;
use super::restore_values::RestoredValue;
use super::shared::{WritePool, catch_up, misplaced_record};
use super::source::RecordSource;
use super::{calls, functions, users};
use crate::error::ApiError;
use crate::state::GatewayState;

/// Further warnings of a section are only counted, which bounds the marker and the response.
const MAX_WARNINGS: usize = 100;

pub async fn run(
    gateway: &GatewayState,
    body: Body,
    key: Option<BackupKey>,
) -> Result<RestoredView, ApiError> {
    let key_id = key.as_ref().map(BackupKey::id);
    let mut source = RecordSource::new(body, &gateway.budget, key);
    let result = restore(gateway, &mut source, key_id).await;
    if result.as_ref().is_err_and(is_outage) {
        // The marker may be unavailable too, so only the response can tell the client to retry.
        // The client reads it once it has sent everything.
        source.discard_rest().await;
    }
    result
}

fn is_outage(error: &ApiError) -> bool {
    [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT].contains(&error.status())
}

async fn restore(
    gateway: &GatewayState,
    source: &mut RecordSource,
    key_id: Option<String>,
) -> Result<RestoredView, ApiError> {
    let handles = &gateway.handles;
    let BackupRecord::Header(header) = source.next().await?.record else {
        return Err(misplaced_record());
    };
    if key_id.as_ref().is_some_and(|id| *id != header.key_id) {
        return Err(ApiError::invalid(format!(
            "the backup needs the key with id {}",
            header.key_id
        )));
    }
    let mut stored = StoredMarker::load(handles).await?;
    let RestoreClaim { mut marker, resumed, is_takeover } =
        stored.claim(header.id, key_id.is_some(), || find_content(handles)).await?;
    tracing::info!(backup = marker.backup, resumed, "restore started");
    if is_takeover {
        tokio::time::sleep(TAKEOVER_DELAY).await;
    }
    let result = tokio::select! {
        biased;
        error = wait_for_takeover(handles, marker.owner) => Err(error),
        result = restore_sections(gateway, source, &mut stored, &mut marker) => result,
    };
    if let Err(error) = result {
        // A client that is still sending does not receive the response, and reads this instead.
        marker.error = Some(error.error().detail.clone());
        marker.indeterminate = is_outage(&error);
        let is_recorded = stored.store(&marker).await.is_ok();
        tracing::warn!(backup = marker.backup, error = marker.error, is_recorded, "restore failed");
        return Err(error);
    }
    tracing::info!(backup = marker.backup, "restore completed");
    Ok(RestoredView { resumed, warnings: marker.warnings })
}

async fn restore_sections(
    gateway: &GatewayState,
    source: &mut RecordSource,
    stored: &mut StoredMarker,
    marker: &mut RestoreMarker,
) -> Result<(), ApiError> {
    let (handles, mut index) = (&gateway.handles, 0);
    // The decoder checks the order of the sections, and that the end marker follows them.
    while let BackupRecord::Section(section) = source.next().await?.record {
        index += 1;
        if index <= marker.sections {
            while source.next_in_section().await?.is_some() {}
            continue;
        }
        let mut warnings = match section {
            BackupSection::Users => users::restore(handles, source).await?,
            BackupSection::Data => restore_data(handles, source).await?,
            BackupSection::Functions => functions::restore(handles, source).await?,
            BackupSection::Calls => calls::restore(handles, source).await?,
        };
        // A node that lacked a function would fail the calls that it adopts.
        gateway.wait_for_propagation(catch_up(handles).await?, "the restored registry").await?;
        if warnings.len() > MAX_WARNINGS {
            let omitted = warnings.split_off(MAX_WARNINGS).len();
            warnings.push(format!("{omitted} more warnings were omitted"));
        }
        marker.warnings.extend(warnings);
        marker.sections = index;
        stored.store(marker).await?;
    }
    stored.store(&RestoreMarker { complete: true, ..marker.clone() }).await
}

/// Returns warnings.
async fn restore_data(
    handles: &NodeHandles,
    source: &mut RecordSource,
) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    let (mut pool, mut tree) = (WritePool::new(handles), None::<TreeRestore>);
    while let Some(entry) = source.next_in_section().await? {
        match entry.record {
            BackupRecord::Value { user, key, size } => {
                let (value, len) = (RestoredValue::new(handles, user, key)?, entry.payload.len());
                pool.start(len, value.replace(entry.payload, size)).await?;
            }
            BackupRecord::OpenValue { user, key } => {
                RestoredValue::new(handles, user, key)?.restore_parts(source, &mut pool).await?;
            }
            BackupRecord::Tree { user, id, attributes } => {
                let next = TreeRestore::open(handles, Name::new(&user)?, (id, attributes)).await?;
                if let Some(previous) = tree.replace(next) {
                    previous.finish().await?;
                }
            }
            BackupRecord::Missing(item) => warnings.push(item.to_string()),
            record => {
                let tree = tree.as_mut().ok_or_else(misplaced_record)?;
                tree.restore(BackupEntry { record, ..entry }, source).await?;
            }
        }
    }
    if let Some(last) = tree {
        last.finish().await?;
    }
    pool.drain().await.map(|()| warnings)
}
