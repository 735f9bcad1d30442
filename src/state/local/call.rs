//! Implements the state operations of one call.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::LocalTierShared;
use super::call_resources::CallHoldings;
use super::copy::LocalCopy;
use super::pull::{self, PullRequest};
use super::push::{self, BytesToSend};
use super::value::{UsedValue, write_all, write_part};
use crate::errno::Errno;
use crate::id::{CallId, Name};
use crate::ranges::ByteRanges;
use crate::state::access::{
    CopyWriter, FetchRequest, LockMode, LockReach, MissingValue, PushContent, StateHost,
    UpcomingWrite, ValueCopy, ValuePart,
};
use crate::state::global::Destination;
use crate::wire::state::{MAX_PIECE, OwnerAnswer, ValueOp, WriteCondition, WriteOp};

/// The timeout of a wait that has none. It is longer than any call runs.
const LONG: Duration = Duration::from_secs(7 * 24 * 3600);

/// Implements [`StateHost`] for one call.
pub struct CallState {
    inner: Arc<CallHoldings>,
}

impl CallState {
    pub fn new(shared: Arc<LocalTierShared>, call: CallId, user: &Name) -> Self {
        Self { inner: Arc::new(CallHoldings::new(shared, call, user.to_string())) }
    }
}

impl Drop for CallState {
    fn drop(&mut self) {
        self.inner.end();
    }
}

impl CallHoldings {
    async fn remove(&self, key: &str) -> Result<(), Errno> {
        let to = self.to_write(key)?;
        let copy = self.copy(key)?;
        let slot = self.slot(key)?;
        let write = WriteOp::Delete { only: WriteCondition::Any };
        let deleted = self.shared.global.write(to, write, Bytes::new()).await;
        let deleted = deleted.map(drop).map_err(|error| error.errno());
        if matches!(deleted, Ok(()) | Err(Errno::NoEnt)) {
            let begun = copy.iter().any(|copy| copy.chunks().generation.is_none());
            for copy in copy.iter().chain(&slot.copy()) {
                self.shared.table.forget(&slot, copy);
            }
            self.shared.meters.copies(self.shared.table.copies());
            if begun {
                return Ok(());
            }
        }
        self.told(key, None, deleted)
    }

    async fn push(&self, key: &str, what: PushContent) -> Result<(), Errno> {
        let to = self.to_write(key)?;
        let shared = &self.shared;
        let Some(copy) = self.copy_to_send(key)? else {
            // There are no local changes, so only check that the value exists.
            return self.told(key, None, pull::stat(shared, &to).await.map(drop));
        };
        if copy.is_stale() {
            return Err(Errno::Stale);
        }
        let cleansed = self.cleanse(&copy, &to).await;
        self.told(key, Some(&copy), cleansed)?;
        let pushed = match what {
            PushContent::Chunks => push::chunks_of(shared, &copy, to).await,
            PushContent::Flagged => push::bytes_of(shared, &copy, to, BytesToSend::Flagged).await,
            PushContent::Part(part) => {
                let end = part.end()?;
                if end > copy.len() {
                    return Err(Errno::Inval);
                }
                let mut parts = ByteRanges::default();
                parts.add(part.off..end);
                push::bytes_of(shared, &copy, to, BytesToSend::Just(parts)).await
            }
            PushContent::Masked(mask) => {
                let parts = self.mask(&mask).await?;
                push::bytes_of(shared, &copy, to, BytesToSend::Just(parts)).await
            }
        };
        self.told(key, Some(&copy), pushed)
    }

    /// Returns the ranges in which the mask value is non-zero.
    async fn mask(&self, key: &str) -> Result<ByteRanges, Errno> {
        const STEP: u64 = 1 << 20;
        let mask = self.open(key, MissingValue::Fail, None).await?;
        let (mut parts, mut at, mut epoch) = (ByteRanges::default(), 0, None);
        while at < mask.len() {
            if epoch != Some(mask.epoch()) {
                (parts, at, epoch) = (ByteRanges::default(), 0, Some(mask.epoch()));
                let wish =
                    PullRequest { range: 0..mask.len(), absent: true, changed: false, keep: false };
                let filled = pull::pull(&self.shared, &mask, self.to(key)?, wish).await;
                self.told(key, Some(&mask), filled)?;
            }
            let end = mask.len().min(at + STEP);
            let copy = mask.clone();
            let look = move || {
                let mut bytes = vec![0; (end - at) as usize];
                copy.read(at, &mut bytes)?;
                let mut parts = ByteRanges::default();
                push::of_mask(&bytes, at, &mut parts);
                Ok(parts)
            };
            let found = self.shared.crew.work(end - at, look).await??;
            // Otherwise the bytes may have been evicted during the scan, which then starts over.
            if epoch == Some(mask.epoch()) {
                parts.add_all(&found);
                at = end;
            }
        }
        Ok(parts)
    }

