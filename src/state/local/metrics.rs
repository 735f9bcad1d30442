//! Metrics of the local tier.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

pub const PULLED_BYTES: &str = "faasm_state_pulled_bytes_total";
pub const PUSHED_BYTES: &str = "faasm_state_pushed_bytes_total";
pub const RESIDENT_BYTES: &str = "faasm_state_resident_bytes";
pub const CACHED_VALUES: &str = "faasm_state_copies";

pub struct LocalTierMetrics {
    pulled: Counter,
    pushed: Counter,
    resident: Gauge,
    value_count: Gauge,
}

impl LocalTierMetrics {
    pub fn register() -> Self {
        describe_counter!(PULLED_BYTES, "Bytes of state values pulled into this node's cache");
        describe_counter!(
            PUSHED_BYTES,
            "Bytes of state values pushed from this node to their primaries"
        );
        describe_gauge!(RESIDENT_BYTES, "Bytes of memory used by cached state values on this node");
        describe_gauge!(CACHED_VALUES, "State values cached on this node");
        Self {
            pulled: counter!(PULLED_BYTES),
            pushed: counter!(PUSHED_BYTES),
            resident: gauge!(RESIDENT_BYTES),
            value_count: gauge!(CACHED_VALUES),
        }
    }

    pub fn add_pulled(&self, bytes: usize) {
        self.pulled.increment(bytes as u64);
    }

    pub fn add_pushed(&self, bytes: usize) {
        self.pushed.increment(bytes as u64);
    }

    pub fn add_resident(&self, bytes: u64) {
        self.resident.increment(bytes as f64);
    }

    pub fn sub_resident(&self, bytes: u64) {
        self.resident.decrement(bytes as f64);
    }

    pub fn set_value_count(&self, count: usize) {
        self.value_count.set(count as f64);
    }
}
