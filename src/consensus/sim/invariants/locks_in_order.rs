//! Locks are granted in FIFO order, to one writer or to several readers, with increasing tokens. No
//! lock outlives its session, and no queued request is deadlocked.

use std::collections::BTreeMap;
use std::sync::Arc;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::consensus::locks::{FencingToken, LockMode};
use faasm_wire::state::shards::StateKey;

use crate::locks::table::{HeldLock, LockStatus};
use crate::machine::StateMachine;

/// Each node's lock table after its last step, and the highest token that it saw for each key.
#[derive(Default)]
pub struct LockQueues {
    seen: BTreeMap<NodeId, (u64, BTreeMap<Arc<StateKey>, HeldLock>)>,
    tokens: BTreeMap<(NodeId, StateKey), (FencingToken, LockMode)>,
}

impl LockQueues {
    pub fn after_step(&mut self, id: NodeId, machine: &StateMachine) -> Result<(), Violation> {
        let before = self.seen.entry(id).or_default();
        if before.0 == machine.applied() {
            return Ok(());
        }
        for (key, now) in &machine.locks().keys {
            if let Some(old) = before.1.get(key) {
                check_fifo(key, old, now)?;
            }
        }
        for lock in machine.locks().view(1000) {
            check(&lock, machine)?;
            let newest = lock.holders.iter().map(|(_, token)| *token).max().unwrap_or(0);
            let name = (id, lock.key.clone());
            let (known, mode) =
                self.tokens.insert(name, (newest, lock.mode)).unwrap_or((0, lock.mode));
            let same = before.1.get(&lock.key).is_some_and(|old| {
                lock.holders.iter().all(|(holder, _)| old.holders.contains_key(holder))
            });
            // The most recent of several readers may have released the lock.
            let grew = newest > known || (newest == known && mode == lock.mode) || same;
            if !grew {
                return Err(violation!("token {newest} of {} came after {known}", lock.key));
            }
        }
        *before = (machine.applied(), machine.locks().keys.clone());
        Ok(())
    }

    /// A node's process was killed: it may start again at an older state.
    pub fn killed(&mut self, id: NodeId) {
        self.seen.remove(&id);
        self.tokens.retain(|(node, _), _| *node != id);
    }
}

fn check(lock: &LockStatus, machine: &StateMachine) -> Result<(), Violation> {
    let key = &lock.key;
    if lock.mode == LockMode::Write && lock.holders.len() != 1 {
        return Err(violation!("{} hold {key} for writing", lock.holders.len()));
    }
    let (Some(newest), Some(oldest)) = (
        lock.holders.iter().map(|(_, token)| *token).max(),
        lock.holders.iter().map(|(_, token)| *token).min(),
    ) else {
        return Err(violation!("{key} has a queue but no holder"));
    };
    if newest > machine.applied() || oldest == 0 {
        return Err(violation!("{key} has tokens {oldest} to {newest}"));
    }
    if let Some((_, first)) = lock.waiters.first()
        && (*first, lock.mode) == (LockMode::Read, LockMode::Read)
    {
        return Err(violation!("a reader waits for {key}, although it could be granted"));
    }
    let all = lock.holders.iter().map(|(holder, _)| holder);
    for holder in all.chain(lock.waiters.iter().map(|(holder, _)| holder)) {
        let session = machine.session(holder.session.node).map(|session| session.id);
        if session != Some(holder.session) {
            return Err(violation!("{holder:?} has or wants {key}, and its session is over"));
        }
    }
    for (holder, _) in &lock.waiters {
        if machine.locks().is_deadlocked(*holder) {
            return Err(violation!("{holder:?} is deadlocked on {key}"));
        }
    }
    Ok(())
}

/// Checks that no call overtook the first request that is still queued.
fn check_fifo(key: &StateKey, old: &HeldLock, now: &HeldLock) -> Result<(), Violation> {
    let stays = old.queue.keys().find(|number| now.queue.contains_key(number));
    let Some(first) = stays else { return Ok(()) };
    let ahead = |holder| old.queue.range(..first).any(|(_, (waiter, _))| waiter == holder);
    let new = now.holders.keys().filter(|holder| !old.holders.contains_key(holder));
    for holder in new {
        if !ahead(holder) {
            return Err(violation!("{holder:?} got {key} before its turn"));
        }
    }
    Ok(())
}
