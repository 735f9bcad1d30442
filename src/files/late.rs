//! Lazy upload: the data of a job's input file stays on the client until a rank reads it.
//!
//! The parts of such a file are pieces that do not exist yet. A reader that misses one requests it
//! by creating a file in a reserved directory of the tree, and the client then uploads it. Data
//! that an earlier job of the same user uploaded is not sent again; see
//! [`ContentCacheIndex`](super::given::ContentCacheIndex).

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::change::{Inode, NewEntry, PieceId, ROOT, TreeChange, WANTED};
use super::error::FileError;
use super::log::TreeLog;
use super::mount::TreeMount;
use crate::id::BlobHash;
use crate::wire::late::{LatePart, PART, pack_of};

/// How long a reader waits for a part.
const PATIENCE: Duration = Duration::from_secs(120);
/// The initial and the maximum interval at which a reader polls for a part.
const LOOK: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
const MODE: u32 = 0o644;
/// A value of `pack_len` that marks a piece as holding the name of a part in the content cache.
const NAMES_CONTENT: u32 = u32::MAX;
/// The maximum length of a name in the content cache.
const MAX_NAME: u64 = 200;

/// The parts of a lazy file as in [`TreeChange::Put`]: the length, piece and offset of each.
pub type LateParts = Vec<(u64, Option<(PieceId, u64)>)>;

/// The piece that will hold a part. The creation time 0 distinguishes it from all other pieces.
fn piece_of(part: LatePart) -> PieceId {
    let random = u64::from(part.file) << 32 | u64::from(part.part);
    // Marked as a pack if it holds several files.
    PieceId { made_ms: 0, random, pack: u32::from(pack_of(part.file).is_some()) }
}

fn part_of(piece: PieceId) -> Option<LatePart> {
    let (file, part) = ((piece.random >> 32) as u32, piece.random as u32);
    (piece.made_ms == 0).then_some(LatePart { file, part })
}

/// The parts of a lazy file of this length.
pub fn parts(file: u32, len: u64) -> LateParts {
    let parts = (0..).map(|part| (part, u64::from(part) * PART)).take_while(|(_, at)| *at < len);
    parts
        .map(|(part, at)| (PART.min(len - at), Some((piece_of(LatePart { file, part }), 0))))
        .collect()
}

/// The single part of a small file that is uploaded in a pack, at the given offset.
pub fn part_of_pack((file, at): (u32, u64), len: u64) -> LateParts {
    let part = (len, Some((piece_of(LatePart { file, part: 0 }), at)));
    if len == 0 { Vec::new() } else { vec![part] }
}

