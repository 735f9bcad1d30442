//! The reservations of the calls that work on a node never exceed its cores or its memory. A call
//! that waits for its children does not count.

use faasm_harness::{Violation, violation};

use super::AttemptRun;
use crate::sim::process::NODE_MEMORY;

pub fn check(before: &[AttemptRun], new: &AttemptRun, workers: usize) -> Result<(), Violation> {
    let is_working = |it: &&AttemptRun| {
        it.node == new.node && it.ended.is_none() && !it.killed && it.works_until > new.started
    };
    let working = before.iter().filter(is_working).chain([new]);
    let (cpus, memory) = working
        .fold((0, 0), |(cpus, memory), it| (cpus + it.reserved_cpus, memory + it.reserved_memory));
    if cpus as usize <= workers * 1000 && memory <= NODE_MEMORY {
        return Ok(());
    }
    Err(violation!("{cpus} thousandths of cores and {memory} bytes are reserved with {new:?}"))
}
