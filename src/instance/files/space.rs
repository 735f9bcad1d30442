//! The file namespace of an instance, and the POSIX operations on it.

use std::sync::Arc;

use super::made::{MadeEntry, MadeKind};
use super::walk::{FoundPlace, PathManner, PathStart, Place};
use crate::budget::ByteBudget;
use crate::files::change::{Inode, NewEntry, ROOT, TreeChange};
use crate::files::tree::EntryKind;
use crate::files::{FileAbout, FileCopy, FileError, FileKind, FileWriter, JobFolder, TreeMount};

/// The maximum number of entries in an in-memory tree.
const MAX_PRIVATE: usize = 20_000;
/// The permissions of new files and directories.
const FILE_MODE: u32 = 0o644;
const FOLDER_MODE: u32 = 0o755;
/// Bounds the retries of an `O_CREAT` open while others keep creating and removing the same file.
const TRIES: usize = 10;

/// The files that are visible to one instance.
pub struct FileSpace {
    /// The tree of the user or job, and the working directory in it.
    pub folder: JobFolder,
    /// The instance's private in-memory `/tmp`, if it has one.
    pub(super) scratch: Option<Arc<TreeMount>>,
    pub(super) manner: PathManner,
}

/// An open regular file in one of the trees.
#[derive(Clone)]
pub struct SpaceFile {
    pub place: Place,
    pub mount: Arc<TreeMount>,
    /// This node's cache of the file's contents.
    pub copy: Arc<FileCopy>,
    /// Present if it is open for writing and other nodes can see it.
    pub writer: Option<Arc<FileWriter>>,
}

impl SpaceFile {
    /// Whether [`sync`](Self::sync) has nothing to store and no error to report for this writer.
    pub fn is_clean(&self) -> bool {
        self.writer.is_none() || (!self.copy.is_unsent() && self.check().is_ok())
    }

    /// Fails if data that was written since the file was opened has been discarded.
    pub fn check(&self) -> Result<(), FileError> {
        self.writer.as_ref().map_or(Ok(()), |writer| writer.check())
    }

    /// Stores everything that was written to the file on this node.
    pub async fn sync(&self) -> Result<(), FileError> {
        self.mount.send_file(&self.copy).await?;
        self.check()
    }

    /// Whether the file still has a name. The data of an unlinked file need not outlive its
    /// descriptors.
    pub fn is_linked(&self) -> bool {
        self.mount.look(|tree| tree.is_linked(self.copy.number))
    }
}

/// The result of [`FileNamespace::open`].
pub enum OpenedPath {
    File(SpaceFile),
    Folder(Place),
    Made(MadeEntry),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct OpenManner {
    /// Follow a symbolic link in the last component (the opposite of `O_NOFOLLOW`).
    pub follow: bool,
    /// `O_CREAT`.
    pub create: bool,
    /// `O_EXCL`.
    pub exclusive: bool,
    /// `O_DIRECTORY`.
    pub folder: bool,
    /// `O_TRUNC`.
    pub truncate: bool,
    /// `O_WRONLY` or `O_RDWR`.
    pub write: bool,
}

impl FileSpace {
    /// Creates a namespace in which `/tmp` is an ordinary directory of the tree.
    pub fn new(folder: JobFolder, manner: PathManner) -> Arc<Self> {
        Arc::new(Self { folder, scratch: None, manner })
    }

    /// Creates a namespace with a private in-memory `/tmp`.
    pub fn with_scratch(
        folder: JobFolder,
        manner: PathManner,
        budget: Arc<ByteBudget>,
    ) -> Arc<Self> {
        Arc::new(Self { folder, scratch: Some(TreeMount::in_memory(budget)), manner })
    }

    /// Returns the tree that contains an inode, and the inode's number in it. Fails for synthetic
    /// entries.
    pub fn tree(&self, place: Place) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        match place {
            Place::Own(number) => Ok((&self.folder.mount, number)),
            Place::Scratch(number) => {
                Ok((self.scratch.as_ref().ok_or(FileError::Missing)?, number))
            }
            Place::Made(_) => Err(FileError::Denied),
        }
    }

    /// Whether the program was linked with the SDK, and so expects Linux's errors where WASI's
    /// differ.
    pub fn is_linux(&self) -> bool {
        self.manner == PathManner::Whole
    }

    /// Makes visible all changes to the tree that were acknowledged before this call.
    pub async fn refresh(&self) -> Result<(), FileError> {
        self.folder.mount.refresh().await
    }