    async fn pull(&self, key: &str, what: FetchRequest) -> Result<(), Errno> {
        let to = self.to(key)?;
        let part = if let FetchRequest::Part(part) = what { Some(part) } else { None };
        let range = range_of(part)?;
        let copy = match self.copy(key)? {
            Some(copy) if copy.is_stale() => return Err(Errno::Stale),
            Some(copy) => copy,
            None => return self.bring(key, part, to).await,
        };
        let known = self.has_asked_for(key, &copy)?;
        if part.is_some() && range.end > copy.len() && copy.chunks().is_replaced() {
            return Err(Errno::Inval);
        }
        // Without a range, only cached chunks are pulled. For a value that exists only locally,
        // that is all of them.
        let keep = what == FetchRequest::Unflagged;
        let wish =
            PullRequest { range: range.clone(), absent: part.is_some(), changed: true, keep };
        let pulled = pull::pull(&self.shared, &copy, to.clone(), wish).await;
        if pulled.is_ok() && part.is_none() {
            copy.discard(false);
        }
        match self.told(key, Some(&copy), pulled) {
            // The cached value had been deleted, but this call never used it.
            Err(Errno::Stale) if !known => self.bring(key, part, to).await,
            Ok(()) if part.is_some() && range.end > copy.len() => Err(Errno::Inval),
            pulled => pulled,
        }
    }

    /// Fetches all or part of a value that is not cached.
    async fn bring(
        &self,
        key: &str,
        part: Option<ValuePart>,
        to: Destination,
    ) -> Result<(), Errno> {
        let all = ValuePart { off: 0, len: u64::MAX };
        let copy = self.open(key, MissingValue::Fail, Some(part.unwrap_or(all))).await?;
        let range = range_of(part)?;
        if part.is_some() && range.end > copy.len() {
            return Err(Errno::Inval);
        }
        if copy.chunks().has(range.clone()) {
            return Ok(());
        }
        let wish = PullRequest { range, absent: true, changed: true, keep: false };
        let pulled = pull::pull(&self.shared, &copy, to, wish).await;
        self.told(key, Some(&copy), pulled)
    }

    async fn appended(&self, key: &str, elements: u64, most: u64) -> Result<Vec<Bytes>, Errno> {
        let to = self.to(key)?;
        if most == 0 {
            let stat = pull::stat(&self.shared, &to).await;
            return self.told(key, None, stat.map(|_| Vec::new()));
        }
        let (mut pieces, mut off, mut at) = (Vec::new(), 0, None);
        while off < most {
            let op = ValueOp::Appended { most: elements, off, at };
            match self.shared.global.read(to.clone(), op).await {
                Ok((OwnerAnswer::Pulled(pulled), body)) => {
                    if body.is_empty() {
                        break;
                    }
                    let room = usize::try_from(most - off).unwrap_or(usize::MAX);
                    let body = body.slice(..body.len().min(room));
                    self.shared.meters.pulled(body.len());
                    off += body.len() as u64;
                    at = Some(pulled.version);
                    pieces.push(body);
                }
                Ok(_) => return Err(Errno::Io),
                Err(error) => return self.told(key, None, Err(error.errno())),
            }
        }
        Ok(pieces)
    }

    async fn write(&self, key: &str, write: WriteOp, body: Bytes) -> Result<(), Errno> {
        let to = self.to_write(key)?;
        self.shared.meters.pushed(body.len());
        let written = self.shared.global.write(to, write, body).await;
        self.told(key, None, written.map(drop).map_err(|error| error.errno()))
    }

    async fn lock_here(
        &self,
        key: &str,
        mode: LockMode,
        limit: Option<Duration>,
    ) -> Result<(), Errno> {
        let slot = self.slot(key)?;
        let taking = self.shared.take(&slot, self.who, mode);
        match limit {
            None => taking.await?,
            Some(limit) => {
                tokio::time::timeout(limit, taking).await.unwrap_or(Err(Errno::TimedOut))?
            }
        }
        self.with(key, |held| {
            held.local = Some(mode);
            Ok(())
        })
    }

    async fn lock_everywhere(
        &self,
        key: &str,
        mode: LockMode,
        limit: Option<Duration>,
    ) -> Result<(), Errno> {
        let to = self.to(key)?;
        if to.proof.is_some() {
            return Err(Errno::DeadLk);
        }
        let deadline = Instant::now() + limit.unwrap_or(LONG).min(LONG);
        let locked = self.shared.locks.lock(to.key, mode, self.call, deadline).await;
        self.locked(key, locked.map_err(|error| error.errno())?)
    }

    async fn unlock_everywhere(&self, key: &str, mode: LockMode) -> Result<(), Errno> {
        let to = self.to(key)?;
        self.unlocked(key, mode)?;
        let unlocked = self.shared.locks.unlock(to.key, mode, self.call, to.deadline).await;
        self.told(key, None, unlocked.map_err(|error| error.errno()))
    }
}

