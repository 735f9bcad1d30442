//! Takes the snapshot of a function that is being uploaded.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::unrestorable_reason;
use faasm_types::errno::Errno;
use faasm_types::id::FunctionKey;
use faasm_wire::cipher::{CipherKey, IMAGE_CONTEXT};
use faasm_wire::function::{FunctionEntry, StoredBlob};

use super::error::ApiError;
use super::state::GatewayState;
use super::upload::pins::UploadPins;

/// The initialization may run this long even if calls may not, because it does the work that they
/// are spared.
const MIN_RUN_MS: u64 = 30_000;
/// The most bytes of the initialization's log that a response includes, from its end.
const MAX_LOG: usize = 16 << 10;

#[derive(Default)]
pub struct TakenSnapshot {
    /// `None` if the initialization cannot be restored, in which case there is a warning.
    pub image: Option<StoredBlob>,
    /// The key of the image, in the plain form. Empty unless the function has secrets.
    pub image_key: String,
    pub warning: Option<String>,
    /// What the initialization printed.
    pub log: String,
}

/// Runs the initialization of a function that is not registered yet, and stores its snapshot.
/// Unless the snapshot `is_required`, the function does without one if it cannot be restored.
pub async fn take(
    gateway: &GatewayState,
    key: &FunctionKey,
    entry: &FunctionEntry,
    is_required: bool,
    pins: &UploadPins,
) -> Result<TakenSnapshot, ApiError> {
    let mut entry = entry.clone();
    entry.limits.run_ms = entry.limits.run_ms.max(MIN_RUN_MS);
    let settings = Arc::make_mut(&mut entry.settings);
    // The output is the snapshot, so what the function prints belongs in the log.
    settings.stdout_is_output = false;
    if settings.http {
        // There is no request yet, but this tells the function that it will serve some.
        settings.environment.insert("GATEWAY_INTERFACE".into(), "CGI/1.1".into());
        // Links that the initialization caches need the prefix.
        let prefix = if settings.domains.is_empty() { format!("/{key}") } else { String::new() };
        settings.environment.entry("SCRIPT_NAME".into()).or_insert(prefix);
    }
    let has_secrets = settings.has_secrets();
    let (finished, log) = gateway.handles.invoker.initialize(key.clone(), entry).await?;
    let log = String::from_utf8_lossy(&log[log.len().saturating_sub(MAX_LOG)..]).into_owned();
    let Err(error) = finished.result else {
        let (bytes, image_key) = match has_secrets {
            true => encrypt(gateway, finished.output).await?,
            false => (finished.output, String::new()),
        };
        let size = bytes.len() as u64;
        let hash = pins.put(bytes).await?;
        return Ok(TakenSnapshot {
            image: Some(StoredBlob { hash, size }),
            image_key,
            warning: None,
            log,
        });
    };
    let detail = match unrestorable_reason(&error, &log) {
        Some(reason) if !is_required => {
            let warning = format!("every call will repeat the initialization; {reason}");
            return Ok(TakenSnapshot { warning: Some(warning), log, ..TakenSnapshot::default() });
        }
        Some(reason) => reason.to_owned(),
        None if log.is_empty() => format!("the function's initialization failed: {}", error.detail),
        None => format!(
            "the function's initialization failed: {}; it printed:\n{}",
            error.detail,
            log.trim_end()
        ),
    };
    // A trap is the module's fault, not the node's.
    let code = if error.code == Errno::Failed { Errno::Inval } else { error.code };
    Err(ApiError::new(code, detail).with_call(finished.call))
}

/// Encrypts an image, whose memory holds the secrets that the initialization read. It gets a key of
/// its own, so that a restore into another cluster re-encrypts that key instead of the image.
async fn encrypt(gateway: &GatewayState, image: Bytes) -> Result<(Bytes, String), ApiError> {
    let key = CipherKey::generate();
    let runtime = gateway.handles.net.runtime();
    let encrypted = runtime.spawn_blocking(move || key.encrypt(IMAGE_CONTEXT, &image)).await;
    Ok((encrypted.map_err(ApiError::internal)?.into(), key.expose()))
}
