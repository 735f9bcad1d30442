//! Delay scheduling, as in Hadoop's fair scheduler: a call waits briefly for a node that has its
//! data, or for the core of its parent.

use std::time::Duration;

use super::PlacementState;
use super::batch::{BatchKey, BatchKind, CallBatch};
use super::choice::{NodeChoice, NodeSearch};
use crate::claim::ResourceClaim;
use crate::policy::NodeCandidate;
use crate::requirements::{CallRequirements, Ticket};

/// The queued calls of a batch that are searched for one whose preferred node has a free core.
const LOOKAHEAD: usize = 64;
/// If more calls per worker wait for the same nodes, copying their data pays off.
const HOT_SPOT_CALLS: usize = 4;

impl<T> PlacementState<T> {
    /// The first queued call whose preferred node has a free core.
    pub(super) fn first_near_its_data(&self, batch: &CallBatch<T>) -> Option<(i64, NodeChoice)> {
        if batch.head()?.1.requirements.near.is_none() || !self.has_any_free_core() {
            return None;
        }
        batch.queue.iter().take(LOOKAHEAD).find_map(|(position, (call, _))| {
            Some((*position, NodeSearch::new(self, batch, &call.requirements).on_preferred_node()?))
        })
    }

    /// Whether a call is the first of its batch on a busy node. Its parent is likely to wait for
    /// it next, which frees a core.
    pub(super) fn should_await_parent(
        &self,
        call: &CallRequirements,
        batch: &CallBatch<T>,
    ) -> bool {
        let parent = || batch.parent.and_then(|parent| self.started.get(&parent));
        batch.kind == BatchKind::Paced
            && batch.started == 0
            && batch.queue.is_empty()
            && !self.views.is_empty()
            && !ResourceClaim::new(call, 0).fits_cores(&self.resources())
            && call.constraints.allows(self.me)
            && call.near.as_ref().is_none_or(|near| near.nodes.contains(&self.me))
            && parent().is_some_and(|parent| parent.blocked.is_none() && parent.successor.is_none())
    }

    pub(super) fn await_parent(&mut self, key: BatchKey) {
        let batch = self.batch_mut(key);
        batch.awaits_parent = true;
        let parent = batch.parent.and_then(|parent| self.started.get_mut(&parent));
        let parent = parent.expect("only a running parent is awaited");
        (parent.successor, parent.was_preempted) = (Some(key), false);
    }

    /// Lets the child that waits for a call's core start on any node.
    pub(super) fn release_successor(&mut self, parent: Ticket) {
        if let Some(key) = self.started.get_mut(&parent).and_then(|it| it.successor.take())
            && let Some(batch) = self.batches.get_mut(&key)
        {
            batch.awaits_parent = false;
            self.on_batch_changed(key);
        }
    }
}

impl<T> NodeSearch<'_, T> {
    pub fn preferred_nodes(&self) -> impl Iterator<Item = NodeCandidate> {
        self.call.near.iter().flat_map(|near| &near.nodes).filter_map(|node| self.candidate(*node))
    }

    pub fn on_preferred_node(&self) -> Option<NodeChoice> {
        let free = self.preferred_nodes().filter(|node| self.has_free_core(node));
        free.min_by_key(|it| it.node != self.state.me).map(|it| self.take_free_core(it.node))
    }

    /// Whether a call that has been queued for `waited` leaves the cores of other nodes idle.
    pub fn waits_for_data(&self, waited: Duration) -> bool {
        let (Some(near), views) = (&self.call.near, &self.state.views) else { return false };
        // A connected node without a recent report will answer a probe.
        let may_run = |node| {
            let is_up = views.incarnation(node).is_some()
                && views.last_report(node).is_none_or(|report| report.accepting);
            self.call.constraints.allows(node) && (is_up || node == self.state.me)
        };
        waited < near.delay()
            && self.state.conditions.finalized
            && near.nodes.iter().copied().any(may_run)
            && !self.is_hot_spot()
    }

    /// Whether many queued calls of the batch prefer the same nodes as this one.
    pub fn is_hot_spot(&self) -> bool {
        let workers: usize = self.preferred_nodes().map(|it| it.resources.workers as usize).sum();
        let queued = self.batch.queue.values().take(LOOKAHEAD);
        let rivals = queued.filter(|(call, _)| call.requirements.near == self.call.near);
        rivals.count() > (HOT_SPOT_CALLS * workers.max(1)).min(LOOKAHEAD - 1)
    }
}
