//! The lock state that the driver shares with the handles.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use dashmap::DashMap;
use parking_lot::{Mutex, RwLock};

use super::request::{LockListener, LockRequest};
use super::table::{LockChange, LockTable};
use crate::consensus::inbox::LockReply;
use crate::id::CallId;
use crate::wire::locks::{FencingToken, LockMode};
use crate::wire::shards::StateKey;

/// What this node can tell about locks without a request to the driver.
#[derive(Default)]
pub struct LocalLockTable {
    /// The tokens of all write locks in the cluster.
    writing: DashMap<Arc<StateKey>, FencingToken>,
    /// This node's calls that have used locks, with the locks that they hold.
    calls: DashMap<CallId, Vec<(StateKey, LockMode)>>,
    tickets: AtomicU64,
    listeners: RwLock<Vec<Arc<dyn LockListener>>>,
    /// Requests that did not fit into the driver's inbox: at most a few per call.
    late: Mutex<VecDeque<(LockRequest, Option<LockReply>)>>,
    late_len: AtomicUsize,
}

impl LocalLockTable {
    pub fn ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Registers a call as a user of locks, and notifies the listeners of its request.
    pub fn asks(&self, call: CallId) {
        self.asks_quietly(call);
        self.listeners.read().iter().for_each(|listener| listener.asks(call));
    }

    /// Registers a call as a user of locks.
    pub fn asks_quietly(&self, call: CallId) {
        self.calls.entry(call).or_default();
    }

    /// Whether any call of this node uses locks.
    pub fn are_used(&self) -> bool {
        !self.calls.is_empty()
    }

    pub fn queued(&self, call: CallId) {
        self.listeners.read().iter().for_each(|listener| listener.queued(call));
    }

    pub fn holds(&self, call: CallId, key: StateKey, mode: LockMode) {
        // A call that has completed in the meantime is no longer in the table.
        if let Some(mut held) = self.calls.get_mut(&call) {
            held.push((key, mode));
        }
    }

    pub fn ended(&self, call: CallId, key: &StateKey, mode: LockMode) {
        self.release(call, key, mode);
        self.listeners.read().iter().for_each(|listener| listener.ended(call, key, mode));
    }

    /// Removes a lock from those that a call holds, and returns whether it was held.
    pub fn release(&self, call: CallId, key: &StateKey, mode: LockMode) -> bool {
        let Some(mut held) = self.calls.get_mut(&call) else { return false };
        let before = held.len();
        held.retain(|(of, how)| of != key || *how != mode);
        held.len() < before
    }

    /// Removes a call, and returns whether it had used locks.
    pub fn ends(&self, call: CallId) -> bool {
        self.calls.remove(&call).is_some()
    }

    pub fn write_locked(&self, key: &StateKey) -> Option<FencingToken> {
        self.writing.get(key).map(|token| *token)
    }

    pub fn listen(&self, listener: Arc<dyn LockListener>) {
        self.listeners.write().push(listener);
    }

    /// Whether a request can go directly to the inbox without overtaking an earlier one.
    pub fn in_order(&self) -> bool {
        self.late_len.load(Ordering::Acquire) == 0
    }

    /// Queues a request until the driver next drains the overflow queue.
    pub fn later(&self, ask: LockRequest, reply: Option<LockReply>) {
        let mut late = self.late.lock();
        late.push_back((ask, reply));
        self.late_len.store(late.len(), Ordering::Release);
    }

    pub fn take_late(&self) -> VecDeque<(LockRequest, Option<LockReply>)> {
        if self.in_order() {
            return VecDeque::new();
        }
        let mut late = self.late.lock();
        self.late_len.store(0, Ordering::Release);
        std::mem::take(&mut *late)
    }

    /// Updates the write locks after a change to the lock table.
    pub fn change(&self, change: LockChange) {
        match change {
            LockChange::Granted { key, mode: LockMode::Write, token, .. } => {
                self.writing.insert(key, token);
            }
            LockChange::Ended { key, mode: LockMode::Write, .. } => {
                drop(self.writing.remove(&*key))
            }
            _ => {}
        }
    }

    /// Replaces the write locks with those of `locks`.
    pub fn replace(&self, locks: &LockTable) {
        let mut writing = std::collections::HashMap::new();
        for (key, token) in locks.write_locked() {
            self.writing.insert(key.clone(), token);
            writing.insert(key.clone(), token);
        }
        self.writing.retain(|key, _| writing.contains_key(key));
    }
}
