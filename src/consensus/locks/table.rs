//! The replicated table of global locks: their holders, their queues, and the calls that await
//! other calls. It is pure and deterministic.
//!
//! Each queue is FIFO. To prevent starvation, a reader that is queued behind a writer waits even
//! while other readers hold the lock. A deadlock is detected when the acquisition or await that
//! causes it is applied; see [`cycles`](crate::consensus::locks::cycles).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use crate::id::CallId;
use crate::wire::consensus::SessionId;
use crate::wire::locks::{FencingToken, LockAnswer, LockMode, LockOwner};
use crate::wire::shards::StateKey;

/// Maximum number of held locks and queued requests in the cluster. Every node keeps them in
/// memory, and every snapshot contains all of them.
pub const MAX_LOCKS: usize = 50_000;
/// Maximum number of held locks and queued requests on the keys of one user.
pub const MAX_USER_LOCKS: usize = 10_000;
/// Maximum number of await edges in the wait-for graph.
pub const MAX_AWAITS: usize = 50_000;
/// Maximum number of calls that one call awaits at once. A larger await is not recorded.
pub const MAX_CHILDREN: usize = 256;

/// Why a lock was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockEnd {
    /// The holder unlocked it.
    Released,
    /// The holder completed, or withdrew its request after it was granted.
    Call,
    /// The session of the holder's node ended.
    Session,
}

/// A change to the lock table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockChange {
    /// A request was granted, either immediately or from the queue.
    Granted { key: Arc<StateKey>, mode: LockMode, holder: LockOwner, token: FencingToken },
    /// A holder lost the lock.
    Ended { key: Arc<StateKey>, mode: LockMode, holder: LockOwner, how: LockEnd },
    /// A queued request was removed to break a deadlock.
    Refused { key: Arc<StateKey>, holder: LockOwner },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::consensus) struct HeldLock {
    pub(in crate::consensus) mode: LockMode,
    pub(in crate::consensus) holders: BTreeMap<LockOwner, FencingToken>,
    /// The waiting requests, by sequence number.
    pub(in crate::consensus) line: BTreeMap<u64, (LockOwner, LockMode)>,
}

/// The locks that a call holds and waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::consensus) struct CallLocks {
    pub(in crate::consensus) held: BTreeSet<Arc<StateKey>>,
    /// The key that it is queued for, and its sequence number in that queue.
    pub(in crate::consensus) waits: Option<(Arc<StateKey>, u64)>,
    /// The calls that it awaits. It resumes when any of them completes.
    pub(in crate::consensus) awaits: Vec<CallId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LockTable {
    pub(in crate::consensus) keys: BTreeMap<Arc<StateKey>, HeldLock>,
    pub(in crate::consensus) parties: BTreeMap<LockOwner, CallLocks>,
    /// For each awaited call, the calls that await it.
    pub(in crate::consensus) awaited: BTreeMap<CallId, BTreeSet<LockOwner>>,
    /// The number of held locks and queued requests, per user.
    users: BTreeMap<String, usize>,
    /// The sum of `per_user`.
    count: usize,
    /// The number of await edges.
    awaits: usize,
    /// The last sequence number given to a request.
    next: u64,
}

/// A view of one lock, for status reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockSnapshot {
    pub key: StateKey,
    pub mode: LockMode,
    /// The calls that hold it, with their tokens.
    pub holders: Vec<(LockOwner, FencingToken)>,
    /// The queued calls in order, with the modes that they requested.
    pub waiters: Vec<(LockOwner, LockMode)>,
}

impl LockTable {
    /// Lists up to `max` locks in key order.
    pub fn view(&self, most: usize) -> Vec<LockSnapshot> {
        let view = |(key, lock): (&Arc<StateKey>, &HeldLock)| LockSnapshot {
            key: StateKey::clone(key),
            mode: lock.mode,
            holders: lock.holders.iter().map(|(holder, token)| (*holder, *token)).collect(),
            waiters: lock.line.values().copied().collect(),
        };
        self.keys.iter().take(most).map(view).collect()
    }

