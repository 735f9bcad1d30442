//! Log compaction. A node seals the log, moves the file data in it to packs, and creates the next
//! log, which begins with a snapshot of the tree. Reads continue in the meantime, but writes wait
//! for the new log.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::change::{ByteSource, EntryImage, ImageItem, Inode, PieceId, TreeRecord};
use super::error::FileError;
use super::extents::FileExtent;
use super::mount::TreeMount;
use super::tree::FileTree;

/// A log is compacted when it has at least this size and is [`GROWTH_FACTOR`] times as large as its
/// snapshot.
const MIN_LOG: u64 = if cfg!(test) { 16 << 10 } else { 4 << 20 };
const TIMES: u64 = 4;
/// A log is also compacted when that frees at least this many bytes, and at least a quarter as many
/// as it rewrites.
const MIN_GARBAGE: u64 = 32 << 10;
const PACK: u64 = 8 << 20;
/// Limits the data that one compaction moves out of old packs, because writes wait for it.
const MAX_REPACKED: u64 = 64 << 20;
/// In a file with many extents, adjacent extents below this length are merged, because each takes
/// about 100 bytes of memory on every node.
const FRAGMENT: u64 = 512;
const MANY_EXTENTS: usize = 256;
/// The approximate size of one record of a snapshot.
const RECORD: usize = 512 << 10;
/// How long a writer waits for another node's compaction before it takes over. The time to rewrite
/// the log at [`MIN_REWRITE_RATE`] bytes per second is added, up to a limit.
const PATIENCE: Duration = Duration::from_secs(1);
const SLOWEST_RATE: u64 = 4 << 20;
const MAX_PATIENCE: Duration = Duration::from_secs(20);
/// How often a waiting writer checks for the next log.
const POLL: Duration = Duration::from_millis(20);

impl TreeMount {
    pub(super) async fn compact_if_long(&self) {
        let (image, all) = self.state.lock().followed.sizes();
        if all >= MIN_LOG.max(image.saturating_mul(TIMES)) {
            self.compact().await;
        }
    }

    /// Compacts the log if this node changed the tree and that frees enough storage.
    pub(super) async fn compact_if_wasteful(&self) {
        if !std::mem::take(&mut self.state.lock().may_have_garbage) || !self.is_wasteful() {
            return;
        }
        // Another node may have compacted the log, or the tree may have been deleted.
        if self.refresh().await.is_ok() && self.is_wasteful() {
            self.compact().await;
        }
        // Check again in the next round: this compaction may have failed, or left some packs.
        self.state.lock().may_have_garbage = true;
    }

    fn is_wasteful(&self) -> bool {
        let state = self.state.lock();
        let (tree, (image, all)) = (&state.followed.tree, state.followed.sizes());
        let in_packs =
            sparse_packs(tree).into_iter().map(|(pack, live)| u64::from(pack.pack) - live);
        let in_log = tree.usage().in_log();
        let rewritten = image - state.followed.stale_image() + in_log;
        let garbage = all.saturating_sub(rewritten) + in_packs.sum::<u64>();
        garbage >= MIN_GARBAGE.max(rewritten / 4)
    }

    async fn compact(&self) {
        let Ok(_one) = self.compacting.try_lock() else { return };
        if let Err(error) = self.seal().await {
            tracing::warn!(%error, "failed to compact the log of a file tree; will retry");
        }
    }

    /// Seals the log. The node whose seal comes first creates the next one.
    async fn seal(&self) -> Result<(), FileError> {
        let at = {
            let state = self.state.lock();
            if state.followed.is_restoring() {
                return Ok(());
            }
            state.followed.sealed().is_none().then(|| state.followed.log())
        };
        let Some(at) = at else { return self.take_over().await };
        let seal = TreeRecord::Seal.encode(&[]);
        let Some(offset) = self.keeper()?.append(at, seal.clone(), false).await? else {
            return self.read_to_end().await;
        };
        self.read_to_end().await?;
        let is_first = self.state.lock().followed.next() == (at + offset + seal.len() as u64, 0);
        if is_first { self.create_next_log().await } else { Ok(()) }
    }

    /// Returns when the log is not sealed, so that a record can be appended.
    pub(super) async fn ensure_open_log(&self) -> Result<(), FileError> {
        if self.state.lock().followed.sealed().is_none() {
            return Ok(());
        }
        let _one = self.compacting.lock().await;
        // Other errors would be mistaken for the result of the caller's change.
        self.take_over().await.map_err(|error| match error {
            FileError::Full => error,
            _ => FileError::Unavailable,
        })
    }

