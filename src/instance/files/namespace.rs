//! The file namespace of an instance, and the POSIX operations on it.

use std::sync::Arc;

use bytes::Bytes;
use faasm_files::change::{Inode, NewEntry, ROOT, TreeChange};
use faasm_files::tree::MAX_ENTRIES;
use faasm_files::{
    CachedFile, FileError, FileKind, FileMetadata, FileWriter, JobDirectory, TreeMount,
};
use faasm_util::budget::ByteBudget;
use parking_lot::Mutex;

use super::layer_overlay::LowerLayer;
use super::synthetic::{SyntheticEntry, SyntheticKind};
use super::walk::{InodeRef, PathMode, PathStart, ResolvedPath};
use crate::layers::LayerSet;

/// The maximum number of entries in an in-memory tree.
const MAX_IN_MEMORY_ENTRIES: usize = 20_000;
/// The permissions of new files and directories if the program specifies none.
const FILE_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o755;
/// The permission bits of a file's owner.
const OWNER_READ: u32 = 0o400;
const OWNER_WRITE: u32 = 0o200;
/// Bounds the retries of an `O_CREAT` open while others keep creating and removing the same file.
const MAX_OPEN_ATTEMPTS: usize = 10;

/// The files that are visible to one instance.
pub struct FileNamespace {
    /// The tree of the user or job, and the working directory in it.
    pub workdir: JobDirectory,
    /// The instance's private in-memory `/tmp`, if it has one.
    pub(super) tmp: Option<Arc<TreeMount>>,
    pub path_mode: PathMode,
    pub(super) layers: LayerSet,
    pub(super) lower: Option<LowerLayer>,
    /// The target of the program's latest `chdir`. Its libc keeps the working directory itself.
    pub(super) changed_directory: Mutex<Option<String>>,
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

    /// Passes the result of a write or a sync on to the program.
    pub fn report(&self, result: Result<(), FileError>) -> Result<(), FileError> {
        self.writer.iter().for_each(|writer| writer.note_result(result));
        result
    }

    /// Makes a later loss of its data fail the call, whatever was reported before.
    pub fn clear_report(&self) {
        self.writer.iter().for_each(|writer| writer.note_result(Ok(())));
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
    /// A regular file in a layer, with its contents.
    LayerFile(InodeRef, Bytes),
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
    /// `O_RDONLY` or `O_RDWR`.
    pub read: bool,
    /// The permissions of a new file. `None` for a WASI open, which has no concept of permissions,
    /// and therefore does not check those of an existing file either.
    pub mode: Option<u32>,
}

impl FileNamespace {
    /// Creates a namespace in which `/tmp` is an ordinary directory of the tree.
    pub fn new(workdir: JobDirectory, path_mode: PathMode, layers: LayerSet) -> Arc<Self> {
        let lower = LowerLayer::of(&workdir, &layers);
        Arc::new(Self {
            workdir,
            tmp: None,
            path_mode,
            layers,
            lower,
            changed_directory: Mutex::default(),
        })
    }

    /// Creates a namespace with a private in-memory `/tmp`.
    pub fn with_private_tmp(
        workdir: JobDirectory,
        path_mode: PathMode,
        layers: LayerSet,
        budget: Arc<ByteBudget>,
    ) -> Arc<Self> {
        let (tmp, lower) = (Some(TreeMount::in_memory(budget)), LowerLayer::of(&workdir, &layers));
        Arc::new(Self {
            workdir,
            tmp,
            path_mode,
            layers,
            lower,
            changed_directory: Mutex::default(),
        })
    }

