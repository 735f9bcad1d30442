//! Applies a plan to the tree, in records of bounded size: first the directories, level by level, then files and
//! symbolic links, then hard links, and last the times of directories, which every earlier step changes.

use std::sync::Arc;

use bytes::Bytes;

use super::plan::{
    DirIndex, EntryMetadata, PlanNode, PlannedDir, PlannedEntry, PlannedLeaf, TOP, TreePlan,
};
use super::time_slice::TimeSlice;
use crate::change::{Inode, MAX_INLINE_DATA, NewEntry, PutCondition, PutFile, TreeChange};
use crate::{
    ConditionalAction, EntryCondition, EntryGuard, FileError, FileKind, FileStaging, FileUpload,
    PackedFile, PutParts, SparseFile, StagedFile, TreeMount,
};

/// The maximum number of changes per record, because every node applies a record without yielding.
pub const MAX_RECORD_CHANGES: usize = 1_000;
/// A level with at most this many directories is worth a record for each of its chains, if they are longer than this.
const CHAIN_THRESHOLD: usize = 4;
/// The permissions of a directory for which none are given.
pub const DIRECTORY_MODE: u32 = 0o755;

/// How the result of a change is handled.
enum ResultUse {
    /// An error fails the commit.
    Required,
    /// Like `Required`, but a missing entry is not an error.
    IfPresent,
    /// The result is the inode of this directory.
    Dir(DirIndex),
    /// The result is the inode of this leaf, which refers to the uploaded chunks.
    Leaf(usize, Option<Box<FileUpload>>),
}

/// The first name of a new file, and its metadata.
struct NewFile {
    directory: Inode,
    name: String,
    leaf: usize,
    metadata: EntryMetadata,
}

/// A plan that is being applied.
pub struct PlanCommit {
    mount: Arc<TreeMount>,
    dirs: Vec<PlannedDir>,
    /// Each is taken when its first name is created.
    leaves: Vec<Option<(PlannedLeaf, EntryMetadata)>>,
    leaf_numbers: Vec<Option<Inode>>,
    /// The contents of the plan's files.
    staging: FileStaging,
    /// The condition under which each file is put.
    guard: Option<EntryGuard>,
    /// Small files, which are put pack by pack.
    packed: Vec<(PackedFile, NewFile)>,
    batch: Vec<(TreeChange, ResultUse)>,
    payloads: Vec<Bytes>,
    batch_bytes: usize,
    slice: TimeSlice,
}

impl PlanCommit {
    /// Prepares a commit. Fails without changing the tree if the tree lacks capacity for the plan.
    pub async fn new(
        mount: Arc<TreeMount>,
        plan: TreePlan,
        mut staging: FileStaging,
    ) -> Result<Self, FileError> {
        mount.with_tree(|tree| plan.check_capacity(tree))?;
        staging.finish().await?;
        Ok(Self {
            mount,
            leaf_numbers: vec![None; plan.leaves.len()],
            leaves: plan.leaves.into_iter().map(Some).collect(),
            dirs: plan.dirs,
            staging,
            guard: None,
            packed: Vec::new(),
            batch: Vec::new(),
            payloads: Vec::new(),
            batch_bytes: 0,
            slice: TimeSlice::default(),
        })
    }

    /// Puts files only while this holds; the commit fails with [`FileError::Exists`] otherwise.
    pub fn guard(&mut self, guard: EntryGuard) {
        self.guard = Some(guard);
    }

    /// The inode of a directory that exists or was created.
    pub fn directory(&self, dir: DirIndex) -> Result<Inode, FileError> {
        self.dirs[dir].inode.ok_or(FileError::NotFound)
    }

    /// Like [`run`](Self::run), but continues if the request is dropped. `share` accounts for
    /// the plan's memory, and is dropped at the end.
    pub async fn run_to_end(mut self, share: impl Send + 'static) -> Result<(), FileError> {
        let mount = self.mount.clone();
        let changes = async move {
            let result = self.run().await;
            drop(share);
            result
        };
        mount.uninterrupted(changes).await
    }

