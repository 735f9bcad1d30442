//! Every append takes effect once, and all clients see the same order.

use std::collections::{BTreeMap, BTreeSet};

use faasm_harness::{Violation, violation};
use faasm_wire::state::shards::ShardId;

use crate::sim::disk::SimAppend;

/// The longest list that any client has seen, for each shard.
#[derive(Default)]
pub struct LongestList {
    seen: BTreeMap<ShardId, Vec<SimAppend>>,
}

impl LongestList {
    /// Checks a response against all earlier ones.
    pub fn seen(&mut self, shard: ShardId, list: &[SimAppend]) -> Result<(), Violation> {
        let mut once = BTreeSet::new();
        if let Some(twice) = list.iter().find(|op| !once.insert(**op)) {
            return Err(violation!("{shard} has {twice:?} twice"));
        }
        let before = self.seen.entry(shard).or_default();
        if let Some(at) = before.iter().zip(list).position(|(a, b)| a != b) {
            let (was, is) = (before.get(at), list.get(at));
            return Err(violation!("{shard} had {was:?} as element {at}, and now {is:?}"));
        }
        if list.len() > before.len() {
            *before = list.to_vec();
        }
        Ok(())
    }
}
