//! Metrics of the local tier.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

pub const PULLED: &str = "faasm_state_pulled_bytes_total";
pub const PUSHED: &str = "faasm_state_pushed_bytes_total";
pub const RESIDENT: &str = "faasm_state_resident_bytes";
pub const COPIES: &str = "faasm_state_copies";

pub struct LocalTierMetrics {
    pulled: Counter,
    pushed: Counter,
    resident: Gauge,
    copies: Gauge,
}

impl LocalTierMetrics {
    pub fn register() -> Self {
        describe_counter!(PULLED, "Bytes of state values pulled into this node's cache");
        describe_counter!(PUSHED, "Bytes of state values pushed from this node to their primaries");
        describe_gauge!(RESIDENT, "Bytes of memory used by cached state values on this node");
        describe_gauge!(COPIES, "State values cached on this node");
        Self {
            pulled: counter!(PULLED),
            pushed: counter!(PUSHED),
            resident: gauge!(RESIDENT),
            copies: gauge!(COPIES),
        }
    }

    pub fn pulled(&self, bytes: usize) {
        self.pulled.increment(bytes as u64);
    }

    pub fn pushed(&self, bytes: usize) {
        self.pushed.increment(bytes as u64);
    }

    pub fn resident(&self, bytes: u64) {
        self.resident.increment(bytes as f64);
    }

    pub fn evicted(&self, bytes: u64) {
        self.resident.decrement(bytes as f64);
    }

    pub fn copies(&self, count: usize) {
        self.copies.set(count as f64);
    }
}
