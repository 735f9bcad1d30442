//! The ranks that spawns have added to a world, and how a node learns of them.
//!
//! The launcher announces new ranks to every node with running ranks before it starts them, so no
//! message precedes the knowledge of its sender. A spawned rank's inbox is removed when it exits.
//! What remains is its node and the fact of its exit, both stored as ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use faasm_types::id::NodeId;
use faasm_wire::mpi::processes::JobExpansion;
use rangemap::RangeMap;

use super::world::{LocalRank, RankWorld};

/// What a node knows of a job that has spawned ranks.
#[derive(Debug, Default)]
pub struct SpawnedRanks {
    /// The nodes of spawned ranks, including exited ones, which communicators may still contain.
    pub nodes: RangeMap<u32, NodeId>,
    /// The nodes of the spawned ranks that have not exited.
    pub running: BTreeMap<u32, NodeId>,
    /// Those of them that are on this node.
    pub local: BTreeMap<u32, Arc<LocalRank>>,
    /// The nodes that received the latest announcement. Only they can interpret every broadcast.
    pub announced: BTreeSet<NodeId>,
}

impl RankWorld {
    /// Whether ranks have been added to the job.
    pub(super) fn is_expanded(&self) -> bool {
        self.is_expanded.load(Ordering::Acquire)
    }

    pub(super) fn is_spawned(&self, rank: u32) -> bool {
        rank >= self.size()
    }

    /// Adds announced ranks to a world, which `is_new` if it was created for them. If
    /// `has_finished`, this node had removed the world, so all its earlier ranks have exited,
    /// whatever the launcher knows.
    pub(super) fn expand(&self, expansion: &JobExpansion, is_new: bool, has_finished: bool) {
        let occupied = if is_new { Vec::new() } else { self.occupied_nodes() };
        let is_gone = |(rank, node): &(u32, NodeId)| {
            has_finished && *node == self.me && *rank < expansion.first
        };
        let ranks: BTreeMap<u32, NodeId> = expansion.ranks().filter(|it| !is_gone(it)).collect();
        let mut failures = self.failures.lock();
        let mut spawned = self.spawned.write();
        // The exits of ranks that this node has known arrive after their last messages. It will
        // never hear of the others.
        let known = if is_new { 0 } else { self.size() };
        let missed = missed_ranks(&spawned, known, expansion.first);
        let mut from = missed.start;
        for listed in ranks.range(missed.clone()).map(|(rank, _)| *rank).chain([missed.end]) {
            failures.exited.insert_finalized(from..listed);
            from = listed + 1;
        }
        for (rank, node) in ranks.range(self.size()..) {
            if !spawned.nodes.contains_key(rank) && !failures.exited.contains(*rank) {
                spawned.nodes.insert(*rank..rank + 1, *node);
                spawned.running.insert(*rank, *node);
                if *node == self.me {
                    spawned.local.insert(*rank, Arc::default());
                }
            }
        }
        spawned.announced = expansion.ranks().map(|(_, node)| node).collect();
        let joined: Vec<_> =
            spawned.announced.iter().copied().filter(|node| !occupied.contains(node)).collect();
        self.is_expanded.store(true, Ordering::Release);
        drop((spawned, failures));
        if let Some(remote) = &self.remote {
            remote.reset_links(&joined);
        }
        self.update_layout();
    }

    /// Removes announced ranks that the launcher will not start.
    pub(super) fn withdraw(self: &Arc<Self>, ranks: Range<u32>) {
        if ranks.start >= self.size() {
            ranks.for_each(|rank| self.on_rank_exit(rank, true, ""));
        }
    }

    /// Releases the state of a spawned rank that has exited.
    pub(super) fn retire(&self, rank: u32) {
        let mut spawned = self.spawned.write();
        spawned.running.remove(&rank);
        let local = spawned.local.remove(&rank);
        drop(spawned);
        drop(local);
        if let Some(remote) = &self.remote {
            remote.flow.lock().forget_rank(rank);
        }
        self.update_layout();
    }

    /// Recomputes the properties that depend on where ranks are running.
    fn update_layout(&self) {
        let ranks = self.unfinished_ranks();
        let local = ranks.iter().filter(|(_, node)| *node == self.me).count();
        self.fits_workers.store(local <= self.workers, Ordering::Relaxed);
        self.is_distributed.store(local < ranks.len(), Ordering::Relaxed);
    }

    /// Returns the ranks that have not exited, with their nodes.
    pub(super) fn unfinished_ranks(&self) -> Vec<(u32, NodeId)> {
        let failures = self.failures.lock();
        let spawned = self.spawned.read();
        let initial = (0..).zip(self.nodes.iter().copied());
        let all = initial.chain(spawned.running.iter().map(|(rank, node)| (*rank, *node)));
        all.filter(|(rank, _)| !failures.exited.contains(*rank)).collect()
    }

    /// Returns the other nodes that have ranks that have not exited.
    pub(super) fn occupied_nodes(&self) -> Vec<NodeId> {
        let nodes: BTreeSet<_> = self.unfinished_ranks().into_iter().map(|it| it.1).collect();
        nodes.into_iter().filter(|node| *node != self.me).collect()
    }
}

/// The job ranks before `first` that a node has not heard of: those after the last that it knows.
fn missed_ranks(spawned: &SpawnedRanks, known: u32, first: u32) -> Range<u32> {
    let start = spawned.nodes.last_range_value().map_or(known, |(range, _)| range.end);
    start.min(first)..first
}
