//! A discrete-event simulation that runs the calls of a trace wherever a scheduler starts them.

use std::collections::BTreeMap;

use super::processor::{CpuBurst, SharedProcessor};
use super::trace::{CallTrace, MS, NODE_MEMORY, SECOND, TraceRoot, TraceStep, VALUE_COPY_TIME};
use crate::{BlockedOn, CallSignal};

/// Load reports spread for this long before the trace begins.
const WARM_UP: u64 = SECOND;
/// A trace that takes longer is stuck.
const TIME_LIMIT: u64 = 60 * SECOND;
/// The CPU times at which a computation is preempted twice, and becomes long-running.
const PREEMPTIONS: [(u64, CallSignal); 3] = [
    (MS / 2, CallSignal::SliceEnded),
    (3 * MS / 2, CallSignal::SliceEnded),
    (20 * MS, CallSignal::LongRunning),
];
/// A spinning call checks its condition after this much CPU time.
const SPIN: u64 = 5 * MS;

pub trait TraceScheduler: Sized {
    type Event;

    fn new(world: &mut TraceWorld<Self>) -> Self;
    /// Must lead to [`TraceWorld::start`].
    fn on_created(&mut self, world: &mut TraceWorld<Self>, call: usize);
    fn on_signal(&mut self, world: &mut TraceWorld<Self>, call: usize, signal: CallSignal);
    /// Must lead to [`TraceWorld::complete`].
    fn on_finished(&mut self, world: &mut TraceWorld<Self>, call: usize);
    fn on_event(&mut self, world: &mut TraceWorld<Self>, event: Self::Event);
}

