//! The admission check. An origin applies it to its view of a node, and the node applies it again
//! to its actual resources, so a rejection always corrects the view that caused it.

use faasm_wire::calls::load::{ResourceReport, StartMode};

use super::requirements::CallRequirements;

/// One core, in the thousandths in which cores are counted.
pub const CORE: u32 = 1_000;

pub fn saturate(count: impl TryInto<u32>) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

/// A node's workers, in thousandths.
pub fn total_cpus(node: &ResourceReport) -> u32 {
    node.workers.saturating_mul(CORE)
}

pub fn has_free_core(node: &ResourceReport) -> bool {
    node.demand < total_cpus(node)
}

pub fn has_permits(node: &ResourceReport) -> bool {
    node.capacity.free_run_permits > 0 && node.capacity.free_instance_permits > 0
}

/// Whether the node could hold the call's reservations if it were idle.
pub fn is_large_enough(node: &ResourceReport, call: &CallRequirements) -> bool {
    call.cpus.unwrap_or(0) <= total_cpus(node) && call.reserve_memory <= node.memory_limit
}

/// What a call takes from the node that admits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceClaim {
    /// The reserved cores.
    pub cpus: Option<u32>,
    /// The reservation or else the estimate, in bytes.
    pub memory: u64,
}

impl ResourceClaim {
    pub fn new(call: &CallRequirements, estimate: u64) -> Self {
        let memory = if call.reserve_memory > 0 { call.reserve_memory } else { estimate };
        Self { cpus: call.cpus, memory }
    }

    pub fn demand(self) -> u32 {
        self.cpus.unwrap_or(CORE)
    }

    /// Whether the node can start the call now.
    pub fn fits(self, node: &ResourceReport, mode: StartMode) -> bool {
        has_permits(node)
            && match mode {
                StartMode::Oversubscribe => self.can_oversubscribe(node),
                _ => self.fits_cores(node) && node.memory_free > 0 && self.fits_memory(node),
            }
    }

    /// Reserved cores never exceed the workers. Memory may be overcommitted if all its holders
    /// wait for children, because they would otherwise wait forever.
    pub fn can_oversubscribe(self, node: &ResourceReport) -> bool {
        self.cpus.unwrap_or(0) <= total_cpus(node).saturating_sub(node.reserved)
            && (self.fits_memory(node) || node.holders == node.waiting_holders)
    }

    pub fn fits_cores(self, node: &ResourceReport) -> bool {
        self.cpus.unwrap_or(1) <= total_cpus(node).saturating_sub(node.demand)
    }

    /// Without holders, waiting would free nothing: the caches shrink only under pressure.
    pub fn fits_memory(self, node: &ResourceReport) -> bool {
        self.memory <= node.memory_free || node.holders == 0
    }
}

/// The resources that one call or several calls take on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClaimTotals {
    pub live: u32,
    pub running: u32,
    pub run_permits: u32,
    pub demand: u64,
    pub reserved: u64,
    /// Bytes that are expected to be needed, and are not held yet. A guest chooses its estimates,
    /// so their sum may exceed 64 bits.
    pub expected_growth: u128,
    pub holders: u32,
    pub waiting_holders: u32,
}

impl From<ResourceClaim> for ClaimTotals {
    /// A call that has just started.
    fn from(claim: ResourceClaim) -> Self {
        Self {
            live: 1,
            running: 1,
            run_permits: 1,
            demand: claim.demand().into(),
            reserved: claim.cpus.unwrap_or(0).into(),
            expected_growth: claim.memory.into(),
            holders: (claim.memory > 0).into(),
            waiting_holders: 0,
        }
    }
}

impl ClaimTotals {
    /// Replaces one call's part of the totals.
    pub fn replace(&mut self, old: Self, new: Self) {
        *self = Self {
            live: self.live + new.live - old.live,
            running: self.running + new.running - old.running,
            run_permits: self.run_permits + new.run_permits - old.run_permits,
            demand: self.demand + new.demand - old.demand,
            reserved: self.reserved + new.reserved - old.reserved,
            expected_growth: self.expected_growth + new.expected_growth - old.expected_growth,
            holders: self.holders + new.holders - old.holders,
            waiting_holders: self.waiting_holders + new.waiting_holders - old.waiting_holders,
        };
    }

    /// Adds these calls to a report that does not reflect them.
    pub fn add_to(&self, node: &mut ResourceReport) {
        let capacity = &mut node.capacity;
        capacity.free_run_permits = capacity.free_run_permits.saturating_sub(self.run_permits);
        capacity.running = capacity.running.saturating_add(self.running);
        capacity.live = capacity.live.saturating_add(self.live);
        node.demand = node.demand.saturating_add(saturate(self.demand));
        node.reserved = node.reserved.saturating_add(saturate(self.reserved));
        let growth = u64::try_from(self.expected_growth).unwrap_or(u64::MAX);
        node.memory_free = node.memory_free.saturating_sub(growth);
        node.holders = node.holders.saturating_add(self.holders);
        node.waiting_holders = node.waiting_holders.saturating_add(self.waiting_holders);
    }
}
