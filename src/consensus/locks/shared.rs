//! The lock state that the driver shares with the handles.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use dashmap::DashMap;
use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{FencingToken, LockMode};
use faasm_wire::state::shards::StateKey;
use parking_lot::{Mutex, RwLock};

use super::request::{LockListener, LockRequest};
use super::table::{LockChange, LockTable};
use crate::inbox::LockReply;

/// What this node can tell about locks without a request to the driver.
#[derive(Default)]
pub struct LocalLockTable {
    /// The tokens of all write locks in the cluster.
    write_locks: DashMap<Arc<StateKey>, FencingToken>,
    /// This node's calls that have used locks, with the locks that they hold.
    calls: DashMap<CallId, Vec<(StateKey, LockMode)>>,
    tickets: AtomicU64,
    listeners: RwLock<Vec<Arc<dyn LockListener>>>,
    /// Requests that did not fit into the driver's inbox: at most a few per call.
    overflow: Mutex<VecDeque<(LockRequest, Option<LockReply>)>>,
    overflow_len: AtomicUsize,
}

impl LocalLockTable {
    pub fn next_ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Registers a call as a user of locks, and notifies the listeners of its request.
    pub fn on_request(&self, call: CallId) {
        self.register_call(call);
        self.listeners.read().iter().for_each(|listener| listener.on_request(call));
    }

    /// Registers a call as a user of locks.
    pub fn register_call(&self, call: CallId) {
        self.calls.entry(call).or_default();
    }

    /// Whether any call of this node uses locks.
    pub fn is_in_use(&self) -> bool {
        !self.calls.is_empty()
    }

    pub fn on_queued(&self, call: CallId) {
        self.listeners.read().iter().for_each(|listener| listener.on_queued(call));
    }

    pub fn on_granted(&self, call: CallId, key: StateKey, mode: LockMode) {
        // A call that has completed in the meantime is no longer in the table.
        if let Some(mut held) = self.calls.get_mut(&call) {
            held.push((key, mode));
        }
    }

    pub fn on_revoked(&self, call: CallId, key: &StateKey, mode: LockMode) {
        self.release(call, key, mode);
        self.listeners.read().iter().for_each(|listener| listener.on_revoked(call, key, mode));
    }

    /// Removes a lock from those that a call holds, and returns whether it was held.
    pub fn release(&self, call: CallId, key: &StateKey, mode: LockMode) -> bool {
        let Some(mut held) = self.calls.get_mut(&call) else { return false };
        let before = held.len();
        held.retain(|(held_key, held_mode)| held_key != key || *held_mode != mode);
        held.len() < before
    }

    /// Removes a call, and returns whether it had used locks.
    pub fn remove_call(&self, call: CallId) -> bool {
        self.calls.remove(&call).is_some()
    }

    pub fn write_lock_token(&self, key: &StateKey) -> Option<FencingToken> {
        self.write_locks.get(key).map(|token| *token)
    }

    pub fn add_listener(&self, listener: Arc<dyn LockListener>) {
        self.listeners.write().push(listener);
    }

    /// Whether a request can go directly to the inbox without overtaking an earlier one.
    pub fn is_overflow_empty(&self) -> bool {
        self.overflow_len.load(Ordering::Acquire) == 0
    }

    /// Queues a request until the driver next drains the overflow queue.
    pub fn push_overflow(&self, request: LockRequest, reply: Option<LockReply>) {
        let mut overflow = self.overflow.lock();
        overflow.push_back((request, reply));
        self.overflow_len.store(overflow.len(), Ordering::Release);
    }

    pub fn take_overflow(&self) -> VecDeque<(LockRequest, Option<LockReply>)> {
        if self.is_overflow_empty() {
            return VecDeque::new();
        }
        let mut overflow = self.overflow.lock();
        self.overflow_len.store(0, Ordering::Release);
        std::mem::take(&mut *overflow)
    }

    /// Updates the write locks after a change to the lock table.
    pub fn apply_change(&self, change: LockChange) {
        match change {
            LockChange::Granted { key, mode: LockMode::Write, token, .. } => {
                self.write_locks.insert(key, token);
            }
            LockChange::Released { key, mode: LockMode::Write, .. } => {
                drop(self.write_locks.remove(&*key))
            }
            _ => {}
        }
    }

    /// Replaces the write locks with those of `locks`.
    pub fn replace(&self, locks: &LockTable) {
        let mut current = HashSet::new();
        for (key, token) in locks.write_locks() {
            self.write_locks.insert(key.clone(), token);
            current.insert(key);
        }
        self.write_locks.retain(|key, _| current.contains(key));
    }
}
