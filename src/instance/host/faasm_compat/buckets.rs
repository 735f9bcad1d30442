//! A file tree as an object store: a bucket is a top-level directory, and a key is the path of a
//! regular file beneath it. A bucket exists from its first object on, and is empty before that.

use std::collections::BTreeSet;
use std::sync::Arc;

use faasm_files::change::{Inode, NewEntry, PutCondition, TreeChange};
use faasm_files::tree::EntryKind;
use faasm_files::{FileError, PutDestination, TreeMount};
use faasm_util::coop::yield_now;

use super::reading::WholeFileReader;
use crate::files::FileNamespace;

/// The number of entries that are visited between yields, while the tree is locked.
const LIST_BATCH: usize = 256;
/// Bounds the host memory of one listing: its names, plus [`NAME_OVERHEAD`] for each.
const MAX_LISTING_BYTES: usize = 32 << 20;
const NAME_OVERHEAD: usize = 48;
/// The permissions of the directories that a new object needs.
const DIRECTORY_MODE: u32 = 0o755;

/// The path of an object, relative to the root.
pub struct ObjectPath(String);

impl ObjectPath {
    /// Rejects names that a path cannot represent, so that no two keys refer to the same file.
    pub fn new(bucket: &str, key: &str) -> Result<Self, FileError> {
        match is_file_name(bucket) && key.split('/').all(is_file_name) {
            true => Ok(Self(format!("{bucket}/{key}"))),
            false => Err(FileError::Invalid),
        }
    }
}

fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains('/')
}

pub struct BucketTree {
    pub mount: Arc<TreeMount>,
    /// The directory that contains the buckets.
    root: Inode,
}

impl BucketTree {
    /// The object `key` in `bucket` is the file that the guest opens as `faasm://bucket/key`.
    pub fn of(namespace: &FileNamespace) -> Result<Self, FileError> {
        let (mount, root) =
            namespace.locate(namespace.resolve(None, "faasm://", true)?.existing()?)?;
        Ok(Self { mount: mount.clone(), root })
    }

    fn lookup(&self, from: Inode, path: &str) -> Result<Inode, FileError> {
        self.mount.with_tree(|tree| tree.resolve((self.root, from), path, true)?.existing())
    }

    pub async fn buckets(&self) -> Result<BTreeSet<String>, FileError> {
        let (mut names, mut budget) = (BTreeSet::new(), MAX_LISTING_BYTES);
        self.visit(self.root, |name, _, is_directory| {
            if is_directory {
                charge(&mut budget, name)?;
                names.insert(name.to_owned());
            }
            Ok(())
        })
        .await?;
        Ok(names)
    }

    /// Returns the keys that start with `prefix`.
    pub async fn keys(&self, bucket: &str, prefix: &str) -> Result<BTreeSet<String>, FileError> {
        if !is_file_name(bucket) {
            return Err(FileError::Invalid);
        }
        let mut pending = match self.lookup(self.root, bucket) {
            Err(FileError::NotFound) => Vec::new(),
            directory => vec![(String::new(), directory?)],
        };
        let (mut keys, mut budget) = (BTreeSet::new(), MAX_LISTING_BYTES);
        while let Some((parent, directory)) = pending.pop() {
            self.visit(directory, |name, inode, is_directory| {
                let path = format!("{parent}{name}{}", if is_directory { "/" } else { "" });
                if !(path.starts_with(prefix) || is_directory && prefix.starts_with(&path)) {
                    return Ok(());
                }
                charge(&mut budget, &path)?;
                if is_directory {
                    pending.push((path, inode));
                } else {
                    keys.insert(path);
                }
                Ok(())
            })
            .await?;
        }
        Ok(keys)
    }

    /// Passes the name and inode of each file and subdirectory to `visit`, and whether it is a
    /// directory. Symbolic links are skipped, and a directory that was just removed is empty.
    async fn visit(
        &self,
        directory: Inode,
        mut visit: impl FnMut(&str, Inode, bool) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let mut after = Some(0);
        while let Some(position) = after.take() {
            self.mount.with_tree(|tree| -> Result<(), FileError> {
                let entries = match tree.directory(directory) {
                    Err(FileError::NotFound) => return Ok(()),
                    entries => entries?,
                };
                for (position, name, inode) in entries.after(position).take(LIST_BATCH) {
                    match tree.entry(inode)?.kind {
                        EntryKind::Directory(_) => visit(name, inode, true)?,
                        EntryKind::File(_) => visit(name, inode, false)?,
                        EntryKind::Link(_) => {}
                    }
                    after = Some(position);
                }
                Ok(())
            })?;
            yield_now().await;
        }
        Ok(())
    }

    /// Fails with [`FileError::NotFound`] unless the path is a regular file.
    pub fn open(&self, object: &ObjectPath) -> Result<WholeFileReader, FileError> {
        let inode = self.lookup(self.root, &object.0);
        match inode.and_then(|inode| WholeFileReader::open(&self.mount, inode)) {
            Err(FileError::IsDirectory | FileError::NotDirectory) => Err(FileError::NotFound),
            opened => opened,
        }
    }

    /// Creates the directories above an object, and returns where to put it.
    pub async fn destination(&self, object: &ObjectPath) -> Result<PutDestination, FileError> {
        // An in-memory tree has no log to hold the data of a put.
        if self.mount.is_private() {
            return Err(FileError::Unavailable);
        }
        let (parents, name) = object.0.rsplit_once('/').expect("a path starts with its bucket");
        let mut directory = self.root;
        for name in parents.split('/') {
            directory = match self.lookup(directory, name) {
                Err(FileError::NotFound) => self.create_directory(directory, name).await?,
                existing => existing?,
            };
        }
        Ok(PutDestination {
            directory,
            name: name.to_owned(),
            mode: None,
            modified: None,
            condition: PutCondition::Any,
        })
    }

    async fn create_directory(&self, directory: Inode, name: &str) -> Result<Inode, FileError> {
        let (kind, mode) = (NewEntry::Directory, DIRECTORY_MODE);
        let create = TreeChange::Create { directory, name: name.to_owned(), kind, mode };
        match self.mount.commit_change(create).await {
            // Another call created it concurrently.
            Err(FileError::Exists) => self.lookup(directory, name),
            created => created,
        }
    }
}

fn charge(budget: &mut usize, name: &str) -> Result<(), FileError> {
    *budget = budget.checked_sub(name.len() + NAME_OVERHEAD).ok_or(FileError::TooLarge)?;
    Ok(())
}
