//! Pushes: sends local modifications to the primary, in fragments that become visible atomically.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::LocalTierShared;
use super::copy::LocalCopy;
use super::notes::ChangeNotes;
use super::scan::{changed, size};
use crate::errno::Errno;
use crate::ranges::ByteRanges;
use crate::state::global::{Destination, StateError, commit_time};
use crate::state::stream::give_up;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_PIECE, OpRefusal, PushOp, WriteCondition, WriteOp,
    WriteOutcome, chunk_hash,
};

/// The maximum number of fragments in flight for one push.
const IN_FLIGHT: usize = 4;
/// A fragment that grows beyond this size reserves its full capacity, to avoid reallocations.
const FEW_BYTES: usize = 16 << 10;

/// The extents of one message, with at most [`MAX_PIECE`] bytes.
#[derive(Default)]
struct PushPiece {
    extents: Vec<ByteExtent>,
    body: Vec<u8>,
    /// The chunks that are sent completely, with their hashes.
    whole: Vec<(u64, u128)>,
}

impl PushPiece {
    fn fits(&self, off: u64, len: usize) -> bool {
        let follows = self.extents.last().and_then(ByteExtent::end) == Some(off);
        self.body.len() + len <= MAX_PIECE && (follows || self.extents.len() < MAX_EXTENTS)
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
pub async fn chunks_of(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: Destination,
) -> Result<(), Errno> {
    let _gate = copy.gate.lock().await;
    match changed_chunks(shared, copy, to.clone()).await {
        Err(Errno::Stale) if copy.chunks().begin_anew() => changed_chunks(shared, copy, to).await,
        pushed => pushed,
    }
}

async fn changed_chunks(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: Destination,
) -> Result<(), Errno> {
    let (len, replaced, generation) = {
        let chunks = copy.chunks();
        (chunks.len(), chunks.is_replaced(), chunks.generation)
    };
    let mut notes = ChangeNotes::none(copy);
    let mut shares = shared.crew.shares(notes.take(0..u64::MAX));
    let mut upload = PushUpload::new(shared, to);
    while !shares.is_empty() {
        let cuts = shares.into_iter().map(|share| {
            let copy = copy.clone();
            shared.crew.work(size(&share), move || cut(&copy, share))
        });
        shares = Vec::new();
        for cut in futures_util::future::try_join_all(cuts).await? {
            let (pieces, rest) = cut?;
            for piece in pieces {
                upload.add(piece).await?;
            }
            shares.extend(Some(rest).filter(|rest| !rest.is_empty()));
        }
    }
    let create = generation.is_none();
    if upload.is_empty() && !replaced && !create {
        notes.done();
        return Ok(());
    }
    let push = PushOp {
        staged: None,
        extents: Vec::new(),
        len: (replaced || create).then_some(len),
        create,
        // If another node has created the value in the meantime, keep the bytes not written here.
        replace: create && replaced,
        only: generation.map_or(WriteCondition::Any, WriteCondition::Generation),
    };
    let (written, whole) = upload.commit(push).await?;
    let mut chunks = copy.chunks();
    for (chunk, hash) in whole {
        chunks.synced(chunk, hash, written.version.seq);
    }
    if written.version.is_first() {
        // The bytes that were not sent are zeros on both sides.
        chunks.born(written.version);
    }
    chunks.generation = Some(written.version.generation);
    chunks.sent();
    drop(chunks);
    notes.done();
    Ok(())
}

/// Packs the modified chunks in these ranges into at most [`MAX_IN_FLIGHT`] fragments. Also returns
/// the ranges that remain to be scanned.
fn cut(
    copy: &LocalCopy,
    places: Vec<Range<u64>>,
) -> Result<(Vec<PushPiece>, Vec<Range<u64>>), Errno> {
    let mut pieces = vec![PushPiece::default()];
    let mut left = None;
    let most = usize::try_from(size(&places)).unwrap_or(MAX_PIECE).min(MAX_PIECE);
    changed(copy, &places, |chunk, hash, bytes| {
        let off = chunk * CHUNK;
        if pieces.last().is_none_or(|last| !last.fits(off, bytes.len())) {
            if pieces.len() == IN_FLIGHT {
                left = Some(off);
                return false;
            }
            pieces.push(PushPiece::default());
        }
        if let Some(piece) = pieces.last_mut() {
            if piece.body.len() + bytes.len() > FEW_BYTES {
                piece.body.reserve_exact(most.saturating_sub(piece.body.len()));
            }
            piece.add(off, bytes);
            piece.whole.push((chunk, hash));
        }
        true
    })?;
    pieces.retain(|piece| !piece.body.is_empty());
    let cut = |left: u64| {
        let behind = places.into_iter().map(move |place| place.start.max(left)..place.end);
        behind.filter(|place| !place.is_empty()).collect()
    };
    Ok((pieces, left.map(cut).unwrap_or_default()))
}

/// Pushes exactly the given bytes, except for those that are not resident.
pub async fn bytes_of(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: Destination,
    which: BytesToSend,
) -> Result<(), Errno> {
    let _gate = copy.gate.lock().await;
    let (len, generation) = {
        let chunks = copy.chunks();
        (chunks.len(), chunks.generation)
    };
    let mut notes = ChangeNotes::none(copy);
    let parts = match which {
        BytesToSend::Flagged => copy.chunks().flagged().clone(),
        BytesToSend::Just(parts) => parts,
    };
    notes.take_bytes(&parts);
    let mut upload = PushUpload::new(shared, to);
    let mut piece = PushPiece::default();
    let places: Vec<_> = {
        let chunks = copy.chunks();
        let here = |part: Range<u64>| chunks.runs(part).into_iter().filter(|run| run.seq.is_some());
        parts
            .within(0..len)
            .flat_map(|part| {
                let clamp = |r: Range<u64>| r.start.max(part.start)..r.end.min(part.end);
                here(part.clone()).map(|run| clamp(run.range)).collect::<Vec<_>>()
            })
            .collect()
    };
    for place in places {
        for (off, bytes) in copy_out(shared, copy, place).await? {
            if !piece.fits(off, bytes.len()) {
                upload.add(std::mem::take(&mut piece)).await?;
            }
            whole_chunks(off, &bytes, &mut piece.whole);
            piece.add(off, &bytes);
        }
    }
    if !piece.body.is_empty() {
        upload.add(piece).await?;
    }
    if upload.is_empty() && generation.is_some() {
        notes.done();
        return Ok(());
    }
    let push = PushOp {
        staged: None,
        extents: Vec::new(),
        len: generation.is_none().then_some(len),
        create: generation.is_none(),
        replace: false,
        only: generation.map_or(WriteCondition::Any, WriteCondition::Generation),
    };
    let (written, whole) = upload.commit(push).await?;
    settle_parts(copy, &written, &whole)?;
    notes.done();
    Ok(())
}

pub enum BytesToSend {
    Flagged,
    Just(ByteRanges),
}

/// Copies a range out of the cached value, in parts that are split at chunk boundaries.
async fn copy_out(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    place: Range<u64>,
) -> Result<Vec<(u64, Vec<u8>)>, Errno> {
    /// A multiple of the chunk size and a divisor of the fragment size.
    const PART: u64 = 256 << 10;
    let copy = copy.clone();
    let read = move || {
        let mut parts = Vec::new();
        let mut at = place.start;
        while at < place.end {
            let end = ((at / PART + 1) * PART).min(place.end);
            let mut bytes = vec![0; (end - at) as usize];
            copy.read(at, &mut bytes)?;
            parts.push((at, bytes));
            at = end;
        }
        Ok(parts)
    };
    shared.crew.work(place_len(&place), read).await?
}

fn place_len(place: &Range<u64>) -> u64 {
    place.end - place.start
}

/// Adds the index and hash of each chunk that lies completely within these bytes.
fn whole_chunks(off: u64, bytes: &[u8], into: &mut Vec<(u64, u128)>) {
    let skip = (off.next_multiple_of(CHUNK) - off) as usize;
    let first = off.div_ceil(CHUNK);
    let whole = bytes.get(skip..).unwrap_or_default().chunks_exact(CHUNK as usize);
    into.extend((first..).zip(whole).map(|(chunk, bytes)| (chunk, chunk_hash(bytes))));
}

/// Marks the pushed chunks as synchronised. A partly sent chunk is marked only if it now matches
/// the primary's. Otherwise it keeps its sequence number, so that the next pull fetches other
/// nodes' changes and the next push sends the remaining local ones.
fn settle_parts(
    copy: &LocalCopy,
    written: &WriteOutcome,
    whole: &[(u64, u128)],
) -> Result<(), Errno> {
    let len = copy.len();
    let mut same = BTreeMap::new();
    for (chunk, hash) in &written.parts {
        let start = chunk * CHUNK;
        let mut bytes = [0; CHUNK as usize];
        let end = len.saturating_sub(start).min(CHUNK) as usize;
        if let Some(bytes) = bytes.get_mut(..end) {
            copy.read(start, bytes)?;
        }
        if chunk_hash(&bytes) == *hash {
            same.insert(*chunk, *hash);
        }
    }
    let mut chunks = copy.chunks();
    chunks.generation = Some(written.version.generation);
    for (chunk, hash) in same.iter().map(|(c, h)| (*c, *h)).chain(whole.iter().copied()) {
        chunks.synced(chunk, hash, written.version.seq);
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
    last: Option<PushPiece>,
    whole: Vec<(u64, u128)>,
    staged: u64,
    under_way: FuturesUnordered<futures_util::future::BoxFuture<'static, Result<u64, StateError>>>,
}

impl PushUpload {
    fn new(shared: &Arc<LocalTierShared>, to: Destination) -> Self {
        let shared = shared.clone();
        Self {
            shared,
            to,
            push: None,
            last: None,
            whole: Vec::new(),
            staged: 0,
            under_way: Default::default(),
        }
    }

    fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    async fn add(&mut self, mut piece: PushPiece) -> Result<(), Errno> {
        self.whole.append(&mut piece.whole);
        let Some(before) = self.last.replace(piece) else { return Ok(()) };
        self.staged += before.body.len() as u64;
        match self.push {
            // The number of the first write identifies the push.
            None => {
                let number = self.stage(0, before).await.map_err(|error| error.errno())?;
                self.push = Some(number);
            }
            Some(push) => {
                let staging = self.stage(push, before);
                self.under_way.push(staging);
                if self.under_way.len() >= IN_FLIGHT {
                    self.staged().await?;
                }
            }
        }
        Ok(())
    }

    fn stage(
        &self,
        push: u64,
        piece: PushPiece,
    ) -> futures_util::future::BoxFuture<'static, Result<u64, StateError>> {
        let shared = self.shared.clone();
        let to = self.to.within(shared.patience);
        Box::pin(async move {
            shared.meters.pushed(piece.body.len());
            let write = WriteOp::Stage { push, extents: piece.extents };
            let staged = shared.global.write(to, write, Bytes::from(piece.body)).await?;
            Ok(staged.0)
        })
    }

    async fn staged(&mut self) -> Result<(), Errno> {
        match self.under_way.next().await {
            Some(staged) => staged.map(drop).map_err(|error| error.errno()),
            None => Ok(()),
        }
    }

    /// Sends the last fragment and makes all of them visible.
    async fn commit(mut self, push: PushOp) -> Result<(WriteOutcome, Vec<(u64, u128)>), Errno> {
        while !self.under_way.is_empty() {
            self.staged().await?;
        }
        let last = self.last.take().unwrap_or_default();
        self.shared.meters.pushed(last.body.len());
        let of_a_generation = matches!(push.only, WriteCondition::Generation(_));
        let write = WriteOp::Push(PushOp { staged: self.push, extents: last.extents, ..push });
        let to = self.to.within(self.shared.patience + commit_time(self.staged));
        let written = self.shared.global.write(to, write, Bytes::from(last.body)).await;
        match written {
            Ok((_, written)) => {
                self.push = None;
                Ok((written, std::mem::take(&mut self.whole)))
            }
            Err(StateError::Refused(OpRefusal::Missing)) if of_a_generation => Err(Errno::Stale),
            Err(error) => Err(error.errno()),
        }
    }
}

impl Drop for PushUpload {
    fn drop(&mut self) {
        if let Some(push) = self.push {
            give_up(self.shared.global.clone(), self.to.within(self.shared.patience), push);
        }
    }
}

/// Adds the ranges in which `mask`, which starts at offset `off`, is non-zero.
pub fn of_mask(mask: &[u8], off: u64, into: &mut ByteRanges) {
    let mut begun = None;
    for (at, byte) in (off..).zip(mask) {
        match (byte, begun) {
            (0, Some(start)) => {
                into.add(start..at);
                begun = None;
            }
            (0, None) | (_, Some(_)) => {}
            (_, None) => begun = Some(at),
        }
    }
    if let Some(start) = begun {
        into.add(start..off + mask.len() as u64);
    }
}
