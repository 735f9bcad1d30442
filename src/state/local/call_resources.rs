//! The cached values and locks that one call holds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;

use super::LocalTierShared;
use super::copy::LocalCopy;
use super::locks::LockHolder;
use super::pull::{PullRequest, pull};
use super::table::CopySlot;
use crate::errno::Errno;
use crate::id::CallId;
use crate::state::global::Destination;
use crate::wire::locks::{LockMode, LockProof};
use crate::wire::shards::StateKey;

/// The maximum number of keys that one call may use at once.
const MAX_KEYS: usize = 100_000;

/// The resources that a call holds for one key.
pub struct HeldKey {
    pub slot: Arc<CopySlot>,
    /// The cached value that the call last opened. It remains valid while it is in use, even if the
    /// value has been deleted.
    copy: Weak<LocalCopy>,
    /// The slot's deletion count when the call opened the value.
    deleted: Option<u64>,
    pub local: Option<LockMode>,
    pub global: Option<LockProof>,
    /// Whether the call has lost the global lock.
    pub lost: bool,
}

impl HeldKey {
    /// The cached value that the call opened, or else the node's current one.
    fn copy(&self) -> Option<Arc<LocalCopy>> {
        self.slot.still(&self.copy).or_else(|| self.slot.copy())
    }

    /// Whether the call no longer holds anything for this key.
    fn is_idle(&self) -> bool {
        let locked = self.local.is_some() || self.global.is_some() || self.lost;
        // One reference belongs to the table.
        !locked && self.copy.strong_count() <= 1
    }

    fn asked_for(&mut self, copy: &Arc<LocalCopy>) {
        self.copy = Arc::downgrade(copy);
        self.deleted = Some(self.slot.deleted());
    }

    /// Whether the cached value that the call opened was dropped because the value was deleted.
    fn is_gone(&self) -> bool {
        let deleted_since = self.deleted.is_some_and(|seen| self.slot.deleted() > seen);
        deleted_since && self.slot.still(&self.copy).is_none()
    }
}

/// The resources that a call holds for all keys.
pub struct CallHoldings {
    pub shared: Arc<LocalTierShared>,
    pub call: CallId,
    /// The call's identity for local locks.
    pub who: LockHolder,
    user: String,
    held: Mutex<HashMap<Box<str>, HeldKey>>,
    /// The number of global locks that the call holds or has lost.
    special: AtomicUsize,
}

impl CallHoldings {
    pub fn new(shared: Arc<LocalTierShared>, call: CallId, user: String) -> Self {
        let who = LockHolder::next();
        shared.waits.enter(call, who);
        let (held, special) = (Mutex::default(), AtomicUsize::new(0));
        Self { shared, call, who, user, held, special }
    }

    /// Whether the call neither holds nor has lost a global lock.
    pub fn is_plain(&self) -> bool {
        self.special.load(Ordering::Acquire) == 0
    }

    /// Runs `action` on the call's entry for a key. On first use, it validates the key and creates
    /// the entry.
    pub fn with<T>(
        &self,
        key: &str,
        act: impl FnOnce(&mut HeldKey) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mut held = self.held.lock();
        if let Some(held) = held.get_mut(key) {
            return act(held);
        }
        let name = StateKey { user: self.user.clone(), key: key.to_owned() };
        if !name.is_valid() {
            return Err(Errno::Inval);
        }
        if held.len() >= MAX_KEYS {
            let idle: Vec<_> = held.extract_if(|_, held| held.is_idle()).collect();
            idle.into_iter().for_each(|(_, held)| self.shared.table.leave(held.slot));
        }
        if held.len() >= MAX_KEYS {
            return Err(Errno::Limit);
        }
        let slot = self.shared.table.slot(name);
        let (copy, deleted) = (Weak::new(), None);
        let fresh = HeldKey { slot, copy, deleted, local: None, global: None, lost: false };
        act(held.entry(key.into()).or_insert(fresh))
    }

    pub fn slot(&self, key: &str) -> Result<Arc<CopySlot>, Errno> {
        self.with(key, |held| Ok(held.slot.clone()))
    }

    /// Addresses an operation on the key. Fails with `FAASM_ELOCKLOST` once the call has lost its
    /// lock.
    pub fn to(&self, key: &str) -> Result<Destination, Errno> {
        let shared = &self.shared;
        let (to, lost) = self.with(key, |held| {
            if held.lost {
                return Err(Errno::LockLost);
            }
            let key = held.slot.key.clone();
            let stands = |proof| shared.locks.stands(&key, self.call, proof);
            let lost = held.global.is_some_and(|proof| !stands(proof));
            let deadline = Instant::now() + shared.patience;
            Ok((Destination { key, proof: held.global, deadline }, lost))
        })?;
        if lost {
            self.lose(key);
            return Err(Errno::LockLost);
        }
        Ok(to)
    }

    /// Like [`Self::destination`], but fails with `FAASM_EPERM` under a read lock.
    pub fn to_write(&self, key: &str) -> Result<Destination, Errno> {
        let to = self.to(key)?;
        match to.proof.map(|proof| proof.mode) {
            Some(LockMode::Read) => Err(Errno::Perm),
            _ => Ok(to),
        }
    }

