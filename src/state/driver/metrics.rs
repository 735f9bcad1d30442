//! Gauges for the shards and their disk.

use metrics::{Gauge, describe_gauge, gauge};

use super::health::{ReplicaCondition, ReplicaHealth};

pub const DISK_FREE_BYTES: &str = "faasm_state_disk_free_bytes";
pub const DISK_OUT_OF_INODES: &str = "faasm_state_disk_out_of_inodes";
pub const SHARDS_OWNED: &str = "faasm_state_shards_owned";
pub const SHARDS_UNDER_REPLICATED: &str = "faasm_state_shards_lacking_copies";
pub const SHARDS_UNAVAILABLE: &str = "faasm_state_shards_without_complete_replica";
pub const REPLICAS_FAILED: &str = "faasm_state_copies_failed";
/// By the label `condition`.
pub const UNHEALTHY_REPLICAS: &str = "faasm_state_unhealthy_replicas";
pub const CHECKPOINTS_FAILING: &str = "faasm_state_checkpoints_failing";
pub const QUARANTINE_ENTRIES: &str = "faasm_state_quarantine_entries";
pub const METADATA_BYTES: &str = "faasm_state_metadata_bytes";
pub const METADATA_SPARE_BYTES: &str = "faasm_state_metadata_spare_bytes";

pub struct StateGauges {
    free: Gauge,
    out_of_inodes: Gauge,
    owned: Gauge,
    under_replicated: Gauge,
    unavailable: Gauge,
    failed: Gauge,
    unhealthy: [(ReplicaCondition, Gauge); ReplicaCondition::ALL.len()],
    failing_checkpoints: Gauge,
    quarantined: Gauge,
    metadata: Gauge,
    spare_metadata: Gauge,
}

pub struct StateGaugeValues {
    pub free: u64,
    pub spare_inodes: u64,
    pub owned: usize,
    pub under_replicated: usize,
    pub quarantined: usize,
}

impl StateGauges {
    pub fn register() -> Self {
        describe_gauge!(DISK_FREE_BYTES, "Free bytes on the disk that stores the state");
        describe_gauge!(DISK_OUT_OF_INODES, "1 if writes are rejected for lack of inodes");
        describe_gauge!(SHARDS_OWNED, "Shards for which this node is the primary");
        describe_gauge!(
            SHARDS_UNDER_REPLICATED,
            "Shards owned by this node that have a missing or out-of-sync replica"
        );
        describe_gauge!(
            SHARDS_UNAVAILABLE,
            "Shards owned by this node that are not served, because no replica is complete"
        );
        describe_gauge!(
            REPLICAS_FAILED,
            "Shard replicas on this node that are damaged, inaccessible or out of disk space"
        );
        describe_gauge!(
            UNHEALTHY_REPLICAS,
            "Shard replicas on this node that are failed, damaged, suspect or lost"
        );
        describe_gauge!(CHECKPOINTS_FAILING, "Shard replicas whose last checkpoint has failed");
        describe_gauge!(QUARANTINE_ENTRIES, "Entries in the quarantine of this node's state");
        describe_gauge!(METADATA_BYTES, "Estimated memory of the metadata of this node's replicas");
        describe_gauge!(METADATA_SPARE_BYTES, "Metadata that fits before writes are rejected");
        Self {
            free: gauge!(DISK_FREE_BYTES),
            out_of_inodes: gauge!(DISK_OUT_OF_INODES),
            owned: gauge!(SHARDS_OWNED),
            under_replicated: gauge!(SHARDS_UNDER_REPLICATED),
            unavailable: gauge!(SHARDS_UNAVAILABLE),
            failed: gauge!(REPLICAS_FAILED),
            unhealthy: ReplicaCondition::ALL
                .map(|it| (it, gauge!(UNHEALTHY_REPLICAS, "condition" => it.name()))),
            failing_checkpoints: gauge!(CHECKPOINTS_FAILING),
            quarantined: gauge!(QUARANTINE_ENTRIES),
            metadata: gauge!(METADATA_BYTES),
            spare_metadata: gauge!(METADATA_SPARE_BYTES),
        }
    }

    pub fn set(&self, values: &StateGaugeValues) {
        self.free.set(values.free as f64);
        self.out_of_inodes.set(u8::from(values.spare_inodes == 0));
        self.owned.set(values.owned as f64);
        self.under_replicated.set(values.under_replicated as f64);
        self.quarantined.set(values.quarantined as f64);
    }

    pub fn set_health(&self, health: &ReplicaHealth) {
        let count = |of| health.unhealthy.iter().filter(|(_, it)| *it == of).count() as f64;
        for (condition, gauge) in &self.unhealthy {
            gauge.set(count(*condition));
        }
        self.failed.set(count(ReplicaCondition::Failed) + count(ReplicaCondition::Damaged));
        self.unavailable.set(health.unavailable.len() as f64);
    }

    pub fn set_metadata(&self, used: u64, spare: u64) {
        self.metadata.set(used as f64);
        self.spare_metadata.set(spare as f64);
    }

    pub fn set_failed_checkpoints(&self, shards: usize) {
        self.failing_checkpoints.set(shards as f64);
    }
}
