//! Pushes: sends local modifications to the primary, in fragments that become visible atomically.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::Errno;
use faasm_util::ranges::ByteRanges;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_FRAGMENT, OpRejection, PushOp, WriteCondition, WriteOp,
    WriteOutcome, chunk_hash,
};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::FuturesUnordered;

use super::LocalTierShared;
use super::cached_value::CachedValue;
use super::scan::{for_each_modified, total_len};
use super::write_marks::WriteMarks;
use crate::global::{Destination, StateError, commit_time};
use crate::stream::unstage;

/// The maximum number of fragments in flight for one push.
const MAX_IN_FLIGHT: usize = 4;
/// A fragment that grows beyond this size reserves its full capacity, to avoid reallocations.
const PREALLOCATE_THRESHOLD: usize = 16 << 10;

/// The extents of one message, with at most [`MAX_FRAGMENT`] bytes.
#[derive(Default)]
struct PushFragment {
    extents: Vec<ByteExtent>,
    body: Vec<u8>,
    /// The chunks that are sent completely, with their hashes.
    whole_chunks: Vec<(u64, u128)>,
}

impl PushFragment {
    fn fits(&self, off: u64, len: usize) -> bool {
        let follows = self.extents.last().and_then(ByteExtent::end) == Some(off);
        self.body.len() + len <= MAX_FRAGMENT && (follows || self.extents.len() < MAX_EXTENTS)
    }

    fn add(&mut self, off: u64, bytes: &[u8]) {
        debug_assert!(self.fits(off, bytes.len()), "a fragment should fit into one message");
        self.body.extend_from_slice(bytes);
        match self.extents.last_mut() {
            Some(last) if last.end() == Some(off) => last.len += bytes.len() as u64,
            _ => self.extents.push(ByteExtent { off, len: bytes.len() as u64 }),
        }
    }
}

/// Pushes all locally modified chunks, and the length if it was set locally.
pub async fn push_changed_chunks(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: Destination,
) -> Result<(), Errno> {
    let _sync = cached.sync_lock.lock().await;
    match try_push_chunks(shared, cached, to.clone()).await {
        Err(Errno::Stale) if cached.chunks().try_recreate() => {
            try_push_chunks(shared, cached, to).await
        }
        pushed => pushed,
    }
}

async fn try_push_chunks(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: Destination,
) -> Result<(), Errno> {
    let (len, replaced, generation) = {
        let chunks = cached.chunks();
        (chunks.len(), chunks.is_replaced(), chunks.generation)
    };
    let mut marks = WriteMarks::new(cached);
    let mut batches = shared.hash_pool.partition(marks.take(0..u64::MAX));
    let mut upload = PushUpload::new(shared, to);
    while !batches.is_empty() {
        let tasks = batches.into_iter().map(|batch| {
            let cached = cached.clone();
            shared.hash_pool.run(total_len(&batch), move || build_fragments(&cached, batch))
        });
        batches = Vec::new();
        for result in try_join_all(tasks).await? {
            let (fragments, rest) = result?;
            for fragment in fragments {
                upload.add(fragment).await?;
            }
            batches.extend(Some(rest).filter(|rest| !rest.is_empty()));
        }
    }
    let create = generation.is_none();
    if upload.is_empty() && !replaced && !create {
        marks.commit();
        return Ok(());
    }
    let push = PushOp {
        staged: None,
        extents: Vec::new(),
        len: (replaced || create).then_some(len),
        create,
        // If another node has created the value in the meantime, keep the bytes not written here.
        replace: create && replaced,
        condition: generation.map_or(WriteCondition::Any, WriteCondition::Generation),
    };
    let (written, whole) = upload.commit(push).await?;
    let mut chunks = cached.chunks();
    for (chunk, hash) in whole {
        chunks.mark_synced(chunk, hash, written.version.seq);
    }
    if written.version.is_first() {
        // The bytes that were not sent are zeros on both sides.
        chunks.mark_created(written.version);
    }
    chunks.generation = Some(written.version.generation);
    chunks.mark_pushed();
    drop(chunks);
    marks.commit();
    Ok(())
}

