//! Removes and moves entries.

use std::sync::Arc;

use faasm_files::bulk::{MAX_RECORD_CHANGES, PathLookup, TreeWalk, temporary_name};
use faasm_files::change::{Inode, TreeChange};
use faasm_files::{
    ConditionalAction, EntryCondition, EntryGuard, FileError, FileKind, MAX_PATH, TreeMount,
};

use super::params::FilePath;
use super::responses::{api_error, check, conditional_api_error};
use super::target::PathTarget;
use crate::error::ApiError;

/// How many times a recursive removal empties a directory that others keep adding files to.
const MAX_REMOVE_ATTEMPTS: usize = 5;

/// Resolves the path of an entry that is removed, moved or copied, and checks the request's condition on it.
pub fn resolve_source(
    mount: &TreeMount,
    path: &FilePath,
    condition: &EntryCondition,
) -> Result<PathTarget, ApiError> {
    let lookup = PathLookup { follow: false, parents: false };
    let found = PathTarget::find(mount, &path.path, lookup);
    let found = found.map_err(|error| api_error(error, path))?;
    let existing = found.existing.ok_or_else(|| api_error(FileError::NotFound, path))?;
    check(condition, Some(&existing), path)?;
    Ok(found)
}

/// Removes a file, link or directory.
pub async fn remove(
    mount: &Arc<TreeMount>,
    path: &FilePath,
    (condition, recursive): (EntryCondition, bool),
) -> Result<(), ApiError> {
    let to_api = |error| api_error(error, path);
    let found = resolve_source(mount, path, &condition)?;
    let is_directory = found.is_directory();
    let (directory, name) = found.create_parents(mount).await.map_err(to_api)?;
    if name.is_empty() {
        // Neither the root directory nor a path that ends in `..` can be removed.
        return Err(to_api(FileError::Denied));
    }
    let is_tree = recursive && is_directory;
    if condition.is_empty() {
        if is_tree {
            return remove_tree(mount, directory, name).await.map_err(to_api);
        }
        let remove = TreeChange::Remove { directory, name, is_directory };
        return mount.commit_change(remove).await.map(drop).map_err(to_api);
    }
    let guard = EntryGuard { directory, name: name.clone(), condition };
    if !is_tree {
        let remove = guard.change(ConditionalAction::Remove { is_directory });
        let removed = mount.commit_change(remove).await;
        return removed.map(drop).map_err(|error| conditional_api_error(error, path));
    }
    // Emptying a directory takes many changes. Moving it aside is the one that the condition can guard.
    let (tree, aside) = (mount.clone(), temporary_name());
    let left = path.with_path(&format!("{}/{aside}", path.parent()));
    let rename =
        ConditionalAction::Rename { from: (directory, name), to: (directory, aside.clone()) };
    let changes = async move {
        tree.commit_change(guard.change(rename)).await?;
        Ok::<_, FileError>(remove_tree(&tree, directory, aside).await)
    };
    let emptied =
        mount.uninterrupted(changes).await.map_err(|error| conditional_api_error(error, path))?;
    emptied.map_err(|error| api_error(error, left.as_ref().unwrap_or(path)))
}

async fn remove_tree(
    mount: &Arc<TreeMount>,
    directory: Inode,
    name: String,
) -> Result<(), FileError> {
    for _ in 0..MAX_REMOVE_ATTEMPTS {
        remove_contents(mount, mount.with_tree(|tree| tree.child(directory, &name))?).await?;
        let remove = TreeChange::Remove { directory, name: name.clone(), is_directory: true };
        match mount.commit_change(remove).await {
            Err(FileError::NotEmpty) => mount.refresh().await?,
            result => return result.map(drop),
        }
    }
    Err(FileError::NotEmpty)
}

/// Removes the contents of a directory, each subdirectory after its own contents.
async fn remove_contents(mount: &Arc<TreeMount>, directory: Inode) -> Result<(), FileError> {
    let mut walk = TreeWalk::new(mount.clone(), directory);
    // The removals of the directories that the walk is in.
    let (mut open, mut changes) = (Vec::new(), Vec::new());
    while let Some(entry) = walk.next().await? {
        changes.extend(open.drain(entry.depth..).rev());
        let name = entry.name.to_string();
        let is_directory = entry.metadata.kind == FileKind::Directory;
        let remove = TreeChange::Remove { directory: entry.directory, name, is_directory };
        if is_directory { &mut open } else { &mut changes }.push(remove);
        if changes.len() >= MAX_RECORD_CHANGES {
            apply_removals(mount, std::mem::take(&mut changes)).await?;
        }
    }
    changes.extend(open.into_iter().rev());
    apply_removals(mount, changes).await
}

async fn apply_removals(mount: &TreeMount, changes: Vec<TreeChange>) -> Result<(), FileError> {
    for batch in changes.chunks(MAX_RECORD_CHANGES) {
        let result = mount.commit_changes(batch.to_vec(), Vec::new(), None).await?;
        let failed = result.into_iter().filter_map(Result::err);
        // Entries that are already gone need no removal, and the next pass finds those added
        // concurrently.
        let mut other = failed.filter(|e| !matches!(e, FileError::NotFound | FileError::NotEmpty));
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
    let from = resolve_source(mount, path, &condition)?;
    let prepared = async {
        let lookup = PathLookup { follow: false, parents };
        let to = PathTarget::find(mount, &new_path.path, lookup)?;
        if from.location.name.is_empty() || to.location.name.is_empty() {
            return Err(FileError::Denied);
        }
        check_move(mount, &from, &to).await?;
        Ok((from.create_parents(mount).await?, to.create_parents(mount).await?))
    };
    let (from, to) = prepared.await.map_err(|error| api_error(error, new_path))?;
    let change = match condition.is_empty() {
        true => TreeChange::Rename { from, to },
        false => EntryGuard { directory: from.0, name: from.1.clone(), condition }
            .change(ConditionalAction::Rename { from, to }),
    };
    mount.commit_change(change).await.map(drop).map_err(|error| match error {
        FileError::NotFound | FileError::Exists => conditional_api_error(error, path),
        _ => api_error(error, new_path),
    })
}

/// Checks that a directory does not move into itself, and that no path below it grows beyond the limit.
async fn check_move(
    mount: &Arc<TreeMount>,
    from: &PathTarget,
    to: &PathTarget,
) -> Result<(), FileError> {
    to.check_name()?;
    let moved = from.existing.ok_or(FileError::NotFound)?.inode;
    if to.plan.is_within(to.location.dir, moved) {
        return Err(FileError::Invalid);
    }
    let new_len = to.plan.path_len(&to.location);
    if new_len > from.plan.path_len(&from.location) {
        let mut walk = TreeWalk::new(mount.clone(), moved);
        while let Some(entry) = walk.next().await? {
            if new_len + entry.path_len > MAX_PATH {
                return Err(FileError::NameTooLong);
            }
        }
    }
    Ok(())
}
