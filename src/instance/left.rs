//! The data that an instance leaves behind, however it terminates: its output, its log and its
//! writes to files.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::files::{RankFolder, SpaceFile};
use super::host::waits::AwayGuard;
use super::host::wasi::HeldLocks;
use super::job::CallHost;
use crate::errno::{CallError, Errno};
use crate::files::FileError;

/// How long to keep trying to store written data, regardless of the call's deadline. A failed
/// primary is replaced within this time.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a call's result waits for the release of its file locks.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct LeftByInstance {
    /// The last output that the function wrote.
    pub output: Bytes,
    pub log: Bytes,
    /// Files with writes that have not been stored yet.
    pub unsent: Vec<SpaceFile>,
    /// File locks that are still held.
    pub locks: Option<HeldLocks>,
    /// A rank's private files, which are returned with its output, and the size limit for them.
    pub folder: Option<(RankFolder, u64)>,
}

impl LeftByInstance {
    /// Stores all written data and releases file locks. Call this before reporting the outcome.
    pub async fn keep(
        &mut self,
        host: &Arc<dyn CallHost>,
        control: &Handle,
    ) -> Result<(), CallError> {
        let (unsent, locks) = (std::mem::take(&mut self.unsent), self.locks.take());
        if !unsent.is_empty() || locks.is_some() {
            let _away = AwayGuard::begin(host.clone());
            // The work continues even if this future is dropped.
            let stored = control.spawn(close_all(unsent, locks, control.clone())).await;
            stored.unwrap_or(Err(FileError::Unavailable)).map_err(not_kept)?;
        }
        if let Some((folder, most)) = self.folder.take() {
            let output = std::mem::take(&mut self.output);
            // A large copy must not block a guest worker.
            let handle = control.clone();
            let results = move || handle.block_on(folder.results(output, most));
            let results = control.spawn_blocking(results).await;
            self.output = results.unwrap_or(Err(FileError::Unavailable)).map_err(not_kept)?;
        }
        Ok(())
    }
}

/// Flushes the files and then releases the locks, as the exit of a process does.
async fn close_all(
    files: Vec<SpaceFile>,
    locks: Option<HeldLocks>,
    control: Handle,
) -> Result<(), FileError> {
    let results = join_all(files.into_iter().map(store)).await;
    if let Some(locks) = locks {
        // The next call should find the locks released. A slow release continues in the background.
        if timeout(LOCK_PATIENCE, control.spawn(locks.release())).await.is_err() {
            tracing::debug!("completing a call before its file locks are released");
        }
    }
    results.into_iter().collect()
}

async fn store(file: SpaceFile) -> Result<(), FileError> {
    let Err(why) = timeout(PATIENCE, file.sync()).await.unwrap_or(Err(FileError::Unavailable))
    else {
        return Ok(());
    };
    file.writer.iter().for_each(|writer| writer.give_up(why));
    // Losing the data of a deleted file is harmless.
    if file.is_linked() { Err(why) } else { Ok(()) }
}

fn not_kept(why: FileError) -> CallError {
    let code = match why {
        FileError::Quota => Errno::Quota,
        FileError::Full => Errno::Full,
        FileError::Unavailable | FileError::LockLost => Errno::Unavailable,
        _ => Errno::Failed,
    };
    CallError::new(
        code,
        format!("failed to store the data that the function wrote to its files: {why}"),
    )
}