    pub fn about(&self, place: Place) -> Result<FileAbout, FileError> {
        let (mount, number) = self.tree(place)?;
        mount.about(number)
    }

    /// Opens or creates `path`, like `openat`.
    pub async fn open(
        &self,
        start: PathStart,
        path: &str,
        how: OpenManner,
    ) -> Result<OpenedPath, FileError> {
        let is_new = how.create && how.exclusive;
        if how.create && how.folder {
            return Err(FileError::Invalid);
        }
        if how.create && self.is_linux() && path.ends_with('/') {
            self.find_name(start, path)?;
            return Err(FileError::IsFolder);
        }
        for _ in 0..TRIES {
            let found = match is_new {
                true => self.find_name(start, path)?,
                false => self.find(start, path, how.follow)?,
            };
            match found.entry {
                _ if how.create && found.is_free() => {}
                Some(_) if is_new => return Err(FileError::Exists),
                Some(there) => return self.open_there(there, how).await,
                None => return Err(FileError::Missing),
            }
            if found.is_folder {
                return Err(FileError::IsFolder);
            }
            match self.make(&found, NewEntry::File).await {
                // Someone else created it after the lookup, so look it up again.
                Err(FileError::Exists) if !is_new => {}
                made => return self.file(made?, how.write).map(OpenedPath::File),
            }
        }
        Err(FileError::Unavailable)
    }

    async fn open_there(&self, there: Place, how: OpenManner) -> Result<OpenedPath, FileError> {
        let changes = how.truncate || how.create || how.write && (!how.folder || self.is_linux());
        if let Place::Made(entry) = there {
            return match entry.kind() {
                MadeKind::Folder if changes => Err(FileError::IsFolder),
                MadeKind::Device(_) | MadeKind::Text(_) if how.folder => Err(FileError::NoFolder),
                MadeKind::Text(_) if how.write => Err(FileError::Outside),
                _ => Ok(OpenedPath::Made(entry)),
            };
        }
        match self.about(there)?.kind {
            FileKind::Link if how.folder && self.is_linux() => Err(FileError::NoFolder),
            FileKind::Link => Err(FileError::Loop),
            FileKind::Folder if changes => Err(FileError::IsFolder),
            // Only some of its entries were uploaded with the job, so a listing would mislead.
            FileKind::Folder if self.is_partial(there) => Err(FileError::Outside),
            FileKind::Folder => Ok(OpenedPath::Folder(there)),
            FileKind::File if how.folder => Err(FileError::NoFolder),
            FileKind::File => {
                let file = self.file(there, how.write)?;
                if how.truncate {
                    file.mount.resize_file(&file.copy, 0).await?;
                }
                Ok(OpenedPath::File(file))
            }
        }
    }

    fn file(&self, place: Place, writes: bool) -> Result<SpaceFile, FileError> {
        let (mount, number) = self.tree(place)?;
        let copy = mount.file(number)?;
        let writer =
            (writes && !mount.is_private()).then(|| Arc::new(FileWriter::new(copy.clone())));
        Ok(SpaceFile { place, mount: mount.clone(), copy, writer })
    }

    /// Creates an entry at a path that did not exist when it was resolved.
    pub async fn make(&self, found: &FoundPlace, what: NewEntry) -> Result<Place, FileError> {
        let (mount, folder) = self.room(found)?;
        let mode = if what == NewEntry::Folder { FOLDER_MODE } else { FILE_MODE };
        let change = TreeChange::Make { folder, name: found.name.clone(), what, mode };
        let number = mount.change_one(change).await?;
        Ok(match found.folder {
            Place::Scratch(_) => Place::Scratch(number),
            _ => Place::Own(number),
        })
    }

    /// Creates a directory or a symbolic link. Fails if the path exists.
    pub async fn make_new(&self, found: &FoundPlace, what: NewEntry) -> Result<(), FileError> {
        match found.is_free() {
            false => return Err(FileError::Exists),
            // Only the path of a directory may end with a slash.
            true if found.is_folder && what != NewEntry::Folder => return Err(FileError::Missing),
            true => {}
        }
        self.make(found, what).await.map(drop)
    }

    /// Returns the tree and the directory in which to create an entry, if one may be created there.
    fn room(&self, found: &FoundPlace) -> Result<(&Arc<TreeMount>, Inode), FileError> {
        let (mount, folder) = match self.tree(found.folder) {
            Err(FileError::Denied) => return Err(FileError::Outside),
            tree => tree?,
        };
        if mount.is_private() && mount.look(|tree| tree.len()) >= MAX_PRIVATE {
            return Err(FileError::Full);
        }
        Ok((mount, folder))
    }

