//! What one user's calls hold on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;

/// The maximum number of a user's messages in flight from one node. They take about 1 KiB each.
const MAX_MESSAGES: u64 = 32_768;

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
    /// Messages and activations are counted separately from other calls and from each other, because
    /// those that wait for an actor must not keep it from starting.
    pub(super) messages: Arc<ByteBudget>,
    pub(super) activations: Arc<ByteBudget>,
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
            messages: ByteBudget::new(MAX_MESSAGES),
            activations: ByteBudget::new(u64::MAX),
            quota: AtomicUsize::new(quota),
        })
    }

    pub fn activation_count(&self) -> u64 {
        self.activations.used()
    }

    /// The maximum number of live calls, and that of activations.
    pub fn quota(&self) -> u64 {
        match self.quota.load(Ordering::Acquire) {
            0 => u64::MAX,
            quota => quota as u64,
        }
    }
}
