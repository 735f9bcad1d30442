//! Pulls: fetches bytes from the primary into a cached value, all at one version.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};

use super::LocalTierShared;
use super::chunks::{ChunkRun, chunks};
use super::copy::LocalCopy;
use super::notes::ChangeNotes;
use super::scan::dirty;
use crate::coop::yield_now;
use crate::errno::Errno;
use crate::net::ReplyBody;
use crate::ranges::ByteRanges;
use crate::state::global::Destination;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_PIECE, OwnerAnswer, PullOp, PulledBytes, ValueOp,
    ValueStat, ValueVersion, chunk_hash,
};

const STEP: usize = CHUNK as usize;
/// The maximum number of concurrent requests of one pull.
const IN_FLIGHT: usize = 4;
/// The bytes of a reply that are hashed and written at a time, while they are in the core's cache.
const PORTION: u64 = 128 << 10;
/// How long to wait for the next portion before the pull is retried.
const STALL: Duration = Duration::from_secs(5);
/// The maximum number of runs with different sequence numbers that are requested separately. More
/// are merged into one request from the oldest number, which may fetch chunks that are unchanged or
/// not resident.
const MAX_RUNS: usize = 16;
/// A pull is retried if its version expires before it finishes, or if a reply is interrupted.
const ATTEMPTS: u32 = 4;

/// What to fetch.
#[derive(Debug, Clone)]
pub struct PullRequest {
    pub range: Range<u64>,
    /// Fetch the chunks that are not resident.
    pub absent: bool,
    /// Fetch the chunks that changed at the primary, and those with unpushed local changes.
    pub changed: bool,
    /// Preserve the bytes that are flagged as dirty.
    pub keep: bool,
}

/// Which cached bytes the primary's bytes may overwrite.
#[derive(Debug, Clone, Copy)]
pub struct OverwriteRule {
    /// Also write chunks that are not resident.
    pub absent: bool,
    /// Preserve the bytes that are flagged as dirty.
    pub keep: bool,
}

impl PullRequest {
    fn over(&self) -> OverwriteRule {
        OverwriteRule { absent: self.absent, keep: self.keep }
    }
}

/// A range that is requested repeatedly until all of it has arrived.
#[derive(Debug, Clone)]
struct PullSegment {
    range: Range<u64>,
    since: Option<ValueVersion>,
    /// Chunks to fetch even if they are unchanged at the primary, as first index and count.
    also: Vec<(u64, u64)>,
}

/// Performs a pull, retrying up to [`MAX_ATTEMPTS`] times.
pub async fn pull(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: Destination,
    wish: PullRequest,
) -> Result<(), Errno> {
    let wanted = wish.range.start..wish.range.end.min(copy.len());
    if wish.absent && !wanted.is_empty() {
        shared.make_room(copy, wanted).await?;
    }
    let _gate = copy.gate.lock().await;
    let mut attempt = 1;
    loop {
        let pulled = once(shared, copy, &to, &wish).await;
        match pulled {
            Err(Errno::Again) if attempt < ATTEMPTS => attempt += 1,
            pulled => return pulled,
        }
    }
}