    /// Unlinks a file or removes an empty directory. Open descriptors can still read and write the
    /// file.
    pub async fn remove(&self, found: &FoundPlace, is_folder: bool) -> Result<(), FileError> {
        let (there, (mount, folder)) = (found.there()?, self.tree(found.folder)?);
        if found.name.is_empty() {
            return Err(if is_folder { FileError::Invalid } else { FileError::IsFolder });
        }
        if found.is_folder {
            self.is_folder(there)?;
        }
        // Synthetic entries and the `/tmp` mount point cannot be removed.
        if !matches!((found.folder, there), (Place::Own(_), Place::Own(_)))
            && !matches!((found.folder, there), (Place::Scratch(_), Place::Scratch(_)))
        {
            return Err(FileError::Denied);
        }
        let name = found.name.clone();
        mount.change_one(TreeChange::Remove { folder, name, is_folder }).await.map(drop)
    }

    /// Renames an entry, replacing any existing target. Returns `None` if the target is in another
    /// tree (`EXDEV`).
    pub async fn rename(
        &self,
        from: &FoundPlace,
        to: &FoundPlace,
    ) -> Option<Result<(), FileError>> {
        let step = || {
            let there = from.there()?;
            if from.name.is_empty() || to.name.is_empty() {
                return Err(FileError::Invalid);
            }
            if from.is_folder || to.is_folder {
                self.is_folder(there)?;
            }
            Ok((self.tree(there)?, self.tree(from.folder)?, self.room(to)?))
        };
        let ((own, moved), (mount, folder), (other, into)) = match step() {
            Ok(trees) => trees,
            Err(error) => return Some(Err(error)),
        };
        if !Arc::ptr_eq(own, mount) || !Arc::ptr_eq(mount, other) {
            return None;
        }
        let change =
            TreeChange::Rename { from: (folder, from.name.clone()), to: (into, to.name.clone()) };
        Some(publish(mount, moved, change).await)
    }

    /// Creates a hard link. Returns `None` if the link would be in another tree (`EXDEV`).
    pub async fn link(&self, file: Place, to: &FoundPlace) -> Option<Result<(), FileError>> {
        let step = || match to.is_free() {
            false => Err(FileError::Exists),
            true if to.is_folder => Err(FileError::Missing),
            true => Ok((self.tree(file)?, self.room(to)?)),
        };
        let ((mount, file), (other, folder)) = match step() {
            Ok(trees) => trees,
            Err(error) => return Some(Err(error)),
        };
        if !Arc::ptr_eq(mount, other) {
            return None;
        }
        let change = TreeChange::Link { folder, name: to.name.clone(), file };
        Some(publish(mount, file, change).await)
    }

    /// Sets the access and modification times, in nanoseconds since the Unix epoch.
    pub async fn set_times(
        &self,
        place: Place,
        accessed: Option<u64>,
        modified: Option<u64>,
    ) -> Result<(), FileError> {
        let (mount, number) = self.tree(place)?;
        mount.set_times(number, (accessed, modified)).await
    }

    /// Visits the entries of a directory that follow position `after`, until `visit` returns
    /// `false`. It receives each entry's position, name, inode number and kind.
    pub fn list(
        &self,
        folder: Place,
        after: u64,
        mut take: impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
    ) -> Result<(), FileError> {
        if let Place::Made(entry) = folder {
            for (place, (name, child)) in (1..).zip(entry.children()).skip_while(|it| it.0 <= after)
            {
                let kind = (child.kind() == MadeKind::Folder).then_some(FileKind::Folder);
                if !take(place, name, child.number(), kind) {
                    break;
                }
            }
            return Ok(());
        }
        let (mount, number) = self.tree(folder)?;
        mount.look(|tree| {
            for (place, name, entry) in tree.folder(number)?.after(after) {
                let kind = match tree.entry(entry).map(|entry| &entry.kind) {
                    Ok(EntryKind::Folder(_)) => FileKind::Folder,
                    Ok(EntryKind::Link(_)) => FileKind::Link,
                    _ => FileKind::File,
                };
                if !take(place, name, entry, Some(kind)) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Returns the working directory as the program sees it, which is `/` unless it uses absolute
    /// paths.
    pub fn directory(&self) -> String {
        if self.manner != PathManner::Whole {
            return "/".to_owned();
        }
        let folder = self.folder.folder;
        let path = self.folder.mount.look(|tree| tree.path_of(ROOT, folder)).unwrap_or_default();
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
    mount.send_below(entry).await?;
    mount.change_one(change).await.map(drop)
}
