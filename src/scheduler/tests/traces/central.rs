//! The reference: a central greedy scheduler that has no latency, and knows each call's memory and
//! whether it can wait. It starts the oldest call whenever a core is free, near its data if it can.
//! A call keeps its core during a sleep that is followed by a computation.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;

use super::trace::{NODE_MEMORY, TraceStep};
use super::world::{TraceScheduler, TraceWorld};
use crate::{BlockedOn, CallSignal};

pub struct CentralScheduler {
    queue: VecDeque<usize>,
    /// The number of calls that hold a core, and the promised bytes, of each node.
    nodes: Vec<(usize, u64)>,
    /// The same with each node, least loaded first.
    by_load: BTreeSet<((usize, u64), usize)>,
    has_core: Vec<bool>,
}

impl CentralScheduler {
    fn update(&mut self, call: usize, node: usize, has_core: bool, bytes: i64) {
        let had_core = std::mem::replace(&mut self.has_core[call], has_core);
        let load = &mut self.nodes[node];
        self.by_load.remove(&(*load, node));
        *load = (
            load.0 + usize::from(has_core) - usize::from(had_core),
            load.1.wrapping_add_signed(bytes),
        );
        self.by_load.insert((*load, node));
    }

    /// Starts a call on a node on which fewer than `limit` calls hold a core.
    fn try_start(&mut self, world: &mut TraceWorld<Self>, call: usize, limit: usize) -> bool {
        let (memory, data) = (world.trace.calls[call].memory(), world.trace.calls[call].data);
        let near = data
            .and_then(|(_, node)| Some((*self.nodes.get(node)?, node)))
            .filter(|(load, _)| load.0 < limit);
        let free = self.by_load.iter().copied().take_while(|(load, _)| load.0 < limit);
        let found = near.into_iter().chain(free).find(|(load, _)| load.1 + memory <= NODE_MEMORY);
        let Some((_, node)) = found else { return false };
        self.update(call, node, true, memory as i64);
        world.start(call, node);
        true
    }

    fn dispatch(&mut self, world: &mut TraceWorld<Self>) {
        while let Some(&call) = self.queue.front()
            && self.try_start(world, call, world.trace.workers)
        {
            self.queue.pop_front();
        }
    }
}

impl TraceScheduler for CentralScheduler {
    type Event = Infallible;

    fn new(world: &mut TraceWorld<Self>) -> Self {
        Self {
            queue: VecDeque::new(),
            nodes: vec![(0, 0); world.trace.nodes],
            by_load: (0..world.trace.nodes).map(|node| ((0, 0), node)).collect(),
            has_core: vec![false; world.calls.len()],
        }
    }

    fn on_created(&mut self, world: &mut TraceWorld<Self>, call: usize) {
        let cannot_wait = world.trace.is_concurrent && !world.calls[call].root.is_background;
        if !(cannot_wait && self.try_start(world, call, usize::MAX)) {
            self.queue.push_back(call);
            self.dispatch(world);
        }
    }

    fn on_signal(&mut self, world: &mut TraceWorld<Self>, call: usize, signal: CallSignal) {
        let has_core = match signal {
            CallSignal::Blocked(BlockedOn::Child) => false,
            CallSignal::Blocked(_) => {
                matches!(world.trace.calls[call].steps.last(), Some(TraceStep::Compute(_)))
            }
            _ => true,
        };
        self.update(call, world.calls[call].node, has_core, 0);
        self.dispatch(world);
    }

    fn on_finished(&mut self, world: &mut TraceWorld<Self>, call: usize) {
        self.update(call, world.calls[call].node, false, -(world.calls[call].memory as i64));
        world.complete(call);
        self.dispatch(world);
    }

    fn on_event(&mut self, _: &mut TraceWorld<Self>, _: Infallible) {}
}
