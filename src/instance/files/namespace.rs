//! The file namespace of an instance, and the POSIX operations on it.

use std::sync::Arc;

use super::synthetic::{SyntheticEntry, SyntheticKind};
use super::walk::{InodeRef, PathMode, PathStart, ResolvedPath};
use crate::budget::ByteBudget;
use crate::files::change::{Inode, NewEntry, ROOT, TreeChange};
use crate::files::tree::EntryKind;
use crate::files::{
    CachedFile, FileError, FileKind, FileMetadata, FileWriter, JobDirectory, TreeMount,
};

/// The maximum number of entries in an in-memory tree.
const MAX_IN_MEMORY_ENTRIES: usize = 20_000;
/// The permissions of new files and directories.
const FILE_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o755;
/// Bounds the retries of an `O_CREAT` open while others keep creating and removing the same file.
const MAX_OPEN_ATTEMPTS: usize = 10;

/// The files that are visible to one instance.
pub struct FileNamespace {
    /// The tree of the user or job, and the working directory in it.
    pub workdir: JobDirectory,
    /// The instance's private in-memory `/tmp`, if it has one.
    pub(super) tmp: Option<Arc<TreeMount>>,
    pub(super) path_mode: PathMode,
}

/// An open regular file in one of the trees.
#[derive(Clone)]
pub struct RegularFile {
    pub inode: InodeRef,
    pub mount: Arc<TreeMount>,
    /// This node's cache of the file's contents.
    pub cached: Arc<CachedFile>,
    /// Present if it is open for writing and other nodes can see it.
    pub writer: Option<Arc<FileWriter>>,
}

impl RegularFile {
    /// Whether [`sync`](Self::sync) has nothing to store and no error to report for this writer.
    pub fn is_clean(&self) -> bool {
        self.writer.is_none() || (!self.cached.is_dirty() && self.check_writeback().is_ok())
    }

    /// Fails if data that was written since the file was opened has been discarded.
    pub fn check_writeback(&self) -> Result<(), FileError> {
        self.writer.as_ref().map_or(Ok(()), |writer| writer.check())
    }

    /// Stores everything that was written to the file on this node.
    pub async fn sync(&self) -> Result<(), FileError> {
        self.mount.flush_file(&self.cached).await?;
        self.check_writeback()
    }

    /// Whether the file still has a name. The data of an unlinked file need not outlive its
    /// descriptors.
    pub fn is_linked(&self) -> bool {
        self.mount.with_tree(|tree| tree.is_linked(self.cached.inode))
    }
}

/// The result of [`FileNamespace::open`].
pub enum OpenedPath {
    File(RegularFile),
    Directory(InodeRef),
    Synthetic(SyntheticEntry),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct OpenFlags {
    /// Follow a symbolic link in the last component (the opposite of `O_NOFOLLOW`).
    pub follow: bool,
    /// `O_CREAT`.
    pub create: bool,
    /// `O_EXCL`.
    pub exclusive: bool,
    /// `O_DIRECTORY`.
    pub directory: bool,
    /// `O_TRUNC`.
    pub truncate: bool,
    /// `O_WRONLY` or `O_RDWR`.
    pub write: bool,
}

impl FileNamespace {
    /// Creates a namespace in which `/tmp` is an ordinary directory of the tree.
    pub fn new(workdir: JobDirectory, path_mode: PathMode) -> Arc<Self> {
        Arc::new(Self { workdir, tmp: None, path_mode })
    }

    /// Creates a namespace with a private in-memory `/tmp`.
    pub fn with_private_tmp(
        workdir: JobDirectory,
        path_mode: PathMode,
        budget: Arc<ByteBudget>,
    ) -> Arc<Self> {
        Arc::new(Self { workdir, tmp: Some(TreeMount::in_memory(budget)), path_mode })
    }

    /// Returns the tree that contains an inode, and the inode's number in it. Fails for synthetic
    /// entries.
    pub fn locate(&self, inode: InodeRef) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        match inode {
            InodeRef::Tree(number) => Ok((&self.workdir.mount, number)),
            InodeRef::Tmp(number) => Ok((self.tmp.as_ref().ok_or(FileError::NotFound)?, number)),
            InodeRef::Synthetic(_) => Err(FileError::Denied),
        }
    }

    /// Whether the program was linked with the SDK, and so expects Linux's errors where WASI's
    /// differ.
    pub fn uses_linux_errors(&self) -> bool {
        self.path_mode == PathMode::Absolute
    }

    /// Makes visible all changes to the tree that were acknowledged before this call.
    pub async fn refresh(&self) -> Result<(), FileError> {
        self.workdir.mount.refresh().await
    }

    pub fn metadata(&self, inode: InodeRef) -> Result<FileMetadata, FileError> {
        let (mount, number) = self.locate(inode)?;
        mount.metadata(number)
    }

