//! Gauges for the shards and their disk.

use metrics::{Gauge, describe_gauge, gauge};

pub const FREE: &str = "faasm_state_disk_free_bytes";
pub const OWNED: &str = "faasm_state_shards_owned";
pub const LACKING: &str = "faasm_state_shards_lacking_copies";
pub const FAILED: &str = "faasm_state_copies_failed";

pub struct StateGauges {
    free: Gauge,
    owned: Gauge,
    lacking: Gauge,
    failed: Gauge,
}

pub struct StateFigures {
    pub free: u64,
    pub owned: usize,
    pub lacking: usize,
    pub failed: usize,
}

impl StateGauges {
    pub fn register() -> Self {
        describe_gauge!(FREE, "Free bytes on the disk that stores the state");
        describe_gauge!(OWNED, "Shards for which this node is the primary");
        describe_gauge!(
            LACKING,
            "Shards owned by this node that have a missing or out-of-sync replica"
        );
        describe_gauge!(
            FAILED,
            "Shard replicas on this node that have failed or run out of disk space"
        );
        Self {
            free: gauge!(FREE),
            owned: gauge!(OWNED),
            lacking: gauge!(LACKING),
            failed: gauge!(FAILED),
        }
    }

    pub fn show(&self, now: &StateFigures) {
        self.free.set(now.free as f64);
        self.owned.set(now.owned as f64);
        self.lacking.set(now.lacking as f64);
        self.failed.set(now.failed as f64);
    }
}
