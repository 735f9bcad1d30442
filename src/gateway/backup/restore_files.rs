//! Restores the file tree of one user, with many changes in each record of its log. Every step
//! replaces what an interrupted restore has left.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use super::shared::{file_error, misplaced_record};
use super::source::RecordSource;
use crate::api::backup::BackupEntry;
use crate::api::backup::record::{BackupAttributes, BackupName, BackupRecord};
use crate::files::change::{Inode, NewEntry, PutCondition, PutFile, ROOT, TreeChange};
use crate::files::put::{FileUpload, MAX_INLINE_FILE, PIECE_SIZE, PutParts};
use crate::files::{FileError, FileTrees, TreeMount};
use crate::gateway::error::ApiError;
use crate::handles::NodeHandles;
use crate::id::Name;

/// A batch is committed at this size, which leaves capacity in its record for one more change.
const BATCH_BYTES: usize = 512 << 10;
/// The most ranges of a sparse file in one piece, because their changes must share a record.
const MAX_PIECE_RANGES: usize = 2_000;

/// What to do with the result of a change.
enum AfterChange {
    Check,
    /// The change removes an entry that usually does not exist.
    IgnoreMissing,
    /// The result is the inode of the entry with this id. The attributes remain to be set.
    Created(u64, Option<BackupAttributes>),
    /// The directory may exist already.
    CreatedDirectory(BackupName),
}

pub struct TreeRestore {
    user: Name,
    mount: Arc<TreeMount>,
    /// The inode of each id in the backup.
    inodes: HashMap<u64, Inode>,
    /// Their attributes are set last, because creating an entry changes its directory's times.
    directories: Vec<(u64, BackupAttributes)>,
    batch: Vec<(TreeChange, AfterChange)>,
    inline_data: Vec<Bytes>,
    batch_bytes: usize,
}

impl TreeRestore {
    pub async fn open(
        handles: &NodeHandles,
        user: Name,
        root: (u64, BackupAttributes),
    ) -> Result<Self, ApiError> {
        let mount = handles.files.user_tree(&user);
        mount.refresh().await.map_err(|error| file_error(&user, error))?;
        let (inodes, directories) = (HashMap::from([(root.0, ROOT)]), vec![root]);
        let (batch, inline_data) = (Vec::new(), Vec::new());
        Ok(Self { user, mount, inodes, directories, batch, inline_data, batch_bytes: 0 })
    }

    /// Restores an entry. The rest of a large file is read from `source`.
    pub async fn restore(
        &mut self,
        next: BackupEntry,
        source: &mut RecordSource,
    ) -> Result<(), ApiError> {
        match next.record {
            BackupRecord::Directory { entry, attributes } => {
                let (directory, name) = (self.inode(entry.parent).await?, entry.name.clone());
                let (kind, mode) = (NewEntry::Directory, attributes.mode);
                self.directories.push((entry.id, attributes));
                let create = TreeChange::Create { directory, name, kind, mode };
                self.add(create, AfterChange::CreatedDirectory(entry));
            }
            BackupRecord::Symlink { entry, attributes, target } => {
                let directory = self.unlink(&entry).await?;
                let (kind, mode) = (NewEntry::Link(target), attributes.mode);
                let create = TreeChange::Create { directory, name: entry.name, kind, mode };
                self.add(create, AfterChange::Created(entry.id, Some(attributes)));
            }
            BackupRecord::HardLink { entry } => {
                let (file, directory) = (self.inode(entry.id).await?, self.unlink(&entry).await?);
                self.add(
                    TreeChange::Link { directory, name: entry.name, file },
                    AfterChange::Check,
                );
            }
            BackupRecord::File { entry, attributes } => {
                self.put(&entry, Some(attributes), next.payload).await?;
            }
            BackupRecord::OpenFile { entry } => self.restore_parts(&entry, source).await?,
            _ => return Err(misplaced_record()),
        }
        self.commit_if_large().await
    }

    /// Commits what remains, and sets the attributes of the directories.
    pub async fn finish(mut self) -> Result<(), ApiError> {
        for (id, attributes) in std::mem::take(&mut self.directories) {
            let directory = self.inode(id).await?;
            self.set_attributes(directory, attributes);
            self.commit_if_large().await?;
        }
        while !self.batch.is_empty() {
            self.commit().await?;
        }
        Ok(())
    }

    async fn put(
        &mut self,
        entry: &BackupName,
        attributes: Option<BackupAttributes>,
        content: Bytes,
    ) -> Result<(), ApiError> {
        let directory = self.inode(entry.parent).await?;
        let parts: PutParts = match content.len() {
            0 => Vec::new(),
            len if len <= MAX_INLINE_FILE => {
                self.batch_bytes += len;
                self.inline_data.push(content);
                vec![(len as u64, None)]
            }
            _ => self.store_piece(content).await?.parts(),
        };
        let (name, condition) = (entry.name.clone(), PutCondition::Any);
        let put = PutFile { directory, name, mode: None, modified: None, condition, parts };
        self.add(TreeChange::Put(Box::new(put)), AfterChange::Created(entry.id, attributes));
        Ok(())
    }