/// Packs the modified chunks in these ranges into at most [`MAX_IN_FLIGHT`] fragments. Also returns
/// the ranges that remain to be scanned.
fn build_fragments(
    cached: &CachedValue,
    ranges: Vec<Range<u64>>,
) -> Result<(Vec<PushFragment>, Vec<Range<u64>>), Errno> {
    let mut fragments = vec![PushFragment::default()];
    let mut resume_at = None;
    let capacity = usize::try_from(total_len(&ranges)).unwrap_or(MAX_FRAGMENT).min(MAX_FRAGMENT);
    for_each_modified(cached, &ranges, |chunk, hash, bytes| {
        let off = chunk * CHUNK;
        if fragments.last().is_none_or(|last| !last.fits(off, bytes.len())) {
            if fragments.len() == MAX_IN_FLIGHT {
                resume_at = Some(off);
                return false;
            }
            fragments.push(PushFragment::default());
        }
        if let Some(fragment) = fragments.last_mut() {
            if fragment.body.len() + bytes.len() > PREALLOCATE_THRESHOLD {
                fragment.body.reserve_exact(capacity.saturating_sub(fragment.body.len()));
            }
            fragment.add(off, bytes);
            fragment.whole_chunks.push((chunk, hash));
        }
        true
    })?;
    fragments.retain(|fragment| !fragment.body.is_empty());
    let ranges_from = |resume_at: u64| {
        let remaining = ranges.into_iter().map(move |range| range.start.max(resume_at)..range.end);
        remaining.filter(|range| !range.is_empty()).collect()
    };
    Ok((fragments, resume_at.map(ranges_from).unwrap_or_default()))
}

/// Pushes exactly the given bytes, except for those that are not resident.
pub async fn push_bytes(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: Destination,
    which: BytesToSend,
) -> Result<(), Errno> {
    let _sync = cached.sync_lock.lock().await;
    let (len, generation) = {
        let chunks = cached.chunks();
        (chunks.len(), chunks.generation)
    };
    let mut marks = WriteMarks::new(cached);
    let parts = match which {
        BytesToSend::Flagged => cached.chunks().flagged().clone(),
        BytesToSend::Ranges(parts) => parts,
    };
    marks.take_bytes(&parts);
    let mut upload = PushUpload::new(shared, to);
    let mut fragment = PushFragment::default();
    let ranges: Vec<_> = {
        let chunks = cached.chunks();
        let resident =
            |part: Range<u64>| chunks.runs(part).into_iter().filter(|run| run.seq.is_some());
        parts
            .within(0..len)
            .flat_map(|part| {
                let clamp = |r: Range<u64>| r.start.max(part.start)..r.end.min(part.end);
                resident(part.clone()).map(|run| clamp(run.range)).collect::<Vec<_>>()
            })
            .collect()
    };
    for range in ranges {
        for (off, bytes) in copy_out(shared, cached, range).await? {
            if !fragment.fits(off, bytes.len()) {
                upload.add(std::mem::take(&mut fragment)).await?;
            }
            hash_whole_chunks(off, &bytes, &mut fragment.whole_chunks);
            fragment.add(off, &bytes);
        }
    }
    if !fragment.body.is_empty() {
        upload.add(fragment).await?;
    }
    if upload.is_empty() && generation.is_some() {
        marks.commit();
        return Ok(());
    }
    let push = PushOp {
        staged: None,
        extents: Vec::new(),
        len: generation.is_none().then_some(len),
        create: generation.is_none(),
        replace: false,
        condition: generation.map_or(WriteCondition::Any, WriteCondition::Generation),
    };
    let (written, whole) = upload.commit(push).await?;
    mark_sent_chunks(cached, &written, &whole)?;
    marks.commit();
    Ok(())
}

pub enum BytesToSend {
    Flagged,
    Ranges(ByteRanges),
}

/// Copies a range out of the cached value, in parts that are split at chunk boundaries.
async fn copy_out(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    range: Range<u64>,
) -> Result<Vec<(u64, Vec<u8>)>, Errno> {
    /// A multiple of the chunk size and a divisor of the fragment size.
    const PART_BYTES: u64 = 256 << 10;
    let cached = cached.clone();
    let read = move || {
        let mut parts = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let end = ((at / PART_BYTES + 1) * PART_BYTES).min(range.end);
            let mut bytes = vec![0; (end - at) as usize];
            cached.read(at, &mut bytes)?;
            parts.push((at, bytes));
            at = end;
        }
        Ok(parts)
    };
    shared.hash_pool.run(range.end - range.start, read).await?
}

/// Adds the index and hash of each chunk that lies completely within these bytes.
fn hash_whole_chunks(off: u64, bytes: &[u8], into: &mut Vec<(u64, u128)>) {
    let skip = (off.next_multiple_of(CHUNK) - off) as usize;
    let first = off.div_ceil(CHUNK);
    let whole = bytes.get(skip..).unwrap_or_default().chunks_exact(CHUNK as usize);
    into.extend((first..).zip(whole).map(|(chunk, bytes)| (chunk, chunk_hash(bytes))));
}