    /// Waits for the log that follows a seal, and creates it if the node that sealed does not.
    async fn take_over(&self) -> Result<(), FileError> {
        let (sealed, (_, len)) = {
            let state = self.state.lock();
            (state.followed.sealed(), state.followed.sizes())
        };
        let patience = PATIENCE + Duration::from_millis(len * 1_000 / SLOWEST_RATE);
        let until = Instant::now() + patience.min(MAX_PATIENCE);
        loop {
            self.read_to_end().await?;
            if sealed.is_none() || self.state.lock().followed.sealed() != sealed {
                return Ok(());
            }
            if Instant::now() >= until {
                return self.create_next_log().await;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn read_to_end(&self) -> Result<(), FileError> {
        let _one = self.refreshes.following.lock().await;
        self.catch_up(u64::MAX).await.map(drop)
    }

    /// Creates the log that follows the sealed one. If several nodes try, the first one wins.
    async fn create_next_log(&self) -> Result<(), FileError> {
        debug_assert!(self.compacting.try_lock().is_err(), "the caller holds the compaction lock");
        let log = self.keeper()?;
        let (sealed, old, new) = {
            let state = self.state.lock();
            let Some(old) = state.followed.sealed() else { return Ok(()) };
            (Arc::clone(&state.followed.tree), old, state.followed.next().0)
        };
        let (mut tree, mut packs) = (FileTree::clone(&sealed), Vec::new());
        if let Err(error) = self.repack(&mut tree, old, &mut packs).await {
            log.forget(packs);
            return Err(error);
        }
        debug_assert_eq!(tree.usage().in_log(), 0, "a snapshot must not refer to the old log");
        let unused = sealed.usage().pieces().map(|(piece, _)| piece);
        let unused: Vec<PieceId> = unused.filter(|piece| !tree.usage().uses(*piece)).collect();
        let image = records(tree.image());
        drop((sealed, tree));
        // After an error, the new log may exist and refer to the packs, so leave them to the sweep.
        let has_won = log.follow(old, new, image).await?;
        log.forget(if has_won { unused } else { packs });
        self.read_to_end().await
    }

    /// Moves data to new packs in file order, and adds their ids to `packs`.
    async fn repack(
        &self,
        tree: &mut FileTree,
        log: u64,
        packs: &mut Vec<PieceId>,
    ) -> Result<(), FileError> {
        let mut moved = extents_to_move(tree).into_iter().peekable();
        while moved.peek().is_some() {
            let (mut group, mut size) = (Vec::new(), 0);
            while size < PACK
                && let Some((file, part)) = moved.next()
            {
                group.push((file, size, part));
                size += part.len;
            }
            let mut data = vec![0; size as usize];
            let parts = group.iter().map(|(_, at, part)| (*at as usize, *part)).collect();
            if !self.gather(parts, log, &mut data).await? {
                // Another node has finished this compaction, and deleted what it moved.
                return Err(FileError::Unavailable);
            }
            let pack = PieceId::compacted(u32::try_from(size).map_err(|_| FileError::TooBig)?);
            packs.push(pack);
            self.keeper()?.put(pack, vec![data.into()]).await?;
            tree.relocate(group.into_iter().map(|(file, at, part)| {
                (file, FileExtent { from: ByteSource::Piece(pack, at), ..part })
            }));
        }
        Ok(())
    }
}

/// The packs of which at least a quarter is garbage, with their live bytes, emptiest first.
fn sparse_packs(tree: &FileTree) -> Vec<(PieceId, u64)> {
    let is_sparse = |(piece, live): &(PieceId, u64)| live * 4 <= u64::from(piece.pack) * 3;
    let mut packs: Vec<_> = tree.usage().pieces().filter(is_sparse).collect();
    packs.sort_unstable_by_key(|(piece, live)| (live * 1_000 / u64::from(piece.pack), *piece));
    let mut total = 0;
    packs.retain(|(_, live)| {
        total += live;
        total <= MAX_REPACKED
    });
    packs
}

/// The extents that are in the log, are in sparse packs or are fragments, sorted by file and
/// offset.
fn extents_to_move(tree: &FileTree) -> Vec<(Inode, FileExtent)> {
    let sparse: HashSet<PieceId> = sparse_packs(tree).into_iter().map(|(pack, _)| pack).collect();
    let mut moved = Vec::new();
    for (file, extents) in tree.files() {
        let (mut parts, mut before) = (extents.parts().peekable(), None);
        while let Some(part) = parts.next() {
            let is_fragment = extents.count() > MANY_EXTENTS
                && (before.is_some_and(|before| can_merge(&before, &part))
                    || parts.peek().is_some_and(|after| can_merge(&part, after)));
            let moves = match part.from {
                ByteSource::Log(_) => true,
                ByteSource::Piece(piece, _) => is_fragment || sparse.contains(&piece),
            };
            moved.extend(moves.then_some((file, part)));
            before = Some(part);
        }
    }
    moved.sort_unstable_by_key(|(file, part)| (*file, part.off));
    moved
}

fn can_merge(first: &FileExtent, second: &FileExtent) -> bool {
    first.end() == second.off && first.len.max(second.len) < FRAGMENT
}

/// Splits a snapshot into records of bounded size.
fn records(items: Vec<ImageItem>) -> Vec<Bytes> {
    let cost = |item: &ImageItem| match item {
        ImageItem::Names(_, rows) => rows.iter().map(|(_, name, _)| name.len() + 40).sum(),
        ImageItem::Parts(_, rows) => rows.len() * 64,
        ImageItem::Locks(_, held) => held.len() * 64,
        ImageItem::Last(.., results) => results.len() * 16,
        ImageItem::Entry(_, EntryImage::Link(target), _) => target.len(),
        _ => 0,
    };
    let (mut records, mut some, mut size) = (Vec::new(), Vec::new(), 0);
    for item in items {
        let cost = size_of::<ImageItem>() + cost(&item);
        if size + cost > RECORD && !some.is_empty() {
            records.push(TreeRecord::Image(std::mem::take(&mut some)).encode(&[]));
            size = 0;
        }
        size += cost;
        some.push(item);
    }
    records.push(TreeRecord::Image(some).encode(&[]));
    records
}
