//! Pulls: fetches bytes from the primary into a cached value, all at one version.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_net::ReplyBody;
use faasm_types::errno::Errno;
use faasm_util::coop::yield_now;
use faasm_util::ranges::ByteRanges;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_FRAGMENT, OwnerResponse, PullOp, PulledBytes, ValueOp,
    ValueStat, ValueVersion, chunk_hash,
};
use futures_util::{StreamExt, TryStreamExt};

use super::LocalTierShared;
use super::cached_value::CachedValue;
use super::chunks::{ChunkRun, chunks};
use super::scan::find_modified;
use super::write_marks::WriteMarks;
use crate::global::Destination;

const CHUNK_BYTES: usize = CHUNK as usize;
/// The maximum number of concurrent requests of one pull.
const MAX_IN_FLIGHT: usize = 4;
/// The bytes of a reply that are hashed and written at a time, while they are in the core's cache.
const PORTION_BYTES: u64 = 128 << 10;
/// How long to wait for the next portion before the pull is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of runs with different sequence numbers that are requested separately. More
/// are merged into one request from the oldest number, which may fetch chunks that are unchanged or
/// not resident.
const MAX_RUNS: usize = 16;
/// A pull is retried if its version expires before it finishes, or if a reply is interrupted.
const MAX_ATTEMPTS: u32 = 4;

/// What to fetch.
#[derive(Debug, Clone)]
pub struct PullRequest {
    pub range: Range<u64>,
    /// Fetch the chunks that are not resident.
    pub absent: bool,
    /// Fetch the chunks that changed at the primary, and those with unpushed local changes.
    pub changed: bool,
    /// Preserve the bytes that are flagged as dirty.
    pub keep_flagged: bool,
}

/// Which cached bytes the primary's bytes may overwrite.
#[derive(Debug, Clone, Copy)]
pub struct OverwriteRule {
    /// Also write chunks that are not resident.
    pub absent: bool,
    /// Preserve the bytes that are flagged as dirty.
    pub keep_flagged: bool,
}

impl PullRequest {
    /// Fetches the chunks of a range that are not resident.
    pub fn fill(range: Range<u64>) -> Self {
        Self { range, absent: true, changed: false, keep_flagged: false }
    }

    /// Like [`Self::fill`], but also fetches the chunks that changed.
    pub fn refresh(range: Range<u64>) -> Self {
        Self { changed: true, ..Self::fill(range) }
    }

    fn overwrite_rule(&self) -> OverwriteRule {
        OverwriteRule { absent: self.absent, keep_flagged: self.keep_flagged }
    }
}

/// A range that is requested repeatedly until all of it has arrived.
#[derive(Debug, Clone)]
struct PullSegment {
    range: Range<u64>,
    since: Option<ValueVersion>,
    /// Chunks to fetch even if they are unchanged at the primary, as first index and count.
    modified_chunks: Vec<(u64, u64)>,
}

impl PullSegment {
    /// Divides a segment that may need many replies, so that several requests can be in flight.
    fn divide(self) -> impl Iterator<Item = Self> {
        let Range { start, end } = self.range;
        let share = end.saturating_sub(start).div_ceil(MAX_IN_FLIGHT as u64);
        let step = share.max(1).next_multiple_of(MAX_FRAGMENT as u64);
        let part = move |at| Self { range: at..end.min(at + step), ..self.clone() };
        (start..end).step_by(step as usize).map(part)
    }
}

/// Performs a pull, retrying up to [`MAX_ATTEMPTS`] times.
pub async fn pull(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: Destination,
    request: PullRequest,
) -> Result<(), Errno> {
    let requested = request.range.start..request.range.end.min(cached.len());
    if request.absent && !requested.is_empty() {
        shared.charge_or_shrink(cached, requested).await?;
    }
    let _sync = cached.sync_lock.lock().await;
    let mut attempt = 1;
    loop {
        let pulled = try_pull(shared, cached, &to, &request).await;
        match pulled {
            Err(Errno::Again) if attempt < MAX_ATTEMPTS => attempt += 1,
            pulled => return pulled,
        }
    }
}

