//! Opens a value for a call, and adds it to the cache if necessary.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::call_resources::CallHoldings;
use super::chunks::LocalChunks;
use super::copy::LocalCopy;
use super::pull::{self, OverwriteRule, PullRequest};
use super::table::CopySlot;
use super::{nearby, scan};
use crate::errno::Errno;
use crate::memfd::Memfd;
use crate::net::ReplyBody;
use crate::state::access::{LockMode, MissingValue, ValuePart};
use crate::state::global::Destination;
use crate::wire::state::{CHUNK, MAX_PIECE, MAX_VALUE, PulledBytes, ValueVersion, WriteOp};

/// The address space of a function, which limits how much of a value it can map.
const MOST: u64 = 1 << 32;
const PIECE: u64 = MAX_PIECE as u64;

impl CallHoldings {
    /// Returns the cached value, and adds it to the cache if necessary.
    pub async fn open(
        &self,
        key: &str,
        missing: MissingValue,
        hint: Option<ValuePart>,
    ) -> Result<Arc<LocalCopy>, Errno> {
        let to = self.to(key)?;
        if let Some(copy) = self.current(key)? {
            let cleansed = self.cleanse(&copy, &to).await;
            match self.told(key, Some(&copy), cleansed) {
                Ok(()) => {
                    self.look_again(key, &copy, &to).await?;
                    self.asks_for(key, &copy)?;
                    return Ok(copy);
                }
                // The value was deleted in the meantime.
                Err(Errno::Stale | Errno::NoEnt) => {}
                Err(error) => return Err(error),
            }
        }
        let slot = self.slot(key)?;
        let _making = slot.making.lock().await;
        if let Some(copy) = self.current(key)? {
            self.asks_for(key, &copy)?;
            return Ok(copy);
        }
        let made = self.fetch(&to, &slot, missing, hint).await;
        let copy = self.told(key, None, made)?;
        self.shared.table.put(&slot, copy.clone());
        self.shared.meters.copies(self.shared.table.copies());
        self.asks_for(key, &copy)?;
        Ok(copy)
    }

    /// A value that was created only locally may since have been created by another node. If so,
    /// the local writes become modifications of that value. Each call checks this once.
    async fn look_again(
        &self,
        key: &str,
        copy: &Arc<LocalCopy>,
        to: &Destination,
    ) -> Result<(), Errno> {
        if !copy.chunks().is_begun() || self.has_asked_for(key, copy)? {
            return Ok(());
        }
        let there = match pull::stat(&self.shared, to).await {
            Err(Errno::NoEnt) => return Ok(()),
            stat => stat?,
        };
        let places = copy.chunks().candidates(0..u64::MAX);
        let written = scan::dirty(&self.shared.crew, copy, places).await?;
        let end = copy.chunks().flag_chunks(&written);
        if end > there.len {
            // The local writes do not fit, so leave them to the next push.
            return Ok(());
        }
        let wish = PullRequest { range: 0..u64::MAX, absent: false, changed: true, keep: true };
        match pull::pull(&self.shared, copy, to.clone(), wish).await {
            Err(Errno::NoEnt) => Ok(()),
            pulled => self.told(key, Some(copy), pulled),
        }
    }

    async fn fetch(
        &self,
        to: &Destination,
        slot: &CopySlot,
        missing: MissingValue,
        hint: Option<ValuePart>,
    ) -> Result<Arc<LocalCopy>, Errno> {
        let found = match hint.map(|part| part.off..part.off.saturating_add(part.len)) {
            Some(wanted) => match self.read_nearby(to, slot, wanted.clone()).await? {
                Some(copy) => return Ok(copy),
                None => {
                    let first = wanted.start..wanted.end.min(wanted.start.saturating_add(PIECE));
                    let begun = pull::begin(&self.shared, to, first).await;
                    begun.map(|(pulled, body)| {
                        (pulled.version, pulled.len, Some((wanted, pulled, body)))
                    })
                }
            },
            None => pull::stat(&self.shared, to).await.map(|stat| (stat.version, stat.len, None)),
        };
        let (version, len, begun) = match found {
            Err(Errno::NoEnt) => return self.begin(to, slot, missing).await,
            found => found?,
        };
        let copy = self.make(slot, LocalChunks::absent(version, len)).await?;
        if let Some((wanted, pulled, body)) = begun {
            self.finish_pull(to, &copy, wanted, (pulled, body)).await?;
        }
        Ok(copy)
    }

