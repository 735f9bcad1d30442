//! Frees memory and file descriptors by evicting unused cached values in LRU order. Unpushed
//! changes are never evicted, unless their value was deleted.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use faasm_types::errno::Errno;
use faasm_util::quota::MappingPermit;
use faasm_util::ranges::ByteRanges;
use futures_util::StreamExt;
use tokio::sync::MutexGuard;

use super::cached_value::CachedValue;
use super::pull::stat;
use super::table::CacheKeySlot;
use super::write_marks::WriteMarks;
use super::{LocalTierShared, scan};
use crate::global::Destination;

/// Eviction continues until `1 / HEADROOM_DIVISOR` of the memory limit is free.
const HEADROOM_DIVISOR: u64 = 32;
/// If nothing else can be evicted, up to this many values with unpushed changes are checked for
/// deletion.
const MAX_DELETION_CHECKS: usize = 256;
const MAX_CONCURRENT_CHECKS: usize = 16;
/// How many values are evicted at once when file descriptors run out.
const EVICTION_BATCH: usize = 32;

impl LocalTierShared {
    /// Charges memory for a range of a cached value, evicting unused values if necessary. If the
    /// user's own limit is exceeded, only that user's values are evicted.
    pub async fn charge(&self, cached: &Arc<CachedValue>, range: Range<u64>) -> Result<(), Errno> {
        let mut charged = cached.charge(range.clone());
        if !matches!(charged, Err(Errno::NoMem | Errno::Quota)) {
            return charged;
        }
        let mut dirty_slots = Vec::new();
        for slot in self.table.unused_by_age() {
            if charged == Err(Errno::Quota) && slot.key.user != cached.key.user {
                continue;
            }
            dirty_slots.extend(self.reclaim(slot).await?);
            if charged.is_err() {
                charged = cached.charge(range.clone());
            }
            // Free some headroom too, because choosing what to evict scans all cached values.
            let limit = self.budget.total.capacity();
            if charged.is_ok() && self.budget.used() <= limit - limit / HEADROOM_DIVISOR {
                break;
            }
        }
        if charged.is_ok() {
            return Ok(());
        }
        self.evict_deleted(dirty_slots).await;
        cached.charge(range)
    }

    /// Like [`Self::charge`], but may also evict other parts of this value. The caller must not
    /// hold the value's `sync_lock`.
    pub async fn charge_or_shrink(
        &self,
        cached: &Arc<CachedValue>,
        range: Range<u64>,
    ) -> Result<(), Errno> {
        match self.charge(cached, range.clone()).await {
            Err(Errno::NoMem | Errno::Quota) => {
                self.evict_clean_pages(cached, &range, cached.sync_lock.lock().await).await?;
                cached.charge(range)
            }
            charged => charged,
        }
    }

    /// Evicts the pages of a cached value that are clean, unmapped and outside `range`.
    async fn evict_clean_pages(
        &self,
        cached: &Arc<CachedValue>,
        range: &Range<u64>,
        _guard: MutexGuard<'_, ()>,
    ) -> Result<(), Errno> {
        let mut marks = WriteMarks::new(cached);
        let candidates = marks.take(0..u64::MAX);
        let mut keep = ByteRanges::default();
        for dirty in scan::find_modified(&self.hash_pool, cached, candidates).await? {
            keep.add(dirty);
        }
        marks.touched = keep.clone();
        keep.add_all(&marks.flagged);
        keep.add(range.clone());
        cached.evict_clean(&keep)
    }

    /// Acquires a permit to cache one more value for a user, evicting unused values if necessary.
    pub async fn acquire_file_permit(&self, user: &str) -> Result<MappingPermit, Errno> {
        if let Some(permit) = self.file_quota.try_acquire(user) {
            return Ok(permit);
        }
        let (mut permit, mut to_evict, mut dirty_slots) = (None, EVICTION_BATCH, Vec::new());
        // A user who already has half of all permits cannot take any from other users.
        let only_own = self.file_quota.is_at_user_limit(user);
        for slot in self.table.unused_by_age() {
            if only_own && slot.key.user != user {
                continue;
            }
            dirty_slots.extend(self.reclaim(slot).await?);
            permit = permit.or_else(|| self.file_quota.try_acquire(user));
            if permit.is_some() {
                to_evict -= 1;
            }
            if to_evict == 0 {
                break;
            }
        }
        if permit.is_none() {
            self.evict_deleted(dirty_slots).await;
            permit = self.file_quota.try_acquire(user);
        }
        permit.ok_or(Errno::Quota)
    }