    /// The mode and token with which `holder` holds the lock, if it does.
    pub fn held(&self, key: &StateKey, holder: &LockOwner) -> Option<(LockMode, FencingToken)> {
        let lock = self.keys.get(key)?;
        Some((lock.mode, *lock.holders.get(holder)?))
    }

    /// Whether `holder` is queued for the lock.
    pub fn waits(&self, key: &StateKey, holder: &LockOwner) -> bool {
        let waits = self.parties.get(holder).and_then(|party| party.waits.as_ref());
        waits.is_some_and(|(of, _)| **of == *key)
    }

    /// The locks that are held for writing, and their tokens.
    pub fn write_locked(&self) -> impl Iterator<Item = (&Arc<StateKey>, FencingToken)> {
        let writing = self.keys.iter().filter(|(_, lock)| lock.mode == LockMode::Write);
        writing.filter_map(|(key, lock)| Some((key, *lock.holders.values().next()?)))
    }

    /// The locks that calls of a session hold.
    pub fn held_in(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = (&StateKey, LockMode, CallId)> + use<'_> {
        let of = move |(holder, _): &(&LockOwner, &CallLocks)| holder.session == session;
        let parties = self.parties.iter().filter(of);
        let held =
            parties.flat_map(|(holder, party)| party.held.iter().map(move |key| (holder, key)));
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
    ) -> LockAnswer {
        let party = self.parties.get(&holder);
        if party.is_some_and(|party| party.held.contains(&key) || party.waits.is_some()) {
            return LockAnswer::Deadlock;
        }
        let of_user = self.users.get(&key.user).copied().unwrap_or(0);
        if self.count >= MAX_LOCKS || of_user >= MAX_USER_LOCKS {
            return LockAnswer::Full;
        }
        let known = self.keys.get_key_value(&key).map(|(key, _)| key.clone());
        let key = known.unwrap_or_else(|| Arc::new(key));
        let new = || HeldLock { mode, holders: BTreeMap::new(), line: BTreeMap::new() };
        let lock = self.keys.entry(key.clone()).or_insert_with(new);
        self.next += 1;
        lock.line.insert(self.next, (holder, mode));
        self.parties.entry(holder).or_default().waits = Some((key.clone(), self.next));
        self.counted(&key.user, true);
        let before = changes.len();
        self.grant(index, &key, changes);
        if let Some(LockChange::Granted { token, .. }) = changes.get(before) {
            return LockAnswer::Granted(*token);
        }
        if self.may_close_circle(holder) && self.is_stuck(holder) {
            self.leave_line(&holder);
            return LockAnswer::Deadlock;
        }
        LockAnswer::Queued
    }

    pub fn release(
        &mut self,
        index: u64,
        key: &StateKey,
        mode: LockMode,
        holder: LockOwner,
        changes: &mut Vec<LockChange>,
    ) -> LockAnswer {
        match self.held(key, &holder) {
            Some((held, token)) if held == mode => {
                self.let_go(key, &holder, LockEnd::Released, changes);
                self.grant(index, key, changes);
                LockAnswer::Granted(token)
            }
            _ => LockAnswer::NotHeld,
        }
    }

    /// Withdraws a request, and releases the lock if it has been granted in the meantime.
    pub fn give_up(
        &mut self,
        index: u64,
        key: &StateKey,
        holder: LockOwner,
        changes: &mut Vec<LockChange>,
    ) {
        if self.waits(key, &holder) {
            self.leave_line(&holder);
        } else {
            self.let_go(key, &holder, LockEnd::Call, changes);
        }
        self.grant(index, key, changes);
    }

