//! Outputs whose location was reported to another node, which is about to fetch them. The cache of
//! a small node could evict them before that. Pure: the time is passed in.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_wire::calls::PayloadKey;

/// A node that wants an output requests it at once.
const MAX_AGE: Duration = Duration::from_secs(10);

pub struct UnfetchedOutputs {
    budget: Arc<ByteBudget>,
    outputs: HashMap<PayloadKey, (Bytes, Instant, ByteShare)>,
}

impl UnfetchedOutputs {
    pub fn new(budget: Arc<ByteBudget>) -> Self {
        Self { budget, outputs: HashMap::new() }
    }

    /// Keeps an output if the budget allows it. Otherwise only the cache has it.
    pub fn insert(&mut self, key: PayloadKey, bytes: Bytes, now: Instant) {
        if let Some(share) = self.budget.share(bytes.len() as u64) {
            self.outputs.insert(key, (bytes, now + MAX_AGE, share));
        }
    }

    pub fn take(&mut self, key: PayloadKey) -> Option<Bytes> {
        self.outputs.remove(&key).map(|(bytes, ..)| bytes)
    }

    pub fn trim(&mut self, now: Instant) {
        self.outputs.retain(|_, (_, expiry, _)| now < *expiry);
    }
}