    /// Fills a new cached value from this node's replica, if it has one and the range is large
    /// enough.
    async fn read_nearby(
        &self,
        to: &Destination,
        slot: &CopySlot,
        wanted: Range<u64>,
    ) -> Result<Option<Arc<LocalCopy>>, Errno> {
        let Some((version, len)) = self.shared.global.stored_version(&to.key) else {
            return Ok(None);
        };
        let here = wanted.start..wanted.end.min(len);
        if !(nearby::WORTH_READING..MOST).contains(&here.end.saturating_sub(here.start)) {
            return Ok(None);
        }
        // If the replica's version exceeds the budget, the primary's version may still fit.
        let Ok(copy) = self.make(slot, LocalChunks::absent(version, len)).await else {
            return Ok(None);
        };
        let is_filled = self.shared.charge(&copy, here).await.is_ok()
            && nearby::fill(&self.shared, &copy, to, (wanted, version)).await?;
        Ok(is_filled.then_some(copy))
    }

    /// Writes the first reply into a new cached value, and fetches the rest at the same version,
    /// unless it is too large for a function to map.
    async fn finish_pull(
        &self,
        to: &Destination,
        copy: &Arc<LocalCopy>,
        wanted: Range<u64>,
        (pulled, body): (PulledBytes, ReplyBody),
    ) -> Result<(), Errno> {
        let (shared, at) = (&self.shared, (pulled.version, pulled.len));
        shared.charge(copy, part_of(&pulled)).await?;
        let range = fetched(&wanted, &pulled);
        shared.charge(copy, range.clone()).await?;
        let left = pulled.done.next_multiple_of(CHUNK)..range.end;
        let first = pull::apply(copy, pulled, body, OverwriteRule { absent: true, keep: false });
        let (rest, first) = tokio::join!(pull::rest(shared, copy, to, left, at), first);
        match first.and(rest) {
            // A reply was interrupted, or the primary no longer has that version.
            Err(Errno::Again) => {
                let wish = PullRequest { range, absent: true, changed: true, keep: false };
                pull::pull(shared, copy, to.clone(), wish).await
            }
            fetched => fetched,
        }
    }

    /// Handles a value that does not exist.
    async fn begin(
        &self,
        to: &Destination,
        slot: &CopySlot,
        missing: MissingValue,
    ) -> Result<Arc<LocalCopy>, Errno> {
        match missing {
            MissingValue::Fail => Err(Errno::NoEnt),
            MissingValue::Begin(len) if len <= MAX_VALUE => {
                self.make(slot, LocalChunks::zeros(None, len)).await
            }
            MissingValue::Create(len) if len <= MAX_VALUE => {
                // Charge first, so that a value that does not fit in the cache is not created
                // globally.
                let copy = self.make(slot, LocalChunks::zeros(None, len)).await?;
                self.shared.charge(&copy, 0..len).await?;
                match self.create(to, len).await {
                    Ok(version) => {
                        copy.chunks().born(version);
                        Ok(copy)
                    }
                    // Another call has created it first, so use that value.
                    Err(Errno::Exist) => {
                        drop(copy);
                        let stat = pull::stat(&self.shared, to).await?;
                        self.make(slot, LocalChunks::absent(stat.version, stat.len)).await
                    }
                    Err(error) => Err(error),
                }
            }
            MissingValue::Begin(_) | MissingValue::Create(_) => Err(Errno::TooBig),
        }
    }

    async fn make(&self, slot: &CopySlot, chunks: LocalChunks) -> Result<Arc<LocalCopy>, Errno> {
        let shared = &self.shared;
        let place = shared.place(&slot.key.user).await?;
        let file = Memfd::new(MAX_VALUE).map_err(|error| {
            tracing::warn!(%error, "failed to allocate memory for a cached value");
            Errno::NoMem
        })?;
        let (budget, meters) = (shared.budget.clone(), shared.meters.clone());
        Ok(Arc::new(LocalCopy::new(slot.key.clone(), (chunks, file), place, budget, meters)))
    }

    /// Creates a value of zeros at its primary.
    pub async fn create(&self, to: &Destination, len: u64) -> Result<ValueVersion, Errno> {
        if len > MAX_VALUE {
            return Err(Errno::TooBig);
        }
        if to.proof.is_some_and(|proof| proof.mode == LockMode::Read) {
            return Err(Errno::Perm);
        }
        let write = WriteOp::Create { len };
        let written = self.shared.global.write(to.clone(), write, Bytes::new()).await;
        written.map(|(_, written)| written.version).map_err(|error| error.errno())
    }
}

/// The range that a first pull fills: all that was requested, or only the first reply if a function
/// could not map that much.
fn fetched(wanted: &Range<u64>, pulled: &PulledBytes) -> Range<u64> {
    let range = wanted.start..wanted.end.min(pulled.len);
    match pulled.done < range.end && range.end - range.start < MOST {
        true => range,
        false => part_of(pulled),
    }
}

fn part_of(pulled: &PulledBytes) -> Range<u64> {
    let start = pulled.extents.first().map_or(0, |extent| extent.off);
    let end = pulled.extents.last().and_then(|extent| extent.end()).unwrap_or(start);
    start..end
}