    /// Evicts the clean parts of the values that were last used before `mark` on the table's clock.
    pub async fn evict_idle(&self, mark: u64) -> Result<(), Errno> {
        let mut dirty_slots = Vec::new();
        for slot in self.table.unused_by_age() {
            if slot.cached().is_some_and(|cached| cached.last_used() < mark) {
                dirty_slots.extend(self.reclaim(slot).await?);
                tokio::task::yield_now().await;
            }
        }
        self.evict_deleted(dirty_slots).await;
        Ok(())
    }

    /// Evicts the clean parts of unused values until the cache borrows no memory from the pool.
    pub async fn shrink(&self) -> Result<(), Errno> {
        for slot in self.table.unused_by_age() {
            if self.budget.used() <= self.budget.total.guaranteed() {
                break;
            }
            self.reclaim(slot).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Evicts an unused cached value, or only its clean pages. Returns the slot if the value
    /// remains.
    async fn reclaim(&self, slot: Arc<CacheKeySlot>) -> Result<Option<Arc<CacheKeySlot>>, Errno> {
        self.evict_if_clean(&slot).await?;
        let Some(cached) = slot.cached() else {
            self.table.release(slot);
            self.metrics.set_value_count(self.table.value_count());
            return Ok(None);
        };
        if let Ok(guard) = cached.sync_lock.try_lock() {
            self.evict_clean_pages(&cached, &(0..0), guard).await?;
        }
        Ok(Some(slot))
    }

    /// Evicts those of these values that were deleted, because their changes can never be pushed.
    async fn evict_deleted(&self, slots: Vec<Arc<CacheKeySlot>>) {
        let checks = slots.into_iter().take(MAX_DELETION_CHECKS).map(|slot| async move {
            let cached = slot.cached()?;
            let generation = {
                let chunks = cached.chunks();
                // A value that was completely overwritten can still be pushed, as a new value.
                chunks.generation.filter(|_| !chunks.is_replaced())?
            };
            let deadline = Instant::now() + self.timeout;
            let to = Destination { key: slot.key.clone(), proof: None, deadline };
            let is_deleted = match stat(self, &to).await {
                Ok(stat) => stat.version.generation != generation,
                Err(error) => error == Errno::NoEnt,
            };
            is_deleted.then(|| self.table.invalidate(&slot, &cached))
        });
        futures_util::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).count().await;
        self.metrics.set_value_count(self.table.value_count());
    }

    /// Evicts the cached value in a slot, unless it is in use or has unpushed changes.
    async fn evict_if_clean(&self, slot: &CacheKeySlot) -> Result<(), Errno> {
        let Some(cached) = slot.cached() else { return Ok(()) };
        let candidates = {
            let chunks = cached.chunks();
            if chunks.is_mapped() || chunks.is_flagged() || chunks.is_replaced() {
                return Ok(());
            }
            chunks.candidates(0..u64::MAX)
        };
        if !candidates.is_empty() {
            let Ok(_guard) = cached.sync_lock.try_lock() else { return Ok(()) };
            let mut marks = WriteMarks::new(&cached);
            let candidates = marks.take(0..u64::MAX);
            if !scan::find_modified(&self.hash_pool, &cached, candidates).await?.is_empty() {
                return Ok(());
            }
            marks.commit();
        }
        drop(cached);
        self.table.evict(slot, |cached| {
            let chunks = cached.chunks();
            !chunks.is_touched() && !chunks.is_flagged() && !cached.must_discard()
        });
        Ok(())
    }
}
