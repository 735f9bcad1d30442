//! The replicated table of global locks: their holders, their queues, and the calls that await
//! other calls. It is pure and deterministic.
//!
//! Each queue is FIFO. To prevent starvation, a reader that is queued behind a writer waits even
//! while other readers hold the lock. A deadlock is detected when the acquisition or await that
//! causes it is applied; see [`cycles`](crate::locks::cycles).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use faasm_types::id::CallId;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::{FencingToken, LockMode, LockOwner, LockResponse};
use faasm_wire::state::shards::StateKey;
use rkyv::{Archive, Deserialize, Serialize};

/// Maximum number of held locks and queued requests in the cluster. Every node keeps them in
/// memory, and every snapshot contains all of them.
pub const MAX_LOCKS: usize = 50_000;
/// Maximum number of held locks and queued requests on the keys of one user.
pub const MAX_USER_LOCKS: usize = 10_000;
/// Maximum number of await edges in the wait-for graph.
pub const MAX_AWAITS: usize = 50_000;
/// Maximum number of calls that one call awaits at once. A larger await is not recorded.
pub const MAX_AWAITED_CHILDREN: usize = 256;

/// Why a lock was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockReleaseCause {
    /// The holder unlocked it.
    Unlock,
    /// The holder completed, or withdrew its request after it was granted.
    CallEnded,
    /// The session of the holder's node ended.
    SessionEnded,
}

/// A change to the lock table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockChange {
    /// A request was granted, either immediately or from the queue.
    Granted { key: Arc<StateKey>, mode: LockMode, holder: LockOwner, token: FencingToken },
    /// A holder lost the lock.
    Released { key: Arc<StateKey>, mode: LockMode, holder: LockOwner, cause: LockReleaseCause },
    /// A queued request was removed to break a deadlock.
    Rejected { key: Arc<StateKey>, holder: LockOwner },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeldLock {
    pub(crate) mode: LockMode,
    pub(crate) holders: BTreeMap<LockOwner, FencingToken>,
    /// The waiting requests, by sequence number.
    pub(crate) queue: BTreeMap<u64, (LockOwner, LockMode)>,
}

/// The locks that a call holds and waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct CallLocks {
    pub(crate) held: BTreeSet<Arc<StateKey>>,
    /// The key that it is queued for, and its sequence number in that queue.
    pub(crate) queued_at: Option<(Arc<StateKey>, u64)>,
    /// The calls that it awaits. It resumes when any of them completes.
    pub(crate) awaits: Vec<CallId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LockTable {
    pub(crate) keys: BTreeMap<Arc<StateKey>, HeldLock>,
    pub(crate) calls: BTreeMap<LockOwner, CallLocks>,
    /// For each awaited call, the calls that await it.
    pub(crate) awaited: BTreeMap<CallId, BTreeSet<LockOwner>>,
    /// The number of held locks and queued requests, per user.
    per_user: BTreeMap<String, usize>,
    /// The sum of `per_user`.
    count: usize,
    /// The number of await edges.
    await_count: usize,
    /// The last sequence number given to a request.
    last_sequence: u64,
}

/// A view of one lock, for status reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockStatus {
    pub key: StateKey,
    pub mode: LockMode,
    /// The calls that hold it, with their tokens.
    pub holders: Vec<(LockOwner, FencingToken)>,
    /// The queued calls in order, with the modes that they requested.
    pub waiters: Vec<(LockOwner, LockMode)>,
}

impl LockTable {
    /// Lists up to `max` locks in key order.
    pub fn view(&self, max: usize) -> Vec<LockStatus> {
        let view = |(key, lock): (&Arc<StateKey>, &HeldLock)| LockStatus {
            key: StateKey::clone(key),
            mode: lock.mode,
            holders: lock.holders.iter().map(|(holder, token)| (*holder, *token)).collect(),
            waiters: lock.queue.values().copied().collect(),
        };
        self.keys.iter().take(max).map(view).collect()
    }

    /// The mode and token with which `holder` holds the lock, if it does.
    pub fn held(&self, key: &StateKey, holder: &LockOwner) -> Option<(LockMode, FencingToken)> {
        let lock = self.keys.get(key)?;
        Some((lock.mode, *lock.holders.get(holder)?))
    }