impl StateHost for CallState {
    fn value<'a>(
        &'a self,
        key: &'a str,
        missing: MissingValue,
        hint: Option<ValuePart>,
    ) -> BoxFuture<'a, Result<Arc<dyn ValueCopy>, Errno>> {
        async move {
            let copy = self.inner.open(key, missing, hint).await?;
            let used = UsedValue { inner: self.inner.clone(), key: key.into(), copy };
            Ok(Arc::new(used) as Arc<dyn ValueCopy>)
        }
        .boxed()
    }

    fn is_plain(&self) -> bool {
        self.inner.is_plain()
    }

    fn begin_write<'a>(
        &'a self,
        key: &'a str,
        what: UpcomingWrite,
    ) -> BoxFuture<'a, Result<Box<dyn CopyWriter>, Errno>> {
        match what {
            UpcomingWrite::All(len) => write_all(&self.inner, key, len).boxed(),
            UpcomingWrite::Part(part, missing) => {
                write_part(&self.inner, key, part, missing).boxed()
            }
        }
    }

    fn flag(&self, key: &str, part: Option<ValuePart>) -> Result<(), Errno> {
        let copy = self.inner.copy(key)?.ok_or(Errno::NoEnt)?;
        let part = part.unwrap_or(ValuePart { off: 0, len: copy.len() });
        let end = part.end()?;
        if end > copy.len() {
            return Err(Errno::Inval);
        }
        copy.chunks().flag(part.off..end);
        Ok(())
    }

    fn create<'a>(&'a self, key: &'a str, len: u64) -> BoxFuture<'a, Result<(), Errno>> {
        async move {
            let inner = &self.inner;
            let created = inner.create(&inner.to(key)?, len).await;
            let version = inner.told(key, None, created)?;
            // Any cached value is of a deleted generation, unless another call has already replaced
            // it.
            let slot = inner.slot(key)?;
            let other = |copy: &Arc<LocalCopy>| {
                copy.chunks().generation.is_none_or(|known| known != version.generation)
            };
            if let Some(copy) = slot.copy().filter(other) {
                inner.shared.table.forget(&slot, &copy);
            }
            Ok(())
        }
        .boxed()
    }

    fn size<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<u64, Errno>> {
        async move {
            let inner = &self.inner;
            let to = inner.to(key)?;
            if let Some(copy) = inner.current(key)?.filter(|copy| copy.is_current()) {
                return Ok(copy.len());
            }
            let stat = pull::stat(&inner.shared, &to).await;
            inner.told(key, None, stat).map(|stat| stat.len)
        }
        .boxed()
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Errno>> {
        self.inner.remove(key).boxed()
    }

    fn push<'a>(&'a self, key: &'a str, what: PushContent) -> BoxFuture<'a, Result<(), Errno>> {
        self.inner.push(key, what).boxed()
    }

    fn pull<'a>(&'a self, key: &'a str, what: FetchRequest) -> BoxFuture<'a, Result<(), Errno>> {
        self.inner.pull(key, what).boxed()
    }

    fn append<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), Errno>> {
        async move {
            if bytes.len() > MAX_PIECE {
                return Err(Errno::TooBig);
            }
            self.inner.write(key, WriteOp::Append, bytes).await
        }
        .boxed()
    }

    fn appended<'a>(
        &'a self,
        key: &'a str,
        elements: u64,
        most: u64,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, Errno>> {
        self.inner.appended(key, elements, most).boxed()
    }

    fn clear_appended<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Errno>> {
        self.inner.write(key, WriteOp::ClearAppended, Bytes::new()).boxed()
    }

    fn lock<'a>(
        &'a self,
        key: &'a str,
        reach: LockReach,
        mode: LockMode,
        limit: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), Errno>> {
        match reach {
            LockReach::Node => self.inner.lock_here(key, mode, limit).boxed(),
            LockReach::Cluster => self.inner.lock_everywhere(key, mode, limit).boxed(),
        }
    }

    fn try_lock(&self, key: &str, mode: LockMode) -> Option<Result<(), Errno>> {
        let who = self.inner.who;
        let taken = self.inner.with(key, |held| {
            let taken = held.slot.lock.try_take(who, mode);
            if taken == Some(Ok(())) {
                held.local = Some(mode);
            }
            Ok(taken)
        });
        taken.unwrap_or_else(|error| Some(Err(error)))
    }

    fn unlock<'a>(&'a self, key: &'a str, mode: LockMode) -> BoxFuture<'a, Result<(), Errno>> {
        self.inner.unlock_everywhere(key, mode).boxed()
    }

    fn unlock_here(&self, key: &str, mode: LockMode) -> Result<(), Errno> {
        let who = self.inner.who;
        self.inner.with(key, |held| {
            held.slot.lock.release(who, mode)?;
            held.local = None;
            Ok(())
        })
    }

    fn awaits(&self, child: Option<CallId>) {
        self.inner.shared.waits.awaits(self.inner.who, child);
    }
}

fn range_of(part: Option<ValuePart>) -> Result<std::ops::Range<u64>, Errno> {
    match part {
        Some(part) => Ok(part.off..part.end()?),
        None => Ok(0..u64::MAX),
    }
}