async fn once(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    wish: &PullRequest,
) -> Result<(), Errno> {
    let mut notes = ChangeNotes::none(copy);
    let mut written = Vec::new();
    if wish.changed {
        let places = match wish.keep {
            true => notes.take_touched(wish.range.clone()),
            false => notes.take(wish.range.clone()),
        };
        written = dirty(&shared.crew, copy, places).await?;
    }
    let (segments, before) = {
        let chunks = copy.chunks();
        let runs = chunks.runs(wish.range.clone());
        let segments = plan(wish, runs, chunks.generation, written);
        if segments.is_empty() && !wish.changed {
            return Ok(());
        }
        (segments, BytesBefore { len: chunks.len(), whole: chunks.has(0..chunks.len()) })
    };
    let mut segments = segments.into_iter();
    let mut left = Vec::new();
    let (version, len) = match segments.next() {
        // Nothing needs fetching, but the caller must learn whether the value was deleted or
        // resized.
        None => {
            let stat = stat(shared, to).await?;
            adopt(copy, stat.version, stat.len, wish)?;
            (stat.version, stat.len)
        }
        Some(mut first) => {
            let (pulled, body) = ask(shared, to, &first, None).await?;
            let (version, len) = (pulled.version, pulled.len);
            adopt(copy, version, len, wish)?;
            charge(shared, copy, &wish.range, wish.absent).await?;
            first.range.start = pulled.done.max(first.range.start);
            apply(copy, pulled, body, wish.over()).await?;
            left.push(first);
            (version, len)
        }
    };
    left.extend(segments);
    let mut more = Vec::new();
    if copy.len() > before.len {
        join(shared, copy, to, (version, before.len), wish).await?;
        let grown = grown(wish, &before, copy.len());
        charge(shared, copy, &grown, true).await?;
        let runs = copy.chunks().runs(grown.clone());
        let all = PullRequest { range: grown, absent: true, changed: false, keep: wish.keep };
        more = plan(&all, runs, None, Vec::new());
    }
    let all_of_it = OverwriteRule { absent: true, ..wish.over() };
    let left = left.into_iter().map(|segment| (segment, wish.over()));
    let all = left.chain(more.into_iter().map(|segment| (segment, all_of_it)));
    let fetches = all.map(|segment| fetch(shared, copy, to, segment, (version, len)));
    futures_util::stream::iter(fetches).buffer_unordered(IN_FLIGHT).try_collect::<()>().await?;
    if wish.changed {
        copy.chunks().unchanged(wish.range.clone(), version.seq);
    }
    notes.done();
    Ok(())
}

struct BytesBefore {
    len: u64,
    whole: bool,
}

/// The part of a value's growth to fetch. It is empty unless absent chunks were requested or the
/// value was fully resident.
fn grown(wish: &PullRequest, before: &BytesBefore, len: u64) -> Range<u64> {
    match wish.absent || before.whole {
        true => wish.range.start.max(before.len)..wish.range.end.min(len),
        false => len..len,
    }
}

/// Completes the former last chunk of a value that has grown. Local writes to that chunk are
/// preserved unless the pull covers them.
async fn join(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    (version, end): (ValueVersion, u64),
    wish: &PullRequest,
) -> Result<(), Errno> {
    let range = end / CHUNK * CHUNK..end;
    if range.is_empty() || !copy.chunks().has(range.clone()) {
        return Ok(());
    }
    let segment = PullSegment { range: range.clone(), since: None, also: Vec::new() };
    let (pulled, mut body) = ask(shared, to, &segment, Some(version)).await?;
    let goes = wish.range.start < range.end && wish.range.end > range.start;
    let mut bytes = vec![0; (range.end - range.start) as usize];
    copy.read(range.start, &mut bytes)?;
    if goes || copy.chunks().hash(range.start / CHUNK) == chunk_hash(&bytes) {
        let over = OverwriteRule { absent: true, ..wish.over() };
        return apply(copy, pulled, body, over).await;
    }
    let body = take(&mut body, pulled.extents.first().map_or(0, |only| only.len)).await?;
    copy.write(end, body.get(bytes.len()..).unwrap_or_default())
}

/// Fetches the rest of a segment at the given version.
async fn fetch(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    (mut segment, over): (PullSegment, OverwriteRule),
    (version, len): (ValueVersion, u64),
) -> Result<(), Errno> {
    while segment.range.start < segment.range.end.min(len) {
        let to = to.within(shared.patience);
        let (pulled, body) = ask(shared, &to, &segment, Some(version)).await?;
        if pulled.version != version || pulled.done <= segment.range.start {
            return Err(Errno::Io);
        }
        segment.range.start = pulled.done;
        apply(copy, pulled, body, over).await?;
    }
    Ok(())
}

/// Requests a value's version and length.
pub async fn stat(shared: &LocalTierShared, to: &Destination) -> Result<ValueStat, Errno> {
    match shared.global.read(to.clone(), ValueOp::Stat).await {
        Ok((OwnerAnswer::Stat(stat), _)) => Ok(stat),
        Ok(_) => Err(Errno::Io),
        Err(error) => Err(error.errno()),
    }
}

/// Requests the start of a range of a value that is not cached.
pub async fn begin(
    shared: &Arc<LocalTierShared>,
    to: &Destination,
    range: Range<u64>,
) -> Result<(PulledBytes, ReplyBody), Errno> {
    ask(shared, to, &PullSegment { range, since: None, also: Vec::new() }, None).await
}