    /// Whether `holder` is queued for the lock.
    pub fn is_queued(&self, key: &StateKey, holder: &LockOwner) -> bool {
        let queued_at = self.calls.get(holder).and_then(|call_locks| call_locks.queued_at.as_ref());
        queued_at.is_some_and(|(queued_key, _)| **queued_key == *key)
    }

    /// The locks that are held for writing, and their tokens.
    pub fn write_locks(&self) -> impl Iterator<Item = (&Arc<StateKey>, FencingToken)> {
        let writing = self.keys.iter().filter(|(_, lock)| lock.mode == LockMode::Write);
        writing.filter_map(|(key, lock)| Some((key, *lock.holders.values().next()?)))
    }

    /// The locks that calls of a session hold.
    pub fn held_in_session(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = (&StateKey, LockMode, CallId)> + use<'_> {
        let calls = self.calls.iter().filter(move |(holder, _)| holder.session == session);
        let held = calls.flat_map(|(holder, call)| call.held.iter().map(move |key| (holder, key)));
        held.filter_map(|(holder, key)| Some((&**key, self.keys.get(key)?.mode, holder.call)))
    }

    /// Grants a lock or queues the request, at log index `index`.
    pub fn acquire(
        &mut self,
        index: u64,
        key: StateKey,
        mode: LockMode,
        holder: LockOwner,
        changes: &mut Vec<LockChange>,
    ) -> LockResponse {
        let call = self.calls.get(&holder);
        if call.is_some_and(|call| call.held.contains(&key) || call.queued_at.is_some()) {
            return LockResponse::Deadlock;
        }
        let user_count = self.per_user.get(&key.user).copied().unwrap_or(0);
        if self.count >= MAX_LOCKS || user_count >= MAX_USER_LOCKS {
            return LockResponse::Full;
        }
        let known = self.keys.get_key_value(&key).map(|(key, _)| key.clone());
        let key = known.unwrap_or_else(|| Arc::new(key));
        let new = || HeldLock { mode, holders: BTreeMap::new(), queue: BTreeMap::new() };
        let lock = self.keys.entry(key.clone()).or_insert_with(new);
        self.last_sequence += 1;
        lock.queue.insert(self.last_sequence, (holder, mode));
        self.calls.entry(holder).or_default().queued_at = Some((key.clone(), self.last_sequence));
        self.adjust_count(&key.user, true);
        let before = changes.len();
        self.grant(index, &key, changes);
        if let Some(LockChange::Granted { token, .. }) = changes.get(before) {
            return LockResponse::Granted(*token);
        }
        if self.may_close_cycle(holder) && self.is_deadlocked(holder) {
            self.dequeue(&holder);
            return LockResponse::Deadlock;
        }
        LockResponse::Queued
    }

    pub fn release(
        &mut self,
        index: u64,
        key: &StateKey,
        mode: LockMode,
        holder: LockOwner,
        changes: &mut Vec<LockChange>,
    ) -> LockResponse {
        match self.held(key, &holder) {
            Some((held, token)) if held == mode => {
                self.remove_holder(key, &holder, LockReleaseCause::Unlock, changes);
                self.grant(index, key, changes);
                LockResponse::Granted(token)
            }
            _ => LockResponse::NotHeld,
        }
    }

    /// Withdraws a request, and releases the lock if it has been granted in the meantime.
    pub fn withdraw(
        &mut self,
        index: u64,
        key: &StateKey,
        holder: LockOwner,
        changes: &mut Vec<LockChange>,
    ) {
        if self.is_queued(key, &holder) {
            self.dequeue(&holder);
        } else {
            self.remove_holder(key, &holder, LockReleaseCause::CallEnded, changes);
        }
        self.grant(index, key, changes);
    }

