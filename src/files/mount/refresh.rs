//! Brings a node's tree up to date with its log. A refresh never writes, so it works even when the
//! quota is exhausted.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, mpsc, watch};

use super::TreeMount;
use super::applied::MountState;
use super::lease::TreeReadLease;
use crate::cache::read_ahead::ReadAheadCache;
use crate::error::FileError;
use crate::tree::replay::TreeReplayStep;

/// The maximum size of one read from the log.
const MAX_READ_SIZE: u64 = 1 << 20;
/// A caller applies at most this many bytes of the log on its own thread, which may also serve
/// heartbeats or HTTP requests. Anything larger is left to the mount's runtime.
const MAX_FOREGROUND_REPLAY: u64 = 32 << 10;
/// The maximum number of logs that one refresh goes through.
const MAX_LOGS: u32 = 50;

/// Coalesces concurrent refreshes.
pub struct RefreshState {
    /// Held while the log is read.
    pub(crate) replay_lock: AsyncMutex<()>,
    /// The sequence number of the latest refresh request.
    requested: AtomicU64,
    /// The sequence number up to which requests are complete, and their result.
    completed: watch::Sender<(u64, Result<(), FileError>)>,
    /// Wakes the refresh task.
    wakeup: Option<mpsc::Sender<()>>,
    pub(crate) lease: Mutex<TreeReadLease>,
}

impl RefreshState {
    /// `wakeup` leads to [`run_refresher`]; a private tree has none.
    pub fn new(wakeup: Option<mpsc::Sender<()>>) -> Self {
        let (replay_lock, requested, lease) = Default::default();
        Self { replay_lock, requested, completed: watch::Sender::new((0, Ok(()))), wakeup, lease }
    }

    /// Fails all current and future refreshes.
    pub fn fail_all(&self) {
        self.complete(u64::MAX, Err(FileError::Unavailable));
    }

    fn is_replaying(&self) -> bool {
        self.replay_lock.try_lock().is_err()
    }

    fn complete(&self, up_to: u64, result: Result<(), FileError>) {
        self.completed.send_modify(|completed| {
            if completed.0 < up_to {
                *completed = (up_to, result);
            }
        });
    }
}

impl TreeMount {
    /// Applies all changes that were acknowledged before this call. One request to the primary
    /// serves all callers that arrived before it was sent and, during a read lease, later ones too.
    pub async fn refresh(&self) -> Result<(), FileError> {
        let state = &self.refreshes;
        let Some(wakeup) = &state.wakeup else { return Ok(()) };
        if state.lease.lock().is_valid(Instant::now()) {
            return Ok(());
        }
        let requested = state.requested.fetch_add(1, Ordering::AcqRel) + 1;
        if let Ok(_guard) = state.replay_lock.try_lock()
            && let Some(result) = self.refresh_for_waiters(MAX_FOREGROUND_REPLAY).await
        {
            return result;
        }
        // Wait for the refresh task, because a long queue for the lock would delay commits.
        let mut completed = state.completed.subscribe();
        // If the channel is full, a wake-up is already pending and covers this request.
        if let Err(mpsc::error::TrySendError::Closed(())) = wakeup.try_send(()) {
            return Err(FileError::Unavailable);
        }
        let completion = completed.wait_for(|(completed, _)| *completed >= requested).await;
        completion.map_or(Err(FileError::Unavailable), |completion| completion.1)
    }

    /// Catches up for all waiters. Returns `None` if that would read more than `limit` bytes.
    async fn refresh_for_waiters(&self, limit: u64) -> Option<Result<(), FileError>> {
        let requested = self.refreshes.requested.load(Ordering::Acquire);
        let result = match self.catch_up(limit).await {
            Ok(false) => return None,
            result => result.map(drop),
        };
        self.refreshes.complete(requested, result);
        Some(result)
    }

