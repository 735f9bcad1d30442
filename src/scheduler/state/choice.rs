//! Chooses the node on which a call starts: one with a free core if possible, and otherwise a busy
//! one if the call must not wait.

use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::calls::load::StartMode;
use faasm_wire::function::PlacementPolicy;

use super::batch::{BatchKind, CallBatch};
use super::{CallPlacement, PlacementState};
use crate::claim::{ResourceClaim, is_large_enough};
use crate::policy::{self, NodeCandidate};
use crate::requirements::{CallRequirements, RemoteStart, Ticket, module_tag};

/// The maximum number of other nodes that are compared for one call.
pub(super) const MAX_CANDIDATES: usize = 64;
/// Among busy nodes, this node's load counts only so much for a call whose parent waits here,
/// because a local call is cheaper. Other calls spread evenly.
const LOCAL_LOAD_PERCENT: u64 = 75;

#[derive(Debug, Clone, Copy)]
pub(super) struct NodeChoice {
    pub node: NodeId,
    pub mode: StartMode,
    pub claim: ResourceClaim,
}

/// The search for a node for one call.
pub(super) struct NodeSearch<'a, T> {
    pub state: &'a PlacementState<T>,
    pub batch: &'a CallBatch<T>,
    pub call: &'a CallRequirements,
    pub claim: ResourceClaim,
    excluded: Vec<NodeId>,
    /// Whether the call may start on another node now.
    may_move: bool,
}

impl<T> PlacementState<T> {
    /// Places a call that originates here. Returns `None` if it must be queued.
    pub fn place(
        &mut self,
        call: &CallRequirements,
        rejected_by: &[NodeId],
    ) -> Option<CallPlacement> {
        let key = self.open_batch(call, BatchKind::of(call, None, self.conditions.finalized), true);
        let batch = &*self.batches[&key];
        let mut search = NodeSearch::new(self, batch, call);
        let mode =
            if batch.may_oversubscribe() { StartMode::Oversubscribe } else { StartMode::FreeCore };
        let unexplained = rejected_by.last().and_then(|node| search.candidate(*node));
        let least =
            if search.may_ignore_estimate() { ResourceClaim::new(call, 0) } else { search.claim };
        let unexplained = unexplained.filter(|node| least.fits(&node.resources, mode));
        search.excluded.extend(rejected_by);
        search.excluded.extend(self.conditions.draining.then_some(self.me));
        let must_queue = !batch.queue.is_empty()
            || (rejected_by.is_empty() && self.should_await_parent(call, batch));
        let choice = match must_queue {
            true => None,
            false => search.on_preferred_node().or_else(|| search.on_any_node(Duration::ZERO)),
        };
        self.backoffs.extend(unexplained.map(|node| (call.user.clone(), node.node)));
        if choice.is_none() {
            self.on_batch_changed(key);
        }
        Some(self.start(call, Some(key), choice?, None))
    }

    /// Places a call that cannot wait here on another node, whatever the load of that node.
    pub fn place_on(&mut self, node: NodeId, call: &CallRequirements) -> CallPlacement {
        debug_assert!(node != self.me, "a local call must be admitted");
        // These calls may only be queued there, so they do not count as progress of their batch.
        let key =
            self.open_batch(call, BatchKind::of(call, None, self.conditions.finalized), false);
        let claim = ResourceClaim::new(call, call.memory_estimate);
        self.start(call, Some(key), NodeChoice { node, mode: StartMode::Queue, claim }, None)
    }

    /// Starts a call for which this node has been chosen, if it fits.
    pub fn admit(
        &mut self,
        call: &CallRequirements,
        remote: Option<RemoteStart>,
    ) -> Option<Ticket> {
        let mode = match (remote, BatchKind::of(call, remote, true)) {
            (None, _) | (_, BatchKind::Eager) => StartMode::Oversubscribe,
            _ => StartMode::FreeCore,
        };
        remote.inspect(|remote| self.acknowledge(remote));
        let claim = ResourceClaim::new(call, remote.map_or(0, |it| it.terms.memory_estimate));
        let here = self.resources_of(&call.user);
        let choice = NodeChoice { node: self.me, mode, claim };
        (is_large_enough(&here, call)
            && claim.fits(&here, mode)
            && !self.is_earmarked_against(call))
        .then(|| self.start(call, None, choice, remote).ticket())
    }

    /// Whether a call should wait for this node although another one has a free core.
    pub(super) fn keeps_brief_call(&self, batch: &CallBatch<T>, call: &CallRequirements) -> bool {
        call.function.is_brief()
            && !batch.local_rate.is_slow
            && batch.kind == BatchKind::Paced
            && call.constraints.policy == PlacementPolicy::BinPack
            && call.constraints.allows(self.me)
            && call.near.is_none()
            && !call.has_reservation()
            && !self.conditions.draining
    }

