//! The inputs that the driver has taken from its inbox to reach the reads behind them.

use std::collections::VecDeque;
use std::sync::Arc;

use faasm_util::budget::ByteBudget;

use super::ShardInput;

/// Inputs in the order of their arrival. They still count towards the limit on queued bytes.
pub struct HeldInputs {
    inputs: VecDeque<ShardInput>,
    queued_bytes: Arc<ByteBudget>,
}

impl HeldInputs {
    pub fn new(queued_bytes: Arc<ByteBudget>) -> Self {
        Self { inputs: VecDeque::new(), queued_bytes }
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
    /// The budget outlives a driver that panics.
    fn drop(&mut self) {
        self.queued_bytes.release(self.inputs.iter().map(|input| input.bytes() as u64).sum());
    }
}