    /// Makes all changes. After an error, some of them may have been made.
    pub async fn run(&mut self) -> Result<(), FileError> {
        let dirs = self.create_dirs().await?;
        let (mut hard_links, mut link_times) = (Vec::new(), Vec::new());
        for &dir in &dirs {
            let directory = self.directory(dir)?;
            for (name, entry) in std::mem::take(&mut self.dirs[dir].entries) {
                let name = String::from(name);
                let PlanNode::Leaf(index) = entry.node else {
                    hard_links.push((directory, name, entry));
                    continue;
                };
                match self.leaves[index].take() {
                    None => hard_links.push((directory, name, entry)),
                    Some((PlannedLeaf::File(content), metadata)) => {
                        if entry.replaces == Some(FileKind::Directory) {
                            self.clear(directory, &name, &entry).await?;
                        }
                        self.put_file(NewFile { directory, name, leaf: index, metadata }, content)
                            .await?;
                    }
                    Some((PlannedLeaf::Link(target), metadata)) => {
                        self.clear(directory, &name, &entry).await?;
                        let kind = NewEntry::Link(target);
                        let make = TreeChange::Create { directory, name, kind, mode: 0o777 };
                        self.add_to_batch(make, ResultUse::Leaf(index, None));
                        link_times.push((index, metadata.modified));
                    }
                }
            }
        }
        self.flush().await?;
        self.put_packed().await?;
        for (directory, name, entry) in hard_links {
            let file = match entry.node {
                PlanNode::Existing(file) => file,
                PlanNode::Leaf(index) => self.leaf_numbers[index].ok_or(FileError::NotFound)?,
                PlanNode::Dir(_) => continue,
            };
            self.clear(directory, &name, &entry).await?;
            self.add_to_batch(TreeChange::Link { directory, name, file }, ResultUse::Required);
        }
        for (index, modified) in link_times {
            let link = self.leaf_numbers[index].ok_or(FileError::NotFound)?;
            self.push(set_time(link, modified), ResultUse::IfPresent).await?;
        }
        for dir in dirs {
            if let Some(EntryMetadata { mode, modified }) = self.dirs[dir].metadata {
                let entry = self.directory(dir)?;
                self.push(TreeChange::Mode { entry, mode }, ResultUse::IfPresent).await?;
                self.push(set_time(entry, modified), ResultUse::IfPresent).await?;
            }
        }
        self.flush().await
    }

    /// Creates the missing directories, and returns all that are part of the result.
    async fn create_dirs(&mut self) -> Result<Vec<DirIndex>, FileError> {
        let (mut all, mut done) = (vec![TOP], 0);
        while done < all.len() {
            let level = done..all.len();
            done = level.end;
            if level.len() <= CHAIN_THRESHOLD {
                for at in level.clone() {
                    self.create_chain(all[at]).await?;
                }
            }
            for at in level {
                let (parent, directory) = (all[at], self.directory(all[at])?);
                let entries = std::mem::take(&mut self.dirs[parent].entries);
                for (name, entry) in &entries {
                    self.slice.yield_if_over().await;
                    let PlanNode::Dir(dir) = entry.node else { continue };
                    all.push(dir);
                    if self.dirs[dir].inode.is_some() {
                        continue;
                    }
                    if entry.replaces.is_some_and(|kind| kind != FileKind::Directory) {
                        self.clear(directory, name, entry).await?;
                    }
                    let mode = self.dirs[dir].metadata.map_or(DIRECTORY_MODE, |it| it.mode);
                    let (name, kind) = (name.to_string(), NewEntry::Directory);
                    let make = TreeChange::Create { directory, name, kind, mode };
                    self.push(make, ResultUse::Dir(dir)).await?;
                }
                self.dirs[parent].entries = entries;
            }
            self.flush().await?;
        }
        Ok(all)
    }

