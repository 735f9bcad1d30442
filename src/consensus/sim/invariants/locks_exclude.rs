//! Mutual exclusion: two calls believe that they hold the same lock only if both are readers.
//!
//! A call believes so from the grant until it releases the lock or completes, or until its node's
//! lease expires by that node's clock. A node whose removal was requested is exempt: it loses its
//! locks immediately, and the primaries of the keys reject its tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use faasm_harness::{Violation, violation};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::consensus::locks::{FencingToken, LockMode};
use faasm_wire::state::shards::StateKey;

use crate::locks::request::LockEvent;
use crate::sim::world::SimRaftNode;

/// The locks that calls believe they hold.
#[derive(Default)]
pub struct LockExclusion {
    held: BTreeMap<(StateKey, NodeId, CallId), (LockMode, FencingToken)>,
}

impl LockExclusion {
    pub fn on_event(
        &mut self,
        id: NodeId,
        event: &LockEvent,
        nodes: &BTreeMap<NodeId, SimRaftNode>,
        clocks: &BTreeMap<NodeId, Instant>,
        removed: &BTreeSet<NodeId>,
    ) -> Result<(), Violation> {
        match event {
            LockEvent::Response { call, key, mode, result: Ok(grant), .. } => {
                let name = (key.clone(), id, *call);
                self.held.insert(name.clone(), (*mode, grant.token));
                let believes = |node: &NodeId| {
                    let until = nodes.get(node).and_then(|node| node.lease_expiry);
                    !removed.contains(node) && until.is_some_and(|until| until > clocks[node])
                };
                if !believes(&id) {
                    return Ok(());
                }
                for (other, (other_mode, token)) in &self.held {
                    if other.0 != *key || *other == name || !believes(&other.1) {
                        continue;
                    }
                    if *mode == LockMode::Write || *other_mode == LockMode::Write {
                        return Err(violation!("{name:?} and {other:?} both have the lock"));
                    }
                    if *token == 0 || grant.token == 0 {
                        return Err(violation!("{key} was granted without a token"));
                    }
                }
            }
            LockEvent::Revoked { call, key, .. } => self.released(id, *call, key),
            LockEvent::Response { .. } | LockEvent::Queued(_) | LockEvent::Done(_) => {}
        }
        Ok(())
    }

    pub fn released(&mut self, id: NodeId, call: CallId, key: &StateKey) {
        self.held.remove(&(key.clone(), id, call));
    }

    pub fn ended(&mut self, id: NodeId, call: CallId) {
        self.held.retain(|(_, node, of), _| (*node, *of) != (id, call));
    }

    pub fn killed(&mut self, id: NodeId) {
        self.held.retain(|(_, node, _), _| *node != id);
    }
}
