//! Restores the file tree of one user, with many changes in each record of its log. Every step
//! replaces what an interrupted restore has left, and a file gets its name only when it is whole.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_files::change::{Inode, NewEntry, PutCondition, PutFile, ROOT, TreeChange};
use faasm_files::{
    FileError, FileTrees, FileUpload, MAX_INLINE_FILE, PIECE_SIZE, PutParts, TreeMount,
};
use faasm_handles::NodeHandles;
use faasm_types::id::Name;
use faasm_wire::protocol::PROTOCOL_0_4;

use crate::error::{BackupError, file_error};
use crate::format::BackupEntry;
use crate::format::record::{BackupAttributes, BackupName, BackupRecord};
use crate::source::RecordSource;

/// A batch is committed at this size, which leaves capacity in its record for one more change.
const BATCH_BYTES: usize = 512 << 10;
/// The most ranges of a sparse file in one piece, because their changes must share a record.
const MAX_PIECE_RANGES: usize = 2_000;
/// How long the files that a repeated restore replaces may still count towards the quota.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);
const QUOTA_RETRY_DELAY: Duration = Duration::from_secs(2);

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
    /// Whether an interrupted restore has written to the tree.
    is_repeated: bool,
    /// Whether the cluster version allows [`TreeChange::LinkOrphan`].
    can_link_orphans: bool,
}

impl TreeRestore {
    pub async fn open(
        handles: &NodeHandles,
        user: Name,
        root: (u64, BackupAttributes),
    ) -> Result<Self, BackupError> {
        let mount = handles.files.user_tree(&user);
        mount.refresh().await.map_err(|error| file_error(&user, error))?;
        let (inodes, directories) = (HashMap::from([(root.0, ROOT)]), vec![root]);
        let (batch, inline_data) = (Vec::new(), Vec::new());
        let is_repeated = !mount.with_tree(|tree| tree.is_empty());
        let can_link_orphans = handles.consensus.cluster_version().allows(PROTOCOL_0_4);
        Ok(Self {
            user,
            mount,
            inodes,
            directories,
            batch,
            inline_data,
            batch_bytes: 0,
            is_repeated,
            can_link_orphans,
        })
    }

    /// Restores an entry. The rest of a large file is read from `source`.
    pub async fn restore(
        &mut self,
        next: BackupEntry,
        source: &mut RecordSource,
    ) -> Result<(), BackupError> {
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
            _ => return Err(BackupError::MisplacedRecord),
        }
        self.commit_if_large().await
    }

    /// Commits what remains, and sets the attributes of the directories.
    pub async fn finish(mut self) -> Result<(), BackupError> {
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
    ) -> Result<(), BackupError> {
        let directory = self.inode(entry.parent).await?;
        let (mode, modified) = attributes.map(|it| (it.mode, it.modified_ns)).unzip();
        // A file that is already restored is kept, because a second copy may exceed the quota.
        let existing = self.mount.with_tree(|tree| tree.child_metadata(directory, &entry.name));
        if let (Ok(Some(file)), Some(attributes)) = (existing, attributes)
            && (file.size, file.attributes.modified)
                == (content.len() as u64, attributes.modified_ns)
        {
            self.inodes.insert(entry.id, file.inode);
            self.set_attributes(file.inode, attributes);
            return Ok(());
        }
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
        let put = PutFile { directory, name, mode, modified, condition, parts };
        self.add(TreeChange::Put(Box::new(put)), AfterChange::Created(entry.id, attributes));
        Ok(())
    }

    /// Restores the records that follow [`BackupRecord::OpenFile`].
    async fn restore_parts(
        &mut self,
        entry: &BackupName,
        source: &mut RecordSource,
    ) -> Result<(), BackupError> {
        let directory = self.unlink(entry).await?;
        // The file has no name while it is written, or else one that says what it is.
        let name = format!(".faasm-incomplete-restore-{}", entry.id);
        let temporary = BackupName { name, ..entry.clone() };
        self.put(&temporary, None, Bytes::new()).await?;
        if self.can_link_orphans {
            self.unlink(&temporary).await?;
        }
        self.commit().await?;
        let file = self.inode(entry.id).await?;
        // An unlinked file is reclaimed unless it is open.
        let _open = self.mount.open_file(file).map_err(|error| file_error(&self.user, error))?;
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
                    let (from, name) = ((directory, temporary.name), entry.name.clone());
                    let publish = match self.can_link_orphans {
                        true => TreeChange::LinkOrphan { directory, name, file },
                        false => TreeChange::Rename { from, to: (directory, name) },
                    };
                    self.add(publish, AfterChange::Check);
                    return self.commit().await;
                }
                BackupRecord::Discard => {
                    self.inodes.remove(&entry.id);
                    return self.unlink(&temporary).await.map(drop);
                }
                _ => return Err(BackupError::MisplacedRecord),
            }
        }
    }

    /// Stores the data of several ranges as one piece.
    async fn write(
        &mut self,
        file: Inode,
        ranges: Vec<(u64, u64)>,
        data: Vec<u8>,
    ) -> Result<(), BackupError> {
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
    async fn store_piece(&self, bytes: Bytes) -> Result<FileUpload, BackupError> {
        let started = Instant::now();
        loop {
            let mut upload = FileUpload::new(self.mount.clone());
            match upload.add_piece(bytes.clone()).await {
                Ok(()) => {
                    upload.set_referenced(true);
                    return Ok(upload);
                }
                Err(error) => self.wait_for_quota(error, started).await?,
            }
        }
    }

    /// Pauses if a write that began at `started` may succeed later, and otherwise returns its error.
    async fn wait_for_quota(&self, error: FileError, started: Instant) -> Result<(), BackupError> {
        if error != FileError::Quota || !self.is_repeated || started.elapsed() > RECLAIM_TIMEOUT {
            return Err(file_error(&self.user, error));
        }
        tokio::time::sleep(QUOTA_RETRY_DELAY).await;
        Ok(())
    }

    /// Removes a name if it exists, and returns its directory.
    async fn unlink(&mut self, entry: &BackupName) -> Result<Inode, BackupError> {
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
    async fn inode(&mut self, id: u64) -> Result<Inode, BackupError> {
        if !self.inodes.contains_key(&id) {
            self.commit().await?;
        }
        self.inodes.get(&id).copied().ok_or(BackupError::MisplacedRecord)
    }

    fn add(&mut self, change: TreeChange, after: AfterChange) {
        self.batch_bytes += change.cost();
        self.batch.push((change, after));
    }

    async fn commit_if_large(&mut self) -> Result<(), BackupError> {
        while self.batch_bytes >= BATCH_BYTES {
            self.commit().await?;
        }
        Ok(())
    }

    /// Commits the batch. The attributes of its new entries begin the next one.
    async fn commit(&mut self) -> Result<(), BackupError> {
        let (changes, afters): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.batch).into_iter().unzip();
        let inline_data = std::mem::take(&mut self.inline_data);
        self.batch_bytes = 0;
        let started = Instant::now();
        let results = loop {
            match self.mount.commit_changes(changes.clone(), inline_data.clone(), None).await {
                Ok(results) => break results,
                Err(error) => self.wait_for_quota(error, started).await?,
            }
        };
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
