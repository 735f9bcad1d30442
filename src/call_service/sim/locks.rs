//! Simulated global locks: the table that consensus replicates, shared by all nodes with a session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use faasm_calls::CallLockListener;
use faasm_consensus::LockListener;
use faasm_consensus::locks::table::{LockReleaseCause, LockTable};
use faasm_types::id::CallId;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::{LockMode, LockOwner, LockResponse};
use faasm_wire::state::shards::StateKey;

use super::process::SimNodeProcess;
use super::world::CallSimWorld;

pub const COMMIT_LATENCY: Duration = Duration::from_millis(20);

/// The locks of the cluster.
#[derive(Default)]
pub struct SimLocks {
    pub table: LockTable,
    /// The calls that are in the table, until they finish.
    pub parties: BTreeSet<LockOwner>,
}

impl SimLocks {
    /// The calls of a node under this id.
    pub fn parties_of(&self, process: &SimNodeProcess, call: CallId) -> Vec<LockOwner> {
        let is_it = |party: &LockOwner| party.call == call && party.session.node == process.node;
        self.parties.iter().copied().filter(is_it).collect()
    }

    pub fn awaits(&mut self, party: LockOwner, children: Vec<CallId>) {
        self.parties.insert(party);
        self.table.record_await(0, party, children, &mut Vec::new());
    }

    /// Releases all that these calls hold or wait for.
    pub fn end(&mut self, predicate: impl Fn(&LockOwner) -> bool) {
        let ended: Vec<_> = self.parties.extract_if(.., predicate).collect();
        self.table.end_calls(0, &ended, LockReleaseCause::CallEnded, &mut Vec::new());
    }
}

/// A call in the present session of its node.
pub fn party(world: &CallSimWorld, process: &SimNodeProcess, call: CallId) -> LockOwner {
    let opened = world.state().sessions.opened(process.node);
    LockOwner {
        call,
        session: SessionId { node: process.node, incarnation: process.incarnation, opened },
    }
}

/// Takes the one lock of a tree, unless waiting for it would be a deadlock. A parent that holds it
/// and awaits a child that wants it ends only if calls report their waits.
pub async fn lock(world: &CallSimWorld, process: &SimNodeProcess, call: CallId, root: CallId) {
    let calls =
        world.state().nodes.get(&process.node).map(|node| Arc::downgrade(&node.service.calls));
    let listener = CallLockListener(calls.unwrap_or_default());
    let key = StateKey { user: "alice".to_owned(), key: root.to_string() };
    let party = party(world, process, call);
    listener.on_request(call);
    let answer = {
        let locks = &mut world.state().locks;
        locks.parties.insert(party);
        locks.table.acquire(0, key.clone(), LockMode::Write, party, &mut Vec::new())
    };
    if answer == LockResponse::Queued {
        listener.on_queued(call);
    }
    while world.state().locks.table.is_queued(&key, &party) {
        tokio::time::sleep(COMMIT_LATENCY).await;
    }
}