    /// The cached value that the call opened, or else the node's current one.
    pub fn copy(&self, key: &str) -> Result<Option<Arc<LocalCopy>>, Errno> {
        self.with(key, |held| Ok(held.copy()))
    }

    /// Like [`Self::cached`], but fails with `FAASM_ESTALE` if the call's writes were dropped with
    /// a deleted value.
    pub fn copy_to_send(&self, key: &str) -> Result<Option<Arc<LocalCopy>>, Errno> {
        self.with(key, |held| if held.is_gone() { Err(Errno::Stale) } else { Ok(held.copy()) })
    }

    pub fn has_asked_for(&self, key: &str, copy: &Arc<LocalCopy>) -> Result<bool, Errno> {
        self.with(key, |held| Ok(std::ptr::eq(held.copy.as_ptr(), Arc::as_ptr(copy))))
    }

    pub fn asks_for(&self, key: &str, copy: &Arc<LocalCopy>) -> Result<(), Errno> {
        self.with(key, |held| {
            held.asked_for(copy);
            Ok(())
        })
    }

    /// The cached value of the key, unless it is known to be deleted.
    pub fn current(&self, key: &str) -> Result<Option<Arc<LocalCopy>>, Errno> {
        let now = self.shared.table.now();
        self.with(key, |held| {
            let mine = held.copy().filter(|copy| !copy.is_stale());
            let copy = mine.or_else(|| held.slot.copy()).filter(|copy| !copy.is_stale());
            if let Some(copy) = &copy {
                copy.touch(now);
            }
            Ok(copy)
        })
    }

    /// Discards writes that were made under a global lock that was lost or never released. This
    /// must precede any other use of the value.
    pub async fn cleanse(&self, copy: &Arc<LocalCopy>, to: &Destination) -> Result<(), Errno> {
        if !copy.must_discard() {
            return Ok(());
        }
        let wish = PullRequest { range: 0..u64::MAX, absent: false, changed: true, keep: false };
        let pulled = pull(&self.shared, copy, to.clone(), wish).await;
        if let Err(Errno::NoEnt | Errno::Stale) = pulled
            && let Some(slot) = self.shared.table.find(&copy.key)
        {
            // The value does not exist at the primary, so there is nothing to keep.
            self.shared.table.forget(&slot, copy);
        }
        pulled?;
        copy.discard(false);
        Ok(())
    }

    /// Passes a result through, and records a lost lock or a deleted value that it reports.
    pub fn told<T>(
        &self,
        key: &str,
        copy: Option<&Arc<LocalCopy>>,
        result: Result<T, Errno>,
    ) -> Result<T, Errno> {
        match result {
            Err(Errno::LockLost) => {
                self.lose(key);
                Err(Errno::LockLost)
            }
            Err(error @ (Errno::Stale | Errno::NoEnt)) => {
                if let Some(copy) = copy.filter(|copy| copy.chunks().generation.is_some()) {
                    let slot = self.slot(key)?;
                    self.shared.table.forget(&slot, copy);
                    self.shared.meters.copies(self.shared.table.copies());
                }
                Err(error)
            }
            result => result,
        }
    }

    /// Records that the key's global lock was lost, so that the writes made under it are discarded.
    pub fn lose(&self, key: &str) {
        // A key that is not in use has no lock to lose.
        let _ = self.with(key, |held| {
            if !std::mem::replace(&mut held.lost, true) && held.global.is_none() {
                self.special.fetch_add(1, Ordering::AcqRel);
            }
            if let Some(copy) = held.copy() {
                copy.discard(true);
            }
            Ok(())
        });
    }

    /// Records that the call has acquired a global lock.
    pub fn locked(&self, key: &str, proof: LockProof) -> Result<(), Errno> {
        self.with(key, |held| {
            if held.global.replace(proof).is_none() && !held.lost {
                self.special.fetch_add(1, Ordering::AcqRel);
            }
            Ok(())
        })
    }

    /// Records the release of a global lock. Fails with `FAASM_EPERM` if it is not held in this
    /// mode.
    pub fn unlocked(&self, key: &str, mode: LockMode) -> Result<(), Errno> {
        self.with(key, |held| {
            if held.lost {
                return Err(Errno::LockLost);
            }
            if held.global.is_none_or(|proof| proof.mode != mode) {
                return Err(Errno::Perm);
            }
            held.global = None;
            self.special.fetch_sub(1, Ordering::AcqRel);
            Ok(())
        })
    }

    /// Releases the local locks of a call that has terminated. Writes made under a global write
    /// lock that it did not release are marked to be discarded, so that no other call pushes them.
    pub fn end(&self) {
        let held = std::mem::take(&mut *self.held.lock());
        for (_, held) in held {
            let copy = held.copy();
            let wrote = |copy: &Arc<LocalCopy>| {
                let chunks = copy.chunks();
                chunks.is_touched() || chunks.is_flagged() || chunks.is_own()
            };
            if held.global.is_some_and(|proof| proof.mode == LockMode::Write)
                && let Some(copy) = copy.filter(wrote)
            {
                copy.discard(true);
            }
            if let Some(mode) = held.local {
                // The call held the lock, so this cannot fail.
                let _ = held.slot.lock.release(self.who, mode);
            }
            self.shared.table.leave(held.slot);
        }
        self.shared.waits.exit(self.call, self.who);
    }
}