    /// Returns the tree that contains an inode, and the inode's number in it. Fails for synthetic
    /// entries and those of layers.
    pub fn locate(&self, inode: InodeRef) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        match inode {
            InodeRef::Tree(number) => Ok((&self.workdir.mount, number)),
            InodeRef::Tmp(number) => Ok((self.tmp.as_ref().ok_or(FileError::NotFound)?, number)),
            InodeRef::Synthetic(_) => Err(FileError::Denied),
            InodeRef::Layer(_) => Err(FileError::ReadOnly),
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
        if let InodeRef::Layer(entry) = inode {
            return Ok(self.layer_metadata(entry));
        }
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
                _ if flags.create && self.can_create(&resolved) => {}
                Some(_) if is_new => return Err(FileError::Exists),
                Some(existing) => return self.open_existing(existing, flags).await,
                None => return Err(FileError::NotFound),
            }
            if resolved.has_trailing_slash {
                return Err(FileError::IsDirectory);
            }
            match self.create(&resolved, NewEntry::File, flags.mode).await {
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
        let modifies = flags.truncate || flags.create || flags.write;
        if let InodeRef::Synthetic(entry) = existing {
            return match entry.kind() {
                SyntheticKind::Directory if modifies => Err(FileError::IsDirectory),
                SyntheticKind::Device(_) | SyntheticKind::File(_) if flags.directory => {
                    Err(FileError::NotDirectory)
                }
                SyntheticKind::File(_) if flags.write || flags.truncate => Err(FileError::Outside),
                _ => Ok(OpenedPath::Synthetic(entry)),
            };
        }
        let existing = match self.layer_content(existing).filter(|_| !flags.directory) {
            Some(_) if flags.write || flags.truncate => {
                self.writable(existing, !flags.truncate).await?
            }
            Some(content) => return Ok(OpenedPath::LayerFile(existing, content.clone())),
            None => existing,
        };
        let metadata = self.metadata(existing)?;
        let lacks = |permission: u32| metadata.attributes.mode & permission == 0;
        let is_forbidden = flags.mode.is_some()
            && ((flags.read && lacks(OWNER_READ))
                || ((flags.write || flags.truncate) && lacks(OWNER_WRITE)));
        match metadata.kind {
            FileKind::Link if flags.directory && self.uses_linux_errors() => {
                Err(FileError::NotDirectory)
            }
            FileKind::Link => Err(FileError::Loop),
            FileKind::Directory if modifies => Err(FileError::IsDirectory),
            // Only some of its entries were uploaded with the job, so a listing would mislead.
            FileKind::Directory if self.is_partial(existing) => Err(FileError::Outside),
            FileKind::Directory => Ok(OpenedPath::Directory(existing)),
            FileKind::File if flags.directory => Err(FileError::NotDirectory),
            // `Outside` is the error that maps to `EACCES`.
            FileKind::File if is_forbidden => Err(FileError::Outside),
            FileKind::File => {
                let file = self.open_file(existing, flags.write)?;
                if flags.truncate {
                    file.mount.resize_file(&file.cached, 0).await?;
                }
                Ok(OpenedPath::File(file))
            }
        }
    }

    pub fn open_file(&self, inode: InodeRef, writes: bool) -> Result<RegularFile, FileError> {
        let (mount, number) = self.locate(inode)?;
        let cached = mount.open_file(number)?;
        let writer =
            (writes && !mount.is_private()).then(|| Arc::new(FileWriter::new(cached.clone())));
        Ok(RegularFile { inode, mount: mount.clone(), cached, writer })
    }

    /// Creates an entry at a path that did not exist when it was resolved.
    async fn create(
        &self,
        resolved: &ResolvedPath,
        kind: NewEntry,
        mode: Option<u32>,
    ) -> Result<InodeRef, FileError> {
        let (mount, directory) = self.parent_for_create(resolved).await?;
        let mode =
            mode.unwrap_or(if kind == NewEntry::Directory { DIRECTORY_MODE } else { FILE_MODE });
        let change = TreeChange::Create { directory, name: resolved.name.clone(), kind, mode };
        let number = mount.commit_change(change).await?;
        Ok(match resolved.parent {
            InodeRef::Tmp(_) => InodeRef::Tmp(number),
            _ => InodeRef::Tree(number),
        })
    }

    /// Creates a directory or a symbolic link. Fails if the path exists. Without a `mode`, the entry
    /// gets the default permissions.
    pub async fn create_new(
        &self,
        resolved: &ResolvedPath,
        kind: NewEntry,
        mode: Option<u32>,
    ) -> Result<(), FileError> {
        if !self.can_create(resolved) {
            return Err(FileError::Exists);
        }
        // Only the path of a directory may end with a slash.
        if resolved.has_trailing_slash && kind != NewEntry::Directory {
            return Err(FileError::NotFound);
        }
        self.create(resolved, kind, mode).await.map(drop)
    }