impl TreeMount {
    /// Reads from a piece. If it is a lazy part that is still missing, requests it and waits.
    pub(super) async fn piece(
        &self,
        keeper: &dyn TreeLog,
        (piece, at): (PieceId, u64),
        most: u64,
    ) -> Result<Bytes, FileError> {
        let Some(part) = part_of(piece) else { return keeper.piece(piece, at, most).await };
        let found = self.late_piece(keeper, (piece, at), most).await;
        if found != Err(FileError::Missing) {
            return found;
        }
        let (until, mut pause) = (Instant::now() + PATIENCE, LOOK.0);
        self.want(part).await?;
        while Instant::now() < until {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LOOK.1);
            match self.late_piece(keeper, (piece, at), most).await {
                Err(FileError::Missing) => {}
                found => return found,
            }
        }
        tracing::warn!(%part, "timed out waiting for the client to upload a part of a file");
        Err(FileError::Unavailable)
    }

    /// Reads a lazy part that was uploaded for this job or is in the content cache.
    async fn late_piece(
        &self,
        keeper: &dyn TreeLog,
        (piece, at): (PieceId, u64),
        most: u64,
    ) -> Result<Bytes, FileError> {
        let Some(given) = &self.given else { return keeper.piece(piece, at, most).await };
        match given.read(piece, at, most).await {
            Err(FileError::Missing) => {}
            found => return found,
        }
        match keeper.piece(piece, at, most).await {
            Err(FileError::Missing) => {}
            found => return found,
        }
        let name = keeper.piece(name_of(piece), 0, MAX_NAME).await?;
        let name = std::str::from_utf8(&name).map_err(|_| FileError::Unavailable)?;
        given.know(piece, name);
        given.read(piece, at, most).await
    }

    fn notes(&self) -> Result<Inode, FileError> {
        self.look(|tree| tree.child(ROOT, WANTED))
    }

    async fn want(&self, part: LatePart) -> Result<(), FileError> {
        let (folder, name, what) = (self.notes()?, part.to_string(), NewEntry::File);
        match self.change_one(TreeChange::Make { folder, name, what, mode: MODE }).await {
            Ok(_) | Err(FileError::Exists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The parts that readers are waiting for. Fails with [`FileError::NotFound`] if the tree has
    /// no lazy files.
    pub async fn wanted(&self) -> Result<Vec<LatePart>, FileError> {
        self.refresh().await?;
        let notes = self.notes()?;
        self.look(|tree| {
            let names = tree.folder(notes)?.after(0);
            Ok(names.filter_map(|(_, name, _)| name.parse().ok()).collect())
        })
    }

    /// Stores an uploaded part of at most [`PART`] bytes. With `may_cache`, it may also be kept for
    /// the user's later jobs.
    pub async fn came(&self, part: LatePart, bytes: Bytes, keeps: bool) -> Result<(), FileError> {
        let log = self.log.as_ref().ok_or(FileError::Unavailable)?;
        self.refresh().await?;
        self.notes()?;
        let piece = piece_of(part);
        if !bytes.is_empty()
            && self.late_piece(log.as_ref(), (piece, 0), 1).await == Err(FileError::Missing)
        {
            let kept = match self.given.as_ref().filter(|_| keeps) {
                Some(given) => given.contents.keep(BlobHash::of(&bytes), bytes.clone()).await?,
                None => None,
            };
            let is_named = match kept {
                Some(name) => name_part(log.as_ref(), piece, name).await?,
                None => false,
            };
            if !is_named {
                match log.put(piece, vec![bytes]).await {
                    // A concurrent upload may have stored it first.
                    Ok(()) | Err(FileError::Exists) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.no_more_wanted(part).await
    }

    /// Provides a part from the user's content cache. Returns false if the client has to upload it.
    pub async fn had(&self, part: LatePart, hash: BlobHash) -> Result<bool, FileError> {
        let log = self.log.as_ref().ok_or(FileError::Unavailable)?;
        let Some(given) = &self.given else { return Ok(false) };
        let Some(name) = given.contents.find(hash).await? else { return Ok(false) };
        self.refresh().await?;
        if !name_part(log.as_ref(), piece_of(part), name).await? {
            // The part is already linked to cached content. If that has expired, it must be
            // uploaded.
            let found = self.late_piece(log.as_ref(), (piece_of(part), 0), 1).await;
            if found == Err(FileError::Missing) {
                return Ok(false);
            }
            found?;
        }
        self.no_more_wanted(part).await.map(|()| true)
    }

    async fn no_more_wanted(&self, part: LatePart) -> Result<(), FileError> {
        let (folder, name) = (self.notes()?, part.to_string());
        let is_noted = self.look(|tree| tree.child(folder, &name).is_ok());
        if is_noted {
            // A concurrent upload may have removed the request already.
            let _ = self.change_one(TreeChange::Remove { folder, name, is_folder: false }).await;
        }
        Ok(())
    }
}

/// The piece that holds the name of a part in the content cache.
fn name_of(piece: PieceId) -> PieceId {
    PieceId { pack: NAMES_CONTENT, ..piece }
}

/// Links a part to a name in the content cache. Returns false if it was already linked.
async fn name_part(log: &dyn TreeLog, piece: PieceId, name: String) -> Result<bool, FileError> {
    match log.put(name_of(piece), vec![name.into()]).await {
        Ok(()) => Ok(true),
        Err(FileError::Exists) => Ok(false),
        Err(error) => Err(error),
    }
}