    /// Removes all locks, requests and awaits of these calls.
    pub fn end_calls(
        &mut self,
        index: u64,
        holders: &[LockOwner],
        cause: LockReleaseCause,
        changes: &mut Vec<LockChange>,
    ) {
        // All of them leave the queues before any lock is granted, so that none of them gets one.
        let mut keys = BTreeSet::new();
        for holder in holders {
            let Some(call_locks) = self.calls.get(holder) else { continue };
            keys.extend(call_locks.queued_at.iter().map(|(key, _)| key.clone()));
            keys.extend(call_locks.held.iter().cloned());
            let held: Vec<_> = call_locks.held.iter().cloned().collect();
            self.dequeue(holder);
            held.iter().for_each(|key| self.remove_holder(key, holder, cause, changes));
            self.set_awaits(holder, Vec::new());
        }
        keys.iter().for_each(|key| self.grant(index, key, changes));
    }

    /// Removes all locks, requests and awaits of a session that has ended.
    pub fn end_session(&mut self, index: u64, session: SessionId, changes: &mut Vec<LockChange>) {
        let in_session = |holder: &&LockOwner| holder.session == session;
        let holders: Vec<LockOwner> = self.calls.keys().filter(in_session).copied().collect();
        self.end_calls(index, &holders, LockReleaseCause::SessionEnded, changes);
    }

    /// Replaces the calls that `holder` awaits. If that causes a deadlock, queued requests are
    /// rejected until it is resolved. Returns false if the await exceeds a limit and is not
    /// recorded.
    pub fn record_await(
        &mut self,
        index: u64,
        holder: LockOwner,
        children: Vec<CallId>,
        changes: &mut Vec<LockChange>,
    ) -> bool {
        let known = self.calls.get(&holder).map_or(0, |call_locks| call_locks.awaits.len());
        let total = self.await_count - known + children.len();
        if children.len() > MAX_AWAITED_CHILDREN || (!children.is_empty() && total > MAX_AWAITS) {
            self.set_awaits(&holder, Vec::new());
            return false;
        }
        self.set_awaits(&holder, children);
        while self.may_close_cycle(holder) && self.is_deadlocked(holder) {
            let Some(victim) = self.find_victim(holder) else { break };
            let queued_at = self.calls.get(&victim).and_then(|call| call.queued_at.clone());
            let Some((key, _)) = queued_at else { break };
            self.dequeue(&victim);
            changes.push(LockChange::Rejected { key: key.clone(), holder: victim });
            self.grant(index, &key, changes);
        }
        true
    }

    fn set_awaits(&mut self, holder: &LockOwner, children: Vec<CallId>) {
        if children.is_empty() && !self.calls.contains_key(holder) {
            return;
        }
        let call_locks = self.calls.entry(*holder).or_default();
        let before = std::mem::replace(&mut call_locks.awaits, children.clone());
        self.await_count = self.await_count - before.len() + children.len();
        for child in before {
            if let Some(waiting) = self.awaited.get_mut(&child) {
                waiting.remove(holder);
                if waiting.is_empty() {
                    self.awaited.remove(&child);
                }
            }
        }
        for child in children {
            self.awaited.entry(child).or_default().insert(*holder);
        }
        self.remove_if_idle(holder);
    }

    /// Grants the lock to as many requests from the head of its queue as are compatible.
    fn grant(&mut self, index: u64, key: &StateKey, changes: &mut Vec<LockChange>) {
        let Some((key, _)) = self.keys.get_key_value(key) else { return };
        let key = key.clone();
        let Some(lock) = self.keys.get_mut(&key) else { return };
        while let Some((_, &(holder, mode))) = lock.queue.first_key_value() {
            let shared = lock.mode == LockMode::Read && mode == LockMode::Read;
            if !(lock.holders.is_empty() || shared) {
                break;
            }
            lock.queue.pop_first();
            lock.mode = mode;
            lock.holders.insert(holder, index);
            debug_assert!(
                mode == LockMode::Read || lock.holders.len() == 1,
                "granted a write lock that has other holders"
            );
            let call_locks = self.calls.entry(holder).or_default();
            call_locks.queued_at = None;
            call_locks.held.insert(key.clone());
            changes.push(LockChange::Granted { key: key.clone(), mode, holder, token: index });
        }
        if lock.holders.is_empty() && lock.queue.is_empty() {
            self.keys.remove(&key);
        }
    }

