//! Log compaction. A node seals the log, moves the file data in it to packs, and creates the next
//! log, which begins with a snapshot of the tree. Reads continue in the meantime, but writes wait
//! for the new log.
//!
//! Damaged data does not stop a compaction. In a piece, it stays where it is. In the log, it is
//! replaced by [`PieceId::DAMAGED`], so that reading that part of its file continues to fail. While a
//! node is down, the compaction fails instead, because that node may have an intact copy.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::TreeMount;
use crate::change::{ByteSource, Inode, PieceId, TreeRecord, TreeSnapshotEntry, TreeSnapshotItem};
use crate::error::FileError;
use crate::tree::FileTree;
use crate::tree::extents::FileExtent;

/// A large log is compacted once it is this many times as large as its snapshot.
const GROWTH_FACTOR: u64 = 4;
/// A log is also compacted to free at least this many bytes and a quarter of what it rewrites.
const MIN_GARBAGE: u64 = 32 << 10;
const PACK_SIZE: u64 = 8 << 20;
/// Limits the data that one compaction moves out of old packs, because writes wait for it.
const MAX_REPACKED_BYTES: u64 = 64 << 20;
/// In a file with many extents, adjacent extents below this length are merged, because each takes
/// about 100 bytes of memory on every node.
const FRAGMENT_SIZE: u64 = 512;
const MANY_EXTENTS: usize = 256;
/// The approximate size of one record of a snapshot.
const SNAPSHOT_RECORD_SIZE: usize = 512 << 10;
/// How long a writer waits for another node's compaction before it takes over. The time to rewrite
/// the log at [`MIN_REWRITE_RATE`] bytes per second is added, up to a limit.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(1);
const MIN_REWRITE_RATE: u64 = 4 << 20;
const MAX_TAKEOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a waiting writer checks for the next log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl TreeMount {
    pub(crate) async fn compact_if_large(&self) {
        let (snapshot, log_size) = self.state.lock().replay.sizes();
        let is_large = self.log.as_ref().is_some_and(|log| log_size >= log.min_compaction_size());
        if is_large && log_size >= snapshot.saturating_mul(GROWTH_FACTOR) {
            self.compact().await;
        }
    }

    /// Compacts the log if this node changed the tree and that frees enough storage.
    pub(crate) async fn compact_if_wasteful(&self) {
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
        let (tree, (snapshot, log_size)) = (&state.replay.tree, state.replay.sizes());
        let sparse = sparse_packs(tree, &self.damaged_pieces.lock());
        let in_packs = sparse.into_iter().map(|(pack, live)| u64::from(pack.pack_len) - live);
        let in_log = tree.usage().in_log();
        let rewritten = snapshot - state.replay.stale_snapshot_bytes() + in_log;
        let garbage = log_size.saturating_sub(rewritten) + in_packs.sum::<u64>();
        garbage >= MIN_GARBAGE.max(rewritten / 4)
    }

    async fn compact(&self) {
        let Ok(_guard) = self.compacting.try_lock() else { return };
        if let Err(error) = self.seal().await {
            tracing::warn!(%error, "failed to compact the log of a file tree; will retry");
        }
    }

    /// Seals the log. The node whose seal comes first creates the next one.
    async fn seal(&self) -> Result<(), FileError> {
        let log = {
            let state = self.state.lock();
            if state.replay.is_restoring() {
                return Ok(());
            }
            state.replay.sealed().is_none().then(|| state.replay.log())
        };
        let Some(log) = log else { return self.take_over().await };
        let seal = TreeRecord::Seal.encode(&[]);
        let Some(offset) = self.shared_log()?.append(log, seal.clone(), false).await? else {
            return self.read_to_end().await;
        };
        self.read_to_end().await?;
        let is_first =
            self.state.lock().replay.next_read() == (log + offset + seal.len() as u64, 0);
        if is_first { self.create_next_log().await } else { Ok(()) }
    }

    /// Returns when the log is not sealed, so that a record can be appended.
    pub(crate) async fn ensure_open_log(&self) -> Result<(), FileError> {
        if self.state.lock().replay.sealed().is_none() {
            return Ok(());
        }
        let _guard = self.compacting.lock().await;
        // Other errors would be mistaken for the result of the caller's change.
        self.take_over().await.map_err(|error| match error {
            FileError::NoSpace | FileError::Damaged | FileError::Irreparable => error,
            _ => FileError::Unavailable,
        })
    }

    /// Waits for the log that follows a seal, and creates it if the node that sealed does not.
    async fn take_over(&self) -> Result<(), FileError> {
        let (sealed, (_, len)) = {
            let state = self.state.lock();
            (state.replay.sealed(), state.replay.sizes())
        };
        let timeout = TAKEOVER_TIMEOUT + Duration::from_millis(len * 1_000 / MIN_REWRITE_RATE);
        let deadline = Instant::now() + timeout.min(MAX_TAKEOVER_TIMEOUT);
        loop {
            self.read_to_end().await?;
            if sealed.is_none() || self.state.lock().replay.sealed() != sealed {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return self.create_next_log().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_to_end(&self) -> Result<(), FileError> {
        let _guard = self.refreshes.replay_lock.lock().await;
        self.catch_up(u64::MAX).await.map(drop)
    }

    /// Creates the log that follows the sealed one. If several nodes try, the first one wins.
    async fn create_next_log(&self) -> Result<(), FileError> {
        debug_assert!(self.compacting.try_lock().is_err(), "the caller holds the compaction lock");
        let log = self.shared_log()?;
        let (sealed, old, new) = {
            let state = self.state.lock();
            let Some(old) = state.replay.sealed() else { return Ok(()) };
            (Arc::clone(&state.replay.tree), old, state.replay.next_read().0)
        };
        let (mut tree, mut packs) = (FileTree::clone(&sealed), Vec::new());
        if let Err(error) = self.repack(&mut tree, old, &mut packs).await {
            log.delete_pieces(packs);
            return Err(error);
        }
        debug_assert_eq!(tree.usage().in_log(), 0, "a snapshot must not refer to the old log");
        let unused = sealed.usage().pieces().map(|(piece, _)| piece);
        let unused: Vec<PieceId> = unused.filter(|piece| !tree.usage().uses(*piece)).collect();
        let snapshot = encode_snapshot(tree.snapshot());
        drop((sealed, tree));
        // After an error, the new log may exist and refer to the packs, so leave them to the sweep.
        let has_won = log.create_next(old, new, snapshot).await?;
        log.delete_pieces(if has_won { unused } else { packs });
        self.read_to_end().await
    }

    /// Moves data to new packs in file order, and adds their ids to `packs`.
    async fn repack(
        &self,
        tree: &mut FileTree,
        log: u64,
        packs: &mut Vec<PieceId>,
    ) -> Result<(), FileError> {
        let damaged = self.damaged_pieces.lock().clone();
        let mut moved = extents_to_move(tree, &damaged).into_iter().peekable();
        while moved.peek().is_some() {
            let (mut group, mut size) = (Vec::new(), 0);
            while size < PACK_SIZE
                && let Some((file, extent)) = moved.next()
            {
                group.push((file, size, extent));
                size += extent.len;
            }
            let mut data = vec![0; size as usize];
            let parts = group.iter().map(|(_, at, extent)| (*at as usize, *extent)).collect();
            let is_present = match self.gather(parts, log, &mut data).await {
                Err(FileError::Damaged | FileError::Irreparable) => {
                    self.gather_intact(tree, log, &mut group, &mut data).await?
                }
                gathered => gathered?,
            };
            if !is_present {
                // Another node has finished this compaction, and deleted what it moved.
                return Err(FileError::Unavailable);
            }
            if group.is_empty() {
                continue;
            }
            let len = u32::try_from(data.len()).map_err(|_| FileError::TooLarge)?;
            let pack = PieceId::compacted(len);
            packs.push(pack);
            self.shared_log()?.put_piece(pack, vec![data.into()]).await?;
            tree.relocate(group.into_iter().map(|(file, at, extent)| {
                (file, FileExtent { source: ByteSource::Piece(pack, at), ..extent })
            }));
        }
        Ok(())
    }

    /// Whether a compaction has replaced damaged data that a file with a name still lacks.
    pub async fn has_lost_data(&self) -> Result<bool, FileError> {
        self.refresh().await?;
        let tree = &self.state.lock().replay.tree;
        let is_lost =
            |extent: FileExtent| matches!(extent.source, ByteSource::Piece(PieceId::DAMAGED, _));
        Ok(tree.usage().uses(PieceId::DAMAGED)
            && tree
                .files()
                .any(|(file, extents)| tree.is_linked(file) && extents.iter().any(is_lost)))
    }

    /// Reads the extents of a pack one by one, and leaves the damaged ones out of `group` and
    /// `data`. Returns false if an extent has been deleted.
    async fn gather_intact(
        &self,
        tree: &mut FileTree,
        log: u64,
        group: &mut Vec<(Inode, u64, FileExtent)>,
        data: &mut Vec<u8>,
    ) -> Result<bool, FileError> {
        let mut size = 0;
        for (file, _, extent) in std::mem::take(group) {
            let target = &mut data[size..size + extent.len as usize];
            match (self.fetch_exact(extent.source, log, target).await, extent.source) {
                (Ok(true), _) => {
                    group.push((file, size as u64, extent));
                    size += extent.len as usize;
                }
                (Ok(false), _) => return Ok(false),
                (Err(FileError::Damaged | FileError::Irreparable), ByteSource::Piece(piece, _)) => {
                    self.damaged_pieces.lock().insert(piece);
                }
                (Err(FileError::Irreparable), ByteSource::Log(_)) => {
                    tracing::error!(
                        inode = ?file,
                        offset = extent.off,
                        len = extent.len,
                        "a part of a file is damaged on all replicas; reading it fails until it \
                         is overwritten"
                    );
                    let source = ByteSource::Piece(PieceId::DAMAGED, extent.off);
                    tree.relocate([(file, FileExtent { source, ..extent })]);
                }
                (Err(error), _) => return Err(error),
            }
        }
        data.truncate(size);
        Ok(true)
    }
}

/// The packs of which at least a quarter is garbage, with their live bytes, emptiest first.
fn sparse_packs(tree: &FileTree, damaged: &HashSet<PieceId>) -> Vec<(PieceId, u64)> {
    let is_sparse = |(piece, live): &(PieceId, u64)| live * 4 <= u64::from(piece.pack_len) * 3;
    let mut packs: Vec<_> = tree.usage().pieces().filter(is_sparse).collect();
    packs.retain(|(pack, _)| !damaged.contains(pack));
    packs.sort_unstable_by_key(|(piece, live)| (live * 1_000 / u64::from(piece.pack_len), *piece));
    let mut total = 0;
    packs.retain(|(_, live)| {
        total += live;
        total <= MAX_REPACKED_BYTES
    });
    packs
}

/// The extents that are in the log, in sparse packs or fragments, sorted by file and offset.
fn extents_to_move(tree: &FileTree, damaged: &HashSet<PieceId>) -> Vec<(Inode, FileExtent)> {
    let sparse: HashSet<PieceId> =
        sparse_packs(tree, damaged).into_iter().map(|(pack, _)| pack).collect();
    let mut moved = Vec::new();
    for (file, extents) in tree.files() {
        let (mut parts, mut before) = (extents.iter().peekable(), None);
        while let Some(extent) = parts.next() {
            let is_fragment = extents.count() > MANY_EXTENTS
                && (before.is_some_and(|before| can_merge(&before, &extent))
                    || parts.peek().is_some_and(|after| can_merge(&extent, after)));
            let moves = match extent.source {
                ByteSource::Log(_) => true,
                ByteSource::Piece(piece, _) if damaged.contains(&piece) => false,
                ByteSource::Piece(piece, _) => is_fragment || sparse.contains(&piece),
            };
            moved.extend(moves.then_some((file, extent)));
            before = Some(extent);
        }
    }
    moved.sort_unstable_by_key(|(file, extent)| (*file, extent.off));
    moved
}

fn can_merge(first: &FileExtent, second: &FileExtent) -> bool {
    first.end() == second.off && first.len.max(second.len) < FRAGMENT_SIZE
}

/// Splits a snapshot into records of bounded size.
fn encode_snapshot(items: Vec<TreeSnapshotItem>) -> Vec<Bytes> {
    let cost = |item: &TreeSnapshotItem| match item {
        TreeSnapshotItem::DirectoryEntries(_, rows) => {
            rows.iter().map(|(_, name, _)| name.len() + 40).sum()
        }
        TreeSnapshotItem::Extents(_, rows) => rows.len() * 64,
        TreeSnapshotItem::Locks(_, held) => held.len() * 64,
        TreeSnapshotItem::LastRecord(.., results) => results.len() * 16,
        TreeSnapshotItem::Entry(_, TreeSnapshotEntry::Link(target), _) => target.len(),
        _ => 0,
    };
    let (mut records, mut batch, mut size) = (Vec::new(), Vec::new(), 0);
    for item in items {
        let cost = size_of::<TreeSnapshotItem>() + cost(&item);
        if size + cost > SNAPSHOT_RECORD_SIZE && !batch.is_empty() {
            records.push(TreeRecord::Snapshot(std::mem::take(&mut batch)).encode(&[]));
            size = 0;
        }
        size += cost;
        batch.push(item);
    }
    records.push(TreeRecord::Snapshot(batch).encode(&[]));
    records
}