/// Marks the pushed chunks as synchronised. A partly sent chunk is marked only if it now matches
/// the primary's. Otherwise it keeps its sequence number, so that the next pull fetches other
/// nodes' changes and the next push sends the remaining local ones.
fn mark_sent_chunks(
    cached: &CachedValue,
    written: &WriteOutcome,
    whole: &[(u64, u128)],
) -> Result<(), Errno> {
    let len = cached.len();
    let mut matching = BTreeMap::new();
    for (chunk, hash) in &written.partial_chunks {
        let start = chunk * CHUNK;
        let mut bytes = [0; CHUNK as usize];
        let end = len.saturating_sub(start).min(CHUNK) as usize;
        if let Some(bytes) = bytes.get_mut(..end) {
            cached.read(start, bytes)?;
        }
        if chunk_hash(&bytes) == *hash {
            matching.insert(*chunk, *hash);
        }
    }
    let mut chunks = cached.chunks();
    chunks.generation = Some(written.version.generation);
    for (chunk, hash) in matching.iter().map(|(c, h)| (*c, *h)).chain(whole.iter().copied()) {
        chunks.mark_synced(chunk, hash, written.version.seq);
    }
    Ok(())
}

/// Uploads fragments. All but the last are staged, and the last is sent with the commit.
struct PushUpload {
    shared: Arc<LocalTierShared>,
    to: Destination,
    /// The number of the push, once a fragment has been staged.
    push: Option<u64>,
    /// The latest fragment, which is sent with the commit unless another one follows.
    last: Option<PushFragment>,
    whole_chunks: Vec<(u64, u128)>,
    staged_bytes: u64,
    in_flight: FuturesUnordered<BoxFuture<'static, Result<u64, StateError>>>,
}

impl PushUpload {
    fn new(shared: &Arc<LocalTierShared>, to: Destination) -> Self {
        Self {
            shared: shared.clone(),
            to,
            push: None,
            last: None,
            whole_chunks: Vec::new(),
            staged_bytes: 0,
            in_flight: Default::default(),
        }
    }

    fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    async fn add(&mut self, mut fragment: PushFragment) -> Result<(), Errno> {
        self.whole_chunks.append(&mut fragment.whole_chunks);
        let Some(previous) = self.last.replace(fragment) else { return Ok(()) };
        self.staged_bytes += previous.body.len() as u64;
        match self.push {
            // The number of the first write identifies the push.
            None => {
                let number = self.stage(0, previous).await.map_err(|error| error.errno())?;
                self.push = Some(number);
            }
            Some(push) => {
                let staging = self.stage(push, previous);
                self.in_flight.push(staging);
                if self.in_flight.len() >= MAX_IN_FLIGHT {
                    self.wait_for_one().await?;
                }
            }
        }
        Ok(())
    }

    fn stage(
        &self,
        push: u64,
        fragment: PushFragment,
    ) -> BoxFuture<'static, Result<u64, StateError>> {
        let shared = self.shared.clone();
        let to = self.to.with_min_timeout(shared.timeout);
        Box::pin(async move {
            shared.metrics.add_pushed(fragment.body.len());
            let write = WriteOp::Stage { push, extents: fragment.extents };
            let staged = shared.global.write(to, write, Bytes::from(fragment.body)).await?;
            Ok(staged.0)
        })
    }

    async fn wait_for_one(&mut self) -> Result<(), Errno> {
        match self.in_flight.next().await {
            Some(staged) => staged.map(drop).map_err(|error| error.errno()),
            None => Ok(()),
        }
    }

    /// Sends the last fragment and makes all of them visible.
    async fn commit(mut self, push: PushOp) -> Result<(WriteOutcome, Vec<(u64, u128)>), Errno> {
        while !self.in_flight.is_empty() {
            self.wait_for_one().await?;
        }
        let last = self.last.take().unwrap_or_default();
        self.shared.metrics.add_pushed(last.body.len());
        let expects_generation = matches!(push.condition, WriteCondition::Generation(_));
        let write = WriteOp::Push(PushOp { staged: self.push, extents: last.extents, ..push });
        let to = self.to.with_min_timeout(self.shared.timeout + commit_time(self.staged_bytes));
        let written = self.shared.global.write(to, write, Bytes::from(last.body)).await;
        match written {
            Ok((_, written)) => {
                self.push = None;
                Ok((written, std::mem::take(&mut self.whole_chunks)))
            }
            Err(StateError::Rejected(OpRejection::Missing)) if expects_generation => {
                Err(Errno::Stale)
            }
            Err(error) => Err(error.errno()),
        }
    }
}

impl Drop for PushUpload {
    fn drop(&mut self) {
        if let Some(push) = self.push {
            let to = self.to.with_min_timeout(self.shared.timeout);
            unstage(self.shared.global.clone(), to, push);
        }
    }
}

/// Adds the ranges in which `mask`, which starts at offset `off`, is non-zero.
pub fn add_mask_ranges(mask: &[u8], off: u64, into: &mut ByteRanges) {
    let mut run_start = None;
    for (at, byte) in (off..).zip(mask) {
        match (byte, run_start) {
            (0, Some(start)) => {
                into.add(start..at);
                run_start = None;
            }
            (0, None) | (_, Some(_)) => {}
            (_, None) => run_start = Some(at),
        }
    }
    if let Some(start) = run_start {
        into.add(start..off + mask.len() as u64);
    }
}
