//! The entry that a request's path names, whether or not it and its parent directories exist.

use std::sync::Arc;

use faasm_files::bulk::{PathLookup, PlanCommit, PlanLocation, TOP, TreePlan};
use faasm_files::change::Inode;
use faasm_files::{FileError, FileKind, FileMetadata, FileStaging, TreeMount};

/// A resolved path.
pub struct PathTarget {
    /// A plan with the parent directories that are missing.
    pub plan: TreePlan,
    /// Where the entry is in that plan.
    pub location: PlanLocation,
    /// The entry, if it exists.
    pub existing: Option<FileMetadata>,
}

impl PathTarget {
    /// Resolves a path without changing anything. A path that ends with a slash must be a directory, if it exists.
    pub fn find(mount: &TreeMount, path: &str, lookup: PathLookup) -> Result<Self, FileError> {
        let wants_directory = path.ends_with('/');
        let lookup = PathLookup { follow: lookup.follow || wants_directory, ..lookup };
        let mut plan = TreePlan::default();
        let found = mount.with_tree(|tree| {
            let location = plan.resolve(tree, (TOP, path), lookup)?;
            let directory = plan.dirs[location.dir].inode;
            let existing =
                directory.map(|it| tree.child_metadata(it, &location.name)).transpose()?;
            Ok((location, existing.flatten()))
        });
        let (location, existing) = found?;
        if wants_directory && existing.is_some_and(|it| it.kind != FileKind::Directory) {
            return Err(FileError::NotDirectory);
        }
        Ok(Self { plan, location, existing })
    }

    pub fn is_directory(&self) -> bool {
        self.existing.is_some_and(|it| it.kind == FileKind::Directory)
    }

    /// Checks that an entry may be created here.
    pub fn check_name(&self) -> Result<(), FileError> {
        self.plan.check_name(&self.location)
    }

    /// Creates the missing parent directories; returns the directory and the name of the entry.
    pub async fn create_parents(
        self,
        mount: &Arc<TreeMount>,
    ) -> Result<(Inode, String), FileError> {
        let Self { plan, location, .. } = self;
        if let Some(directory) = plan.dirs[location.dir].inode {
            return Ok((directory, location.name));
        }
        let staging = FileStaging::new(mount.clone());
        let mut commit = PlanCommit::new(mount.clone(), plan, staging).await?;
        commit.run().await?;
        Ok((commit.directory(location.dir)?, location.name))
    }
}
