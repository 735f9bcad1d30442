//! The quota of the in-memory files that hold the memory of durable actors and of shared windows.
//! Each takes one of the node's descriptors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_util::quota::{MappingPermit, MappingQuota};

use crate::Functions;

impl Functions {
    /// Whether the user could get the descriptor for a durable actor now.
    pub fn has_memory_file_for(&self, user: &Name) -> bool {
        self.inner.runner.memory_files.quota.try_acquire(user.as_str()).is_some()
    }

    /// Whether the user would get no further one even if all other users released theirs.
    pub fn has_most_memory_files(&self, user: &Name) -> bool {
        self.inner.runner.memory_files.quota.is_at_user_limit(user.as_str())
    }
}

pub struct MemoryFileQuota {
    quota: Arc<MappingQuota>,
    is_starved: AtomicBool,
}

impl MemoryFileQuota {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { quota: MappingQuota::new(limit), is_starved: AtomicBool::new(false) })
    }

    pub fn acquire(&self, user: &Name) -> Result<MappingPermit, CallError> {
        self.quota.try_acquire(user.as_str()).ok_or_else(|| {
            self.is_starved.store(true, Ordering::Relaxed);
            no_descriptor_error("the durable actors and shared windows of this user")
        })
    }

    /// Whether a request has failed since the last call.
    pub fn take_starved(&self) -> bool {
        self.is_starved.swap(false, Ordering::Relaxed)
    }
}

/// The error for a use that has exhausted its share of the node's descriptors.
pub fn no_descriptor_error(what: &str) -> CallError {
    let detail = format!(
        "this node has no more file descriptors for {what}; try again, or raise the node's limit \
         on open files"
    );
    CallError::new(Errno::Full, detail)
}
