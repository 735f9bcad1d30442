//! Moves disk I/O and hashing off the threads that serve connections.

use tokio::runtime::Handle;

use super::BlobError;

/// Runs `work` on the runtime's blocking pool.
pub async fn blocking<T, F>(runtime: &Handle, work: F) -> Result<T, BlobError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, BlobError> + Send + 'static,
{
    let result = runtime.spawn_blocking(work).await;
    result.map_err(|e| BlobError::Io(format!("a blocking task failed: {e}")))?
}
