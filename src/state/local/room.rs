//! Frees memory and file descriptors by evicting unused cached values in LRU order. Unpushed
//! changes are never evicted, unless their value was deleted.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use futures_util::StreamExt;
use tokio::sync::MutexGuard;

use super::copy::LocalCopy;
use super::notes::ChangeNotes;
use super::pull::stat;
use super::table::CopySlot;
use super::{LocalTierShared, scan};
use crate::errno::Errno;
use crate::quota::MappingPermit;
use crate::ranges::ByteRanges;
use crate::state::global::Destination;

/// Eviction continues until `1 / HEADROOM_DIVISOR` of the memory limit is free.
const SPARE: u64 = 32;
/// If nothing else can be evicted, up to this many values with unpushed changes are checked for
/// deletion.
const ASKED: usize = 256;
const AT_ONCE: usize = 16;
/// How many values are evicted at once when file descriptors run out.
const MORE: usize = 32;

impl LocalTierShared {
    /// Charges memory for a range of a cached value, evicting unused values if necessary. If the
    /// user's own limit is exceeded, only that user's values are evicted.
    pub async fn charge(&self, copy: &Arc<LocalCopy>, range: Range<u64>) -> Result<(), Errno> {
        let mut charged = copy.charge(range.clone());
        if !matches!(charged, Err(Errno::NoMem | Errno::Quota)) {
            return charged;
        }
        let mut written = Vec::new();
        for slot in self.table.unused() {
            if charged == Err(Errno::Quota) && slot.key.user != copy.key.user {
                continue;
            }
            written.extend(self.give_way(slot).await?);
            if charged.is_err() {
                charged = copy.charge(range.clone());
            }
            // Free some headroom too, because choosing what to evict scans all cached values.
            let limit = self.budget.limit();
            if charged.is_ok() && self.budget.used() <= limit - limit / SPARE {
                break;
            }
        }
        match charged {
            Ok(()) => Ok(()),
            Err(_) => {
                self.forget_deleted(written).await;
                copy.charge(range)
            }
        }
    }

    /// Like [`Self::charge`], but may also evict other parts of this value. The caller must not
    /// hold the value's `sync_lock`.
    pub async fn make_room(&self, copy: &Arc<LocalCopy>, range: Range<u64>) -> Result<(), Errno> {
        match self.charge(copy, range.clone()).await {
            Err(Errno::NoMem | Errno::Quota) => {
                self.thin(copy, &range, copy.gate.lock().await).await?;
                copy.charge(range)
            }
            charged => charged,
        }
    }

    /// Evicts the pages of a cached value that are clean, unmapped and outside `range`.
    async fn thin(
        &self,
        copy: &Arc<LocalCopy>,
        range: &Range<u64>,
        _gate: MutexGuard<'_, ()>,
    ) -> Result<(), Errno> {
        let mut notes = ChangeNotes::none(copy);
        let places = notes.take(0..u64::MAX);
        let mut stays = ByteRanges::default();
        for place in scan::dirty(&self.crew, copy, places).await? {
            stays.add(place);
        }
        notes.touched = stays.clone();
        stays.add_all(&notes.flagged);
        stays.add(range.clone());
        copy.thin(&stays)
    }

    /// Acquires a permit to cache one more value for a user, evicting unused values if necessary.
    pub async fn place(&self, user: &str) -> Result<MappingPermit, Errno> {
        if let Some(place) = self.places.take(user) {
            return Ok(place);
        }
        let (mut place, mut more, mut written) = (None, MORE, Vec::new());
        // A user who already has half of all permits cannot take any from other users.
        let just_own = self.places.has_most(user);
        for slot in self.table.unused() {
            if just_own && slot.key.user != user {
                continue;
            }
            written.extend(self.give_way(slot).await?);
            place = place.or_else(|| self.places.take(user));
            if place.is_some() {
                more -= 1;
            }
            if more == 0 {
                break;
            }
        }
        if place.is_none() {
            self.forget_deleted(written).await;
            place = self.places.take(user);
        }
        place.ok_or(Errno::Quota)
    }

    /// Evicts the clean parts of the values that were last used before `mark` on the table's clock.
    pub async fn evict_idle(&self, mark: u64) -> Result<(), Errno> {
        let mut written = Vec::new();
        for slot in self.table.unused() {
            if slot.copy().is_some_and(|copy| copy.used() < mark) {
                written.extend(self.give_way(slot).await?);
                tokio::task::yield_now().await;
            }
        }
        self.forget_deleted(written).await;
        Ok(())
    }

    /// Evicts an unused cached value, or only its clean pages. Returns the slot if the value
    /// remains.
    async fn give_way(&self, slot: Arc<CopySlot>) -> Result<Option<Arc<CopySlot>>, Errno> {
        self.evict(&slot).await?;
        let Some(copy) = slot.copy() else {
            self.table.leave(slot);
            self.meters.copies(self.table.copies());
            return Ok(None);
        };
        if let Ok(gate) = copy.gate.try_lock() {
            self.thin(&copy, &(0..0), gate).await?;
        }
        Ok(Some(slot))
    }

    /// Evicts those of these values that were deleted, because their changes can never be pushed.
    async fn forget_deleted(&self, slots: Vec<Arc<CopySlot>>) {
        let asked = slots.into_iter().take(ASKED).map(|slot| async move {
            let copy = slot.copy()?;
            let known = {
                let chunks = copy.chunks();
                // A value that was completely overwritten can still be pushed, as a new value.
                chunks.generation.filter(|_| !chunks.is_replaced())?
            };
            let deadline = Instant::now() + self.patience;
            let to = Destination { key: slot.key.clone(), proof: None, deadline };
            let gone = match stat(self, &to).await {
                Ok(stat) => stat.version.generation != known,
                Err(error) => error == Errno::NoEnt,
            };
            gone.then(|| self.table.forget(&slot, &copy))
        });
        futures_util::stream::iter(asked).buffer_unordered(AT_ONCE).count().await;
        self.meters.copies(self.table.copies());
    }

    /// Evicts the cached value in a slot, unless it is in use or has unpushed changes.
    async fn evict(&self, slot: &CopySlot) -> Result<(), Errno> {
        let Some(copy) = slot.copy() else { return Ok(()) };
        let places = {
            let chunks = copy.chunks();
            if chunks.is_mapped() || chunks.is_flagged() || chunks.is_replaced() {
                return Ok(());
            }
            chunks.candidates(0..u64::MAX)
        };
        if !places.is_empty() {
            let Ok(_gate) = copy.gate.try_lock() else { return Ok(()) };
            let mut notes = ChangeNotes::none(&copy);
            let places = notes.take(0..u64::MAX);
            if !scan::dirty(&self.crew, &copy, places).await?.is_empty() {
                return Ok(());
            }
            notes.done();
        }
        drop(copy);
        self.table.evict(slot, |copy| {
            let chunks = copy.chunks();
            !chunks.is_touched() && !chunks.is_flagged() && !copy.must_discard()
        });
        Ok(())
    }
}
