//! What a recovery finds in the shard replicas of a stopped node.

use faasm_state::store::offline::InspectedReplica;
use faasm_wire::state::shards::{
    ACTOR_KEY_PREFIX, FILE_KEY_PREFIX, JOB_HEADER_PREFIX, ShardId, StateKey,
};
use serde::Serialize;

/// The shards by the state of the node's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ShardReport {
    /// The replica is intact, and was in sync when the node last heard from the cluster.
    pub in_sync: Vec<u16>,
    /// The replica may lack acknowledged writes.
    pub out_of_date: Vec<u16>,
    /// There is no usable replica, so the shard starts empty.
    pub lost: Vec<u16>,
    /// The replicas of which only a part can be salvaged. They are also in one of the other lists.
    pub damaged: Vec<DamagedShard>,
    /// The last record of each replica that is out of date. Of two replicas of a shard, the one
    /// with the higher record is usually the more recent.
    pub last_records: Vec<LastRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LastRecord {
    pub shard: u16,
    pub record: u64,
    /// The number of values that are kept.
    pub values: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct DamagedShard {
    pub shard: u16,
    /// Why recent writes may be missing.
    pub problems: Vec<String>,
    /// The items that fail their checksums, and are removed.
    pub lost: Vec<LostItem>,
    /// The number of values that lost writes had created or replaced. Their names are unknown.
    pub unnamed_values: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LostItem {
    /// `value`, `actor`, `job`, `file data`, `all files of` (a user) or `durable call`.
    pub kind: &'static str,
    pub name: String,
}

impl ShardReport {
    pub(super) fn add(&mut self, id: ShardId, replica: &InspectedReplica, was_in_sync: bool) {
        let salvage = &replica.salvage;
        if replica.is_absent {
            self.lost.push(id.0);
        } else if was_in_sync && salvage.is_intact() {
            self.in_sync.push(id.0);
        } else {
            self.out_of_date.push(id.0);
            let last = LastRecord { shard: id.0, record: salvage.last, values: salvage.values };
            self.last_records.push(last);
        }
        if !salvage.is_intact() {
            let call = |call| LostItem { kind: "durable call", name: format!("{call}") };
            let values = salvage.lost_values.iter().map(LostItem::of_key);
            self.damaged.push(DamagedShard {
                shard: id.0,
                problems: salvage.problems.clone(),
                lost: values.chain(salvage.lost_calls.iter().map(call)).collect(),
                unnamed_values: salvage.unnamed_values,
            });
        }
    }
}

impl LostItem {
    fn of_key(key: &StateKey) -> Self {
        let (kind, name) = if let Some(name) = key.key.strip_prefix(ACTOR_KEY_PREFIX) {
            ("actor", name)
        } else if let Some(name) = key.key.strip_prefix(JOB_HEADER_PREFIX) {
            ("job", name)
        } else if let Some(name) = key.key.strip_prefix(FILE_KEY_PREFIX) {
            match name.strip_prefix("home/") {
                // The log has the directories.
                Some(value) if value.starts_with("log-") => {
                    return Self { kind: "all files of", name: key.user.clone() };
                }
                _ => ("file data", name),
            }
        } else {
            ("value", key.key.as_str())
        };
        Self { kind, name: format!("{}/{name}", key.user) }
    }
}

#[cfg(test)]
mod tests {
    use faasm_state::store::offline::SalvageReport;

    use super::*;

    #[test]
    fn the_log_of_a_file_tree_stands_for_all_files() {
        let item = |name| {
            LostItem::of_key(&StateKey {
                user: "alice".into(),
                key: format!("{FILE_KEY_PREFIX}{name}"),
            })
        };
        let all = LostItem { kind: "all files of", name: "alice".into() };
        assert_eq!(item("home/log-0000000000000000"), all);
        assert_eq!(item("home/piece-1-2-3").kind, "file data");
    }

    #[test]
    fn shards_are_classified_by_the_nodes_replica() {
        let intact = InspectedReplica::default();
        let absent = InspectedReplica { is_absent: true, ..InspectedReplica::default() };
        let key = StateKey { user: "alice".into(), key: format!("{ACTOR_KEY_PREFIX}f/a") };
        let salvage = SalvageReport { lost_values: [key].into(), ..SalvageReport::default() };
        let damaged = InspectedReplica { is_absent: false, salvage };
        let mut report = ShardReport::default();
        report.add(ShardId(0), &intact, true);
        report.add(ShardId(1), &intact, false);
        report.add(ShardId(2), &damaged, true);
        report.add(ShardId(3), &absent, false);
        assert_eq!(report.in_sync, [0]);
        assert_eq!(report.out_of_date, [1, 2]);
        assert_eq!(report.lost, [3]);
        let lost = vec![LostItem { kind: "actor", name: "alice/f/a".into() }];
        assert_eq!(report.damaged, [DamagedShard { shard: 2, lost, ..DamagedShard::default() }]);
    }
}
