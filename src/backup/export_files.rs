//! Writes one instant of the file tree of each user to a backup.

use std::collections::HashSet;
use std::time::Duration;

use faasm_files::change::Inode;
use faasm_files::{
    CopyBatch, ExportedEntry, FileCopy, FileError, FileKind, FileMetadata, FileTrees,
    MAX_COPY_CHUNK, PinnedReadError, TreeExport,
};
use faasm_handles::{ComponentError, NodeHandles};
use faasm_types::id::Name;
use faasm_wire::protocol::PROTOCOL_0_4;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};

use crate::error::{BackupError, file_error};
use crate::format::MAX_PAYLOAD;
use crate::format::record::{BackupAttributes, BackupName, BackupRecord, MissingItem};
use crate::shared::{outlast_outage, tree_owners};
use crate::sink::RecordSink;

/// How long a tree stays pinned after the node that backs it up has failed. It outlasts a failover.
const PIN_LEASE: Duration = Duration::from_secs(60);
/// The number of entries that are prepared concurrently, since each may need a request.
const CONCURRENT_READS: usize = 32;
/// Files up to this size are read ahead.
const MAX_PREFETCH_BYTES: u64 = 256 << 10;

const _: () = assert!(MAX_COPY_CHUNK <= MAX_PAYLOAD as u64);

type BatchResult = Result<CopyBatch, PinnedReadError>;
/// An entry and, for a regular file, its copy with the first batch if that was read ahead.
type PreparedEntry = (ExportedEntry, Option<(FileCopy, Option<BatchResult>)>);

pub async fn export(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), BackupError> {
    for user in tree_owners(handles).await? {
        let pin = || async {
            match handles.files.user_tree(&user).pin(PIN_LEASE).await {
                Err(FileError::Damaged | FileError::Irreparable) => Ok(None),
                pinned => pinned.map(Some).map_err(|error| file_error(&user, error)),
            }
        };
        match outlast_outage(handles, pin).await? {
            Some(pinned) => export_tree(handles, &user, TreeExport::new(pinned), sink).await?,
            None => {
                let what = format!("the file tree of {user}");
                sink.push_missing(MissingItem::damaged(what)).await?;
            }
        }
    }
    Ok(())
}

async fn export_tree(
    handles: &NodeHandles,
    user: &Name,
    mut tree: TreeExport,
    sink: &mut RecordSink,
) -> Result<(), BackupError> {
    let failed = |error| file_error(user, error);
    let root = tree.root().map_err(failed)?;
    let record = BackupRecord::Tree {
        user: user.to_string(),
        id: root.inode,
        attributes: attributes(&root),
    };
    sink.push(record, &[]).await?;
    // The entries with several names that the backup has.
    let mut linked: HashSet<Inode> = HashSet::new();
    let mut prepared = FuturesOrdered::new();
    loop {
        while prepared.len() < CONCURRENT_READS
            && let Some(entry) = tree.next_entry().map_err(failed)?
        {
            let is_file = entry.metadata.kind == FileKind::File;
            let copy = is_file.then(|| tree.copy(&entry)).transpose().map_err(failed)?;
            // A task, so that no read stays in flight while the client is stalled.
            prepared.push_back(handles.net.runtime().spawn(prepare(entry, copy)));
        }
        let Some(next) = prepared.next().await else { return Ok(()) };
        let (found, copy) = next.map_err(ComponentError::internal)?;
        let ExportedEntry { parent, name, metadata, target } = found.clone();
        let entry = BackupName { id: metadata.inode, parent, name: name.to_string() };
        let attributes = attributes(&metadata);
        match (copy, target) {
            _ if linked.contains(&entry.id) => {
                sink.push(BackupRecord::HardLink { entry }, &[]).await?
            }
            (Some(copy), _) => {
                if let Err(error) = export_file(entry, &metadata, copy, sink).await? {
                    let path = format!("{user}{}", tree.path(&found).map_err(failed)?);
                    sink.push_missing(missing_file(handles, &path, error)?).await?;
                    continue;
                }
            }
            (None, Some(target)) => {
                let target = target.to_string();
                sink.push(BackupRecord::Symlink { entry, attributes, target }, &[]).await?;
            }
            (None, None) => sink.push(BackupRecord::Directory { entry, attributes }, &[]).await?,
        }
        if metadata.attributes.links > 1 {
            linked.insert(metadata.inode);
        }
    }
}

fn prepare(entry: ExportedEntry, copy: Option<FileCopy>) -> BoxFuture<'static, PreparedEntry> {
    let prepared = async move {
        let Some(mut copy) = copy else { return (entry, None) };
        let first = match entry.metadata.size <= MAX_PREFETCH_BYTES {
            true => Some(copy.next_batch().await),
            false => None,
        };
        (entry, Some((copy, first)))
    };
    prepared.boxed()
}

/// A backup continues without a file only if the cluster has lost it.
fn missing_file(
    handles: &NodeHandles,
    path: &str,
    error: PinnedReadError,
) -> Result<MissingItem, BackupError> {
    let what = format!("file {path:?}");
    let remedy = match error {
        PinnedReadError::Lost => {
            return Ok(MissingItem { what, reason: error.to_string(), blob: None });
        }
        PinnedReadError::File(FileError::Damaged | FileError::Irreparable) => {
            return Ok(MissingItem::damaged(what));
        }
        PinnedReadError::File(_) => "try again",
        PinnedReadError::NotRetained
            if handles.consensus.cluster_version().allows(PROTOCOL_0_4) =>
        {
            "this node was cut off, the disks are full, or the user was removed; try again"
        }
        PinnedReadError::NotRetained => {
            "older nodes retain nothing for a backup, so pause the writers, or upgrade all nodes \
             and run `faasm upgrade finalize`"
        }
    };
    Err(BackupError::UnreadableFile { what, error, remedy })
}

/// The inner error means that the file could not be read, and that the backup has none of it.
async fn export_file(
    entry: BackupName,
    metadata: &FileMetadata,
    (mut copy, mut first): (FileCopy, Option<BatchResult>),
    sink: &mut RecordSink,
) -> Result<Result<(), PinnedReadError>, BackupError> {
    let (size, attributes, mut is_open) = (metadata.size, attributes(metadata), false);
    loop {
        let batch = match first.take() {
            Some(batch) => batch,
            None => copy.next_batch().await,
        };
        if batch.is_err() && is_open {
            sink.push(BackupRecord::Discard, &[]).await?;
        }
        let Ok(batch) = batch else { return Ok(batch.map(drop)) };
        if !std::mem::replace(&mut is_open, true) {
            if let Some(content) = whole_content(&batch, size) {
                return sink.push(BackupRecord::File { entry, attributes }, content).await.map(Ok);
            }
            sink.push(BackupRecord::OpenFile { entry: entry.clone() }, &[]).await?;
        }
        for (offset, bytes) in batch.chunks {
            sink.push(BackupRecord::Data { offset }, &bytes).await?;
        }
        if batch.is_last {
            return sink.push(BackupRecord::CloseFile { size, attributes }, &[]).await.map(Ok);
        }
    }
}

/// The content of a file, if its first batch has all of it in one chunk.
fn whole_content(batch: &CopyBatch, size: u64) -> Option<&[u8]> {
    let content = match &batch.chunks[..] {
        [] => &[][..],
        [(0, bytes)] => bytes,
        _ => return None,
    };
    (content.len() as u64 == size).then_some(content)
}

fn attributes(metadata: &FileMetadata) -> BackupAttributes {
    let found = metadata.attributes;
    BackupAttributes { mode: found.mode, accessed_ns: found.accessed, modified_ns: found.modified }
}
