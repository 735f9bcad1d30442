//! Copies a file, a link or a directory with its contents. Everything is read and checked before the first entry
//! changes.

use std::sync::Arc;

use super::answers::{check, interrupted, told, told_if};
use super::asked::FilePath;
use super::change::source;
use super::commit::PlanCommit;
use super::plan::{
    DirIndex, EntryMetadata, PathLookup, PlanNode, PlanPlace, PlannedLeaf, TreePlan,
};
use super::read::{PIECE, ranges};
use super::target::PathTarget;
use super::walk::{TreeWalk, WalkedEntry};
use crate::files::conditional::{ConditionalAction, EntryCondition, EntryGuard};
use crate::files::stage::{FileStaging, StagedFile};
use crate::files::stream::FileSnapshot;
use crate::files::{FileAbout, FileError, FileKind, TreeMount, put};
use crate::gateway::body::BodyBudget;
use crate::gateway::error::ApiError;

/// Copies an entry. An existing directory at the destination keeps its other entries.
pub async fn copy(
    mount: &Arc<TreeMount>,
    (path, new_path): (&FilePath, &FilePath),
    (condition, parents): (EntryCondition, bool),
    budget: &BodyBudget,
) -> Result<(), ApiError> {
    let failed = |error| told(error, new_path);
    let from = source(mount, path, &condition)?;
    let from = from.with_parents(mount).await.map_err(failed)?;
    let first = mount.look(|tree| {
        let about = tree.about_child(from.0, &from.1)?.ok_or(FileError::Missing)?;
        WalkedEntry::of(tree, (from.0, from.1.as_str().into()), about.number)
    });
    let first = first.map_err(|error| told(error, path))?;
    let lookup = PathLookup { follow: false, parents };
    let to = PathTarget::find(mount, &new_path.path, lookup).map_err(failed)?;
    check_target(&first.about, &to).map_err(failed)?;

    let staging = FileStaging::new(mount.clone());
    let mut copy = PlannedCopy { mount: mount.clone(), plan: to.plan, staging, dirs: Vec::new() };
    let mut share = budget.share(put::PIECE + PIECE)?;
    let copied = copy.add(&first, to.place).await.map_err(failed)?;
    check(&condition, Some(&copied.ok_or_else(|| told(FileError::Missing, path))?), path)?;
    let mut walk = TreeWalk::new(mount.clone(), first.about.number);
    while let Some(entry) = walk.next().await.map_err(failed)? {
        share.resize(put::PIECE + PIECE + copy.plan.memory() + copy.staging.memory())?;
        copy.dirs.truncate(entry.depth + 1);
        let place = PlanPlace { dir: copy.dirs[entry.depth], name: entry.name.to_string() };
        copy.add(&entry, place).await.map_err(failed)?;
    }

    let mut commit =
        PlanCommit::new(mount.clone(), copy.plan, copy.staging).await.map_err(failed)?;
    if !condition.is_empty() {
        let guard = EntryGuard { folder: from.0, name: from.1, condition };
        if first.about.kind == FileKind::File {
            commit.guard(guard);
            return commit.run_to_end(share).await.map_err(|error| match error {
                FileError::Exists => told_if(error, path),
                _ => failed(error),
            });
        }
        let checked = mount.change_one(guard.change(ConditionalAction::Check)).await;
        checked.map_err(|error| told_if(error, path))?;
    }
    commit.run_to_end(share).await.map_err(|error| interrupted(error, new_path))
}

fn check_target(from: &FileAbout, to: &PathTarget) -> Result<(), FileError> {
    let is_folder = from.kind == FileKind::Folder;
    let is_itself = to.existing.is_some_and(|to| to.number == from.number);
    if is_itself || to.plan.is_within(to.place.dir, from.number) {
        return Err(FileError::Invalid);
    }
    if to.place.name.is_empty() || to.existing.is_some() && is_folder != to.is_folder() {
        return Err(if is_folder { FileError::NoFolder } else { FileError::IsFolder });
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
        place: PlanPlace,
    ) -> Result<Option<FileAbout>, FileError> {
        let metadata =
            |it: &FileAbout| EntryMetadata { mode: it.facts.mode, modified: it.facts.modified };
        let (leaf, about) = match (entry.about.kind, &entry.target) {
            (FileKind::Folder, _) => {
                let dir = self.mount.look(|tree| self.plan.enter(tree, &place))?;
                self.plan.dirs[dir].metadata = Some(metadata(&entry.about));
                self.dirs.push(dir);
                return Ok(Some(entry.about));
            }
            (_, Some(target)) => (PlannedLeaf::Link(target.to_string()), entry.about),
            (_, None) => {
                let Some(file) = entry.open(&self.mount).await? else { return Ok(None) };
                (PlannedLeaf::File(self.stage(&file).await?), *file.about())
            }
        };
        let added = self.mount.look(|tree| match self.plan.get(tree, &place)? {
            Some(PlanNode::Dir(_)) => Err(FileError::IsFolder),
            _ => self.plan.new_leaf(tree, &place, (leaf, metadata(&about))),
        });
        added.map(|()| Some(about))
    }

    /// Stores the data of a file again. Holes stay holes.
    async fn stage(&mut self, file: &FileSnapshot) -> Result<StagedFile, FileError> {
        let mut end = 0;
        for data in file.data_ranges() {
            self.staging.hole(data.start - end)?;
            end = data.end;
            for range in ranges(data) {
                self.staging.write(&file.read(range).await?).await?;
            }
        }
        self.staging.hole(file.about().size - end)?;
        self.staging.finish_file().await
    }
}