    /// Removes the call's queued request, if it has one.
    fn dequeue(&mut self, holder: &LockOwner) {
        let Some(call_locks) = self.calls.get_mut(holder) else { return };
        let Some((key, sequence)) = call_locks.queued_at.take() else { return };
        if let Some(lock) = self.keys.get_mut(&key) {
            lock.queue.remove(&sequence);
        }
        self.adjust_count(&key.user, false);
        self.remove_if_idle(holder);
    }

    fn remove_holder(
        &mut self,
        key: &StateKey,
        holder: &LockOwner,
        cause: LockReleaseCause,
        changes: &mut Vec<LockChange>,
    ) {
        let Some(lock) = self.keys.get_mut(key) else { return };
        let mode = lock.mode;
        if lock.holders.remove(holder).is_none() {
            return;
        }
        if let Some(call_locks) = self.calls.get_mut(holder)
            && let Some(key) = call_locks.held.take(key)
        {
            changes.push(LockChange::Released { key, mode, holder: *holder, cause });
        }
        self.adjust_count(&key.user, false);
        self.remove_if_idle(holder);
    }

    fn remove_if_idle(&mut self, holder: &LockOwner) {
        if self.calls.get(holder) == Some(&CallLocks::default()) {
            self.calls.remove(holder);
        }
    }

    /// Increments or decrements the number of locks and requests that count towards the limits.
    fn adjust_count(&mut self, user: &str, increment: bool) {
        if increment {
            self.count += 1;
            match self.per_user.get_mut(user) {
                Some(count) => *count += 1,
                None => drop(self.per_user.insert(user.to_owned(), 1)),
            }
            return;
        }
        debug_assert!(self.per_user.contains_key(user), "removed a lock that was never counted");
        self.count -= 1;
        if let Some(count) = self.per_user.get_mut(user) {
            *count -= 1;
            if *count == 0 {
                self.per_user.remove(user);
            }
        }
    }
}

/// The serialized form of the lock table in a Raft snapshot.
#[derive(Archive, Serialize, Deserialize, Default)]
pub struct LockTableSnapshot {
    keys: Vec<LockKeySnapshot>,
    awaits: Vec<(LockOwner, Vec<CallId>)>,
    last_sequence: u64,
}

#[derive(Archive, Serialize, Deserialize)]
struct LockKeySnapshot {
    key: StateKey,
    mode: LockMode,
    holders: Vec<(LockOwner, FencingToken)>,
    queue: Vec<(u64, LockOwner, LockMode)>,
}

impl LockTable {
    pub fn snapshot(&self) -> LockTableSnapshot {
        let key = |(key, lock): (&Arc<StateKey>, &HeldLock)| LockKeySnapshot {
            key: StateKey::clone(key),
            mode: lock.mode,
            holders: lock.holders.iter().map(|(holder, token)| (*holder, *token)).collect(),
            queue: lock.queue.iter().map(|(n, (holder, mode))| (*n, *holder, *mode)).collect(),
        };
        let awaits = self.calls.iter().filter(|(_, call)| !call.awaits.is_empty());
        LockTableSnapshot {
            keys: self.keys.iter().map(key).collect(),
            awaits: awaits.map(|(holder, call)| (*holder, call.awaits.clone())).collect(),
            last_sequence: self.last_sequence,
        }
    }

    pub fn restore(snapshot: LockTableSnapshot) -> Self {
        let mut locks = Self { last_sequence: snapshot.last_sequence, ..Self::default() };
        for LockKeySnapshot { key, mode, holders, queue } in snapshot.keys {
            let key = Arc::new(key);
            for (holder, _) in &holders {
                locks.calls.entry(*holder).or_default().held.insert(key.clone());
                locks.adjust_count(&key.user, true);
            }
            for (number, holder, _) in &queue {
                locks.calls.entry(*holder).or_default().queued_at = Some((key.clone(), *number));
                locks.adjust_count(&key.user, true);
            }
            let queue = queue.into_iter().map(|(n, holder, mode)| (n, (holder, mode))).collect();
            let holders = holders.into_iter().collect();
            locks.keys.insert(key, HeldLock { mode, holders, queue });
        }
        for (holder, children) in snapshot.awaits {
            locks.set_awaits(&holder, children);
        }
        locks
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