/// Fetches the rest of what [`fetch_first`] started, at the same version. The cached value is not
/// yet shared, so no scan is needed and the requests are independent.
pub async fn rest(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    range: Range<u64>,
    at: (ValueVersion, u64),
) -> Result<(), Errno> {
    let over = OverwriteRule { absent: true, keep: false };
    let fetches = pieces(range).map(|segment| fetch(shared, copy, to, (segment, over), at));
    futures_util::stream::iter(fetches).buffer_unordered(IN_FLIGHT).try_collect().await
}

/// Splits a range into segments that each fit into one reply.
fn pieces(range: Range<u64>) -> impl Iterator<Item = PullSegment> {
    range.clone().step_by(MAX_PIECE).map(move |start| PullSegment {
        range: start..range.end.min(start + MAX_PIECE as u64),
        since: None,
        also: Vec::new(),
    })
}

async fn ask(
    shared: &Arc<LocalTierShared>,
    to: &Destination,
    segment: &PullSegment,
    at: Option<ValueVersion>,
) -> Result<(PulledBytes, ReplyBody), Errno> {
    let Range { start, end } = segment.range;
    let also = segment.also.iter().filter(|(first, count)| (first + count) * CHUNK > start);
    let op = PullOp {
        range: ByteExtent { off: start, len: end.saturating_sub(start) },
        since: segment.since,
        also: also.copied().collect(),
        at,
    };
    match shared.global.pull(to.clone(), op).await {
        Ok((OwnerAnswer::Pulled(pulled), body)) => {
            let bytes = pulled.extents.iter().try_fold(0u64, |sum, extent| {
                extent.end()?;
                sum.checked_add(extent.len)
            });
            if bytes != Some(body.left() as u64) {
                return Err(Errno::Io);
            }
            shared.meters.pulled(body.left());
            Ok((pulled, body))
        }
        Ok(_) => Err(Errno::Io),
        Err(error) => Err(error.errno()),
    }
}

/// Adopts the primary's generation and length. A pull that only fills gaps does not extend the
/// value, and a locally set length is kept unless the whole value is pulled.
fn adopt(
    copy: &LocalCopy,
    version: ValueVersion,
    len: u64,
    wish: &PullRequest,
) -> Result<(), Errno> {
    let generation = copy.chunks().generation;
    if generation.is_some_and(|generation| generation != version.generation) {
        return Err(Errno::Stale);
    }
    let all = wish.changed && wish.range.start == 0 && wish.range.end >= copy.len();
    if copy.chunks().is_replaced() && !all {
        // The bytes that are not pulled must still be pushed.
        let own = copy.len();
        copy.chunks().touch(0..own);
    } else if wish.changed || len < copy.len() {
        copy.set_len(len)?;
    }
    copy.chunks().generation = Some(version.generation);
    Ok(())
}

/// Charges the memory for the chunks that will become resident.
async fn charge(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    range: &Range<u64>,
    absent: bool,
) -> Result<(), Errno> {
    let range = range.start..range.end.min(copy.len());
    match absent && !range.is_empty() {
        true => shared.charge(copy, range).await,
        false => Ok(()),
    }
}

/// Writes a reply into the cached value as it arrives. Fails with `FAASM_EAGAIN` if the reply is
/// interrupted.
pub async fn apply(
    copy: &LocalCopy,
    pulled: PulledBytes,
    mut body: ReplyBody,
    over: OverwriteRule,
) -> Result<(), Errno> {
    let mut since_turn = 0;
    for extent in &pulled.extents {
        let end = extent.off + extent.len;
        if !extent.off.is_multiple_of(CHUNK) || end > pulled.len {
            return Err(Errno::Io);
        }
        for off in (extent.off..end).step_by(PORTION as usize) {
            if since_turn >= PORTION {
                since_turn = 0;
                yield_now().await;
            }
            let len = PORTION.min(end - off);
            write(copy, (off, &take(&mut body, len).await?), pulled.version.seq, over)?;
            since_turn += len;
        }
    }
    Ok(())
}

async fn take(body: &mut ReplyBody, len: u64) -> Result<Bytes, Errno> {
    let taken = tokio::time::timeout(STALL, body.take(len as usize)).await;
    taken.ok().flatten().ok_or(Errno::Again)
}