    /// Opens or creates `path`, like `openat`.
    pub async fn open(
        &self,
        start: PathStart,
        path: &str,
        flags: OpenFlags,
    ) -> Result<OpenedPath, FileError> {
        let is_new = flags.create && flags.exclusive;
        if flags.create && flags.directory {
            return Err(FileError::Invalid);
        }
        if flags.create && self.uses_linux_errors() && path.ends_with('/') {
            self.resolve_nofollow(start, path)?;
            return Err(FileError::IsDirectory);
        }
        for _ in 0..MAX_OPEN_ATTEMPTS {
            let resolved = match is_new {
                true => self.resolve_nofollow(start, path)?,
                false => self.resolve(start, path, flags.follow)?,
            };
            match resolved.entry {
                _ if flags.create && resolved.can_create() => {}
                Some(_) if is_new => return Err(FileError::Exists),
                Some(existing) => return self.open_existing(existing, flags).await,
                None => return Err(FileError::NotFound),
            }
            if resolved.has_trailing_slash {
                return Err(FileError::IsDirectory);
            }
            match self.create(&resolved, NewEntry::File).await {
                // Someone else created it after the lookup, so look it up again.
                Err(FileError::Exists) if !is_new => {}
                created => return self.open_file(created?, flags.write).map(OpenedPath::File),
            }
        }
        Err(FileError::Unavailable)
    }

    async fn open_existing(
        &self,
        existing: InodeRef,
        flags: OpenFlags,
    ) -> Result<OpenedPath, FileError> {
        let modifies = flags.truncate
            || flags.create
            || flags.write && (!flags.directory || self.uses_linux_errors());
        if let InodeRef::Synthetic(entry) = existing {
            return match entry.kind() {
                SyntheticKind::Directory if modifies => Err(FileError::IsDirectory),
                SyntheticKind::Device(_) | SyntheticKind::File(_) if flags.directory => {
                    Err(FileError::NotDirectory)
                }
                SyntheticKind::File(_) if flags.write => Err(FileError::Outside),
                _ => Ok(OpenedPath::Synthetic(entry)),
            };
        }
        match self.metadata(existing)?.kind {
            FileKind::Link if flags.directory && self.uses_linux_errors() => {
                Err(FileError::NotDirectory)
            }
            FileKind::Link => Err(FileError::Loop),
            FileKind::Directory if modifies => Err(FileError::IsDirectory),
            // Only some of its entries were uploaded with the job, so a listing would mislead.
            FileKind::Directory if self.is_partial(existing) => Err(FileError::Outside),
            FileKind::Directory => Ok(OpenedPath::Directory(existing)),
            FileKind::File if flags.directory => Err(FileError::NotDirectory),
            FileKind::File => {
                let file = self.open_file(existing, flags.write)?;
                if flags.truncate {
                    file.mount.resize_file(&file.cached, 0).await?;
                }
                Ok(OpenedPath::File(file))
            }
        }
    }

    fn open_file(&self, inode: InodeRef, writes: bool) -> Result<RegularFile, FileError> {
        let (mount, number) = self.locate(inode)?;
        let cached = mount.open_file(number)?;
        let writer =
            (writes && !mount.is_private()).then(|| Arc::new(FileWriter::new(cached.clone())));
        Ok(RegularFile { inode, mount: mount.clone(), cached, writer })
    }

    /// Creates an entry at a path that did not exist when it was resolved.
    pub async fn create(
        &self,
        resolved: &ResolvedPath,
        kind: NewEntry,
    ) -> Result<InodeRef, FileError> {
        let (mount, directory) = self.parent_for_create(resolved)?;
        let mode = if kind == NewEntry::Directory { DIRECTORY_MODE } else { FILE_MODE };
        let change = TreeChange::Create { directory, name: resolved.name.clone(), kind, mode };
        let number = mount.commit_change(change).await?;
        Ok(match resolved.parent {
            InodeRef::Tmp(_) => InodeRef::Tmp(number),
            _ => InodeRef::Tree(number),
        })
    }

    /// Creates a directory or a symbolic link. Fails if the path exists.
    pub async fn create_new(
        &self,
        resolved: &ResolvedPath,
        kind: NewEntry,
    ) -> Result<(), FileError> {
        if !resolved.can_create() {
            return Err(FileError::Exists);
        }
        // Only the path of a directory may end with a slash.
        if resolved.has_trailing_slash && kind != NewEntry::Directory {
            return Err(FileError::NotFound);
        }
        self.create(resolved, kind).await.map(drop)
    }