    /// Creates a chain of nested directories below an existing one in one record, instead of one for each level.
    async fn create_chain(&mut self, top: DirIndex) -> Result<(), FileError> {
        let mut chain: Vec<(DirIndex, String, u32)> = Vec::new();
        while chain.len() < MAX_RECORD_CHANGES {
            let parent = chain.last().map_or(top, |last| last.0);
            let next = self.dirs[parent].entries.iter().find_map(|(name, entry)| {
                let PlanNode::Dir(dir) = entry.node else { return None };
                let mode = self.dirs[dir].metadata.map_or(DIRECTORY_MODE, |it| it.mode);
                let is_new = self.dirs[dir].inode.is_none() && entry.replaces.is_none();
                is_new.then(|| (dir, name.to_string(), mode))
            });
            let Some(next) = next else { break };
            chain.push(next);
        }
        if chain.len() <= CHAIN_THRESHOLD {
            return Ok(());
        }
        let mut directory = self.directory(top)?;
        let guard =
            EntryGuard { directory, name: String::new(), condition: EntryCondition::default() };
        let names = chain.iter().map(|(_, name, mode)| (name.clone(), *mode)).collect();
        self.mount.commit_change(guard.change(ConditionalAction::CreateNested(names))).await?;
        for (dir, name, _) in chain {
            directory = self.mount.with_tree(|tree| tree.child(directory, &name))?;
            self.dirs[dir].inode = Some(directory);
        }
        Ok(())
    }

    /// Removes the entry with this name. A replacement added by [`Self::add_to_batch`] goes into the
    /// same record.
    async fn clear(
        &mut self,
        directory: Inode,
        name: &str,
        entry: &PlannedEntry,
    ) -> Result<(), FileError> {
        let is_directory = entry.replaces == Some(FileKind::Directory);
        let remove = TreeChange::Remove { directory, name: name.to_owned(), is_directory };
        self.push(remove, ResultUse::IfPresent).await
    }

    async fn put_file(&mut self, file: NewFile, content: StagedFile) -> Result<(), FileError> {
        let (parts, upload) = match content {
            StagedFile::Empty => (Vec::new(), None),
            StagedFile::Pieces(upload) => (upload.parts(), Some(upload)),
            StagedFile::Sparse(content) => return self.put_sparse(file, *content).await,
            StagedFile::Packed(content) => {
                self.packed.push((content, file));
                self.slice.yield_if_over().await;
                return Ok(());
            }
        };
        self.push(self.put(&file, parts), ResultUse::Leaf(file.leaf, upload)).await
    }

    /// Puts the files of each pack in one record.
    async fn put_packed(&mut self) -> Result<(), FileError> {
        let mut packed = std::mem::take(&mut self.packed);
        packed.sort_unstable_by_key(|(_, file)| file.leaf);
        for files in packed.chunk_by(|a, b| a.0.pack == b.0.pack) {
            for (content, file) in files {
                let (parts, inline) = self.staging.parts(*content);
                self.payloads.push(inline);
                self.add_to_batch(self.put(file, parts), ResultUse::Leaf(file.leaf, None));
            }
            let pack = files[0].0.pack;
            self.staging.set_referenced(pack, true);
            if let Err(error) = self.flush().await {
                let is_used = files.iter().any(|(_, file)| self.leaf_numbers[file.leaf].is_some());
                self.staging.set_referenced(pack, is_used || error == FileError::Unavailable);
                return Err(error);
            }
        }
        Ok(())
    }

    fn put(&self, file: &NewFile, parts: PutParts) -> TreeChange {
        let put = put(file.directory, file.name.clone(), parts, file.metadata);
        match &self.guard {
            Some(guard) => guard.change(ConditionalAction::Put(put)),
            None => TreeChange::Put(Box::new(put)),
        }
    }

