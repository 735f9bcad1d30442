//! Writes the file tree of each user to a backup.

use std::collections::HashSet;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};

use super::shared::{file_error, tree_owners};
use super::sink::RecordSink;
use crate::api::backup::MAX_PAYLOAD;
use crate::api::backup::record::{BackupAttributes, BackupName, BackupRecord};
use crate::errno::Errno;
use crate::files::change::Inode;
use crate::files::export::{
    CopyBatch, ExportedEntry, FileCopy, FileCopyError, MAX_COPY_CHUNK, TreeExport,
};
use crate::files::{FileKind, FileMetadata, FileTrees};
use crate::gateway::error::ApiError;
use crate::handles::NodeHandles;
use crate::id::Name;

/// The number of entries that are prepared concurrently, since each may need a request.
const CONCURRENT_READS: usize = 32;
/// Files up to this size are read ahead.
const MAX_PREFETCH_BYTES: u64 = 256 << 10;

const _: () = assert!(MAX_COPY_CHUNK <= MAX_PAYLOAD as u64);

type BatchResult = Result<Option<CopyBatch>, FileCopyError>;
/// An entry and, for a regular file, its copy with the first batch if that was read ahead.
type PreparedEntry = (ExportedEntry, Option<(FileCopy, Option<BatchResult>)>);

pub async fn export(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), ApiError> {
    for user in tree_owners(handles).await? {
        let tree = TreeExport::open(handles.files.user_tree(&user)).await;
        export_tree(&user, tree.map_err(|error| file_error(&user, error))?, sink).await?;
    }
    Ok(())
}

async fn export_tree(
    user: &Name,
    mut tree: TreeExport,
    sink: &mut RecordSink,
) -> Result<(), ApiError> {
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
            prepared.push_back(prepare(entry, copy));
        }
        let Some((found, copy)) = prepared.next().await else { return Ok(()) };
        let ExportedEntry { parent, name, metadata, target } = found;
        let entry = BackupName { id: metadata.inode, parent, name: name.to_string() };
        let attributes = attributes(&metadata);
        match (copy, target) {
            _ if linked.contains(&entry.id) => {
                sink.push(BackupRecord::HardLink { entry }, &[]).await?
            }
            (Some((copy, first)), _) => {
                if !export_file(user, entry, (copy, first), sink).await? {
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

/// Returns `false` if the file was deleted before it could be read.
async fn export_file(
    user: &Name,
    entry: BackupName,
    (mut copy, mut first): (FileCopy, Option<BatchResult>),
    sink: &mut RecordSink,
) -> Result<bool, ApiError> {
    let mut is_open = false;
    loop {
        let batch = match first.take() {
            Some(batch) => batch,
            None => copy.next_batch().await,
        };
        let batch = batch.map_err(|error| {
            ApiError::new(Errno::Unavailable, format!("file {:?} of {user}: {error}", entry.name))
        })?;
        let Some(batch) = batch else {
            if is_open {
                sink.push(BackupRecord::Discard, &[]).await?;
            }
            return Ok(false);
        };
        if !std::mem::replace(&mut is_open, true) {
            if let Some((metadata, content)) = whole_content(&batch) {
                let attributes = attributes(metadata);
                sink.push(BackupRecord::File { entry, attributes }, content).await?;
                return Ok(true);
            }
            sink.push(BackupRecord::OpenFile { entry: entry.clone() }, &[]).await?;
        }
        if let Some(size) = batch.truncate {
            sink.push(BackupRecord::Truncate { size }, &[]).await?;
        }
        for (offset, bytes) in batch.chunks {
            sink.push(BackupRecord::Data { offset }, &bytes).await?;
        }
        if let Some(metadata) = batch.complete {
            let (size, attributes) = (metadata.size, attributes(&metadata));
            sink.push(BackupRecord::CloseFile { size, attributes }, &[]).await?;
            return Ok(true);
        }
    }
}

/// The content of a file, if its first batch has all of it in one chunk.
fn whole_content(batch: &CopyBatch) -> Option<(&FileMetadata, &[u8])> {
    let metadata = batch.complete.as_ref()?;
    let content = match &batch.chunks[..] {
        [] => &[][..],
        [(0, bytes)] => bytes,
        _ => return None,
    };
    (content.len() as u64 == metadata.size).then_some((metadata, content))
}

fn attributes(metadata: &FileMetadata) -> BackupAttributes {
    let found = metadata.attributes;
    BackupAttributes { mode: found.mode, accessed_ns: found.accessed, modified_ns: found.modified }
}
