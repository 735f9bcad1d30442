//! Every memory budget of a node is derived from its limit, in `src/memory`.

use super::{assert_none, files};

/// What creates a budget or sizes one without the plan.
const INDEPENDENT: &[&str] = &["ByteBudget::new(", "MemoryUsage::read("];

/// The files that may do that, and why.
pub const EXEMPT: &[(&str, &str)] = &[
    ("src/memory/lib.rs", "creates the pool"),
    ("src/node/memory.rs", "reads the limit"),
    ("src/monitor/usage.rs", "reports the usage"),
    ("src/calls/user_account.rs", "counts a user's part of other budgets"),
    ("src/spill/lib.rs", "limits disk space"),
    ("src/gateway/input/body.rs", "counts a user's part of another budget"),
    ("src/gateway/web/admission.rs", "counts requests"),
    ("src/instance/files/source.rs", "creates an empty budget"),
    ("src/mpi/engine/window_table.rs", "limits what a rank has in flight"),
    ("src/mpi/types/mod.rs", "counts the arguments of datatypes"),
    ("src/objects/storage.rs", "counts a user's part of other budgets"),
    ("src/state/sim/node.rs", "is a simulation"),
    ("src/state/trees/sim.rs", "is a simulation"),
];

#[test]
fn memory_budgets_come_from_the_plan() {
    let mut broken = Vec::new();
    for source in files("src", &["rs"]) {
        let is_exempt = EXEMPT.iter().any(|(name, _)| *name == source.name);
        for (at, line) in source.product() {
            if !is_exempt && INDEPENDENT.iter().any(|call| line.contains(call)) {
                broken.push(format!("{}:{at}", source.name));
            }
        }
    }
    assert_none("a budget outside the node's memory limit; add a field to `MemoryUses`", &broken);
}
