//! Frees memory and files for copies, by dropping copies that nobody uses and that have no unpushed
//! changes.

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

/// What part of a limit is freed at once.
const SPARE: u64 = 32;
/// When nothing else can be dropped, at most this many copies with unpushed changes are checked for
/// whether their values were deleted, and so many at a time.
const ASKED: usize = 256;
const AT_ONCE: usize = 16;
/// Copies that are dropped at once beside the one that is needed.
const MORE: usize = 32;

impl LocalTierShared {
    /// Takes memory for a part of a copy, and drops unused copies to make room: only the user's own
    /// when the user's share is full.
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
            // Frees a little more at once, since choosing what to drop looks at all copies.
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

    /// The same, but other parts of this copy may be dropped too. Must not be called while the copy
    /// is being synchronised.
    pub async fn make_room(&self, copy: &Arc<LocalCopy>, range: Range<u64>) -> Result<(), Errno> {
        match self.charge(copy, range.clone()).await {
            Err(Errno::NoMem | Errno::Quota) => {
                self.thin(copy, &range, copy.gate.lock().await).await?;
                copy.charge(range)
            }
            charged => charged,
        }
    }

    /// Drops the parts of a copy outside this range that are neither changed nor mapped.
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

    /// The permit for one more copy of a user.
    pub async fn place(&self, user: &str) -> Result<MappingPermit, Errno> {
        if let Some(place) = self.places.take(user) {
            return Ok(place);
        }
        let (mut place, mut more, mut written) = (None, MORE, Vec::new());
        // A user who has half of all copies gets no more from the others.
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

    /// Drops what was not written here of the copies that were last used before `mark`, a time on the
    /// table's clock.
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

    /// Drops the copy in a slot that nobody uses, or what of it was not written here; returns the
    /// slot if something was.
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

    /// Drops copies with unpushed changes of deleted values: nobody can push them any more.
    async fn forget_deleted(&self, slots: Vec<Arc<CopySlot>>) {
        let asked = slots.into_iter().take(ASKED).map(|slot| async move {
            let copy = slot.copy()?;
            let known = {
                let chunks = copy.chunks();
                // A copy that was written as a whole can still be pushed, as a new value.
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

    /// Drops the copy in a slot, unless somebody uses it or it has unpushed changes.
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
