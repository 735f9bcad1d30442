//! The reservations of the calls that work on a node never exceed its cores or its memory. A call
//! that waits for its children does not count. Cores are counted by user, because the reservations
//! of one user do not keep another from an equal share.

use faasm_harness::{Violation, violation};

use super::AttemptRun;
use crate::sim::process::NODE_MEMORY;

pub fn check(before: &[AttemptRun], new: &AttemptRun, workers: usize) -> Result<(), Violation> {
    let is_working = |it: &&AttemptRun| {
        it.node == new.node && it.ended.is_none() && !it.killed && it.works_until > new.started
    };
    let working = before.iter().filter(is_working).chain([new]);
    let memory: u64 = working.clone().map(|it| it.reserved_memory).sum();
    let cpus: u32 = working.filter(|it| it.user == new.user).map(|it| it.reserved_cpus).sum();
    if cpus as usize <= workers * 1000 && memory <= NODE_MEMORY {
        return Ok(());
    }
    Err(violation!("{cpus} thousandths of cores and {memory} bytes are reserved with {new:?}"))
}
