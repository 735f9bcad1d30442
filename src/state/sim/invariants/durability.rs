//! Durability: at the end, every member of the in-sync set has every acknowledged append.

use std::collections::BTreeSet;

use faasm_harness::{Violation, violation};
use faasm_wire::state::shards::ShardId;

use crate::sim::clients::SimRequest;
use crate::sim::disk::{SimAppend, SimValues};

#[derive(Default)]
pub struct AcknowledgedAppends {
    appended: BTreeSet<(ShardId, SimAppend)>,
}

impl AcknowledgedAppends {
    pub fn on_response(&mut self, request: &SimRequest) {
        if !request.is_read {
            self.appended.insert((request.shard, request.op()));
        }
    }

    pub fn check(&self, shard: ShardId, values: &SimValues) -> Result<(), Violation> {
        let has: BTreeSet<SimAppend> = values.list().into_iter().collect();
        let mut expected = self.appended.iter().filter(|(of, _)| *of == shard);
        match expected.find(|(_, op)| !has.contains(op)) {
            Some((_, op)) => Err(violation!("{op:?} was acknowledged, and {shard} lost it")),
            None => Ok(()),
        }
    }
}
