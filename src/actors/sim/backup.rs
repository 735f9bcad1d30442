//! A backup that cuts all actors at one instant, and its restore. The nodes learn of each phase at
//! different times, as they do through Raft.

use std::collections::BTreeMap;

use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_wire::actors::{ActorId, ActorMode};
use faasm_wire::consensus::cut::CutPhase;

use super::clients::{Action, Source, actor, mode_of};
use super::store::StoredActor;
use super::world::{LEASE_MS, NODES, PlantedBug, World};

/// How often nodes and the backup look at the phase.
pub const POLL_MS: u64 = 3;

#[derive(Default)]
pub struct SimBackup {
    /// The phase in the log, and as each node knows it.
    phase: Option<CutPhase>,
    known: BTreeMap<NodeId, CutPhase>,
    /// Each actor as the first stamped write or the backup has found it.
    actors: BTreeMap<ActorId, Option<StoredActor>>,
}

impl SimBackup {
    pub fn known_phase(&self, node: NodeId) -> Option<CutPhase> {
        self.known.get(&node).copied()
    }

    /// A node has applied the whole log when it opens a session.
    pub fn catch_up(&mut self, node: NodeId) {
        self.known.extend(self.phase.map(|phase| (node, phase)));
    }
}

impl World {
    pub fn start_backup(&mut self, keys: &'static [&'static str]) {
        self.set_phase(CutPhase::Hold);
        self.wait_for_hold(keys);
    }

    fn set_phase(&mut self, phase: CutPhase) {
        self.backup.phase = Some(phase);
        for node in NODES {
            self.after(self.between(0..100), move |world| world.learn_phase(node));
        }
    }

    fn learn_phase(&mut self, node: NodeId) {
        if self.is_isolated(node) || self.nodes[&node].paused_until > self.now {
            return self.after(POLL_MS, move |world| world.learn_phase(node));
        }
        self.backup.catch_up(node);
    }

    fn wait_for_hold(&mut self, keys: &'static [&'static str]) {
        let holds = |node| self.backup.known.contains_key(&node) || !self.has_session(node);
        if !NODES.into_iter().all(holds) && self.bug != Some(PlantedBug::CutsWithoutHold) {
            return self.after(POLL_MS, move |world| world.wait_for_hold(keys));
        }
        self.set_phase(CutPhase::Copy);
        for key in keys {
            self.after(self.between(0..2 * LEASE_MS), move |world| world.preserve(&actor(key)));
        }
    }

    pub fn preserve(&mut self, actor: &ActorId) {
        self.backup.actors.entry(actor.clone()).or_insert_with(|| self.store.get(actor).cloned());
    }

    /// Replaces the cluster with a new one that has the actors of the backup.
    pub fn restore(&mut self) {
        let actors = std::mem::take(&mut self.backup).actors;
        self.store = actors.into_iter().filter_map(|(id, stored)| Some((id, stored?))).collect();
        self.volatile_memory.clear();
        self.workload.messages.iter_mut().for_each(|it| it.outcome = Some(Err(Errno::HostLost)));
        NODES.into_iter().for_each(|node| self.restart(node, 0));
        for id in self.store.keys().cloned().collect::<Vec<_>>() {
            let revision = self.random_id();
            let stored = self.store.get_mut(&id).unwrap();
            stored.revision = revision;
            let life = (stored.header.creation, stored.header.generation);
            self.volatile_memory.insert(life, stored.memory.clone());
            // The next claim empties a volatile actor that has an owner.
            stored.header.owner.take_if(|_| mode_of(&id) == ActorMode::Durable);
            if let Some(at_ms) = stored.header.wake_ms {
                let token = self.create(Source::Timer, &id, Action::Wake(at_ms));
                self.after(at_ms.saturating_sub(self.now), move |world| world.submit(token));
            }
        }
    }
}