    /// The position of a batch's next call that can start, and its node.
    pub(super) fn choose_queued(&self, batch: &CallBatch<T>) -> Option<(i64, NodeChoice)> {
        let (position, head, since) = batch.head()?;
        if batch.awaits_parent && batch.queue.len() == 1 {
            return None;
        }
        self.first_near_its_data(batch).or_else(|| {
            let waited = self.conditions.now.saturating_duration_since(since);
            Some((position, NodeSearch::new(self, batch, &head.requirements).on_any_node(waited)?))
        })
    }
}

impl<'a, T> NodeSearch<'a, T> {
    pub fn new(
        state: &'a PlacementState<T>,
        batch: &'a CallBatch<T>,
        call: &'a CallRequirements,
    ) -> Self {
        let estimate = batch.memory_estimate.unwrap_or(call.memory_estimate);
        let claim = ResourceClaim::new(call, if state.conditions.finalized { estimate } else { 0 });
        let mut excluded = call.function.full(state.conditions.now);
        excluded.extend(call.is_at_instance_limit().then_some(state.me));
        excluded.extend(state.earmarked_node(batch, claim));
        let backoffs = state.backoffs.iter().filter(|(user, _)| *user == call.user);
        excluded.extend(backoffs.map(|(_, node)| *node));
        let stays = !excluded.contains(&state.me) && state.keeps_brief_call(batch, call);
        Self { state, batch, call, claim, excluded, may_move: batch.movable && !stays }
    }

    /// Chooses among all nodes, for a call that has been queued for `waited`.
    fn on_any_node(&self, waited: Duration) -> Option<NodeChoice> {
        let is_spread = self.call.constraints.policy == PlacementPolicy::Spread;
        if is_spread && self.batch.kind == BatchKind::Eager && !self.call.has_reservation() {
            return self.on_busy_node();
        }
        match self.on_free_core() {
            Some(_) if self.waits_for_data(waited) => None,
            Some(choice) => Some(choice),
            None if self.batch.may_oversubscribe() => self.on_busy_node(),
            None => self
                .without_memory()
                .or_else(|| self.within_fair_share())
                .or_else(|| self.prefetch()),
        }
    }

    /// A node, if the call may run there.
    pub fn candidate(&self, node: NodeId) -> Option<NodeCandidate> {
        let state = self.state;
        let candidate = match node == state.me {
            true => NodeCandidate {
                node,
                resources: state.resources_of(&self.call.user),
                has_module: true,
            },
            false => state.views.candidate(node, self.module(), state.conditions.now)?,
        };
        self.allows(&candidate).then_some(candidate)
    }

    pub fn has_free_core(&self, node: &NodeCandidate) -> bool {
        self.claim.fits(&node.resources, StartMode::FreeCore) && self.is_within_window(node)
    }

    /// Takes a free core. An eager call is not worth a rejection if the core has been taken.
    pub fn take_free_core(&self, node: NodeId) -> NodeChoice {
        let is_eager = self.batch.kind == BatchKind::Eager;
        let mode = if is_eager { StartMode::Oversubscribe } else { StartMode::FreeCore };
        NodeChoice { node, mode, claim: self.claim }
    }

    fn module(&self) -> u64 {
        module_tag(&self.call.constraints.wasm)
    }

    fn allows(&self, node: &NodeCandidate) -> bool {
        (self.may_move || node.node == self.state.me)
            && self.call.constraints.allows(node.node)
            && !self.excluded.contains(&node.node)
            && is_large_enough(&node.resources, self.call)
    }

    /// Without the window, the origin would take all calls that block briefly before they compute.
    fn is_within_window(&self, node: &NodeCandidate) -> bool {
        let batch = self.batch;
        let applies = batch.kind == BatchKind::Paced
            && batch.movable
            && self.call.cpus.is_none()
            && batch.last_short_call.is_none()
            && !self.state.views.is_empty();
        !applies || batch.count_on(node.node) < batch.window.saturating_mul(node.resources.workers)
    }

    fn on_free_core(&self) -> Option<NodeChoice> {
        let (state, policy) = (self.state, self.call.constraints.policy);
        let here = self.candidate(state.me).filter(|here| self.has_free_core(here));
        if !self.may_move || (here.is_some() && policy != PlacementPolicy::Spread) {
            return here.map(|here| self.take_free_core(here.node));
        }
        let others =
            state.views.with_free_core(self.module(), state.random(), state.conditions.now);
        let others = others.filter(|node| self.allows(node) && self.has_free_core(node));
        policy::choose(policy, here, others.take(MAX_CANDIDATES)).map(|it| self.take_free_core(it))
    }