    /// Returns the tree and the directory in which to create an entry, if one may be created there.
    fn parent_for_create(
        &self,
        resolved: &ResolvedPath,
    ) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        let (mount, directory) = match self.locate(resolved.parent) {
            Err(FileError::Denied) => return Err(FileError::Outside),
            tree => tree?,
        };
        if mount.is_private() && mount.with_tree(|tree| tree.len()) >= MAX_IN_MEMORY_ENTRIES {
            return Err(FileError::NoSpace);
        }
        Ok((mount, directory))
    }

    /// Unlinks a file or removes an empty directory. Open descriptors can still read and write the
    /// file.
    pub async fn remove(
        &self,
        resolved: &ResolvedPath,
        is_directory: bool,
    ) -> Result<(), FileError> {
        let (existing, (mount, directory)) = (resolved.existing()?, self.locate(resolved.parent)?);
        if resolved.name.is_empty() {
            return Err(if is_directory { FileError::Invalid } else { FileError::IsDirectory });
        }
        if resolved.has_trailing_slash {
            self.check_directory(existing)?;
        }
        // Synthetic entries and the `/tmp` mount point cannot be removed.
        if !matches!((resolved.parent, existing), (InodeRef::Tree(_), InodeRef::Tree(_)))
            && !matches!((resolved.parent, existing), (InodeRef::Tmp(_), InodeRef::Tmp(_)))
        {
            return Err(FileError::Denied);
        }
        let name = resolved.name.clone();
        mount.commit_change(TreeChange::Remove { directory, name, is_directory }).await.map(drop)
    }

    /// Renames an entry, replacing any existing target. Returns `None` if the target is in another
    /// tree (`EXDEV`).
    pub async fn rename(
        &self,
        from: &ResolvedPath,
        to: &ResolvedPath,
    ) -> Option<Result<(), FileError>> {
        let validate = || {
            let existing = from.existing()?;
            if from.name.is_empty() || to.name.is_empty() {
                return Err(FileError::Invalid);
            }
            if from.has_trailing_slash || to.has_trailing_slash {
                self.check_directory(existing)?;
            }
            Ok((self.locate(existing)?, self.locate(from.parent)?, self.parent_for_create(to)?))
        };
        let ((entry_mount, moved), (mount, directory), (target_mount, target_directory)) =
            match validate() {
                Ok(trees) => trees,
                Err(error) => return Some(Err(error)),
            };
        if !Arc::ptr_eq(entry_mount, mount) || !Arc::ptr_eq(mount, target_mount) {
            return None;
        }
        let change = TreeChange::Rename {
            from: (directory, from.name.clone()),
            to: (target_directory, to.name.clone()),
        };
        Some(publish(mount, moved, change).await)
    }

    /// Creates a hard link. Returns `None` if the link would be in another tree (`EXDEV`).
    pub async fn link(&self, file: InodeRef, to: &ResolvedPath) -> Option<Result<(), FileError>> {
        let validate = || match to.can_create() {
            false => Err(FileError::Exists),
            true if to.has_trailing_slash => Err(FileError::NotFound),
            true => Ok((self.locate(file)?, self.parent_for_create(to)?)),
        };
        let ((mount, file), (target_mount, directory)) = match validate() {
            Ok(trees) => trees,
            Err(error) => return Some(Err(error)),
        };
        if !Arc::ptr_eq(mount, target_mount) {
            return None;
        }
        let change = TreeChange::Link { directory, name: to.name.clone(), file };
        Some(publish(mount, file, change).await)
    }

    /// Sets the access and modification times, in nanoseconds since the Unix epoch.
    pub async fn set_times(
        &self,
        inode: InodeRef,
        accessed: Option<u64>,
        modified: Option<u64>,
    ) -> Result<(), FileError> {
        let (mount, number) = self.locate(inode)?;
        mount.set_times(number, (accessed, modified)).await
    }

    /// Visits the entries of a directory that follow position `after`, until `visit` returns
    /// `false`. It receives each entry's position, name, inode number and kind.
    pub fn list(
        &self,
        directory: InodeRef,
        after: u64,
        mut visit: impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
    ) -> Result<(), FileError> {
        if let InodeRef::Synthetic(entry) = directory {
            let children = (1..).zip(entry.children());
            for (position, (name, child)) in children.skip_while(|it| it.0 <= after) {
                let is_directory = child.kind() == SyntheticKind::Directory;
                let kind = is_directory.then_some(FileKind::Directory);
                if !visit(position, name, child.inode(), kind) {
                    break;
                }
            }
            return Ok(());
        }
        let (mount, number) = self.locate(directory)?;
        mount.with_tree(|tree| {
            for (position, name, entry) in tree.directory(number)?.after(after) {
                let kind = match tree.entry(entry).map(|entry| &entry.kind) {
                    Ok(EntryKind::Directory(_)) => FileKind::Directory,
                    Ok(EntryKind::Link(_)) => FileKind::Link,
                    _ => FileKind::File,
                };
                if !visit(position, name, entry, Some(kind)) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Returns the working directory as the program sees it, which is `/` unless it uses absolute
    /// paths.
    pub fn working_directory(&self) -> String {
        if self.path_mode != PathMode::Absolute {
            return "/".to_owned();
        }
        let directory = self.workdir.working_dir;
        let path =
            self.workdir.mount.with_tree(|tree| tree.path_of(ROOT, directory)).unwrap_or_default();
        if path.is_empty() { "/".to_owned() } else { path }
    }
}

/// Flushes an entry and then applies a rename or link, so that anyone who finds the new name also
/// sees the data written before.
async fn publish(
    mount: &Arc<TreeMount>,
    entry: Inode,
    change: TreeChange,
) -> Result<(), FileError> {
    mount.flush_subtree(entry).await?;
    mount.commit_change(change).await.map(drop)
}