async fn try_pull(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: &Destination,
    request: &PullRequest,
) -> Result<(), Errno> {
    let mut marks = WriteMarks::new(cached);
    let mut written = Vec::new();
    if request.changed {
        let candidates = match request.keep_flagged {
            true => marks.take_touched(request.range.clone()),
            false => marks.take(request.range.clone()),
        };
        written = find_modified(&shared.hash_pool, cached, candidates).await?;
    }
    let (segments, before) = {
        let chunks = cached.chunks();
        let runs = chunks.runs(request.range.clone());
        let segments = plan_segments(request, runs, chunks.generation, written);
        if segments.is_empty() && !request.changed {
            return Ok(());
        }
        let fully_resident = chunks.is_resident(0..chunks.len());
        (segments, ResidencyBeforePull { len: chunks.len(), fully_resident })
    };
    let mut segments = segments.into_iter();
    let mut remaining = Vec::new();
    let (version, len) = match segments.next() {
        // Nothing needs fetching, but the caller must learn whether the value was deleted or
        // resized.
        None => {
            let stat = stat(shared, to).await?;
            adopt_version(cached, stat.version, stat.len, request)?;
            (stat.version, stat.len)
        }
        Some(mut first) => {
            let (pulled, body) = request_segment(shared, to, &first, None).await?;
            let (version, len) = (pulled.version, pulled.len);
            adopt_version(cached, version, len, request)?;
            charge(shared, cached, &request.range, request.absent).await?;
            first.range.start = pulled.next_offset.max(first.range.start);
            apply_reply(cached, pulled, body, request.overwrite_rule()).await?;
            remaining.extend(first.divide());
            (version, len)
        }
    };
    remaining.extend(segments);
    let mut growth = Vec::new();
    if cached.len() > before.len {
        extend_last_chunk(shared, cached, to, (version, before.len), request).await?;
        let grown = grown_range(request, &before, cached.len());
        charge(shared, cached, &grown, true).await?;
        let runs = cached.chunks().runs(grown.clone());
        let all = PullRequest { keep_flagged: request.keep_flagged, ..PullRequest::fill(grown) };
        growth = plan_segments(&all, runs, None, Vec::new());
    }
    let growth_rule = OverwriteRule { absent: true, ..request.overwrite_rule() };
    let remaining = remaining.into_iter().map(|segment| (segment, request.overwrite_rule()));
    let all = remaining.chain(growth.into_iter().map(|segment| (segment, growth_rule)));
    let fetches = all.map(|segment| fetch_segment(shared, cached, to, segment, (version, len)));
    futures_util::stream::iter(fetches).buffer_unordered(MAX_IN_FLIGHT).try_collect::<()>().await?;
    if request.changed {
        cached.chunks().mark_unchanged(request.range.clone(), version.seq);
    }
    marks.commit();
    Ok(())
}

struct ResidencyBeforePull {
    len: u64,
    fully_resident: bool,
}

/// The part of a value's growth to fetch. It is empty unless absent chunks were requested or the
/// value was fully resident.
fn grown_range(request: &PullRequest, before: &ResidencyBeforePull, len: u64) -> Range<u64> {
    match request.absent || before.fully_resident {
        true => request.range.start.max(before.len)..request.range.end.min(len),
        false => len..len,
    }
}

/// Completes the former last chunk of a value that has grown. Local writes to that chunk are
/// preserved unless the pull covers them.
async fn extend_last_chunk(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: &Destination,
    (version, end): (ValueVersion, u64),
    request: &PullRequest,
) -> Result<(), Errno> {
    let range = end / CHUNK * CHUNK..end;
    if range.is_empty() || !cached.chunks().is_resident(range.clone()) {
        return Ok(());
    }
    let segment = PullSegment { range: range.clone(), since: None, modified_chunks: Vec::new() };
    let (pulled, mut body) = request_segment(shared, to, &segment, Some(version)).await?;
    let is_discarded = request.range.start < range.end && request.range.end > range.start;
    let mut bytes = vec![0; (range.end - range.start) as usize];
    cached.read(range.start, &mut bytes)?;
    if is_discarded || cached.chunks().hash(range.start / CHUNK) == chunk_hash(&bytes) {
        let rule = OverwriteRule { absent: true, ..request.overwrite_rule() };
        return apply_reply(cached, pulled, body, rule).await;
    }
    let body = read_body(&mut body, pulled.extents.first().map_or(0, |only| only.len)).await?;
    cached.write(end, body.get(bytes.len()..).unwrap_or_default())
}

/// Fetches the rest of a segment at the given version.
async fn fetch_segment(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: &Destination,
    (mut segment, rule): (PullSegment, OverwriteRule),
    (version, len): (ValueVersion, u64),
) -> Result<(), Errno> {
    while segment.range.start < segment.range.end.min(len) {
        let to = to.with_min_timeout(shared.timeout);
        let (pulled, body) = request_segment(shared, &to, &segment, Some(version)).await?;
        if pulled.version != version || pulled.next_offset <= segment.range.start {
            return Err(Errno::Io);
        }
        segment.range.start = pulled.next_offset;
        apply_reply(cached, pulled, body, rule).await?;
    }
    Ok(())
}

