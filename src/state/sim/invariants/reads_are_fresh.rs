//! A response includes everything that any client had seen before the request started. Together
//! with the single order of appends, this makes reads and appends linearizable.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_wire::state::shards::ShardId;

use crate::sim::clients::SimRequest;
use crate::sim::disk::SimAppend;

/// The number of elements seen so far, and at the start of each pending request.
#[derive(Default)]
pub struct ReadFreshness {
    seen: BTreeMap<ShardId, usize>,
    began: BTreeMap<SimAppend, usize>,
}

impl ReadFreshness {
    pub fn on_request(&mut self, request: &SimRequest) {
        let seen = self.seen.get(&request.shard).copied().unwrap_or(0);
        self.began.insert(request.op(), seen);
    }

    pub fn on_response(
        &mut self,
        request: &SimRequest,
        list: &[SimAppend],
    ) -> Result<(), Violation> {
        let before = self.began.remove(&request.op()).unwrap_or(0);
        let least = before + usize::from(!request.is_read);
        if list.len() < least {
            let has = list.len();
            return Err(violation!(
                "stale read: {request:?} sees {has} elements of at least {least}"
            ));
        }
        let seen = self.seen.entry(request.shard).or_default();
        *seen = list.len().max(*seen);
        Ok(())
    }
}