/// Writes the chunks that the rule allows.
fn write(
    copy: &LocalCopy,
    (off, bytes): (u64, &[u8]),
    seq: u64,
    over: OverwriteRule,
) -> Result<(), Errno> {
    // The value may be longer at the primary than in the cache.
    let room = usize::try_from(copy.len().saturating_sub(off)).unwrap_or(usize::MAX);
    let bytes = bytes.get(..room).unwrap_or(bytes);
    if bytes.is_empty() {
        return Ok(());
    }
    if over.absent || copy.chunks().has(off..off + bytes.len() as u64) {
        return put(copy, (off, bytes), seq, over.keep);
    }
    for (off, bytes) in (off..).step_by(STEP).zip(bytes.chunks(STEP)) {
        if copy.chunks().has(off..off + 1) {
            put(copy, (off, bytes), seq, over.keep)?;
        }
    }
    Ok(())
}

/// Writes whole chunks from the primary, and marks them as synchronised at `seq`.
fn put(copy: &LocalCopy, (off, bytes): (u64, &[u8]), seq: u64, keep: bool) -> Result<(), Errno> {
    let range = off..off + bytes.len() as u64;
    copy.charge(range.clone())?;
    let hashes: Vec<u128> = bytes.chunks(STEP).map(chunk_hash).collect();
    if !keep {
        copy.write(off, bytes)?;
    }
    let mut known = copy.chunks();
    if keep {
        // Bytes are flagged before they are written, and flagging needs the lock that is held here.
        for gap in known.not_flagged(range.clone()) {
            let from = (gap.start - off) as usize..(gap.end - off) as usize;
            copy.write(gap.start, &bytes[from])?;
        }
    }
    for (chunk, hash) in chunks(range).zip(hashes) {
        known.synced(chunk, hash, seq);
    }
    Ok(())
}

/// Plans the requests of a pull.
fn plan(
    wish: &PullRequest,
    runs: Vec<ChunkRun>,
    generation: Option<u64>,
    mut written: Vec<Range<u64>>,
) -> Vec<PullSegment> {
    let mut segments = Vec::new();
    let here: Vec<_> = runs.iter().filter(|run| run.seq.is_some()).collect();
    if wish.changed {
        let ages: Vec<(Range<u64>, u64)> = if here.len() <= MAX_RUNS {
            here.iter().filter_map(|run| Some((run.range.clone(), run.seq?))).collect()
        } else {
            let start = here.first().map_or(0, |run| run.range.start);
            let end = here.last().map_or(0, |run| run.range.end);
            // Chunks that were never synchronised have no sequence number, so request them
            // explicitly.
            let mut named = ByteRanges::default();
            written.into_iter().for_each(|place| named.add(place));
            let own = here.iter().filter(|run| run.seq == Some(0));
            own.for_each(|run| named.add(run.range.clone()));
            written = named.iter().collect();
            let ages = here.iter().filter_map(|run| run.seq.filter(|seq| *seq > 0));
            vec![(start..end, ages.min().unwrap_or_default())]
        };
        for (range, seq) in ages {
            let since =
                generation.filter(|_| seq > 0).map(|generation| ValueVersion { generation, seq });
            let also = also(&written, &range);
            segments.push(PullSegment { range, since, also });
        }
    }
    // The primary may have bytes past the locally known end.
    if wish.absent {
        for run in runs.iter().filter(|run| run.seq.is_none()) {
            segments.extend(pieces(run.range.clone()));
        }
    }
    segments
}

/// Lists the locally modified chunks in a range. If there are too many for one request,
/// neighbouring runs are merged with the gaps between them.
fn also(written: &[Range<u64>], range: &Range<u64>) -> Vec<(u64, u64)> {
    let mut also: Vec<(u64, u64)> = written
        .iter()
        .map(|place| place.start.max(range.start)..place.end.min(range.end))
        .filter(|place| !place.is_empty())
        .map(|place| (place.start / CHUNK, place.end.div_ceil(CHUNK) - place.start / CHUNK))
        .collect();
    while also.len() > MAX_EXTENTS {
        also = also
            .chunks(2)
            .filter_map(|pair| {
                let (first, last) = (pair.first()?, pair.last()?);
                Some((first.0, last.0 + last.1 - first.0))
            })
            .collect();
    }
    also
}