    /// Removes all locks, requests and awaits of these calls.
    pub fn end(
        &mut self,
        index: u64,
        holders: &[LockOwner],
        how: LockEnd,
        changes: &mut Vec<LockChange>,
    ) {
        // All of them leave the queues before any lock is granted, so that none of them gets one.
        let mut keys = BTreeSet::new();
        for holder in holders {
            let Some(party) = self.parties.get(holder) else { continue };
            keys.extend(party.waits.iter().map(|(key, _)| key.clone()));
            keys.extend(party.held.iter().cloned());
            let held: Vec<_> = party.held.iter().cloned().collect();
            self.leave_line(holder);
            held.iter().for_each(|key| self.let_go(key, holder, how, changes));
            self.set_awaits(holder, Vec::new());
        }
        keys.iter().for_each(|key| self.grant(index, key, changes));
    }

    /// Removes all locks, requests and awaits of a session that has ended.
    pub fn session_over(&mut self, index: u64, session: SessionId, changes: &mut Vec<LockChange>) {
        let of = |holder: &&LockOwner| holder.session == session;
        let holders: Vec<LockOwner> = self.parties.keys().filter(of).copied().collect();
        self.end(index, &holders, LockEnd::Session, changes);
    }

    /// Replaces the calls that `holder` awaits. If that causes a deadlock, queued requests are
    /// rejected until it is resolved. Returns false if the await exceeds a limit and is not
    /// recorded.
    pub fn awaits(
        &mut self,
        index: u64,
        holder: LockOwner,
        children: Vec<CallId>,
        changes: &mut Vec<LockChange>,
    ) -> bool {
        let known = self.parties.get(&holder).map_or(0, |party| party.awaits.len());
        let total = self.awaits - known + children.len();
        if children.len() > MAX_CHILDREN || (!children.is_empty() && total > MAX_AWAITS) {
            self.set_awaits(&holder, Vec::new());
            return false;
        }
        self.set_awaits(&holder, children);
        while self.may_close_circle(holder) && self.is_stuck(holder) {
            let Some(victim) = self.first_in_line_below(holder) else { break };
            let waits = self.parties.get(&victim).and_then(|party| party.waits.clone());
            let Some((key, _)) = waits else { break };
            self.leave_line(&victim);
            changes.push(LockChange::Refused { key: key.clone(), holder: victim });
            self.grant(index, &key, changes);
        }
        true
    }

    fn set_awaits(&mut self, holder: &LockOwner, children: Vec<CallId>) {
        let none = children.is_empty();
        if none && !self.parties.contains_key(holder) {
            return;
        }
        let party = self.parties.entry(*holder).or_default();
        let before = std::mem::replace(&mut party.awaits, children.clone());
        self.awaits = self.awaits - before.len() + children.len();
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
        self.forget_party(holder);
    }

    /// Grants the lock to as many requests from the head of its queue as are compatible.
    fn grant(&mut self, index: u64, key: &StateKey, changes: &mut Vec<LockChange>) {
        let Some((key, _)) = self.keys.get_key_value(key) else { return };
        let key = key.clone();
        let Some(lock) = self.keys.get_mut(&key) else { return };
        while let Some((_, (holder, mode))) = lock.line.first_key_value() {
            let (holder, mode) = (*holder, *mode);
            let shared = lock.mode == LockMode::Read && mode == LockMode::Read;
            if !(lock.holders.is_empty() || shared) {
                break;
            }
            lock.line.pop_first();
            lock.mode = mode;
            lock.holders.insert(holder, index);
            debug_assert!(
                mode == LockMode::Read || lock.holders.len() == 1,
                "granted a write lock that has other holders"
            );
            let party = self.parties.entry(holder).or_default();
            party.waits = None;
            party.held.insert(key.clone());
            let token = index;
            changes.push(LockChange::Granted { key: key.clone(), mode, holder, token });
        }
        if lock.holders.is_empty() && lock.line.is_empty() {
            self.keys.remove(&key);
        }
    }

