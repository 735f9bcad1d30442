//! After healing, all nodes have applied the same index and have the same state.

use faasm_harness::{Violation, violation};

use crate::core::ConsensusCore;
use crate::sim::disk::SimRaftDisk;

pub fn check(cores: &[&ConsensusCore<SimRaftDisk>]) -> Result<(), Violation> {
    for pair in cores.windows(2) {
        let (a, b) = (pair[0].machine(), pair[1].machine());
        if a.applied() != b.applied() {
            return Err(violation!("nodes applied up to {} and {}", a.applied(), b.applied()));
        }
        if a != b {
            return Err(violation!("nodes that applied {} differ: {a:?}, {b:?}", a.applied()));
        }
    }
    Ok(())
}