    /// An estimate alone must not keep a whole batch, or a call without one, from starting.
    fn may_ignore_estimate(&self) -> bool {
        self.batch.started == 0 || self.call.batch.is_none()
    }

    fn on_busy_node(&self) -> Option<NodeChoice> {
        self.oversubscribe(self.claim).or_else(|| {
            let reserved = ResourceClaim::new(self.call, 0);
            (self.may_ignore_estimate() && reserved != self.claim)
                .then(|| self.oversubscribe(reserved))?
        })
    }

    fn oversubscribe(&self, claim: ResourceClaim) -> Option<NodeChoice> {
        let Self { state, batch, call, .. } = *self;
        let is_stalled = batch.extra_starts > 0;
        // A stalled batch waits for a run permit of the least loaded node, so that it grows evenly.
        let is_even = is_stalled && batch.kind == BatchKind::Paced;
        let may_overcommit = is_stalled || batch.is_starved() || call.batch.is_none();
        let fits = |node: &NodeCandidate| {
            claim.can_oversubscribe(&node.resources)
                && (may_overcommit || claim.fits_memory(&node.resources))
                && node.resources.capacity.free_instance_permits > 0
                && (is_even || (node.has_capacity() && self.is_within_window(node)))
        };
        let here = self.candidate(state.me).filter(fits);
        let others = state.views.candidates(self.module(), state.random(), state.conditions.now);
        let others = others.filter(|node| self.allows(node) && fits(node));
        let others = others.take(if self.may_move { MAX_CANDIDATES } else { 0 });
        let parent = batch.parent.and_then(|parent| state.started.get(&parent));
        let is_awaited = !is_even && parent.is_some_and(|parent| parent.blocked.is_some());
        let load = |node: &NodeCandidate| {
            let percent =
                if node.node == state.me && is_awaited { LOCAL_LOAD_PERCENT } else { 100 };
            let demand = u64::from(node.resources.demand) + u64::from(claim.demand());
            let load = demand * percent / u64::from(node.resources.workers.max(1));
            let is_full = node.resources.memory_free == 0 || !claim.fits_memory(&node.resources);
            (is_full, load, !node.has_module)
        };
        let node = match self
            .preferred_nodes()
            .filter(|node| !is_even && fits(node))
            .min_by_key(load)
        {
            Some(preferred) => preferred.node,
            None if call.constraints.policy == PlacementPolicy::Spread => {
                policy::choose(PlacementPolicy::Spread, here, others)?
            }
            None => {
                here.into_iter().chain(others).min_by_key(load).filter(|it| it.has_capacity())?.node
            }
        };
        Some(NodeChoice { node, mode: StartMode::Oversubscribe, claim })
    }

    /// Takes a free core of a node that has no free memory, if the batch's calls have needed none.
    fn without_memory(&self) -> Option<NodeChoice> {
        let Self { state, batch, claim, .. } = *self;
        if batch.kind != BatchKind::Paced || !batch.has_completed_call || claim.memory > 0 {
            return None;
        }
        let others =
            state.views.with_free_core(self.module(), state.random(), state.conditions.now);
        let mut nodes = self.candidate(state.me).into_iter().chain(others.take(MAX_CANDIDATES));
        let node = nodes.find(|node| {
            self.allows(node)
                && node.has_capacity()
                && claim.fits_cores(&node.resources)
                && self.is_within_window(node)
        })?;
        Some(NodeChoice { node: node.node, mode: StartMode::Oversubscribe, claim })
    }

    fn within_fair_share(&self) -> Option<NodeChoice> {
        let Self { state, batch, claim, .. } = *self;
        if batch.kind != BatchKind::Paced || !state.is_below_fair_share(&state.users[&batch.user]) {
            return None;
        }
        let (here, mode) = (self.candidate(state.me)?, StartMode::Oversubscribe);
        let fits = claim.fits(&here.resources, mode) && claim.fits_memory(&here.resources);
        (fits && self.is_within_window(&here)).then_some(NodeChoice { node: state.me, mode, claim })
    }

    /// Sends a call ahead to a node that has just completed a short one, to hide the round trip.
    fn prefetch(&self) -> Option<NodeChoice> {
        let Self { batch, call, claim, .. } = *self;
        let (node, depth) = batch.prefetch_target().filter(|_| !call.has_large_input)?;
        let resources = self.candidate(node)?.resources;
        let has_capacity = depth > 0
            && resources.capacity.free_instance_permits > 0
            && (1..resources.workers.saturating_mul(depth + 1)).contains(&batch.count_on(node));
        let has_data = call.near.as_ref().is_none_or(|near| near.nodes.contains(&node));
        (has_capacity && (has_data || self.is_hot_spot())).then_some(NodeChoice {
            node,
            mode: StartMode::Prefetch,
            claim,
        })
    }
}
