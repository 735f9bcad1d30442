//! Copies a file, a link or a directory with its contents. Everything is read and checked before the first entry
//! changes.

use std::sync::Arc;

use faasm_files::bulk::{
    DirIndex, EntryMetadata, PathLookup, PlanCommit, PlanLocation, PlanNode, PlannedLeaf, TreePlan,
    TreeWalk, WalkedEntry,
};
use faasm_files::{
    ConditionalAction, EntryCondition, EntryGuard, FileError, FileKind, FileMetadata, FileSnapshot,
    FileStaging, PIECE_SIZE, StagedFile, TreeMount,
};

use super::change::resolve_source;
use super::params::FilePath;
use super::read::{READ_CHUNK_BYTES, ranges};
use super::responses::{api_error, check, conditional_api_error, interrupted};
use super::target::PathTarget;
use crate::error::ApiError;
use crate::input::body::BodyBudget;

/// Copies an entry. An existing directory at the destination keeps its other entries.
pub async fn copy(
    mount: &Arc<TreeMount>,
    (path, new_path): (&FilePath, &FilePath),
    (condition, parents): (EntryCondition, bool),
    budget: &BodyBudget,
) -> Result<(), ApiError> {
    let failed = |error| api_error(error, new_path);
    let from = resolve_source(mount, path, &condition)?;
    let from = from.create_parents(mount).await.map_err(failed)?;
    let first = mount.with_tree(|tree| {
        let attributes = tree.child_metadata(from.0, &from.1)?.ok_or(FileError::NotFound)?;
        WalkedEntry::of(tree, (from.0, from.1.as_str().into()), attributes.inode)
    });
    let first = first.map_err(|error| api_error(error, path))?;
    let lookup = PathLookup { follow: false, parents };
    let to = PathTarget::find(mount, &new_path.path, lookup).map_err(failed)?;
    check_target(&first.metadata, &to).map_err(failed)?;

    let staging = FileStaging::new(mount.clone());
    let mut copy = PlannedCopy { mount: mount.clone(), plan: to.plan, staging, dirs: Vec::new() };
    let buffers = PIECE_SIZE + READ_CHUNK_BYTES;
    let mut share = budget.reserve(buffers)?;
    let copied = copy.add(&first, to.location).await.map_err(failed)?;
    check(&condition, Some(&copied.ok_or_else(|| api_error(FileError::NotFound, path))?), path)?;
    let mut walk = TreeWalk::new(mount.clone(), first.metadata.inode);
    while let Some(entry) = walk.next().await.map_err(failed)? {
        share.resize(buffers + copy.plan.memory() + copy.staging.memory())?;
        copy.dirs.truncate(entry.depth + 1);
        let place = PlanLocation { dir: copy.dirs[entry.depth], name: entry.name.to_string() };
        copy.add(&entry, place).await.map_err(failed)?;
    }

    let mut commit =
        PlanCommit::new(mount.clone(), copy.plan, copy.staging).await.map_err(failed)?;
    if !condition.is_empty() {
        let guard = EntryGuard { directory: from.0, name: from.1, condition };
        if first.metadata.kind == FileKind::File {
            commit.guard(guard);
            return commit.run_to_end(share).await.map_err(|error| match error {
                FileError::Exists => conditional_api_error(error, path),
                _ => failed(error),
            });
        }
        let checked = mount.commit_change(guard.change(ConditionalAction::Check)).await;
        checked.map_err(|error| conditional_api_error(error, path))?;
    }
    commit.run_to_end(share).await.map_err(|error| interrupted(error, new_path))
}

fn check_target(from: &FileMetadata, to: &PathTarget) -> Result<(), FileError> {
    let is_directory = from.kind == FileKind::Directory;
    let is_itself = to.existing.is_some_and(|to| to.inode == from.inode);
    if is_itself || to.plan.is_within(to.location.dir, from.inode) {
        return Err(FileError::Invalid);
    }
    if to.location.name.is_empty() || to.existing.is_some() && is_directory != to.is_directory() {
        return Err(if is_directory { FileError::NotDirectory } else { FileError::IsDirectory });
    }
    Ok(())
}

/// The copies that are to be created.
struct PlannedCopy {
    mount: Arc<TreeMount>,
    plan: TreePlan,
    staging: FileStaging,
    /// The copies of the directories that the walk is in.
    dirs: Vec<DirIndex>,
}

impl PlannedCopy {
    /// Returns the version that was copied, or `None` for a file that has been deleted.
    async fn add(
        &mut self,
        entry: &WalkedEntry,
        place: PlanLocation,
    ) -> Result<Option<FileMetadata>, FileError> {
        let metadata = |it: &FileMetadata| EntryMetadata {
            mode: it.attributes.mode,
            modified: it.attributes.modified,
        };
        let (leaf, attributes) = match (entry.metadata.kind, &entry.target) {
            (FileKind::Directory, _) => {
                let dir = self.mount.with_tree(|tree| self.plan.enter(tree, &place))?;
                self.plan.dirs[dir].metadata = Some(metadata(&entry.metadata));
                self.dirs.push(dir);
                return Ok(Some(entry.metadata));
            }
            (_, Some(target)) => (PlannedLeaf::Link(target.to_string()), entry.metadata),
            (_, None) => {
                let Some(file) = entry.open(&self.mount).await? else { return Ok(None) };
                (PlannedLeaf::File(self.stage(&file).await?), *file.metadata())
            }
        };
        let added = self.mount.with_tree(|tree| match self.plan.get(tree, &place)? {
            Some(PlanNode::Dir(_)) => Err(FileError::IsDirectory),
            _ => self.plan.new_leaf(tree, &place, (leaf, metadata(&attributes))),
        });
        added.map(|()| Some(attributes))
    }

    /// Stores the data of a file again. Holes stay holes.
    async fn stage(&mut self, file: &FileSnapshot) -> Result<StagedFile, FileError> {
        let mut end = 0;
        for data in file.data_ranges() {
            self.staging.append_hole(data.start - end)?;
            end = data.end;
            for range in ranges(data) {
                self.staging.write(&file.read(range).await?).await?;
            }
        }
        self.staging.append_hole(file.metadata().size - end)?;
        self.staging.finish_file().await
    }
}
