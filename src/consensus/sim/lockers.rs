//! A workload of calls that acquire, withdraw and release locks, await each other, and complete.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::consensus::locks::{LockMode, LockOwner};
use faasm_wire::state::shards::StateKey;
use rand::Rng;

use super::world::ConsensusSimWorld;
use crate::locks::request::{LockEvent, LockRequest};

/// There are few keys, so that calls contend for them.
const KEYS: u32 = 3;
/// Maximum number of concurrent calls on a node.
const MAX_CALLS_PER_NODE: usize = 4;

#[derive(Default)]
pub struct SimLocker {
    /// The ticket and key of its pending request.
    pending: Option<(u64, StateKey)>,
    /// Whether it awaits other calls.
    is_awaiting: bool,
    held: Vec<(StateKey, LockMode)>,
}

/// The calls of all nodes.
#[derive(Default)]
pub struct SimLockers {
    calls: BTreeMap<(NodeId, CallId), SimLocker>,
    next: u64,
}

impl SimLockers {
    /// A node's process was killed, and its calls with it.
    pub fn killed(&mut self, id: NodeId) {
        self.calls.retain(|(node, _), _| *node != id);
    }

    pub fn on_event(&mut self, id: NodeId, event: &LockEvent) {
        match event {
            LockEvent::Response { ticket, call, key, mode, result } => {
                let Some(caller) = self.calls.get_mut(&(id, *call)) else { return };
                caller.pending.take_if(|(pending, _)| pending == ticket);
                if result.is_ok() {
                    caller.held.push((key.clone(), *mode));
                }
            }
            LockEvent::Revoked { call, key, .. } => {
                if let Some(caller) = self.calls.get_mut(&(id, *call)) {
                    caller.held.retain(|(held, _)| held != key);
                }
            }
            LockEvent::Queued(_) | LockEvent::Done(_) => {}
        }
    }

    fn next_number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

/// Lets a call on a random node take one action.
pub fn act(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    let Some(id) = world.running_node() else { return Ok(()) };
    let calls: Vec<CallId> =
        world.lockers.calls.keys().filter(|(node, _)| *node == id).map(|(_, call)| *call).collect();
    if calls.is_empty() || (calls.len() < MAX_CALLS_PER_NODE && world.rng.random_bool(0.3)) {
        let call = CallId(world.lockers.next_number().into());
        world.lockers.calls.insert((id, call), SimLocker::default());
        return lock(world, id, call);
    }
    let call = calls[world.rng.random_range(0..calls.len())];
    let caller = &world.lockers.calls[&(id, call)];
    let pending = caller.pending.as_ref().map(|(ticket, _)| *ticket);
    let is_awaiting = caller.is_awaiting;
    match (world.rng.random_range(0..10), pending) {
        (0, _) => end(world, id, call),
        (1..5, Some(ticket)) => withdraw(world, id, call, ticket),
        (5..7, Some(ticket)) => world.submit_lock_request(id, LockRequest::Expire { ticket, call }),
        (_, Some(_)) => Ok(()),
        _ if is_awaiting => {
            world.lockers.calls.get_mut(&(id, call)).unwrap().is_awaiting = false;
            let ticket = world.lockers.next_number();
            world.submit_lock_request(id, LockRequest::Resume { ticket, call })
        }
        (1..5, None) => lock(world, id, call),
        (5, None) => {
            let others: Vec<CallId> =
                world.lockers.calls.keys().map(|(_, other)| *other).filter(|o| *o > call).collect();
            if others.is_empty() {
                return Ok(());
            }
            world.lockers.calls.get_mut(&(id, call)).unwrap().is_awaiting = true;
            let first = world.rng.random_range(0..others.len());
            let children = others.into_iter().skip(first).take(2).collect();
            world.submit_lock_request(id, LockRequest::Await { call, children })
        }
        (_, None) => unlock(world, id, call),
    }
}

fn lock(world: &mut ConsensusSimWorld, id: NodeId, call: CallId) -> Result<(), Violation> {
    let ticket = world.lockers.next_number();
    let name = format!("k{}", world.rng.random_range(0..KEYS));
    let key = StateKey { user: "alice".into(), key: name };
    let mode = if world.rng.random_bool(0.5) { LockMode::Read } else { LockMode::Write };
    world.lockers.calls.get_mut(&(id, call)).unwrap().pending = Some((ticket, key.clone()));
    world.invariants.answered.requested(id, ticket);
    world.submit_lock_request(id, LockRequest::Lock { ticket, call, key, mode })
}

fn withdraw(
    world: &mut ConsensusSimWorld,
    id: NodeId,
    call: CallId,
    ticket: u64,
) -> Result<(), Violation> {
    world.lockers.calls.get_mut(&(id, call)).unwrap().pending = None;
    world.invariants.answered.withdrawn(id, ticket);
    world.submit_lock_request(id, LockRequest::Withdraw { ticket, call })
}

fn unlock(world: &mut ConsensusSimWorld, id: NodeId, call: CallId) -> Result<(), Violation> {
    let caller = world.lockers.calls.get_mut(&(id, call)).unwrap();
    let Some((key, mode)) = caller.held.pop() else { return Ok(()) };
    world.invariants.exclusion.released(id, call, &key);
    world.submit_lock_request(id, LockRequest::Unlock { call, key, mode })
}

fn end(world: &mut ConsensusSimWorld, id: NodeId, call: CallId) -> Result<(), Violation> {
    let Some(caller) = world.lockers.calls.remove(&(id, call)) else { return Ok(()) };
    if let Some((ticket, _)) = caller.pending {
        world.invariants.answered.withdrawn(id, ticket);
    }
    world.invariants.exclusion.ended(id, call);
    let ticket = world.lockers.next_number();
    world.invariants.answered.requested(id, ticket);
    world.submit_lock_request(id, LockRequest::End { ticket, call })
}

/// Completes all calls, after checking that no call still waits for a lock that it was granted.
pub fn end_all(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    for ((id, call), caller) in &world.lockers.calls {
        let core = world.nodes[id].core.as_ref();
        let (Some(core), Some((_, key))) = (core, &caller.pending) else { continue };
        let session = core.machine().session(*id).map(|session| session.id);
        let held = session.is_some_and(|session| {
            core.machine().locks().held(key, &LockOwner { call: *call, session }).is_some()
        });
        if held {
            return Err(violation!("{call} on {id} holds {key}, but was not notified"));
        }
    }
    let calls: Vec<_> = world.lockers.calls.keys().copied().collect();
    calls.into_iter().try_for_each(|(id, call)| end(world, id, call))
}
