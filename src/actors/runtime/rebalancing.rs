//! Measures this node's load, and compares it with that of some peers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::actors::requests::{ActorLoad, ActorRequest, ActorResponse};
use futures_util::future::join_all;

use super::shell::ActorShell;
use super::view::ShellView;
use crate::{ActorEvent, ClusterContext, balance};

/// Exceeds the time that a round and its moves take.
const INTERVAL: Duration = Duration::from_secs(5);
/// The number of peers in one round.
const SAMPLED_PEERS: usize = 8;
/// How long a node must lack cores before it sheds a busy actor for that.
const PERSISTENT_OVERLOAD: Duration = Duration::from_secs(30);
/// Each sample of the demand makes up this fraction of the average.
const SMOOTHING_DIVISOR: u64 = 4;

#[derive(Default)]
pub(super) struct LoadHistory {
    cores: u32,
    demand: u32,
    overloaded_since: Option<Instant>,
    next_round: Option<Instant>,
}

impl ActorShell {
    /// Samples the demand, and begins a round if one is due. Call it about twice a second.
    pub fn rebalance(self: &Arc<Self>) {
        let sample = self.calls.node.scheduler.demand();
        let now = clock::now();
        let mut history = self.load.lock();
        let earlier = u64::from(history.demand) * (SMOOTHING_DIVISOR - 1);
        let average = (earlier + sample.cpus_used) / SMOOTHING_DIVISOR;
        history.demand = u32::try_from(average).unwrap_or(u32::MAX);
        history.cores = sample.workers;
        let load = ActorLoad { cores: history.cores, demand: history.demand, actors: 0 };
        let since = history.overloaded_since.unwrap_or(now);
        history.overloaded_since = balance::is_overloaded(load).then_some(since);
        if history.next_round.is_some_and(|at| now < at) {
            return;
        }
        history.next_round = Some(now + INTERVAL);
        let is_overloaded =
            history.overloaded_since.is_some_and(|at| at + PERSISTENT_OVERLOAD <= now);
        drop(history);
        if let Some(own) = self.load().filter(|own| own.actors > 1) {
            self.calls.node.spawn(self.clone().shed(own, is_overloaded));
        }
    }

    /// `None` if this node takes no part in rebalancing.
    pub fn load(&self) -> Option<ActorLoad> {
        let view = ShellView::new(self);
        if !self.options.rebalance || view.is_draining() || view.session().is_none() {
            return None;
        }
        let actors = self.tables.lock().node.in_use_count(&view) as u32;
        let history = self.load.lock();
        Some(ActorLoad { cores: history.cores, demand: history.demand, actors })
    }

    async fn load_of(&self, peer: NodeId) -> Option<(NodeId, ActorLoad)> {
        let ActorResponse::Load(load) = self.request(peer, ActorRequest::Load).await? else {
            return None;
        };
        Some((peer, load?))
    }

    async fn shed(self: Arc<Self>, own: ActorLoad, is_overloaded: bool) {
        let sampled = self.random_peers(SAMPLED_PEERS);
        let loads = join_all(sampled.into_iter().map(|peer| self.load_of(peer))).await;
        let peers: Vec<_> = loads.into_iter().flatten().collect();
        for request in balance::plan(own, is_overloaded, &peers) {
            tracing::debug!(to = %request.to, count = request.count, "moving actors");
            self.handle(ActorEvent::Move(request));
        }
    }
}
