//! Conversions from the load reports of protocol 12, which describe neither cores nor memory.

use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{LoadRumor, NodeLoad, ResourceReport, ResourceRumor};

use super::claim::CORE;

/// Updates a report with a capacity, assuming that each running call uses one core.
pub fn with_capacity(known: ResourceReport, capacity: CapacityReport) -> ResourceReport {
    ResourceReport { capacity, demand: capacity.running.saturating_mul(CORE), ..known }
}

/// Assumes that the node has as many run permits per worker as this one.
pub fn resources(load: &NodeLoad, permits_per_worker: u32) -> ResourceReport {
    let node = ResourceReport {
        seq: load.seq,
        workers: (load.run_permits / permits_per_worker.max(1)).max(1),
        memory_limit: u64::MAX,
        memory_free: u64::MAX,
        accepting: load.accepting,
        ..ResourceReport::default()
    };
    with_capacity(node, load.capacity)
}

pub fn rumor(load: LoadRumor, workers: u32) -> ResourceRumor {
    let workers = u16::try_from(workers).unwrap_or(u16::MAX);
    ResourceRumor { load, workers, busy_cores: load.running, memory_limit_mib: u32::MAX }
}
