//! Lazy upload: the data of a job's input file stays on the client until a rank reads it.
//!
//! The parts of such a file are pieces that do not exist yet. A reader that misses one requests it
//! by creating a file in a reserved directory of the tree, and the client then uploads it. Data
//! that an earlier job of the same user uploaded is not sent again; see
//! [`ContentCacheIndex`](crate::mount::content_cache::ContentCacheIndex).

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::BlobHash;
use faasm_wire::jobs::lazy_upload::{LAZY_PART_BYTES, LazyPartId, pack_index};

use crate::change::{Inode, LAZY_REQUEST_DIR, NewEntry, PieceId, ROOT, TreeChange};
use crate::error::FileError;
use crate::log::TreeLog;
use crate::mount::TreeMount;

/// How long a reader waits for a part.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// The initial and the maximum interval at which a reader polls for a part.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
const REQUEST_MODE: u32 = 0o644;
/// A value of `pack_len` that marks a piece as holding the name of a part in the content cache.
const CACHE_LINK_MARKER: u32 = u32::MAX;
/// The maximum length of a name in the content cache.
const MAX_CACHE_NAME: u64 = 200;

/// The parts of a lazy file as in [`TreeChange::Put`]: the length, piece and offset of each.
pub type LazyFileParts = Vec<(u64, Option<(PieceId, u64)>)>;

/// The piece that will hold a part. The creation time 0 distinguishes it from all other pieces.
fn piece_of(part: LazyPartId) -> PieceId {
    let random = u64::from(part.file) << 32 | u64::from(part.part);
    // Marked as a pack if it holds several files.
    PieceId { created_ms: 0, random, pack_len: u32::from(pack_index(part.file).is_some()) }
}

fn part_of(piece: PieceId) -> Option<LazyPartId> {
    let (file, part) = ((piece.random >> 32) as u32, piece.random as u32);
    piece.is_lazy().then_some(LazyPartId { file, part })
}

/// The parts of a lazy file of this length.
pub fn parts(file: u32, len: u64) -> LazyFileParts {
    let offsets = (0..).map(|part| (part, u64::from(part) * LAZY_PART_BYTES));
    let parts = offsets.take_while(|(_, offset)| *offset < len).map(|(part, offset)| {
        (LAZY_PART_BYTES.min(len - offset), Some((piece_of(LazyPartId { file, part }), 0)))
    });
    parts.collect()
}

/// The single part of a small file that is uploaded in a pack, at the given offset.
pub fn part_of_pack((file, offset): (u32, u64), len: u64) -> LazyFileParts {
    let part = (len, Some((piece_of(LazyPartId { file, part: 0 }), offset)));
    if len == 0 { Vec::new() } else { vec![part] }
}

impl TreeMount {
    /// Reads from a piece. If it is a lazy part that is still missing, requests it and waits.
    pub(crate) async fn read_piece(
        &self,
        store: &dyn TreeLog,
        (piece, offset): (PieceId, u64),
        max: u64,
    ) -> Result<Bytes, FileError> {
        let Some(part) = part_of(piece) else { return store.read_piece(piece, offset, max).await };
        let found = self.read_lazy_piece(store, (piece, offset), max).await;
        if found != Err(FileError::NotFound) {
            return found;
        }
        let (deadline, mut delay) = (Instant::now() + UPLOAD_TIMEOUT, POLL_INTERVAL.0);
        self.request_part(part).await?;
        while Instant::now() < deadline {
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(POLL_INTERVAL.1);
            match self.read_lazy_piece(store, (piece, offset), max).await {
                Err(FileError::NotFound) => {}
                found => return found,
            }
        }
        tracing::warn!(%part, "timed out waiting for the client to upload a part of a file");
        Err(FileError::Unavailable)
    }

    /// Has the client upload all parts that the files use and that are still missing.
    pub(super) async fn fetch_lazy_parts(&self) -> Result<(), FileError> {
        let mut pieces: Vec<PieceId> = self.with_tree(|tree| {
            tree.usage().pieces().map(|(piece, _)| piece).filter(|piece| piece.is_lazy()).collect()
        });
        // The client reads ahead in this order.
        pieces.sort_unstable();
        for piece in pieces {
            // A file that the ranks have replaced may be gone from the client too.
            self.refresh().await?;
            if self.with_tree(|tree| tree.usage().uses(piece)) {
                self.read_piece(self.shared_log()?.as_ref(), (piece, 0), 1).await?;
            }
        }
        Ok(())
    }