    /// Reads the log to its end, or returns false if more than `limit` bytes are left. The caller
    /// must hold `replay_lock`.
    pub(crate) async fn catch_up(&self, limit: u64) -> Result<bool, FileError> {
        debug_assert!(self.refreshes.is_replaying(), "the caller holds the replay lock");
        let log = self.shared_log()?;
        for _ in 0..MAX_LOGS {
            let ((log_id, off), sealed) = {
                let state = self.state.lock();
                (state.replay.next_read(), state.replay.sealed())
            };
            let is_quiet = self.refreshes.lease.lock().is_quiet(Instant::now());
            let (len, lease_expiry) = match is_quiet {
                true => log.len_with_lease(log_id).await?.unzip(),
                false => (log.len(log_id).await?, None),
            };
            let Some(len) = len.filter(|len| *len >= off) else {
                let newest = log.newest().await?;
                match sealed {
                    // Nobody has written to this tree.
                    None if (log_id, off, newest) == (0, 0, 0) => self.finish_snapshot(),
                    // The next log does not exist yet, so nothing has changed since the seal.
                    Some(old) if newest <= old && log.len(old).await?.is_some() => {}
                    _ => {
                        self.state.lock().replay.restart_at(newest);
                        continue;
                    }
                }
                return Ok(true);
            };
            if len - off > limit {
                return Ok(false);
            }
            if self.read_log(log_id, off, len).await? {
                let is_changed = self.state.lock().replay.take_changed();
                let mut lease = self.refreshes.lease.lock();
                lease.set_expiry(lease_expiry.flatten());
                // The initial read of a log does not count as a change.
                if off > 0 && len > off && is_changed {
                    lease.record_change(Instant::now());
                }
                return Ok(true);
            }
        }
        Err(FileError::Unavailable)
    }

    /// Reads a log from an offset up to `len`. Returns false if the tree continues in another log.
    async fn read_log(&self, log_id: u64, mut off: u64, len: u64) -> Result<bool, FileError> {
        while off < len {
            let max = MAX_READ_SIZE.min(len - off);
            let bytes = match self.shared_log()?.read(log_id, off, max).await {
                Ok(bytes) if !bytes.is_empty() => bytes,
                // The log was deleted in the meantime.
                Ok(_) | Err(FileError::NotFound) => return Ok(false),
                Err(error) => return Err(error),
            };
            off += bytes.len() as u64;
            self.apply_log_bytes(bytes)?;
            if self.state.lock().replay.sealed().is_some() {
                return Ok(false);
            }
        }
        self.finish_snapshot();
        Ok(true)
    }

    /// Applies the next bytes of the log. The tree is locked for one record at a time.
    pub(crate) fn apply_log_bytes(&self, mut bytes: Bytes) -> Result<(), FileError> {
        debug_assert!(self.refreshes.is_replaying(), "the caller holds the replay lock");
        loop {
            let mut state = self.state.lock();
            let step = state.replay.step(&mut bytes).map_err(|error| {
                tracing::error!(%error, "failed to decode the log of a file tree");
                FileError::Unavailable
            })?;
            let Some(step) = step else { return Ok(()) };
            self.handle_step(state, step);
        }
    }

    fn finish_snapshot(&self) {
        let mut state = self.state.lock();
        if let Some(step) = state.replay.finish_snapshot() {
            self.handle_step(state, step);
        }
    }

    fn handle_step(&self, mut state: MutexGuard<'_, MountState>, step: TreeReplayStep) {
        match step {
            TreeReplayStep::Record(record) => {
                let unused = state.on_record_applied(record);
                drop(state);
                if let Some(log) = self.log.as_ref().filter(|_| !unused.is_empty()) {
                    log.delete_pieces(unused);
                }
            }
            TreeReplayStep::Restored { skipped, old } => {
                if skipped {
                    state.on_records_skipped();
                    *self.read_ahead.lock() = ReadAheadCache::default();
                }
                drop(state);
                drop(old);
            }
        }
    }
}

/// The refresh task, which catches up for callers that found the lock taken or too much to read.
pub(crate) async fn run_refresher(mount: Weak<TreeMount>, mut wakeup: mpsc::Receiver<()>) {
    while wakeup.recv().await.is_some() {
        let Some(mount) = mount.upgrade() else { return };
        let state = &mount.refreshes;
        let _guard = state.replay_lock.lock().await;
        if state.completed.borrow().0 < state.requested.load(Ordering::Acquire) {
            mount.refresh_for_waiters(u64::MAX).await;
        }
    }
}
