//! JSON responses about files, and the mapping of file errors to HTTP.

use std::collections::HashSet;
use std::sync::Arc;

use http::StatusCode;

use super::asked::FilePath;
use super::walk::TreeWalk;
use crate::api::files::{FileView, FilesView, UsageView};
use crate::api::times::moment;
use crate::api::values::etag;
use crate::errno::Errno;
use crate::files::change::Inode;
use crate::files::conditional::EntryCondition;
use crate::files::tree::{EntryKind, FileTree};
use crate::files::{FileAbout, FileError, FileKind, TreeMount};
use crate::gateway::error::ApiError;
use crate::wire::state::ValueVersion;

/// The version of a file's content: its inode number and the log position of its last change.
pub fn version(about: &FileAbout) -> ValueVersion {
    ValueVersion { generation: about.number, seq: about.facts.version }
}

pub fn view(tree: &FileTree, name: &str, number: Inode) -> Result<FileView, FileError> {
    let about = tree.about(number)?;
    let target = match &tree.entry(number)?.kind {
        EntryKind::Link(target) => Some(target.to_string()),
        _ => None,
    };
    let kind = match about.kind {
        FileKind::Folder => "folder",
        FileKind::File => "file",
        FileKind::Link => "link",
    };
    Ok(FileView {
        name: name.to_owned(),
        kind: kind.to_owned(),
        size: about.size,
        mode: format!("{:04o}", about.facts.mode),
        modified: moment(about.facts.modified),
        target,
        etag: (about.kind == FileKind::File).then(|| etag(version(&about))),
    })
}

/// Lists one page of a directory, in order, starting after the name `after`.
pub fn listed(
    tree: &FileTree,
    folder: Inode,
    (after, most): (&str, usize),
) -> Result<FilesView, FileError> {
    let mut names = tree.folder(folder)?.sorted_after(after);
    let page = names.by_ref().take(most).map(|(name, number)| view(tree, name, number));
    let files = page.collect::<Result<Vec<_>, _>>()?;
    let next = names.next().and(files.last()).map(|last| last.name.clone());
    Ok(FilesView { files, next })
}

/// Sums the usage of an entry and everything below it.
pub async fn usage(mount: Arc<TreeMount>, first: FileAbout) -> Result<UsageView, FileError> {
    let mut usage = UsageView { files: 0, folders: 0, links: 0, bytes: 0 };
    let (mut walk, mut next) = (TreeWalk::new(mount, first.number), Some(first));
    // A file with several hard links counts once.
    let mut linked = HashSet::new();
    while let Some(about) = next {
        match about.kind {
            FileKind::Folder => usage.folders += 1,
            FileKind::Link => usage.links += 1,
            FileKind::File if about.facts.links > 1 && !linked.insert(about.number) => {}
            FileKind::File => {
                usage.files += 1;
                usage.bytes += about.size;
            }
        }
        next = walk.next().await?.map(|entry| entry.about);
    }
    Ok(usage)
}

/// Adds the path, an HTTP status and a hint to a file error.
pub fn told(error: FileError, path: &FilePath) -> ApiError {
    let of = |code, hint: &str| ApiError::new(code, format!("{path}: {error}{hint}"));
    match error {
        FileError::Missing => {
            of(Errno::NoEnt, &format!("; list the files with `faasm files ls {}`", path.user))
        }
        FileError::Exists => of(Errno::Exist, ""),
        FileError::IsFolder => of(Errno::Exist, "; expected a file"),
        FileError::NoFolder => of(Errno::Exist, ""),
        FileError::NotEmpty => of(
            Errno::Exist,
            "; remove it with its contents using ?recursive or `faasm files rm -r`",
        ),
        FileError::Full => {
            of(Errno::Full, " for more files").with_status(StatusCode::INSUFFICIENT_STORAGE)
        }
        FileError::Quota => of(Errno::Quota, "").with_status(StatusCode::FORBIDDEN),
        FileError::TooBig => of(Errno::TooBig, ""),
        FileError::Locked | FileError::LockLost => of(Errno::Locked, ""),
        FileError::NameTooLong => of(
            Errno::Inval,
            "; the limit is 255 bytes for a name and 4,096 for a path or link target",
        ),
        FileError::Invalid | FileError::Loop => of(Errno::Inval, ""),
        FileError::Outside | FileError::Denied => of(Errno::Perm, ""),
        FileError::Unavailable => of(
            Errno::Unavailable,
            "; a change may still have been applied; check the nodes with `faasm nodes`",
        ),
    }
}

/// Like [`told`], for a conditional change, which fails with `Exists` if its condition does not
/// hold.
pub fn told_if(error: FileError, path: &FilePath) -> ApiError {
    if error == FileError::Exists { failed(path) } else { told(error, path) }
}

/// The error of a request that had begun to change the tree.
pub fn interrupted(error: FileError, path: &FilePath) -> ApiError {
    let cause = told(error, path);
    let detail =
        format!("{path}: {error}; some entries may have been written, so repeat the request");
    ApiError::new(cause.error().code, detail).with_status(cause.status())
}

/// Fails early if a condition does not hold now. The tree evaluates it again when it applies the change.
pub fn check(
    condition: &EntryCondition,
    entry: Option<&FileAbout>,
    path: &FilePath,
) -> Result<(), ApiError> {
    if condition.holds(entry) { Ok(()) } else { Err(failed(path)) }
}

pub fn failed(path: &FilePath) -> ApiError {
    let detail = format!(
        "{path} does not satisfy If-Match, If-None-Match or If-Unmodified-Since; nothing was \
         changed"
    );
    ApiError::new(Errno::Exist, detail).with_status(StatusCode::PRECONDITION_FAILED)
}
