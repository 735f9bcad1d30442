//! Tracks when the faults leave no majority of healthy nodes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A node that has been started again needs a moment before it listens.
const STARTUP_TIME: Duration = Duration::from_secs(3);

pub struct QuorumHistory {
    nodes: usize,
    state: Mutex<FaultCount>,
}

#[derive(Default)]
struct FaultCount {
    faulty: usize,
    /// When the last period without a quorum ended.
    regained: Option<Instant>,
}

impl QuorumHistory {
    pub fn new(nodes: usize) -> Self {
        Self { nodes, state: Mutex::default() }
    }

    /// Counts `count` nodes as faulty until `fault` returns.
    pub fn during(&self, count: usize, fault: impl FnOnce()) {
        self.state.lock().faulty += count;
        fault();
        let mut state = self.state.lock();
        if !self.has_quorum(state.faulty) {
            state.regained = Some(Instant::now());
        }
        state.faulty -= count;
    }

    /// Whether a majority has been free of faults ever since `start`.
    pub fn has_held_since(&self, start: Instant) -> bool {
        let state = self.state.lock();
        self.has_quorum(state.faulty) && state.regained.is_none_or(|at| at + STARTUP_TIME < start)
    }

    fn has_quorum(&self, faulty: usize) -> bool {
        2 * faulty < self.nodes
    }
}
