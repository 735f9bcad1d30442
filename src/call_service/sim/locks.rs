//! Simulated global locks: the table that consensus replicates, shared by all nodes with a session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::life::NodeLife;
use super::world::CallSimWorld;
use crate::calls::CallLockListener;
use crate::consensus::LockListener;
use crate::consensus::locks::table::{LockEnd, LockTable};
use crate::id::CallId;
use crate::wire::consensus::SessionId;
use crate::wire::locks::{LockAnswer, LockMode, LockOwner};
use crate::wire::shards::StateKey;

pub const COMMIT: Duration = Duration::from_millis(20);

/// The locks of the cluster.
#[derive(Default)]
pub struct SimLocks {
    pub table: LockTable,
    /// The calls that are in the table, until they finish.
    pub parties: BTreeSet<LockOwner>,
}

impl SimLocks {
    /// The calls of a node under this id.
    pub fn parties_of(&self, life: &NodeLife, call: CallId) -> Vec<LockOwner> {
        let is_it = |party: &LockOwner| party.call == call && party.session.node == life.node;
        self.parties.iter().copied().filter(is_it).collect()
    }

    pub fn awaits(&mut self, party: LockOwner, children: Vec<CallId>) {
        self.parties.insert(party);
        self.table.awaits(0, party, children, &mut Vec::new());
    }

    /// Releases all that these calls hold or wait for.
    pub fn end(&mut self, picks: impl Fn(&LockOwner) -> bool) {
        let ended: Vec<_> = self.parties.extract_if(.., picks).collect();
        self.table.end(0, &ended, LockEnd::Call, &mut Vec::new());
    }
}

/// A call in the present session of its node.
pub fn party(world: &CallSimWorld, life: &NodeLife, call: CallId) -> LockOwner {
    let opened = world.state().sessions.opened(life.node);
    LockOwner {
        call,
        session: SessionId { node: life.node, incarnation: life.incarnation, opened },
    }
}

/// Takes the one lock of a tree, unless waiting for it would be a deadlock. A parent that holds it
/// and awaits a child that wants it ends only if calls report their waits.
pub async fn lock(world: &CallSimWorld, life: &NodeLife, call: CallId, root: CallId) {
    let calls = world.state().nodes.get(&life.node).map(|node| Arc::downgrade(&node.service.calls));
    let listener = CallLockListener(calls.unwrap_or_default());
    let key = StateKey { user: "alice".to_owned(), key: root.to_string() };
    let party = party(world, life, call);
    listener.asks(call);
    let answer = {
        let locks = &mut world.state().locks;
        locks.parties.insert(party);
        locks.table.acquire(0, key.clone(), LockMode::Write, party, &mut Vec::new())
    };
    if answer == LockAnswer::Queued {
        listener.queued(call);
    }
    while world.state().locks.table.waits(&key, &party) {
        tokio::time::sleep(COMMIT).await;
    }
}
