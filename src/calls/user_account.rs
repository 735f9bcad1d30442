//! What one user's calls hold on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;

/// What the calls of a user hold on this node.
#[derive(Debug)]
pub struct UserAccount {
    pub name: Name,
    /// Bytes of inputs, outputs and logs in memory.
    pub memory: Arc<ByteBudget>,
    /// Bytes in spill files.
    pub spilled: Arc<ByteBudget>,
    /// Counts live calls, up to the node's per-user limit.
    pub(super) live: Arc<ByteBudget>,
    /// The user's own quota of live calls; 0 means unlimited.
    pub(super) quota: AtomicUsize,
}

impl UserAccount {
    pub fn new(name: Name, limit: usize, quota: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            memory: ByteBudget::new(u64::MAX),
            spilled: ByteBudget::new(u64::MAX),
            live: ByteBudget::new(limit as u64),
            quota: AtomicUsize::new(quota),
        })
    }

    pub(super) fn quota(&self) -> u64 {
        match self.quota.load(Ordering::Acquire) {
            0 => u64::MAX,
            quota => quota as u64,
        }
    }
}