/// Requests a value's version and length.
pub async fn stat(shared: &LocalTierShared, to: &Destination) -> Result<ValueStat, Errno> {
    match shared.global.read(to.clone(), ValueOp::Stat).await {
        Ok((OwnerResponse::Stat(stat), _)) => Ok(stat),
        Ok(_) => Err(Errno::Io),
        Err(error) => Err(error.errno()),
    }
}

/// Requests the start of a range of a value that is not cached.
pub async fn fetch_first(
    shared: &Arc<LocalTierShared>,
    to: &Destination,
    range: Range<u64>,
) -> Result<(PulledBytes, ReplyBody), Errno> {
    let segment = PullSegment { range, since: None, modified_chunks: Vec::new() };
    request_segment(shared, to, &segment, None).await
}

/// Fetches the rest of what [`fetch_first`] started, at the same version. The cached value is not
/// yet shared, so no scan is needed and the requests are independent.
pub async fn fetch_rest(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: &Destination,
    range: Range<u64>,
    at: (ValueVersion, u64),
) -> Result<(), Errno> {
    let rule = OverwriteRule { absent: true, keep_flagged: false };
    let fetches = split_into_segments(range)
        .map(|segment| fetch_segment(shared, cached, to, (segment, rule), at));
    futures_util::stream::iter(fetches).buffer_unordered(MAX_IN_FLIGHT).try_collect().await
}

/// Splits a range into segments that each fit into one reply.
fn split_into_segments(range: Range<u64>) -> impl Iterator<Item = PullSegment> {
    range.clone().step_by(MAX_FRAGMENT).map(move |start| PullSegment {
        range: start..range.end.min(start + MAX_FRAGMENT as u64),
        since: None,
        modified_chunks: Vec::new(),
    })
}

async fn request_segment(
    shared: &Arc<LocalTierShared>,
    to: &Destination,
    segment: &PullSegment,
    at: Option<ValueVersion>,
) -> Result<(PulledBytes, ReplyBody), Errno> {
    let Range { start, end } = segment.range;
    let also =
        segment.modified_chunks.iter().filter(|(first, count)| (first + count) * CHUNK > start);
    let op = PullOp {
        range: ByteExtent { off: start, len: end.saturating_sub(start) },
        since: segment.since,
        extra_chunks: also.copied().collect(),
        at,
    };
    let reply = shared.global.pull(to.clone(), op).await.map_err(|error| error.errno())?;
    let (OwnerResponse::Pulled(pulled), body) = reply else { return Err(Errno::Io) };
    let bytes = pulled.extents.iter().try_fold(0u64, |sum, extent| {
        extent.end()?;
        sum.checked_add(extent.len)
    });
    if bytes != Some(body.remaining() as u64) {
        return Err(Errno::Io);
    }
    shared.metrics.add_pulled(body.remaining());
    Ok((pulled, body))
}

/// Adopts the primary's generation and length. A pull that only fills gaps does not extend the
/// value, and a locally set length is kept unless the whole value is pulled.
fn adopt_version(
    cached: &CachedValue,
    version: ValueVersion,
    len: u64,
    request: &PullRequest,
) -> Result<(), Errno> {
    let generation = cached.chunks().generation;
    if generation.is_some_and(|generation| generation != version.generation) {
        return Err(Errno::Stale);
    }
    let is_full_pull =
        request.changed && request.range.start == 0 && request.range.end >= cached.len();
    if cached.chunks().is_replaced() && !is_full_pull {
        // The bytes that are not pulled must still be pushed.
        let own = cached.len();
        cached.chunks().touch(0..own);
    } else if request.changed || len < cached.len() {
        cached.set_len(len)?;
    }
    cached.chunks().generation = Some(version.generation);
    Ok(())
}

/// Charges the memory for the chunks that will become resident.
async fn charge(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    range: &Range<u64>,
    absent: bool,
) -> Result<(), Errno> {
    let range = range.start..range.end.min(cached.len());
    match absent && !range.is_empty() {
        true => shared.charge(cached, range).await,
        false => Ok(()),
    }
}

/// Writes a reply into the cached value as it arrives. Fails with `FAASM_EAGAIN` if the reply is
/// interrupted.
pub async fn apply_reply(
    cached: &CachedValue,
    pulled: PulledBytes,
    mut body: ReplyBody,
    rule: OverwriteRule,
) -> Result<(), Errno> {
    let mut since_yield = 0;
    for extent in &pulled.extents {
        let end = extent.off + extent.len;
        if !extent.off.is_multiple_of(CHUNK) || end > pulled.len {
            return Err(Errno::Io);
        }
        for off in (extent.off..end).step_by(PORTION_BYTES as usize) {
            if since_yield >= PORTION_BYTES {
                since_yield = 0;
                yield_now().await;
            }
            let len = PORTION_BYTES.min(end - off);
            let bytes = read_body(&mut body, len).await?;
            write_allowed(cached, (off, &bytes), pulled.version.seq, rule)?;
            since_yield += len;
        }
    }
    Ok(())
}

