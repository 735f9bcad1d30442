//! The inputs that the driver has taken from its inbox to reach the reads behind them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{ShardDriverShared, ShardInput};

/// Inputs in the order of their arrival. They still count towards the limit on queued bytes.
pub struct HeldInputs {
    inputs: VecDeque<ShardInput>,
    shared: Arc<ShardDriverShared>,
}

impl HeldInputs {
    pub fn new(shared: Arc<ShardDriverShared>) -> Self {
        Self { inputs: VecDeque::new(), shared }
    }

    pub fn len(&self) -> usize {
        self.inputs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.inputs.is_empty()
    }

    pub fn push(&mut self, input: ShardInput) {
        self.inputs.push_back(input);
    }

    /// The caller must release the bytes of the input.
    pub fn pop(&mut self) -> Option<ShardInput> {
        self.inputs.pop_front()
    }
}

impl Drop for HeldInputs {
    /// The inbox outlives a driver that panics, so the inputs return there for the next one.
    fn drop(&mut self) {
        for input in self.inputs.drain(..) {
            self.shared.queued_bytes.release(input.bytes() as u64);
            // Like any input that meets a full inbox, it is dropped, which fails its request.
            let _ = self.shared.try_enqueue(input);
        }
    }
}
