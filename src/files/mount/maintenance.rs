//! A mount's periodic work: flushing dirty files, evicting cached ones, and reclaiming storage.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::TreeMount;
use crate::cache::FileCache;
use crate::cache::file::CachedFile;
use crate::cache::read_ahead::ReadAheadCache;
use crate::change::{Inode, TreeChange};
use crate::error::FileError;

/// How often open files are flushed, and checked for changes by other nodes.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// A flush that failed is retried once in this many ticks, since each attempt may upload a piece.
const RETRY_TICKS: u32 = 10;
/// A closed file stays cached for this many ticks (30 s).
const IDLE_TICKS: u32 = 60;
/// With more cached files than this, closed ones are evicted early.
const MAX_CACHED_FILES: usize = 10_000;
/// A file may cache this many bytes even when memory is scarce.
const FILE_SHARE: u64 = 32 << 20;
/// Memory is scarce when the caches use more than their budget divided by this.
const SCARCITY_DIVISOR: u64 = 4;
/// The interval between rounds of holding and reclaiming unlinked files.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);
/// An unlinked file is reclaimed when no node has held it for this many rounds. Only committed
/// rounds count, which excludes outages during which the holders could not write either.
const GRACE_ROUNDS: usize = 6;
/// Each file takes 8 bytes of the record.
const MAX_FILES_PER_HOLD: usize = 50_000;

impl TreeMount {
    fn is_memory_scarce(&self) -> bool {
        self.budget.used() > self.budget.capacity() / SCARCITY_DIVISOR
    }

    /// Whether a file should drop its clean data before it caches more.
    pub(crate) fn is_over_share(&self, cache: &FileCache) -> bool {
        cache.charged() >= FILE_SHARE && self.is_memory_scarce()
    }

    /// Drops all clean cached data of this tree.
    pub(crate) fn drop_caches(&self) {
        let cached_files: Vec<_> = self.state.lock().cached_files.values().cloned().collect();
        cached_files.iter().for_each(|cached| cached.cache.lock().drop_clean());
    }

    /// Evicts closed files that are deleted, idle or in excess. Returns the open and dirty files.
    fn evict(&self) -> Vec<Arc<CachedFile>> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        // Under pressure, files stay only for a program that opens them again right away.
        let is_under_pressure =
            self.is_memory_scarce() || state.cached_files.len() > MAX_CACHED_FILES;
        let max_idle = if is_under_pressure { 2 } else { IDLE_TICKS };
        let mut active = Vec::new();
        let evicted = state.cached_files.extract_if(|file, cached| {
            if Arc::strong_count(cached) > 1 || cached.is_dirty() {
                cached.idle_ticks.store(0, Ordering::Relaxed);
                active.push(cached.clone());
                return false;
            }
            cached.idle_ticks.fetch_add(1, Ordering::Relaxed) >= max_idle
                || !state.replay.tree.is_linked(*file)
        });
        let evicted: Vec<_> = evicted.collect();
        if state.cached_files.is_empty() {
            state.cached_files.shrink_to_fit();
            *self.read_ahead.lock() = ReadAheadCache::default();
        }
        // Freeing their pages takes time.
        drop(guard);
        drop(evicted);
        active
    }

    /// Starts a flush unless one is running. Its writers get any error from their next operation.
    fn flush_in_background(self: &Arc<Self>, file: &Arc<CachedFile>) {
        let (Some(runtime), Ok(guard)) = (&self.runtime, file.flushing.clone().try_lock_owned())
        else {
            return;
        };
        let (mount, file) = (self.clone(), file.clone());
        runtime.spawn(async move {
            let inode = file.inode;
            if let Err(error) = mount.flush_with_guard(file, guard).await {
                tracing::warn!(%error, inode, "failed to flush a file");
            }
        });
    }

    /// Holds the unlinked files that are open here, and reclaims those that no node has held since
    /// the oldest of `rounds`, which are the log positions of earlier rounds.
    async fn reclaim(&self, rounds: &mut VecDeque<u64>) -> Result<(), FileError> {
        // Another node may have reclaimed them, or the whole tree may have been deleted.
        self.refresh().await?;
        let (open, position) = {
            let state = self.state.lock();
            if !state.replay.tree.has_orphans() {
                return Ok(());
            }
            let is_held = |(file, cached): &(&Inode, &Arc<CachedFile>)| {
                Arc::strong_count(cached) > 1 && !state.replay.tree.is_linked(**file)
            };
            let open: Vec<Inode> =
                state.cached_files.iter().filter(is_held).map(|(file, _)| *file).collect();
            (open, state.replay.end())
        };
        for files in open.chunks(MAX_FILES_PER_HOLD) {
            self.commit_change(TreeChange::Hold { files: files.to_vec() }).await?;
        }
        let is_due = rounds.len() >= GRACE_ROUNDS;
        let reclaim =
            rounds.front().filter(|_| is_due).map(|&before| TreeChange::Reclaim { before });
        self.commit_changes(reclaim.into_iter().collect(), Vec::new(), None).await?;
        if is_due {
            rounds.pop_front();
        }
        rounds.push_back(position);
        Ok(())
    }
}

/// Flushes dirty files, follows the log while files are open, and evicts closed files.
pub(crate) async fn flush_and_evict(mount: Weak<TreeMount>) {
    for tick in (0..RETRY_TICKS).cycle() {
        tokio::time::sleep(TICK_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        let active = mount.evict();
        let is_active = !active.is_empty();
        for file in active {
            let mut cache = file.cache.lock();
            match cache.dirty.failure() {
                // Only the mount and this loop hold the file, so no writer is waiting for the data.
                Some(reason) if Arc::strong_count(&file) == 2 => cache.discard(reason),
                Some(_) if tick > 0 => {}
                _ if cache.dirty.is_empty() => {}
                _ => mount.flush_in_background(&file),
            }
        }
        if is_active && let Err(error) = mount.refresh().await {
            tracing::debug!(%error, "failed to refresh a file tree");
        }
    }
}

/// Frees the storage of deleted and overwritten data.
pub(crate) async fn reclaim_storage(mount: Weak<TreeMount>) {
    let mut rounds = VecDeque::new();
    loop {
        tokio::time::sleep(RECLAIM_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        if mount.with_tree(|tree| tree.has_orphans())
            && let Err(error) = mount.reclaim(&mut rounds).await
        {
            rounds.clear();
            tracing::warn!(%error, "failed to reclaim deleted files; will retry");
        }
        mount.compact_if_wasteful().await;
    }
}

/// Frees the storage that pins have kept. It is separate from [`reclaim_storage`], whose holds must
/// not wait for the shard of the pins.
pub(crate) async fn collect_unpinned(mount: Weak<TreeMount>) {
    loop {
        tokio::time::sleep(RECLAIM_INTERVAL).await;
        let Some(log) = mount.upgrade().and_then(|mount| mount.log.clone()) else { return };
        if log.may_have_pins()
            && let Err(error) = log.collect_unpinned(RECLAIM_INTERVAL).await
        {
            tracing::debug!(%error, "failed to check the pins of a file tree; will retry");
        }
    }
}
