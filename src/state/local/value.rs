//! A call's handle to a cached value, and writes to it by the host.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_util::memfd::Memfd;
use faasm_wire::state::{CHUNK, MAX_VALUE};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::OwnedMutexGuard;

use super::cached_value::CachedValue;
use super::call_resources::CallStateResources;
use super::pull::{self, PullRequest};
use crate::access::{CachedValueHandle, CachedValueWriter, MissingValue, ValuePart};

/// Implements [`CachedValueHandle`].
pub struct OpenCachedValue {
    pub inner: Arc<CallStateResources>,
    pub key: Box<str>,
    pub cached: Arc<CachedValue>,
}

impl OpenCachedValue {
    async fn fetch(&self, part: ValuePart, changed: bool) -> Result<(), Errno> {
        let range = part.off..part.end()?;
        if range.start >= self.cached.len() && self.cached.chunks().has_local_length() {
            return Ok(());
        }
        let to = self.inner.destination(&self.key)?;
        let discarded = self.inner.discard_aborted_writes(&self.cached, &to).await;
        self.inner.check_result(&self.key, Some(&self.cached), discarded)?;
        if !changed && self.cached.chunks().is_resident(range.clone()) {
            return Ok(());
        }
        let request = PullRequest { range, absent: true, changed, keep_flagged: false };
        let pulled = pull::pull(&self.inner.shared, &self.cached, to, request).await;
        self.inner.check_result(&self.key, Some(&self.cached), pulled)
    }
}

impl CachedValueHandle for OpenCachedValue {
    fn size(&self) -> u64 {
        self.cached.len()
    }

    fn is_current(&self) -> bool {
        self.cached.is_current()
    }

    fn invalidation_count(&self) -> u64 {
        self.cached.invalidation_count()
    }

    fn read(&self, off: u64, into: &mut [u8]) -> Result<(), Errno> {
        self.cached.read(off, into)
    }

    fn file(&self) -> &Arc<Memfd> {
        &self.cached.file
    }

    fn fill(&self, part: ValuePart, pull: bool) -> BoxFuture<'_, Result<(), Errno>> {
        self.fetch(part, pull).boxed()
    }

    fn map(&self, window: ValuePart) -> BoxFuture<'_, Result<Box<dyn Any + Send + Sync>, Errno>> {
        async move {
            let range = window.off..window.end()?;
            self.inner.shared.charge_or_shrink(&self.cached, range.clone()).await?;
            self.cached.map(range)
        }
        .boxed()
    }
}

/// A write by the host that is in progress.
struct HostValueWriter {
    cached: Arc<CachedValue>,
    range: Range<u64>,
    replaces_all: bool,
    _sync: OwnedMutexGuard<()>,
}

pub async fn begin_write_all(
    inner: &Arc<CallStateResources>,
    key: &str,
    len: u64,
) -> Result<Box<dyn CachedValueWriter>, Errno> {
    if len > MAX_VALUE {
        return Err(Errno::TooBig);
    }
    // The whole value is overwritten, so nothing is fetched.
    let cached = inner.open(key, MissingValue::CreateLocally(0), None).await?;
    let charged = inner.shared.charge_or_shrink(&cached, 0..len).await;
    if let Err(error) = charged {
        drop(cached);
        // Remove a value that was created only for this write.
        inner.shared.table.evict(&*inner.slot(key)?, |cached| {
            cached.chunks().has_local_length() && cached.len() == 0
        });
        return Err(error);
    }
    let guard = cached.sync_lock.clone().lock_owned().await;
    cached.begin_replace(len)?;
    Ok(Box::new(HostValueWriter { cached, range: 0..len, replaces_all: true, _sync: guard }))
}

pub async fn begin_write_part(
    inner: &Arc<CallStateResources>,
    key: &str,
    part: ValuePart,
    missing: MissingValue,
) -> Result<Box<dyn CachedValueWriter>, Errno> {
    let range = part.off..part.end()?;
    let cached = inner.open(key, missing, None).await?;
    if range.end > cached.len() && !cached.chunks().has_local_length() {
        // The value may have grown at the primary.
        let request = PullRequest::refresh(cached.len()..range.end);
        let pulled = pull::pull(&inner.shared, &cached, inner.destination(key)?, request).await;
        match inner.check_result(key, Some(&cached), pulled) {
            // The value exists only locally.
            Err(Errno::NoEnt) => return Err(Errno::Inval),
            pulled => pulled?,
        }
    }
    if range.end > cached.len() {
        return Err(Errno::Inval);
    }
    inner.shared.charge_or_shrink(&cached, range.clone()).await?;
    let guard = loop {
        let guard = cached.sync_lock.clone().lock_owned().await;
        // The value may have shrunk in the meantime.
        if range.end > cached.len() {
            return Err(Errno::Inval);
        }
        // Only the chunks that are partly overwritten must be resident.
        let edges = [range.start, range.end].into_iter().filter(|edge| !edge.is_multiple_of(CHUNK));
        let missing = edges
            .map(|edge| edge..edge + 1)
            .find(|edge| !cached.chunks().is_resident(edge.clone()));
        let Some(range) = missing else { break guard };
        drop(guard);
        let request = PullRequest::fill(range);
        let pulled = pull::pull(&inner.shared, &cached, inner.destination(key)?, request).await;
        inner.check_result(key, Some(&cached), pulled)?;
    };
    // The pages that were charged above may have been evicted since.
    cached.charge(range.clone())?;
    cached.chunks().touch(range.clone());
    Ok(Box::new(HostValueWriter { cached, range, replaces_all: false, _sync: guard }))
}

impl CachedValueWriter for HostValueWriter {
    fn write(&mut self, off: u64, bytes: &[u8]) -> Result<(), Errno> {
        let end = off.checked_add(bytes.len() as u64).ok_or(Errno::Inval)?;
        if off < self.range.start || end > self.range.end {
            return Err(Errno::Inval);
        }
        self.cached.write(off, bytes)
    }

    fn finish(self: Box<Self>) {
        if self.replaces_all {
            self.cached.finish_replace(self.range.end);
        } else {
            let mut chunks = self.cached.chunks();
            chunks.mark_written(self.range.clone());
            chunks.flag(self.range.clone());
        }
    }
}