    /// Reads a lazy part that was uploaded for this job or is in the content cache.
    async fn read_lazy_piece(
        &self,
        store: &dyn TreeLog,
        (piece, offset): (PieceId, u64),
        max: u64,
    ) -> Result<Bytes, FileError> {
        let Some(content_cache) = &self.content_cache else {
            return store.read_piece(piece, offset, max).await;
        };
        match content_cache.read(piece, offset, max).await {
            Err(FileError::NotFound) => {}
            found => return found,
        }
        match store.read_piece(piece, offset, max).await {
            Err(FileError::NotFound) => {}
            found => return found,
        }
        let name = store.read_piece(cache_link_of(piece), 0, MAX_CACHE_NAME).await?;
        let name = std::str::from_utf8(&name).map_err(|_| FileError::Unavailable)?;
        content_cache.insert(piece, name);
        content_cache.read(piece, offset, max).await
    }

    fn request_dir(&self) -> Result<Inode, FileError> {
        self.with_tree(|tree| tree.child(ROOT, LAZY_REQUEST_DIR))
    }

    async fn request_part(&self, part: LazyPartId) -> Result<(), FileError> {
        let (directory, name, kind) = (self.request_dir()?, part.to_string(), NewEntry::File);
        let create = TreeChange::Create { directory, name, kind, mode: REQUEST_MODE };
        match self.commit_change(create).await {
            Ok(_) | Err(FileError::Exists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The parts that readers wait for; [`FileError::NotFound`] if the tree has no lazy files.
    pub async fn requested_parts(&self) -> Result<Vec<LazyPartId>, FileError> {
        self.refresh().await?;
        let requests = self.request_dir()?;
        self.with_tree(|tree| {
            let names = tree.directory(requests)?.after(0);
            Ok(names.filter_map(|(_, name, _)| name.parse().ok()).collect())
        })
    }

    /// Stores an uploaded part of at most [`LAZY_PART_BYTES`]. With `may_cache`, it may also be
    /// kept for the user's later jobs.
    pub async fn store_part(
        &self,
        part: LazyPartId,
        bytes: Bytes,
        may_cache: bool,
    ) -> Result<(), FileError> {
        let log = self.log.as_ref().ok_or(FileError::Unavailable)?;
        self.refresh().await?;
        self.request_dir()?;
        let piece = piece_of(part);
        if !bytes.is_empty()
            && self.read_lazy_piece(log.as_ref(), (piece, 0), 1).await == Err(FileError::NotFound)
        {
            let cached_name = match self.content_cache.as_ref().filter(|_| may_cache) {
                Some(index) => index.cache.insert(BlobHash::of(&bytes), bytes.clone()).await?,
                None => None,
            };
            let is_linked = match cached_name {
                Some(name) => link_part(log.as_ref(), piece, name).await?,
                None => false,
            };
            if !is_linked {
                match log.put_piece(piece, vec![bytes]).await {
                    // A concurrent upload may have stored it first.
                    Ok(()) | Err(FileError::Exists) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.clear_request(part).await
    }

    /// Provides a part from the user's content cache. Returns false if the client has to upload it.
    pub async fn link_cached_part(
        &self,
        part: LazyPartId,
        hash: BlobHash,
    ) -> Result<bool, FileError> {
        let log = self.log.as_ref().ok_or(FileError::Unavailable)?;
        let Some(content_cache) = &self.content_cache else { return Ok(false) };
        let Some(name) = content_cache.cache.find(hash).await? else { return Ok(false) };
        self.refresh().await?;
        if !link_part(log.as_ref(), piece_of(part), name).await? {
            // The part is already linked. If the cached content has expired, it must be uploaded.
            let found = self.read_lazy_piece(log.as_ref(), (piece_of(part), 0), 1).await;
            if found == Err(FileError::NotFound) {
                return Ok(false);
            }
            found?;
        }
        self.clear_request(part).await.map(|()| true)
    }

    async fn clear_request(&self, part: LazyPartId) -> Result<(), FileError> {
        let (directory, name) = (self.request_dir()?, part.to_string());
        let is_requested = self.with_tree(|tree| tree.child(directory, &name).is_ok());
        if is_requested {
            // A concurrent upload may have removed the request already.
            let remove = TreeChange::Remove { directory, name, is_directory: false };
            let _ = self.commit_change(remove).await;
        }
        Ok(())
    }
}

/// The piece that holds the name of a part in the content cache.
fn cache_link_of(piece: PieceId) -> PieceId {
    PieceId { pack_len: CACHE_LINK_MARKER, ..piece }
}

/// Links a part to a name in the content cache. Returns false if it was already linked.
async fn link_part(log: &dyn TreeLog, piece: PieceId, name: String) -> Result<bool, FileError> {
    match log.put_piece(cache_link_of(piece), vec![name.into()]).await {
        Ok(()) => Ok(true),
        Err(FileError::Exists) => Ok(false),
        Err(error) => Err(error),
    }
}
