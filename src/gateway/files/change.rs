//! Removes and moves entries.

use std::sync::Arc;

use super::answers::{check, told, told_if};
use super::asked::FilePath;
use super::commit::{AT_ONCE, temporary_name};
use super::plan::PathLookup;
use super::target::PathTarget;
use super::walk::TreeWalk;
use crate::files::change::{Inode, TreeChange};
use crate::files::conditional::{ConditionalAction, EntryCondition, EntryGuard};
use crate::files::{FileError, FileKind, MAX_PATH, TreeMount};
use crate::gateway::error::ApiError;

/// How many times a recursive removal empties a directory that others keep adding files to.
const TRIES: usize = 5;

/// Resolves the path of an entry that is removed, moved or copied, and checks the request's condition on it.
pub fn source(
    mount: &TreeMount,
    path: &FilePath,
    condition: &EntryCondition,
) -> Result<PathTarget, ApiError> {
    let lookup = PathLookup { follow: false, parents: false };
    let found = PathTarget::find(mount, &path.path, lookup);
    let found = found.map_err(|error| told(error, path))?;
    let existing = found.existing.ok_or_else(|| told(FileError::Missing, path))?;
    check(condition, Some(&existing), path)?;
    Ok(found)
}

/// Removes a file, link or directory.
pub async fn remove(
    mount: &Arc<TreeMount>,
    path: &FilePath,
    (condition, recursive): (EntryCondition, bool),
) -> Result<(), ApiError> {
    let told = |error| told(error, path);
    let found = source(mount, path, &condition)?;
    let is_folder = found.is_folder();
    let (folder, name) = found.with_parents(mount).await.map_err(told)?;
    if name.is_empty() {
        // Neither the root directory nor a path that ends in `..` can be removed.
        return Err(told(FileError::Denied));
    }
    let is_tree = recursive && is_folder;
    if condition.is_empty() {
        return match is_tree {
            true => remove_tree(mount, folder, name).await,
            false => {
                mount.change_one(TreeChange::Remove { folder, name, is_folder }).await.map(drop)
            }
        }
        .map_err(told);
    }
    let guard = EntryGuard { folder, name: name.clone(), condition };
    if !is_tree {
        let remove = guard.change(ConditionalAction::Remove { is_folder });
        return mount.change_one(remove).await.map(drop).map_err(|error| told_if(error, path));
    }
    // Emptying a directory takes many changes. Moving it aside is the one that the condition can guard.
    let (tree, aside) = (mount.clone(), temporary_name());
    let left = path.beside(&format!("{}/{aside}", path.above()));
    let rename = ConditionalAction::Rename { from: (folder, name), to: (folder, aside.clone()) };
    let changes = async move {
        tree.change_one(guard.change(rename)).await?;
        Ok::<_, FileError>(remove_tree(&tree, folder, aside).await)
    };
    let emptied = mount.uninterrupted(changes).await.map_err(|error| told_if(error, path))?;
    emptied.map_err(|error| super::answers::told(error, left.as_ref().unwrap_or(path)))
}

async fn remove_tree(mount: &Arc<TreeMount>, folder: Inode, name: String) -> Result<(), FileError> {
    for _ in 0..TRIES {
        empty(mount, mount.look(|tree| tree.child(folder, &name))?).await?;
        let remove = TreeChange::Remove { folder, name: name.clone(), is_folder: true };
        match mount.change_one(remove).await {
            Err(FileError::NotEmpty) => mount.refresh().await?,
            done => return done.map(drop),
        }
    }
    Err(FileError::NotEmpty)
}

/// Removes the contents of a directory, each subdirectory after its own contents.
async fn empty(mount: &Arc<TreeMount>, folder: Inode) -> Result<(), FileError> {
    let mut walk = TreeWalk::new(mount.clone(), folder);
    // The removals of the directories that the walk is in.
    let (mut open, mut changes) = (Vec::new(), Vec::new());
    while let Some(entry) = walk.next().await? {
        changes.extend(open.drain(entry.depth..).rev());
        let (name, is_folder) = (entry.name.to_string(), entry.about.kind == FileKind::Folder);
        let remove = TreeChange::Remove { folder: entry.folder, name, is_folder };
        if is_folder { &mut open } else { &mut changes }.push(remove);
        if changes.len() >= AT_ONCE {
            apply_removals(mount, std::mem::take(&mut changes)).await?;
        }
    }
    changes.extend(open.into_iter().rev());
    apply_removals(mount, changes).await
}

async fn apply_removals(mount: &TreeMount, changes: Vec<TreeChange>) -> Result<(), FileError> {
    for some in changes.chunks(AT_ONCE) {
        let done = mount.change(some.to_vec(), Vec::new(), None).await?;
        let failed = done.into_iter().filter_map(Result::err);
        // Entries that are already gone need no removal, and the next pass finds those added
        // concurrently.
        let mut other = failed.filter(|e| !matches!(e, FileError::Missing | FileError::NotEmpty));
        if let Some(error) = other.next() {
            return Err(error);
        }
    }
    Ok(())
}

/// Moves an entry, replacing a file or an empty directory at the destination.
pub async fn rename(
    mount: &Arc<TreeMount>,
    (path, new_path): (&FilePath, &FilePath),
    (condition, parents): (EntryCondition, bool),
) -> Result<(), ApiError> {
    let from = source(mount, path, &condition)?;
    let prepared = async {
        let lookup = PathLookup { follow: false, parents };
        let to = PathTarget::find(mount, &new_path.path, lookup)?;
        if from.place.name.is_empty() || to.place.name.is_empty() {
            return Err(FileError::Denied);
        }
        check_move(mount, &from, &to).await?;
        Ok((from.with_parents(mount).await?, to.with_parents(mount).await?))
    };
    let (from, to) = prepared.await.map_err(|error| told(error, new_path))?;
    let change = match condition.is_empty() {
        true => TreeChange::Rename { from, to },
        false => EntryGuard { folder: from.0, name: from.1.clone(), condition }
            .change(ConditionalAction::Rename { from, to }),
    };
    mount.change_one(change).await.map(drop).map_err(|error| match error {
        FileError::Missing | FileError::Exists => told_if(error, path),
        _ => told(error, new_path),
    })
}

/// Checks that a directory does not move into itself, and that no path below it grows beyond the limit.
async fn check_move(
    mount: &Arc<TreeMount>,
    from: &PathTarget,
    to: &PathTarget,
) -> Result<(), FileError> {
    to.check_name()?;
    let moved = from.existing.ok_or(FileError::Missing)?.number;
    if to.plan.is_within(to.place.dir, moved) {
        return Err(FileError::Invalid);
    }
    let new_len = to.plan.path_len(&to.place);
    if new_len > from.plan.path_len(&from.place) {
        let mut walk = TreeWalk::new(mount.clone(), moved);
        while let Some(entry) = walk.next().await? {
            if new_len + entry.path_len > MAX_PATH {
                return Err(FileError::NameTooLong);
            }
        }
    }
    Ok(())
}
