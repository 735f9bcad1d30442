//! Fetches the data of extents from the log and from pieces, with few requests for many extents.

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::TreeMount;
use crate::cache::read_ahead;
use crate::change::{ByteSource, PieceId};
use crate::error::FileError;
use crate::tree::extents::FileExtent;

/// Extents whose sources are at most this far apart share a request: the bytes between them cost
/// less than another round trip.
const MAX_GAP: u64 = 16 << 10;
const MAX_REQUEST_SIZE: u64 = 1 << 20;
/// Requests in flight for one caller.
const MAX_CONCURRENT_REQUESTS: usize = 8;

/// One request: a range of one source, and the extents in it with their offsets in the output.
struct SourceRun {
    source: ByteSource,
    len: u64,
    parts: Vec<(usize, FileExtent)>,
}

impl TreeMount {
    /// Copies the data of each extent to its offset in `buffer`. Returns false if some of it has
    /// been deleted, which means that the tree has changed since the extents were looked up.
    pub(crate) async fn gather(
        &self,
        parts: Vec<(usize, FileExtent)>,
        log: u64,
        buffer: &mut [u8],
    ) -> Result<bool, FileError> {
        if let [(at, extent)] = parts[..] {
            let buffer = &mut buffer[at..at + extent.len as usize];
            return self.fetch_exact(extent.source, log, buffer).await;
        }
        let fetch = |run: SourceRun| async move {
            let mut bytes = vec![0; run.len as usize];
            let is_present = self.fetch_run(&run, log, &mut bytes).await?;
            Ok(is_present.then_some((run, bytes)))
        };
        let runs = stream::iter(group_into_runs(parts));
        let mut fetched = runs.map(fetch).buffer_unordered(MAX_CONCURRENT_REQUESTS);
        while let Some(next) = fetched.next().await {
            let Some((run, bytes)) = next? else { return Ok(false) };
            for (at, extent) in run.parts {
                let from = (position(extent.source).1 - position(run.source).1) as usize;
                let len = extent.len as usize;
                buffer[at..at + len].copy_from_slice(&bytes[from..from + len]);
            }
        }
        Ok(true)
    }

    /// Fills `buffer` with a run. Damage between its extents does not fail it.
    async fn fetch_run(
        &self,
        run: &SourceRun,
        log: u64,
        buffer: &mut [u8],
    ) -> Result<bool, FileError> {
        match self.fetch_exact(run.source, log, buffer).await {
            Err(FileError::Damaged | FileError::Irreparable) if run.parts.len() > 1 => {}
            result => return result,
        }
        for (_, extent) in &run.parts {
            let from = (position(extent.source).1 - position(run.source).1) as usize;
            let target = &mut buffer[from..from + extent.len as usize];
            if !self.fetch_exact(extent.source, log, target).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fills `buffer` from one source. Returns false if the data has been deleted.
    pub(crate) async fn fetch_exact(
        &self,
        from: ByteSource,
        log: u64,
        buffer: &mut [u8],
    ) -> Result<bool, FileError> {
        let is_small = buffer.len() <= read_ahead::MAX_READ_SIZE;
        let mut done = 0;
        while done < buffer.len() {
            let (source, max) = (from.skip(done as u64), (buffer.len() - done) as u64);
            let bytes = match is_small {
                true => self.fetch_with_read_ahead(source, log, max).await,
                false => self.fetch_from(source, log, max).await,
            };
            let bytes = match bytes {
                Ok(bytes) if !bytes.is_empty() => bytes,
                Ok(_) | Err(FileError::NotFound) => return Ok(false),
                Err(error) => return Err(error),
            };
            let count = bytes.len().min(buffer.len() - done);
            buffer[done..done + count].copy_from_slice(&bytes[..count]);
            done += count;
        }
        Ok(true)
    }

    /// Fetches up to `max` bytes with one request.
    async fn fetch_from(&self, source: ByteSource, log: u64, max: u64) -> Result<Bytes, FileError> {
        let store = self.shared_log()?;
        match source {
            ByteSource::Log(at) => {
                store.read(log, at.checked_sub(log).ok_or(FileError::NotFound)?, max).await
            }
            ByteSource::Piece(PieceId::DAMAGED, _) => Err(FileError::Irreparable),
            ByteSource::Piece(piece, at) => self.read_piece(store.as_ref(), (piece, at), max).await,
        }
    }

    /// Fetches a small range through the read-ahead cache.
    async fn fetch_with_read_ahead(
        &self,
        source: ByteSource,
        log: u64,
        len: u64,
    ) -> Result<Bytes, FileError> {
        let max = {
            let mut read_ahead = self.read_ahead.lock();
            if let Some(bytes) = read_ahead.find((log, source)) {
                return Ok(bytes);
            }
            read_ahead.fetch_size((log, source), len)
        };
        let bytes = match self.fetch_from(source, log, max).await {
            // The damage may be in the data of another file.
            Err(FileError::Damaged | FileError::Irreparable) if max > len => {
                self.fetch_from(source, log, len).await?
            }
            fetched => fetched?,
        };
        if let Some(share) = self.budget.share(bytes.len() as u64) {
            self.read_ahead.lock().add((log, source), bytes.clone(), share);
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
fn group_into_runs(mut parts: Vec<(usize, FileExtent)>) -> Vec<SourceRun> {
    parts.sort_unstable_by_key(|(_, extent)| position(extent.source));
    let mut runs: Vec<SourceRun> = Vec::new();
    for (at, extent) in parts {
        let FileExtent { source, len, .. } = extent;
        let (piece, start) = position(source);
        let joins = |run: &&mut SourceRun| {
            let (run_piece, first) = position(run.source);
            run_piece == piece
                && start <= first + run.len + MAX_GAP
                && start + len <= first + MAX_REQUEST_SIZE
        };
        match runs.last_mut().filter(joins) {
            Some(run) => {
                run.len = run.len.max(start + len - position(run.source).1);
                run.parts.push((at, extent));
            }
            None => runs.push(SourceRun { source, len, parts: vec![(at, extent)] }),
        }
    }
    runs
}