    /// A `Put` cannot express holes, so the file is assembled under a temporary name and then renamed.
    async fn put_sparse(&mut self, new: NewFile, mut content: SparseFile) -> Result<(), FileError> {
        self.flush().await?;
        let NewFile { directory, name, leaf: index, metadata } = new;
        let (to, name) = ((directory, name), temporary_name());
        let empty = put(directory, name.clone(), Vec::new(), metadata);
        let file = self.mount.commit_change(TreeChange::Put(Box::new(empty))).await?;
        self.leaf_numbers[index] = Some(file);
        content.upload.set_referenced(true);
        let from = (directory, name.clone());
        let rename = match &self.guard {
            Some(guard) => guard.change(ConditionalAction::Rename { from, to }),
            None => TreeChange::Rename { from, to },
        };
        let assembled = async {
            for change in content.changes(file) {
                self.push(change, ResultUse::Required).await?;
            }
            self.push(set_time(file, metadata.modified), ResultUse::Required).await?;
            self.flush().await?;
            self.mount.commit_change(rename).await.map(drop)
        };
        let assembled = assembled.await;
        if assembled.is_err() {
            let remove = TreeChange::Remove { directory, name, is_directory: false };
            if let Err(error) = self.mount.commit_change(remove).await {
                tracing::warn!(%error, "failed to remove the temporary name of a sparse file");
            }
        }
        assembled
    }

    /// Flushes first if the record is full. A record may exceed this limit by 256 KiB, enough for
    /// one more change with a name and a link target.
    async fn push(&mut self, change: TreeChange, result: ResultUse) -> Result<(), FileError> {
        self.slice.yield_if_over().await;
        if self.batch.len() >= MAX_RECORD_CHANGES
            || self.batch_bytes + change.cost() > MAX_INLINE_DATA
        {
            self.flush().await?;
        }
        self.add_to_batch(change, result);
        Ok(())
    }

    fn add_to_batch(&mut self, change: TreeChange, result: ResultUse) {
        self.batch_bytes += change.cost();
        self.batch.push((change, result));
    }

    async fn flush(&mut self) -> Result<(), FileError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (mut batch, payloads) =
            (std::mem::take(&mut self.batch), std::mem::take(&mut self.payloads));
        self.batch_bytes = 0;
        batch.iter_mut().for_each(|(_, result)| result.set_referenced(true));
        let changes = batch.iter().map(|(change, _)| change.clone()).collect();
        let results = self.mount.commit_changes(changes, payloads, None).await;
        let results = results.unwrap_or_else(|error| vec![Err(error); batch.len()]);
        let mut outcome = Ok(());
        for ((change, mut usage), result) in batch.into_iter().zip(results) {
            // Without a response, the change may have been applied.
            usage.set_referenced(matches!(result, Ok(_) | Err(FileError::Unavailable)));
            match (usage, change, result) {
                (ResultUse::Dir(dir), _, Ok(number)) => self.dirs[dir].inode = Some(number),
                (ResultUse::Leaf(leaf, _), _, Ok(number)) => self.leaf_numbers[leaf] = Some(number),
                (_, _, Ok(_)) | (ResultUse::IfPresent, _, Err(FileError::NotFound)) => {}
                // Another request created the directory first.
                (
                    ResultUse::Dir(dir),
                    TreeChange::Create { directory, name, .. },
                    Err(FileError::Exists),
                ) => {
                    let found = self.mount.with_tree(|tree| {
                        let number = tree.child(directory, &name)?;
                        tree.directory(number).map(|_| number)
                    });
                    outcome = outcome.and(found.map(|it| self.dirs[dir].inode = Some(it)));
                }
                (_, _, Err(error)) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }
}

impl ResultUse {
    fn set_referenced(&mut self, is_referenced: bool) {
        if let Self::Leaf(_, Some(upload)) = self {
            upload.set_referenced(is_referenced);
        }
    }
}

/// A name for an entry that exists only during a request.
pub fn temporary_name() -> String {
    format!(".faasm-{:016x}", rand::random::<u64>())
}

fn put(directory: Inode, name: String, parts: PutParts, metadata: EntryMetadata) -> PutFile {
    let (mode, modified) = (Some(metadata.mode), Some(metadata.modified));
    PutFile { directory, name, mode, modified, condition: PutCondition::Any, parts }
}

fn set_time(entry: Inode, modified: u64) -> TreeChange {
    TreeChange::Times { entry, accessed: None, modified: Some(modified) }
}
