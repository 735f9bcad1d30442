//! A node without calls holds no resources for calls.

use faasm_harness::{Violation, violation};

use crate::sim::world::SimCallNode;

pub fn check(node: &SimCallNode) -> Result<(), Violation> {
    let calls = &node.service.calls;
    let counts = [
        ("calls in the tree", usize::from(!calls.read(|tree| tree.is_empty()))),
        ("living calls and roots", node.service.records.active_call_count()),
        ("thousandths of cores in demand", node.scheduler.demand().cpus_used as usize),
    ];
    let all = counts
        .into_iter()
        .chain(calls.accounts.held_resources())
        .chain(node.scheduler.outstanding());
    let left: Vec<_> = all.filter(|(_, count)| *count != 0).collect();
    if left.is_empty() {
        return Ok(());
    }
    Err(violation!("{} has these left: {left:?}", node.process.node))
}