    /// Removes the call's queued request, if it has one.
    fn leave_line(&mut self, holder: &LockOwner) {
        let Some(party) = self.parties.get_mut(holder) else { return };
        let Some((key, number)) = party.waits.take() else { return };
        if let Some(lock) = self.keys.get_mut(&key) {
            lock.line.remove(&number);
        }
        self.counted(&key.user, false);
        self.forget_party(holder);
    }

    fn let_go(
        &mut self,
        key: &StateKey,
        holder: &LockOwner,
        how: LockEnd,
        changes: &mut Vec<LockChange>,
    ) {
        let Some(lock) = self.keys.get_mut(key) else { return };
        let mode = lock.mode;
        if lock.holders.remove(holder).is_none() {
            return;
        }
        if let Some(party) = self.parties.get_mut(holder)
            && let Some(key) = party.held.take(key)
        {
            changes.push(LockChange::Ended { key, mode, holder: *holder, how });
        }
        self.counted(&key.user, false);
        self.forget_party(holder);
    }

    fn forget_party(&mut self, holder: &LockOwner) {
        let empty = |p: &CallLocks| p.held.is_empty() && p.waits.is_none() && p.awaits.is_empty();
        if self.parties.get(holder).is_some_and(empty) {
            self.parties.remove(holder);
        }
    }

    /// Increments or decrements the number of locks and requests that count towards the limits.
    fn counted(&mut self, user: &str, more: bool) {
        if more {
            self.count += 1;
            match self.users.get_mut(user) {
                Some(count) => *count += 1,
                None => drop(self.users.insert(user.to_owned(), 1)),
            }
            return;
        }
        debug_assert!(self.users.contains_key(user), "removed a lock that was never counted");
        self.count -= 1;
        if let Some(count) = self.users.get_mut(user) {
            *count -= 1;
            if *count == 0 {
                self.users.remove(user);
            }
        }
    }
}

/// The serialized form of the lock table in a Raft snapshot.
#[derive(Archive, Serialize, Deserialize, Default)]
pub struct LocksImage {
    keys: Vec<LockKeyImage>,
    awaits: Vec<(LockOwner, Vec<CallId>)>,
    next: u64,
}

#[derive(Archive, Serialize, Deserialize)]
struct LockKeyImage {
    key: StateKey,
    mode: LockMode,
    holders: Vec<(LockOwner, FencingToken)>,
    line: Vec<(u64, LockOwner, LockMode)>,
}

impl LockTable {
    pub fn image(&self) -> LocksImage {
        let key = |(key, lock): (&Arc<StateKey>, &HeldLock)| LockKeyImage {
            key: StateKey::clone(key),
            mode: lock.mode,
            holders: lock.holders.iter().map(|(holder, token)| (*holder, *token)).collect(),
            line: lock.line.iter().map(|(at, (holder, mode))| (*at, *holder, *mode)).collect(),
        };
        let awaits = self.parties.iter().filter(|(_, party)| !party.awaits.is_empty());
        LocksImage {
            keys: self.keys.iter().map(key).collect(),
            awaits: awaits.map(|(holder, party)| (*holder, party.awaits.clone())).collect(),
            next: self.next,
        }
    }

    pub fn restore(image: LocksImage) -> Self {
        let mut locks = Self { next: image.next, ..Self::default() };
        for LockKeyImage { key, mode, holders, line } in image.keys {
            let key = Arc::new(key);
            for (holder, _) in &holders {
                locks.parties.entry(*holder).or_default().held.insert(key.clone());
                locks.counted(&key.user, true);
            }
            for (number, holder, _) in &line {
                locks.parties.entry(*holder).or_default().waits = Some((key.clone(), *number));
                locks.counted(&key.user, true);
            }
            let line = line.into_iter().map(|(at, holder, mode)| (at, (holder, mode))).collect();
            let holders = holders.into_iter().collect();
            locks.keys.insert(key, HeldLock { mode, holders, line });
        }
        for (holder, children) in image.awaits {
            locks.set_awaits(&holder, children);
        }
        locks
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
