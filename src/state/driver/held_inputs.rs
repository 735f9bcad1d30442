//! The inputs that the driver has taken from its inbox to reach the reads behind them.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::ShardInput;

/// Like the inbox, the held inputs outlive a driver that panics. The next one finds them here.
pub type InheritedInputs = Arc<Mutex<VecDeque<ShardInput>>>;

/// Inputs in the order of their arrival. They still count towards the limit on queued bytes.
pub struct HeldInputs {
    inputs: VecDeque<ShardInput>,
    inherited: InheritedInputs,
}

impl HeldInputs {
    pub fn new(inherited: InheritedInputs) -> Self {
        let inputs = std::mem::take(&mut *inherited.lock());
        Self { inputs, inherited }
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
    fn drop(&mut self) {
        *self.inherited.lock() = std::mem::take(&mut self.inputs);
    }
}
