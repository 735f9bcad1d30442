//! Tests of the scheduler, and a node that they drive by hand.

mod brief;
mod cores;
mod handle;
mod memory;
mod queue;
mod traces;
mod views;

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{BlobHash, CallId, Incarnation, Name, NodeId};
use faasm_wire::calls::load::SchedulerMessage;
use faasm_wire::function::PlacementPolicy;

use crate::{
    BatchId, CallPlacement, CallRequirements, CallSignal, NodeConditions, NotPlaced,
    PlacementConstraints, PlacementState, TIMER_PERIOD, WaitingCall,
};

fn root_call(user: &str) -> CallRequirements {
    let (policy, wasm) = (PlacementPolicy::BinPack, BlobHash::of(b"module"));
    let constraints = PlacementConstraints { policy, pin: Vec::new(), wasm };
    CallRequirements::new(Name::new(user).unwrap(), constraints, Arc::default())
}

fn batch_call(user: &str, batch: u64) -> CallRequirements {
    CallRequirements { batch: Some(BatchId(batch)), ..root_call(user) }
}

fn waiting(id: u128, call: &CallRequirements) -> WaitingCall<u128> {
    let (call, requirements) = (CallId(id), call.clone());
    WaitingCall {
        call,
        requirements,
        remote: None,
        movable: true,
        was_rejected: false,
        payload: id,
    }
}

/// Node 1. Its calls are numbered from 0.
struct ScriptedNode {
    state: PlacementState<u128>,
    submitted: u128,
    /// The calls that have started and not completed, in the order of their starts.
    started: Vec<(u128, CallPlacement)>,
    evicted: Vec<NotPlaced>,
}

impl ScriptedNode {
    fn new(workers: u32) -> Self {
        let conditions = NodeConditions::unlimited(Instant::now());
        let state = PlacementState::new(NodeId(1), workers, 1_000, conditions);
        Self { state, submitted: 0, started: Vec::new(), evicted: Vec::new() }
    }

    /// Connects node 2, which is idle.
    fn add_peer(&mut self, workers: u32) {
        let offer = SchedulerMessage::Offer(Self::new(workers).state.report_for(NodeId(1)));
        self.state.set_connected(&[(NodeId(2), Incarnation(1))]);
        self.state.on_message(NodeId(2), Incarnation(1), offer);
        self.dispatch();
    }

    fn submit(&mut self, count: usize, call: &CallRequirements) {
        for _ in 0..count {
            match self.state.place(call, &[]) {
                Some(placement) => self.started.push((self.submitted, placement)),
                None => self.state.enqueue(waiting(self.submitted, call)),
            }
            self.submitted += 1;
            self.dispatch();
        }
    }

    fn dispatch(&mut self) {
        while let Some((id, result)) = self.state.next_start() {
            match result {
                Ok(placement) => self.started.push((id, placement)),
                Err(reason) => self.evicted.push(reason),
            }
        }
    }

    fn placement(&self, id: u128) -> CallPlacement {
        self.started.iter().find(|(other, _)| *other == id).expect("the call should have started").1
    }

    fn child_of(&self, parent: u128) -> CallRequirements {
        let ticket = self.placement(parent).ticket();
        CallRequirements { parent: Some(ticket), depth: 1, ..batch_call("alice", ticket.0) }
    }

    fn signal(&mut self, id: u128, signal: CallSignal) {
        self.state.signal(self.placement(id).ticket(), signal);
        self.dispatch();
    }

    fn complete(&mut self, id: u128) {
        self.state.release(self.placement(id).ticket());
        self.started.retain(|(other, _)| *other != id);
        self.dispatch();
    }

    fn advance_ms(&mut self, ms: u64) {
        for period in 1..=Duration::from_millis(ms).as_millis() / TIMER_PERIOD.as_millis() {
            self.state.conditions.now += TIMER_PERIOD;
            if period % 20 == 0 {
                self.state.on_report_period(Vec::new());
            }
            self.state.on_timer();
            self.dispatch();
        }
    }

    fn ids(&self) -> Vec<u128> {
        self.started.iter().map(|(id, _)| *id).collect()
    }

    fn nodes(&self) -> Vec<u64> {
        self.started.iter().map(|(_, placement)| placement.node.0).collect()
    }

    fn reason(&self, id: u128) -> String {
        self.state.wait_reason(CallId(id)).expect("the call should be queued").to_string()
    }
}
