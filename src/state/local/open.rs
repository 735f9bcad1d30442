//! Opens a value for a call, and adds it to the cache if necessary.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_net::ReplyBody;
use faasm_types::errno::Errno;
use faasm_util::memfd::Memfd;
use faasm_wire::state::{CHUNK, MAX_FRAGMENT, MAX_VALUE, PulledBytes, ValueVersion, WriteOp};

use super::cached_value::CachedValue;
use super::call_resources::CallStateResources;
use super::chunks::LocalChunks;
use super::pull::{self, OverwriteRule, PullRequest};
use super::table::CacheKeySlot;
use super::{replica_read, scan};
use crate::access::{LockMode, MissingValue, ValuePart};
use crate::global::Destination;

/// The address space of a function, which limits how much of a value it can map.
const MAX_MAPPABLE_BYTES: u64 = 1 << 32;
const FRAGMENT_BYTES: u64 = MAX_FRAGMENT as u64;

impl CallStateResources {
    /// Returns the cached value, and adds it to the cache if necessary.
    pub async fn open(
        &self,
        key: &str,
        missing: MissingValue,
        hint: Option<ValuePart>,
    ) -> Result<Arc<CachedValue>, Errno> {
        let to = self.destination(key)?;
        if let Some(cached) = self.current(key)? {
            let discarded = self.discard_aborted_writes(&cached, &to).await;
            match self.check_result(key, Some(&cached), discarded) {
                Ok(()) => {
                    self.merge_if_created(key, &cached, &to).await?;
                    self.record_open(key, &cached)?;
                    return Ok(cached);
                }
                // The value was deleted in the meantime.
                Err(Errno::Stale | Errno::NoEnt) => {}
                Err(error) => return Err(error),
            }
        }
        let slot = self.slot(key)?;
        let _opening = slot.open_lock.lock().await;
        if let Some(cached) = self.current(key)? {
            self.record_open(key, &cached)?;
            return Ok(cached);
        }
        let result = self.fetch(&to, &slot, missing, hint).await;
        let cached = self.check_result(key, None, result)?;
        self.shared.table.insert(&slot, cached.clone());
        self.shared.metrics.set_value_count(self.shared.table.value_count());
        self.record_open(key, &cached)?;
        Ok(cached)
    }

    /// A value that was created only locally may since have been created by another node. If so,
    /// the local writes become modifications of that value. Each call checks this once.
    async fn merge_if_created(
        &self,
        key: &str,
        cached: &Arc<CachedValue>,
        to: &Destination,
    ) -> Result<(), Errno> {
        if !cached.chunks().is_local_only() || self.has_opened(key, cached)? {
            return Ok(());
        }
        let remote = match pull::stat(&self.shared, to).await {
            Err(Errno::NoEnt) => return Ok(()),
            stat => stat?,
        };
        let candidates = cached.chunks().candidates(0..u64::MAX);
        let written = scan::find_modified(&self.shared.hash_pool, cached, candidates).await?;
        let end = cached.chunks().flag_chunks(&written);
        if end > remote.len {
            // The local writes do not fit, so leave them to the next push.
            return Ok(());
        }
        let request =
            PullRequest { range: 0..u64::MAX, absent: false, changed: true, keep_flagged: true };
        match pull::pull(&self.shared, cached, to.clone(), request).await {
            Err(Errno::NoEnt) => Ok(()),
            pulled => self.check_result(key, Some(cached), pulled),
        }
    }

    async fn fetch(
        &self,
        to: &Destination,
        slot: &CacheKeySlot,
        missing: MissingValue,
        hint: Option<ValuePart>,
    ) -> Result<Arc<CachedValue>, Errno> {
        let found = match hint.map(|part| part.off..part.off.saturating_add(part.len)) {
            Some(requested) => match self.read_from_replica(to, slot, requested.clone()).await? {
                Some(cached) => return Ok(cached),
                None => {
                    let end = requested.end.min(requested.start.saturating_add(FRAGMENT_BYTES));
                    let first_reply =
                        pull::fetch_first(&self.shared, to, requested.start..end).await;
                    first_reply.map(|(pulled, body)| {
                        (pulled.version, pulled.len, Some((requested, pulled, body)))
                    })
                }
            },
            None => pull::stat(&self.shared, to).await.map(|stat| (stat.version, stat.len, None)),
        };
        let (version, len, first_reply) = match found {
            Err(Errno::NoEnt) => return self.open_missing(to, slot, missing).await,
            found => found?,
        };
        let cached = self.allocate(slot, LocalChunks::absent(version, len)).await?;
        if let Some((requested, pulled, body)) = first_reply {
            self.finish_pull(to, &cached, requested, (pulled, body)).await?;
        }
        Ok(cached)
    }

