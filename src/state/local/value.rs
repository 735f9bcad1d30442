//! A call's handle to a cached value, and writes to it by the host.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::OwnedMutexGuard;

use super::call_resources::CallHoldings;
use super::copy::LocalCopy;
use super::pull::{self, PullRequest};
use crate::errno::Errno;
use crate::memfd::Memfd;
use crate::state::access::{CopyWriter, MissingValue, ValueCopy, ValuePart};
use crate::wire::state::{CHUNK, MAX_VALUE};

/// Implements [`CachedValueHandle`].
pub struct UsedValue {
    pub inner: Arc<CallHoldings>,
    pub key: Box<str>,
    pub copy: Arc<LocalCopy>,
}

impl UsedValue {
    async fn bring(&self, part: ValuePart, changed: bool) -> Result<(), Errno> {
        let range = part.off..part.end()?;
        if range.start >= self.copy.len() && self.copy.chunks().is_own() {
            return Ok(());
        }
        let to = self.inner.to(&self.key)?;
        let cleansed = self.inner.cleanse(&self.copy, &to).await;
        self.inner.told(&self.key, Some(&self.copy), cleansed)?;
        if !changed && self.copy.chunks().has(range.clone()) {
            return Ok(());
        }
        let wish = PullRequest { range, absent: true, changed, keep: false };
        let pulled = pull::pull(&self.inner.shared, &self.copy, to, wish).await;
        self.inner.told(&self.key, Some(&self.copy), pulled)
    }
}

impl ValueCopy for UsedValue {
    fn size(&self) -> u64 {
        self.copy.len()
    }

    fn is_current(&self) -> bool {
        self.copy.is_current()
    }

    fn epoch(&self) -> u64 {
        self.copy.epoch()
    }

    fn read(&self, off: u64, into: &mut [u8]) -> Result<(), Errno> {
        self.copy.read(off, into)
    }

    fn file(&self) -> &Arc<Memfd> {
        &self.copy.file
    }

    fn fill(&self, part: ValuePart, pull: bool) -> BoxFuture<'_, Result<(), Errno>> {
        self.bring(part, pull).boxed()
    }

    fn map(&self, window: ValuePart) -> BoxFuture<'_, Result<Box<dyn Any + Send + Sync>, Errno>> {
        async move {
            let range = window.off..window.end()?;
            self.inner.shared.make_room(&self.copy, range.clone()).await?;
            self.copy.map(range)
        }
        .boxed()
    }
}

/// A write by the host that is in progress.
struct ValueWriting {
    copy: Arc<LocalCopy>,
    range: Range<u64>,
    all: bool,
    _gate: OwnedMutexGuard<()>,
}

pub async fn write_all(
    inner: &Arc<CallHoldings>,
    key: &str,
    len: u64,
) -> Result<Box<dyn CopyWriter>, Errno> {
    if len > MAX_VALUE {
        return Err(Errno::TooBig);
    }
    // The whole value is overwritten, so nothing is fetched.
    let copy = inner.open(key, MissingValue::Begin(0), None).await?;
    let charged = inner.shared.make_room(&copy, 0..len).await;
    if let Err(error) = charged {
        drop(copy);
        // Remove a value that was created only for this write.
        inner
            .shared
            .table
            .evict(&*inner.slot(key)?, |copy| copy.chunks().is_own() && copy.len() == 0);
        return Err(error);
    }
    let gate = copy.gate.clone().lock_owned().await;
    copy.begin_replace(len)?;
    Ok(Box::new(ValueWriting { copy, range: 0..len, all: true, _gate: gate }))
}

pub async fn write_part(
    inner: &Arc<CallHoldings>,
    key: &str,
    part: ValuePart,
    missing: MissingValue,
) -> Result<Box<dyn CopyWriter>, Errno> {
    let range = part.off..part.end()?;
    let copy = inner.open(key, missing, None).await?;
    if range.end > copy.len() && !copy.chunks().is_own() {
        // The value may have grown at the primary.
        let wish =
            PullRequest { range: copy.len()..range.end, absent: true, changed: true, keep: false };
        let pulled = pull::pull(&inner.shared, &copy, inner.to(key)?, wish).await;
        match inner.told(key, Some(&copy), pulled) {
            // The value exists only locally.
            Err(Errno::NoEnt) => return Err(Errno::Inval),
            pulled => pulled?,
        }
    }
    if range.end > copy.len() {
        return Err(Errno::Inval);
    }
    inner.shared.make_room(&copy, range.clone()).await?;
    let gate = loop {
        let gate = copy.gate.clone().lock_owned().await;
        // The value may have shrunk in the meantime.
        if range.end > copy.len() {
            return Err(Errno::Inval);
        }
        // Only the chunks that are partly overwritten must be resident.
        let edges = [range.start, range.end].into_iter().filter(|edge| !edge.is_multiple_of(CHUNK));
        let missing =
            edges.map(|edge| edge..edge + 1).find(|edge| !copy.chunks().has(edge.clone()));
        let Some(range) = missing else { break gate };
        drop(gate);
        let wish = PullRequest { range, absent: true, changed: false, keep: false };
        let pulled = pull::pull(&inner.shared, &copy, inner.to(key)?, wish).await;
        inner.told(key, Some(&copy), pulled)?;
    };
    // The pages that were charged above may have been evicted since.
    copy.charge(range.clone())?;
    copy.chunks().touch(range.clone());
    Ok(Box::new(ValueWriting { copy, range, all: false, _gate: gate }))
}

impl CopyWriter for ValueWriting {
    fn write(&mut self, off: u64, bytes: &[u8]) -> Result<(), Errno> {
        let end = off.checked_add(bytes.len() as u64).ok_or(Errno::Inval)?;
        if off < self.range.start || end > self.range.end {
            return Err(Errno::Inval);
        }
        self.copy.write(off, bytes)
    }

    fn finish(self: Box<Self>) {
        if self.all {
            self.copy.finish_replace(self.range.end);
        } else {
            let mut chunks = self.copy.chunks();
            chunks.written(self.range.clone());
            chunks.flag(self.range.clone());
        }
    }
}