    /// Restores the records that follow [`BackupRecord::OpenFile`].
    async fn restore_parts(
        &mut self,
        entry: &BackupName,
        source: &mut RecordSource,
    ) -> Result<(), ApiError> {
        self.put(entry, None, Bytes::new()).await?;
        let file = self.inode(entry.id).await?;
        let (mut data, mut ranges) = (Vec::new(), Vec::new());
        loop {
            let BackupEntry { record, payload, .. } = source.next().await?;
            if let BackupRecord::Data { offset } = record {
                ranges.push((offset, payload.len() as u64));
                data.extend_from_slice(&payload);
                if data.len() < PIECE_SIZE && ranges.len() < MAX_PIECE_RANGES {
                    continue;
                }
            }
            self.write(file, std::mem::take(&mut ranges), std::mem::take(&mut data)).await?;
            match record {
                BackupRecord::Data { .. } => {}
                BackupRecord::Truncate { size } => {
                    self.add(TreeChange::Resize { file, len: size }, AfterChange::Check);
                }
                BackupRecord::CloseFile { size, attributes } => {
                    self.add(TreeChange::Resize { file, len: size }, AfterChange::Check);
                    self.set_attributes(file, attributes);
                    return Ok(());
                }
                BackupRecord::Discard => return self.unlink(entry).await.map(drop),
                _ => return Err(misplaced_record()),
            }
        }
    }

    /// Stores the data of several ranges as one piece.
    async fn write(
        &mut self,
        file: Inode,
        ranges: Vec<(u64, u64)>,
        data: Vec<u8>,
    ) -> Result<(), ApiError> {
        if data.is_empty() {
            return Ok(());
        }
        let (piece, _) = self.store_piece(data.into()).await?.pieces()[0];
        let mut at = 0;
        for (off, len) in ranges {
            self.add(
                TreeChange::Write { file, off, len, piece: Some((piece, at)) },
                AfterChange::Check,
            );
            at += len;
        }
        self.commit().await
    }

    /// If the restore fails before a file refers to the piece, the sweep deletes it.
    async fn store_piece(&self, bytes: Bytes) -> Result<FileUpload, ApiError> {
        let mut upload = FileUpload::new(self.mount.clone());
        upload.add_piece(bytes).await.map_err(|error| file_error(&self.user, error))?;
        upload.set_referenced(true);
        Ok(upload)
    }

    /// Removes a name if it exists, and returns its directory.
    async fn unlink(&mut self, entry: &BackupName) -> Result<Inode, ApiError> {
        let directory = self.inode(entry.parent).await?;
        let remove =
            TreeChange::Remove { directory, name: entry.name.clone(), is_directory: false };
        self.add(remove, AfterChange::IgnoreMissing);
        Ok(directory)
    }

    fn set_attributes(&mut self, entry: Inode, attributes: BackupAttributes) {
        let (accessed, modified) = (Some(attributes.accessed_ns), Some(attributes.modified_ns));
        self.add(TreeChange::Mode { entry, mode: attributes.mode }, AfterChange::Check);
        self.add(TreeChange::Times { entry, accessed, modified }, AfterChange::Check);
    }

    /// The inode of an earlier entry, which is known once its change has been committed.
    async fn inode(&mut self, id: u64) -> Result<Inode, ApiError> {
        if !self.inodes.contains_key(&id) {
            self.commit().await?;
        }
        self.inodes.get(&id).copied().ok_or_else(misplaced_record)
    }

    fn add(&mut self, change: TreeChange, after: AfterChange) {
        self.batch_bytes += change.cost();
        self.batch.push((change, after));
    }

    async fn commit_if_large(&mut self) -> Result<(), ApiError> {
        while self.batch_bytes >= BATCH_BYTES {
            self.commit().await?;
        }
        Ok(())
    }

    /// Commits the batch. The attributes of its new entries begin the next one.
    async fn commit(&mut self) -> Result<(), ApiError> {
        let (changes, afters): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.batch).into_iter().unzip();
        let inline_data = std::mem::take(&mut self.inline_data);
        self.batch_bytes = 0;
        let results = self.mount.commit_changes(changes, inline_data, None).await;
        let results = results.map_err(|error| file_error(&self.user, error))?;
        debug_assert_eq!(results.len(), afters.len(), "each change has a result");
        let applied = afters
            .into_iter()
            .zip(results)
            .try_for_each(|(after, result)| self.apply(after, result));
        applied.map_err(|error| file_error(&self.user, error))
    }

    fn apply(
        &mut self,
        after: AfterChange,
        result: Result<u64, FileError>,
    ) -> Result<(), FileError> {
        match (after, result) {
            (AfterChange::IgnoreMissing, Err(FileError::NotFound)) => {}
            (AfterChange::CreatedDirectory(entry), Err(FileError::Exists)) => {
                let parent = self.inodes[&entry.parent];
                let existing = self.mount.with_tree(|tree| tree.child(parent, &entry.name))?;
                self.inodes.insert(entry.id, existing);
            }
            (_, Err(error)) => return Err(error),
            (AfterChange::CreatedDirectory(entry), Ok(inode)) => {
                _ = self.inodes.insert(entry.id, inode)
            }
            (AfterChange::Created(id, attributes), Ok(inode)) => {
                self.inodes.insert(id, inode);
                attributes
                    .into_iter()
                    .for_each(|attributes| self.set_attributes(inode, attributes));
            }
            (AfterChange::Check | AfterChange::IgnoreMissing, Ok(_)) => {}
        }
        Ok(())
    }
}
