//! JSON responses about files, and the mapping of file errors to HTTP.

use std::collections::HashSet;
use std::sync::Arc;

use faasm_api::files::{FileView, FilesView, UsageView};
use faasm_api::times::format_timestamp;
use faasm_api::values::etag;
use faasm_files::bulk::TreeWalk;
use faasm_files::change::Inode;
use faasm_files::tree::{EntryKind, FileTree};
use faasm_files::{EntryCondition, FileError, FileKind, FileMetadata, TreeMount};
use faasm_types::errno::Errno;
use faasm_wire::state::ValueVersion;
use http::StatusCode;

use super::params::FilePath;
use crate::error::ApiError;

/// The version of a file's content: its inode number and the log position of its last change.
pub fn version(metadata: &FileMetadata) -> ValueVersion {
    ValueVersion { generation: metadata.inode, seq: metadata.attributes.version }
}

pub fn view(tree: &FileTree, name: &str, number: Inode) -> Result<FileView, FileError> {
    let metadata = tree.metadata(number)?;
    let target = match &tree.entry(number)?.kind {
        EntryKind::Link(target) => Some(target.to_string()),
        _ => None,
    };
    let kind = match metadata.kind {
        FileKind::Directory => "folder",
        FileKind::File => "file",
        FileKind::Link => "link",
    };
    Ok(FileView {
        name: name.to_owned(),
        kind: kind.to_owned(),
        size: metadata.size,
        mode: format!("{:04o}", metadata.attributes.mode),
        modified: format_timestamp(metadata.attributes.modified),
        target,
        etag: (metadata.kind == FileKind::File).then(|| etag(version(&metadata))),
    })
}

/// Lists one page of a directory, in order, starting after the name `after`.
pub fn list_directory(
    tree: &FileTree,
    directory: Inode,
    (after, limit): (&str, usize),
) -> Result<FilesView, FileError> {
    let mut names = tree.directory(directory)?.sorted_after(after);
    let page = names.by_ref().take(limit).map(|(name, number)| view(tree, name, number));
    let files = page.collect::<Result<Vec<_>, _>>()?;
    let next = names.next().and(files.last()).map(|last| last.name.clone());
    Ok(FilesView { files, next })
}

/// Sums the usage of an entry and everything below it.
pub async fn usage(mount: Arc<TreeMount>, first: FileMetadata) -> Result<UsageView, FileError> {
    let mut usage = UsageView { files: 0, directories: 0, links: 0, bytes: 0 };
    let (mut walk, mut next) = (TreeWalk::new(mount, first.inode), Some(first));
    // A file with several hard links counts once.
    let mut linked = HashSet::new();
    while let Some(metadata) = next {
        match metadata.kind {
            FileKind::Directory => usage.directories += 1,
            FileKind::Link => usage.links += 1,
            FileKind::File if metadata.attributes.links > 1 && !linked.insert(metadata.inode) => {}
            FileKind::File => {
                usage.files += 1;
                usage.bytes += metadata.size;
            }
        }
        next = walk.next().await?.map(|entry| entry.metadata);
    }
    Ok(usage)
}

/// Adds the path, an HTTP status and a hint to a file error.
pub fn api_error(error: FileError, path: &FilePath) -> ApiError {
    let with_hint = |code, hint: &str| ApiError::new(code, format!("{path}: {error}{hint}"));
    match error {
        FileError::NotFound => with_hint(
            Errno::NoEnt,
            &format!("; list the files with `faasm files ls {}`", path.user),
        ),
        FileError::Exists | FileError::NotDirectory => with_hint(Errno::Exist, ""),
        FileError::IsDirectory => with_hint(Errno::Exist, "; expected a file"),
        FileError::NotEmpty => with_hint(
            Errno::Exist,
            "; remove it with its contents using ?recursive or `faasm files rm -r`",
        ),
        FileError::NoSpace => {
            with_hint(Errno::Full, " for more files").with_status(StatusCode::INSUFFICIENT_STORAGE)
        }
        FileError::Quota => with_hint(Errno::Quota, "").with_status(StatusCode::FORBIDDEN),
        FileError::TooLarge => with_hint(Errno::TooBig, ""),
        FileError::Locked | FileError::LockLost => with_hint(Errno::Locked, ""),
        FileError::NameTooLong => with_hint(
            Errno::Inval,
            "; the limit is 255 bytes for a name and 4,096 for a path or link target",
        ),
        FileError::Invalid | FileError::Loop => with_hint(Errno::Inval, ""),
        FileError::Outside | FileError::Denied | FileError::ReadOnly => with_hint(Errno::Perm, ""),
        FileError::Damaged | FileError::Irreparable => with_hint(
            Errno::Io,
            "; start any nodes that are down, or replace the file, delete it or restore it from a \
             backup",
        ),
        FileError::Unavailable => with_hint(
            Errno::Unavailable,
            "; a change may still have been applied; check the nodes with `faasm nodes`",
        ),
    }
}

/// Like [`api_error`], for a request that has not begun to change the tree.
pub fn error_before_change(error: FileError, path: &FilePath) -> ApiError {
    if error != FileError::Unavailable {
        return api_error(error, path);
    }
    let detail =
        format!("{path}: {error}; nothing was changed; check the nodes with `faasm nodes`");
    ApiError::new(Errno::Unavailable, detail).without_effect()
}

/// Like [`api_error`], for a conditional change, which fails with `Exists` if its condition does not
/// hold.
pub fn conditional_api_error(error: FileError, path: &FilePath) -> ApiError {
    if error == FileError::Exists { precondition_failed(path) } else { api_error(error, path) }
}

/// The error of a request that had begun to change the tree.
pub fn interrupted(error: FileError, path: &FilePath) -> ApiError {
    let cause = api_error(error, path);
    let detail =
        format!("{path}: {error}; some entries may have been written, so repeat the request");
    ApiError::new(cause.error().code, detail).with_status(cause.status())
}

/// Fails early if a condition does not hold now. The tree evaluates it again when it applies the change.
pub fn check(
    condition: &EntryCondition,
    entry: Option<&FileMetadata>,
    path: &FilePath,
) -> Result<(), ApiError> {
    if condition.holds(entry) { Ok(()) } else { Err(precondition_failed(path)) }
}

pub fn precondition_failed(path: &FilePath) -> ApiError {
    let detail = format!(
        "{path} does not satisfy If-Match, If-None-Match or If-Unmodified-Since; nothing was \
         changed"
    );
    ApiError::new(Errno::Exist, detail).with_status(StatusCode::PRECONDITION_FAILED)
}