    /// Returns the tree and the directory in which to create an entry, if one may be created there.
    async fn parent_for_create(
        &self,
        resolved: &ResolvedPath,
    ) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        let (mount, directory) = match resolved.parent {
            InodeRef::Synthetic(parent) => (&self.workdir.mount, self.copy_up(parent).await?),
            parent => self.locate(self.writable(parent, true).await?)?,
        };
        if mount.is_private() && mount.with_tree(|tree| tree.len()) >= MAX_IN_MEMORY_ENTRIES {
            return Err(FileError::NoSpace);
        }
        Ok((mount, directory))
    }

    /// Returns the maximum number of entries in one of the trees.
    pub fn max_entries(mount: &TreeMount) -> usize {
        if mount.is_private() { MAX_IN_MEMORY_ENTRIES } else { MAX_ENTRIES }
    }

    /// Unlinks a file or removes an empty directory. Open descriptors can still read and write the
    /// file.
    pub async fn remove(
        &self,
        resolved: &ResolvedPath,
        is_directory: bool,
    ) -> Result<(), FileError> {
        let existing = resolved.existing()?;
        if let InodeRef::Layer(_) = existing {
            return Err(FileError::ReadOnly);
        }
        let (mount, directory) = self.locate(resolved.parent)?;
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
        if from.parent.mounted_layer() != to.parent.mounted_layer() {
            return None;
        }
        let validate = async {
            let existing = from.existing()?;
            if from.name.is_empty() || to.name.is_empty() {
                return Err(FileError::Invalid);
            }
            if from.has_trailing_slash || to.has_trailing_slash {
                self.check_directory(existing)?;
            }
            // The tree does not know that these names exist.
            if let Some(target @ InodeRef::Layer(_)) = to.entry
                && [existing, target].iter().any(|it| self.check_directory(*it).is_ok())
            {
                return Err(FileError::ReadOnly);
            }
            let (entry, parent) = (self.locate(existing)?, self.locate(from.parent)?);
            Ok((entry, parent, self.parent_for_create(to).await?))
        };
        let ((entry_mount, moved), (mount, directory), (target_mount, target_directory)) =
            match validate.await {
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
        if file.mounted_layer().is_some() && to.parent.mounted_layer().is_none() {
            return None;
        }
        let validate = async {
            match self.can_create(to) {
                false => Err(FileError::Exists),
                true if to.has_trailing_slash => Err(FileError::NotFound),
                true => {
                    let parent = self.parent_for_create(to).await?;
                    Ok((self.locate(self.writable(file, true).await?)?, parent))
                }
            }
        };
        let ((mount, file), (target_mount, directory)) = match validate.await {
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
        let (mount, number) = self.locate(self.writable(inode, true).await?)?;
        mount.set_times(number, (accessed, modified)).await
    }

    /// Records that the program changes to the directory at this absolute path.
    pub fn set_current_directory(&self, path: String) {
        *self.changed_directory.lock() = Some(path);
    }

    /// Returns the absolute path against which the program resolves relative paths.
    pub fn current_directory(&self) -> String {
        let changed = self.changed_directory.lock().clone();
        changed.unwrap_or_else(|| self.working_directory())
    }

    /// Sets the permission bits.
    pub async fn set_mode(&self, inode: InodeRef, mode: u32) -> Result<(), FileError> {
        let (mount, entry) = self.locate(self.writable(inode, true).await?)?;
        mount.commit_change(TreeChange::Mode { entry, mode }).await.map(drop)
    }

    /// Returns the absolute path of a directory or of any entry of a layer, as the program sees it.
    pub fn path_of(&self, directory: InodeRef) -> Result<String, FileError> {
        let (prefix, root) = match directory {
            InodeRef::Synthetic(entry) => return Ok(entry.path()),
            InodeRef::Layer(entry) => return self.layer_path(entry),
            InodeRef::Tmp(_) => ("/tmp", ROOT),
            InodeRef::Tree(number) if number == self.visible_root() => return Ok("/".to_owned()),
            InodeRef::Tree(_) => ("", self.visible_root()),
        };
        let (mount, number) = self.locate(directory)?;
        let path = mount.with_tree(|tree| tree.path_of(root, number))?;
        Ok(format!("{prefix}{path}"))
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
