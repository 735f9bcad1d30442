//! Gauges for the shards and their disk.

use metrics::{Gauge, describe_gauge, gauge};

pub const DISK_FREE_BYTES: &str = "faasm_state_disk_free_bytes";
pub const SHARDS_OWNED: &str = "faasm_state_shards_owned";
pub const SHARDS_UNDER_REPLICATED: &str = "faasm_state_shards_lacking_copies";
pub const REPLICAS_FAILED: &str = "faasm_state_copies_failed";

pub struct StateGauges {
    free: Gauge,
    owned: Gauge,
    under_replicated: Gauge,
    failed: Gauge,
}

pub struct StateGaugeValues {
    pub free: u64,
    pub owned: usize,
    pub under_replicated: usize,
    pub failed: usize,
}

impl StateGauges {
    pub fn register() -> Self {
        describe_gauge!(DISK_FREE_BYTES, "Free bytes on the disk that stores the state");
        describe_gauge!(SHARDS_OWNED, "Shards for which this node is the primary");
        describe_gauge!(
            SHARDS_UNDER_REPLICATED,
            "Shards owned by this node that have a missing or out-of-sync replica"
        );
        describe_gauge!(
            REPLICAS_FAILED,
            "Shard replicas on this node that have failed or run out of disk space"
        );
        Self {
            free: gauge!(DISK_FREE_BYTES),
            owned: gauge!(SHARDS_OWNED),
            under_replicated: gauge!(SHARDS_UNDER_REPLICATED),
            failed: gauge!(REPLICAS_FAILED),
        }
    }

    pub fn set(&self, values: &StateGaugeValues) {
        self.free.set(values.free as f64);
        self.owned.set(values.owned as f64);
        self.under_replicated.set(values.under_replicated as f64);
        self.failed.set(values.failed as f64);
    }
}