enum WorldEvent<E> {
    Arrival(TraceRoot),
    Resume(usize),
    BurstEnd(usize),
    Scheduler(E),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct CallProgress {
    pub root: TraceRoot,
    pub parent: Option<usize>,
    pub depth: u32,
    pub origin: usize,
    pub node: usize,
    pub started_at: Option<u64>,
    pub memory: u64,
    step: usize,
    /// The CPU time of the current step, including the current burst.
    computed: u64,
    children: usize,
    is_joining: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TraceResult {
    /// `None` if the trace is stuck.
    pub makespan: Option<u64>,
    pub peak_instances: usize,
    /// Allocations beyond a node's memory, which a real node would suspend or fail.
    pub overcommits: usize,
    pub copied_values: usize,
    pub rejections: usize,
}

pub struct TraceWorld<S: TraceScheduler> {
    pub trace: CallTrace,
    pub now: u64,
    pub calls: Vec<CallProgress>,
    /// The allocated bytes of each node.
    pub memory: Vec<u64>,
    pub result: TraceResult,
    processors: Vec<SharedProcessor>,
    events: BTreeMap<(u64, u64), Box<WorldEvent<S::Event>>>,
    sequence: u64,
    /// When each value is, or was, complete on each node.
    copies: BTreeMap<(usize, usize), u64>,
    at_barrier: usize,
    instances: usize,
    unfinished_roots: usize,
}

pub fn simulate<S: TraceScheduler>(trace: &CallTrace) -> TraceResult {
    let mut world = TraceWorld::<S> {
        trace: trace.clone(),
        now: 0,
        calls: vec![CallProgress::default(); trace.calls.len()],
        memory: vec![0; trace.nodes],
        result: TraceResult::default(),
        processors: (0..trace.nodes).map(|_| SharedProcessor::default()).collect(),
        events: BTreeMap::new(),
        sequence: 0,
        copies: trace.calls.iter().filter_map(|call| Some((call.data?, 0))).collect(),
        at_barrier: 0,
        instances: 0,
        unfinished_roots: trace.roots.iter().filter(|root| !root.is_background).count(),
    };
    let mut scheduler = S::new(&mut world);
    trace
        .roots
        .iter()
        .for_each(|root| world.push(WARM_UP + root.arrival, WorldEvent::Arrival(*root)));
    while world.unfinished_roots > 0
        && let Some(((at, _), event)) = world.events.pop_first()
        && at < WARM_UP + TIME_LIMIT
    {
        world.now = at;
        world.handle(&mut scheduler, *event);
    }
    TraceResult {
        makespan: (world.unfinished_roots == 0).then(|| world.now - WARM_UP),
        ..world.result
    }
}

impl<S: TraceScheduler> TraceWorld<S> {
    pub fn schedule(&mut self, at: u64, event: S::Event) {
        self.push(at, WorldEvent::Scheduler(event));
    }

    pub fn start(&mut self, call: usize, node: usize) {
        assert!(self.calls[call].started_at.replace(self.now).is_none(), "a call started twice");
        self.calls[call].node = node;
        self.instances += 1;
        self.result.peak_instances = self.result.peak_instances.max(self.instances);
        self.push(self.now, WorldEvent::Resume(call));
    }

    /// Delivers a call's outcome at its origin.
    pub fn complete(&mut self, call: usize) {
        let Some(parent) = self.calls[call].parent else {
            self.unfinished_roots -= usize::from(!self.calls[call].root.is_background);
            return;
        };
        self.calls[parent].children -= 1;
        if self.calls[parent].children == 0 && std::mem::take(&mut self.calls[parent].is_joining) {
            self.push(self.now, WorldEvent::Resume(parent));
        }
    }

    fn push(&mut self, at: u64, event: WorldEvent<S::Event>) {
        self.sequence += 1;
        self.events.insert((at, self.sequence), Box::new(event));
    }

    fn handle(&mut self, scheduler: &mut S, event: WorldEvent<S::Event>) {
        match event {
            WorldEvent::Arrival(root) => {
                self.calls[root.call] =
                    CallProgress { root, origin: root.node, ..CallProgress::default() };
                scheduler.on_created(self, root.call);
            }
            WorldEvent::Resume(call) => {
                scheduler.on_signal(self, call, CallSignal::Resumed);
                while self.step(scheduler, call) {}
            }
            WorldEvent::BurstEnd(node) if self.processors[node].due == Some(self.now) => {
                self.processors[node].advance(self.now);
                while let Some(call) = self.processors[node].take_finished() {
                    let computed = self.calls[call].computed;
                    if let Some((_, signal)) = PREEMPTIONS.iter().find(|(at, _)| *at == computed) {
                        scheduler.on_signal(self, call, *signal);
                    }
                    while self.step(scheduler, call) {}
                }
                self.plan(node);
            }
            WorldEvent::BurstEnd(_) => {}
            WorldEvent::Scheduler(event) => scheduler.on_event(self, event),
        }
    }

    /// Runs a call's current step, and returns whether the next one follows at once.
    fn step(&mut self, scheduler: &mut S, call: usize) -> bool {
        let CallProgress { root, depth, node, step, computed, children, memory, .. } =
            self.calls[call];
        let Some(&step) = self.trace.calls[call].steps.get(step) else {
            self.memory[node] -= memory;
            self.instances -= 1;
            scheduler.on_finished(self, call);
            return false;
        };
        if let (TraceStep::Barrier(_), 0) = (step, computed) {
            self.at_barrier += 1;
            scheduler.on_signal(self, call, CallSignal::MaySpin);
        }
        let (value, _) = self.trace.calls[call].data.unwrap_or_default();
        let signal = match step {
            TraceStep::Compute(time) if computed < time => return self.compute(call, time),
            TraceStep::Barrier(members) if self.at_barrier < members => {
                return self.compute(call, computed + SPIN);
            }
            TraceStep::Sleep(time) => {
                self.push(self.now + time, WorldEvent::Resume(call));
                Some(CallSignal::Blocked(BlockedOn::Other))
            }
            TraceStep::Read if self.copies.get(&(value, node)).is_none_or(|at| *at > self.now) => {
                let ready = *self.copies.entry((value, node)).or_insert_with(|| {
                    self.result.copied_values += 1;
                    self.now + VALUE_COPY_TIME
                });
                self.push(ready, WorldEvent::Resume(call));
                Some(CallSignal::Blocked(BlockedOn::Data))
            }
            TraceStep::Join if children > 0 => {
                self.calls[call].is_joining = true;
                Some(CallSignal::Blocked(BlockedOn::Child))
            }
            TraceStep::Allocate(bytes) => {
                self.calls[call].memory = bytes;
                self.memory[node] += bytes - memory;
                self.result.overcommits += usize::from(self.memory[node] > NODE_MEMORY);
                Some(CallSignal::Memory(bytes))
            }
            TraceStep::Chain(child) => {
                let (parent, depth) = (Some(call), depth + 1);
                self.calls[child] =
                    CallProgress { root, parent, depth, origin: node, ..CallProgress::default() };
                self.calls[call].children += 1;
                scheduler.on_created(self, child);
                None
            }
            TraceStep::Compute(_) | TraceStep::Barrier(_) | TraceStep::Read | TraceStep::Join => {
                None
            }
        };
        self.calls[call].step += 1;
        self.calls[call].computed = 0;
        signal.inspect(|signal| scheduler.on_signal(self, call, *signal));
        !matches!(signal, Some(CallSignal::Blocked(_)))
    }

    /// Starts a burst that lasts until the step's CPU time is `until`, or until a preemption.
    fn compute(&mut self, call: usize, until: u64) -> bool {
        let CallProgress { root, node, computed, .. } = self.calls[call];
        let preemption = PREEMPTIONS.iter().map(|(at, _)| *at).find(|at| *at > computed);
        let until = until.min(preemption.unwrap_or(until));
        self.calls[call].computed = until;
        let (is_long, remaining) = (preemption.is_none(), (until - computed) as f64);
        self.processors[node].advance(self.now);
        self.processors[node].add(CpuBurst { call, user: root.user, is_long, remaining });
        self.plan(node);
        false
    }

    fn plan(&mut self, node: usize) {
        if let Some(at) = self.processors[node].plan(self.trace.workers) {
            self.push(at, WorldEvent::BurstEnd(node));
        }
    }
}
