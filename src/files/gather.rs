//! Fetches the data of extents from the log and from pieces, with few requests for many extents.

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::change::{ByteSource, PieceId};
use super::error::FileError;
use super::extents::FileExtent;
use super::mount::TreeMount;
use super::nearby;

/// Extents whose sources are at most this far apart share a request: the bytes between them cost
/// less than another round trip.
const MAX_GAP: u64 = 16 << 10;
const MAX_RUN: u64 = 1 << 20;
/// Requests in flight for one caller.
const PARALLEL: usize = 8;

/// One request: a range of one source, and the extents in it with their offsets in the output.
struct SourceRun {
    from: ByteSource,
    len: u64,
    parts: Vec<(usize, FileExtent)>,
}

impl TreeMount {
    /// Copies the data of each extent to its offset in `buffer`. Returns false if some of it has
    /// been deleted, which means that the tree has changed since the extents were looked up.
    pub(super) async fn gather(
        &self,
        parts: Vec<(usize, FileExtent)>,
        log: u64,
        into: &mut [u8],
    ) -> Result<bool, FileError> {
        if let [(at, part)] = parts[..] {
            return self.fetch_part(part.from, log, &mut into[at..at + part.len as usize]).await;
        }
        let fetch = |run: SourceRun| async move {
            let mut bytes = vec![0; run.len as usize];
            let is_there = self.fetch_part(run.from, log, &mut bytes).await?;
            Ok(is_there.then_some((run, bytes)))
        };
        let mut fetched = stream::iter(runs(parts)).map(fetch).buffer_unordered(PARALLEL);
        while let Some(next) = fetched.next().await {
            let Some((run, bytes)) = next? else { return Ok(false) };
            for (at, part) in run.parts {
                let from = (position(part.from).1 - position(run.from).1) as usize;
                let len = part.len as usize;
                into[at..at + len].copy_from_slice(&bytes[from..from + len]);
            }
        }
        Ok(true)
    }

    /// Fills `buffer` from one source. Returns false if the data has been deleted.
    pub(super) async fn fetch_part(
        &self,
        from: ByteSource,
        log: u64,
        into: &mut [u8],
    ) -> Result<bool, FileError> {
        let is_short = into.len() <= nearby::SHORT;
        let mut done = 0;
        while done < into.len() {
            let (place, most) = (from.skip(done as u64), (into.len() - done) as u64);
            let bytes = match is_short {
                true => self.fetch_short(place, log, most).await,
                false => self.fetch_from(place, log, most).await,
            };
            let bytes = match bytes {
                Ok(bytes) if !bytes.is_empty() => bytes,
                Ok(_) | Err(FileError::Missing) => return Ok(false),
                Err(error) => return Err(error),
            };
            let count = bytes.len().min(into.len() - done);
            into[done..done + count].copy_from_slice(&bytes[..count]);
            done += count;
        }
        Ok(true)
    }

    /// Fetches up to `max` bytes with one request.
    async fn fetch_from(&self, place: ByteSource, log: u64, most: u64) -> Result<Bytes, FileError> {
        let keeper = self.keeper()?;
        match place {
            ByteSource::Log(at) => {
                keeper.read(log, at.checked_sub(log).ok_or(FileError::Missing)?, most).await
            }
            ByteSource::Piece(piece, at) => self.piece(keeper.as_ref(), (piece, at), most).await,
        }
    }

    /// Fetches a small range through the read-ahead cache.
    async fn fetch_short(
        &self,
        place: ByteSource,
        log: u64,
        wanted: u64,
    ) -> Result<Bytes, FileError> {
        let most = {
            let mut nearby = self.nearby.lock();
            if let Some(bytes) = nearby.find((log, place)) {
                return Ok(bytes);
            }
            nearby.ahead((log, place), wanted)
        };
        let bytes = self.fetch_from(place, log, most).await?;
        if let Some(share) = self.budget.share(bytes.len() as u64) {
            self.nearby.lock().add((log, place), bytes.clone(), share);
        }
        Ok(bytes)
    }
}

/// The piece of a source (none for the log), and the offset in it.
fn position(from: ByteSource) -> (Option<PieceId>, u64) {
    match from {
        ByteSource::Log(at) => (None, at),
        ByteSource::Piece(piece, at) => (Some(piece), at),
    }
}

/// Groups extents whose data is stored close together.
fn runs(mut parts: Vec<(usize, FileExtent)>) -> Vec<SourceRun> {
    parts.sort_unstable_by_key(|(_, part)| position(part.from));
    let mut runs: Vec<SourceRun> = Vec::new();
    for (at, part) in parts {
        let (piece, start) = position(part.from);
        let joins = |run: &&mut SourceRun| {
            let (of, first) = position(run.from);
            of == piece && start <= first + run.len + MAX_GAP && start + part.len <= first + MAX_RUN
        };
        match runs.last_mut().filter(joins) {
            Some(run) => {
                run.len = run.len.max(start + part.len - position(run.from).1);
                run.parts.push((at, part));
            }
            None => {
                runs.push(SourceRun { from: part.from, len: part.len, parts: vec![(at, part)] })
            }
        }
    }
    runs
}