async fn read_body(body: &mut ReplyBody, len: u64) -> Result<Bytes, Errno> {
    let taken = tokio::time::timeout(STALL_TIMEOUT, body.take(len as usize)).await;
    taken.ok().flatten().ok_or(Errno::Again)
}

/// Writes the chunks that the rule allows.
fn write_allowed(
    cached: &CachedValue,
    (off, bytes): (u64, &[u8]),
    seq: u64,
    rule: OverwriteRule,
) -> Result<(), Errno> {
    // The value may be longer at the primary than in the cache.
    let remaining = usize::try_from(cached.len().saturating_sub(off)).unwrap_or(usize::MAX);
    let bytes = bytes.get(..remaining).unwrap_or(bytes);
    if bytes.is_empty() {
        return Ok(());
    }
    if rule.absent || cached.chunks().is_resident(off..off + bytes.len() as u64) {
        return write_chunks(cached, (off, bytes), seq, rule.keep_flagged);
    }
    for (off, bytes) in (off..).step_by(CHUNK_BYTES).zip(bytes.chunks(CHUNK_BYTES)) {
        if cached.chunks().is_resident(off..off + 1) {
            write_chunks(cached, (off, bytes), seq, rule.keep_flagged)?;
        }
    }
    Ok(())
}

/// Writes whole chunks from the primary, and marks them as synchronised at `seq`.
fn write_chunks(
    cached: &CachedValue,
    (off, bytes): (u64, &[u8]),
    seq: u64,
    keep_flagged: bool,
) -> Result<(), Errno> {
    let range = off..off + bytes.len() as u64;
    cached.charge(range.clone())?;
    let hashes: Vec<u128> = bytes.chunks(CHUNK_BYTES).map(chunk_hash).collect();
    if !keep_flagged {
        cached.write(off, bytes)?;
    }
    let mut metadata = cached.chunks();
    if keep_flagged {
        // Bytes are flagged before they are written, and flagging needs the lock that is held here.
        for gap in metadata.not_flagged(range.clone()) {
            let from = (gap.start - off) as usize..(gap.end - off) as usize;
            cached.write(gap.start, &bytes[from])?;
        }
    }
    for (chunk, hash) in chunks(range).zip(hashes) {
        metadata.mark_synced(chunk, hash, seq);
    }
    Ok(())
}

fn plan_segments(
    request: &PullRequest,
    runs: Vec<ChunkRun>,
    generation: Option<u64>,
    mut written: Vec<Range<u64>>,
) -> Vec<PullSegment> {
    let mut segments = Vec::new();
    let resident: Vec<_> = runs.iter().filter(|run| run.seq.is_some()).collect();
    if request.changed {
        let seqs: Vec<(Range<u64>, u64)> = if resident.len() <= MAX_RUNS {
            resident.iter().filter_map(|run| Some((run.range.clone(), run.seq?))).collect()
        } else {
            let start = resident.first().map_or(0, |run| run.range.start);
            let end = resident.last().map_or(0, |run| run.range.end);
            // Chunks that were never synchronised have no sequence number, so request them
            // explicitly.
            let mut named = ByteRanges::default();
            written.into_iter().for_each(|span| named.add(span));
            let own = resident.iter().filter(|run| run.seq == Some(0));
            own.for_each(|run| named.add(run.range.clone()));
            written = named.iter().collect();
            let seqs = resident.iter().filter_map(|run| run.seq.filter(|seq| *seq > 0));
            vec![(start..end, seqs.min().unwrap_or_default())]
        };
        for (range, seq) in seqs {
            let since =
                generation.filter(|_| seq > 0).map(|generation| ValueVersion { generation, seq });
            let modified_chunks = modified_chunks(&written, &range);
            segments.push(PullSegment { range, since, modified_chunks });
        }
    }
    // The primary may have bytes past the locally known end.
    if request.absent {
        for run in runs.iter().filter(|run| run.seq.is_none()) {
            segments.extend(split_into_segments(run.range.clone()));
        }
    }
    segments
}

/// Lists the locally modified chunks in a range. If there are too many for one request,
/// neighbouring runs are merged with the gaps between them.
fn modified_chunks(written: &[Range<u64>], range: &Range<u64>) -> Vec<(u64, u64)> {
    let mut also: Vec<(u64, u64)> = written
        .iter()
        .map(|span| span.start.max(range.start)..span.end.min(range.end))
        .filter(|span| !span.is_empty())
        .map(|span| (span.start / CHUNK, span.end.div_ceil(CHUNK) - span.start / CHUNK))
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
