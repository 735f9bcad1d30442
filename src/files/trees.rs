//! The interface between the calls that use file trees and the component that stores them.

use std::sync::Arc;

use faasm_types::id::{CallId, Name};

use crate::mount::TreeMount;

/// Provides the trees that calls use. All callers on one node get the same mount of a tree.
pub trait FileTrees: Send + Sync {
    /// The persistent files of a user.
    fn user_tree(&self, user: &Name) -> Arc<TreeMount>;
    /// The files of one attempt of a job, which exist until
    /// [`delete_job_tree`](Self::delete_job_tree).
    fn job_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount>;
    /// Drops the tree of an attempt, and deletes its storage if `deletes_files` is set.
    fn delete_job_tree(&self, user: &Name, job: (CallId, u32), deletes_files: bool);
    /// The files of one attempt of a job with [checkpoints](crate::TreeCheckpoints). They are
    /// deleted together with the job's images.
    fn checkpointed_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount>;
}