    /// Fills a new cached value from this node's replica, if it has one and the range is large
    /// enough.
    async fn read_from_replica(
        &self,
        to: &Destination,
        slot: &CacheKeySlot,
        requested: Range<u64>,
    ) -> Result<Option<Arc<CachedValue>>, Errno> {
        let Some((version, len)) = self.shared.global.stored_version(&to.key) else {
            return Ok(None);
        };
        let stored_range = requested.start..requested.end.min(len);
        let bytes = stored_range.end.saturating_sub(stored_range.start);
        if !(replica_read::MIN_BYTES..MAX_MAPPABLE_BYTES).contains(&bytes) {
            return Ok(None);
        }
        // If the replica's version exceeds the budget, the primary's version may still fit.
        let Ok(cached) = self.allocate(slot, LocalChunks::absent(version, len)).await else {
            return Ok(None);
        };
        let is_filled = self.shared.charge(&cached, stored_range).await.is_ok()
            && replica_read::fill(&self.shared, &cached, to, (requested, version)).await?;
        Ok(is_filled.then_some(cached))
    }

    /// Writes the first reply into a new cached value, and fetches the rest at the same version,
    /// unless it is too large for a function to map.
    async fn finish_pull(
        &self,
        to: &Destination,
        cached: &Arc<CachedValue>,
        requested: Range<u64>,
        (pulled, body): (PulledBytes, ReplyBody),
    ) -> Result<(), Errno> {
        let (shared, at) = (&self.shared, (pulled.version, pulled.len));
        shared.charge(cached, reply_range(&pulled)).await?;
        let range = first_pull_range(&requested, &pulled);
        shared.charge(cached, range.clone()).await?;
        let remaining = pulled.next_offset.next_multiple_of(CHUNK)..range.end;
        let rule = OverwriteRule { absent: true, keep_flagged: false };
        let first = pull::apply_reply(cached, pulled, body, rule);
        let (rest, first) =
            tokio::join!(pull::fetch_rest(shared, cached, to, remaining, at), first);
        match first.and(rest) {
            // A reply was interrupted, or the primary no longer has that version.
            Err(Errno::Again) => {
                pull::pull(shared, cached, to.clone(), PullRequest::refresh(range)).await
            }
            fetched => fetched,
        }
    }

    /// Handles a value that does not exist.
    async fn open_missing(
        &self,
        to: &Destination,
        slot: &CacheKeySlot,
        missing: MissingValue,
    ) -> Result<Arc<CachedValue>, Errno> {
        match missing {
            MissingValue::Fail => Err(Errno::NoEnt),
            MissingValue::CreateLocally(len) if len <= MAX_VALUE => {
                self.allocate(slot, LocalChunks::zeros(None, len)).await
            }
            MissingValue::Create(len) if len <= MAX_VALUE => {
                // Charge first, so that a value that does not fit in the cache is not created
                // globally.
                let cached = self.allocate(slot, LocalChunks::zeros(None, len)).await?;
                self.shared.charge(&cached, 0..len).await?;
                match self.create(to, len).await {
                    Ok(version) => {
                        cached.chunks().mark_created(version);
                        Ok(cached)
                    }
                    // Another call has created it first, so use that value.
                    Err(Errno::Exist) => {
                        drop(cached);
                        let stat = pull::stat(&self.shared, to).await?;
                        self.allocate(slot, LocalChunks::absent(stat.version, stat.len)).await
                    }
                    Err(error) => Err(error),
                }
            }
            MissingValue::CreateLocally(_) | MissingValue::Create(_) => Err(Errno::TooBig),
        }
    }

    async fn allocate(
        &self,
        slot: &CacheKeySlot,
        chunks: LocalChunks,
    ) -> Result<Arc<CachedValue>, Errno> {
        let shared = &self.shared;
        let permit = shared.acquire_file_permit(&slot.key.user).await?;
        let file = Memfd::up_to(MAX_VALUE).map_err(|error| {
            tracing::warn!(%error, "failed to allocate memory for a cached value");
            Errno::NoMem
        })?;
        let (budget, metrics) = (shared.budget.clone(), shared.metrics.clone());
        Ok(Arc::new(CachedValue::new(slot.key.clone(), (chunks, file), permit, budget, metrics)))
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
fn first_pull_range(requested: &Range<u64>, pulled: &PulledBytes) -> Range<u64> {
    let range = requested.start..requested.end.min(pulled.len);
    match pulled.next_offset < range.end && range.end - range.start < MAX_MAPPABLE_BYTES {
        true => range,
        false => reply_range(pulled),
    }
}

fn reply_range(pulled: &PulledBytes) -> Range<u64> {
    let start = pulled.extents.first().map_or(0, |extent| extent.off);
    let end = pulled.extents.last().and_then(|extent| extent.end()).unwrap_or(start);
    start..end
}
