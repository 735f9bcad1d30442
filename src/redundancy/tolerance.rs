//! Works out which losses the cluster would survive now. Pure.
//!
//! The cluster survives a loss if it keeps all its data, its Raft quorum and the write quorum of
//! every shard, without copying anything first. Only confirmed replicas on running nodes count.

use std::collections::{BTreeMap, BTreeSet};

use faasm_types::id::NodeId;
use faasm_util::plural::{counted, counted_as};

use super::store::Store;

/// The units of a store that have their replicas on the same nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicaGroup {
    pub holders: Vec<NodeId>,
    /// How many of the holders must remain.
    pub needed: usize,
    pub units: usize,
}

/// Where the replicas of a store are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReplicaSpread {
    /// Empty if the store keeps nothing on the nodes.
    Groups(Vec<ReplicaGroup>),
    /// The holders are not known, but every unit has this many, in two zones or not.
    AtLeast { replicas: usize, spans_zones: bool },
    /// Nothing can be promised, for this reason.
    Unknown(String),
}

impl Default for ReplicaSpread {
    fn default() -> Self {
        Self::Groups(Vec::new())
    }
}

/// How the cluster is configured to withstand losses.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterLayout {
    /// The members of each zone.
    pub zones: BTreeMap<String, Vec<NodeId>>,
    /// The members that store data, but have no zone.
    pub without_zone: Vec<NodeId>,
    /// Whether the cluster version is too old for zones.
    pub needs_finalize: bool,
}

/// The losses that the cluster would survive now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LossTolerance {
    /// Any this many nodes can be lost at once.
    pub nodes: usize,
    /// Why one more cannot.
    pub node_limits: Vec<String>,
    /// Why not every zone can be lost. Empty if any one can.
    pub zone_limits: Vec<String>,
}

impl LossTolerance {
    pub(super) fn none(reasons: Vec<String>) -> Self {
        Self { nodes: 0, node_limits: reasons.clone(), zone_limits: reasons }
    }

    pub(super) fn assess(layout: &ClusterLayout, stores: &[(Store, ReplicaSpread)]) -> Self {
        let margins: Vec<_> = stores.iter().filter_map(|(store, it)| it.margin(*store)).collect();
        let nodes = margins.iter().map(|(nodes, _)| *nodes).min().unwrap_or(0);
        let tightest = margins.into_iter().filter(|(margin, _)| *margin == nodes);
        let zone_limits = match layout.obstacle() {
            Some(obstacle) => vec![obstacle],
            None => stores.iter().filter_map(|(store, it)| it.zone_limit(*store, layout)).collect(),
        };
        Self { nodes, node_limits: tightest.map(|(_, reason)| reason).collect(), zone_limits }
    }
}

impl ClusterLayout {
    /// A node without a zone may be in any, so it leaves the effect of each loss unknown.
    fn obstacle(&self) -> Option<String> {
        if self.needs_finalize {
            return Some("zones take effect after `faasm upgrade finalize`".to_owned());
        }
        if self.zones.is_empty() {
            return Some("no node has a zone".to_owned());
        }
        let nodes: Vec<String> = self.without_zone.iter().map(NodeId::to_string).collect();
        (!nodes.is_empty()).then(|| format!("no zone is set for {}", nodes.join(", ")))
    }
}

impl ReplicaSpread {
    /// The number of nodes that the store can lose, and why not more. `None` if there is no limit.
    fn margin(&self, store: Store) -> Option<(usize, String)> {
        match self {
            Self::Groups(groups) => {
                let key = |group: &ReplicaGroup| {
                    (group.holders.len().checked_sub(group.needed), group.needed)
                };
                let weakest = groups.iter().min_by_key(|group| key(group))?;
                let alike = groups.iter().filter(|group| key(group) == key(weakest));
                let reason = describe(store, weakest, alike.map(|group| group.units).sum());
                Some((weakest.holders.len().saturating_sub(weakest.needed), reason))
            }
            Self::AtLeast { replicas, .. } => {
                let reason = format!("{}s have {}", store.unit(), counted(replicas, "replica"));
                Some((replicas.saturating_sub(1), reason))
            }
            Self::Unknown(reason) => Some((0, reason.clone())),
        }
    }

    /// Why the store would not survive the loss of every zone.
    fn zone_limit(&self, store: Store, layout: &ClusterLayout) -> Option<String> {
        let groups = match self {
            Self::Groups(groups) => groups,
            Self::AtLeast { spans_zones, .. } => {
                return (!spans_zones).then(|| format!("{}s may be in one zone", store.unit()));
            }
            Self::Unknown(reason) => return Some(reason.clone()),
        };
        let mut zones = BTreeSet::new();
        let mut units = 0;
        for group in groups {
            let fatal = layout.zones.iter().filter(|(_, members)| {
                group.holders.iter().filter(|node| !members.contains(node)).count() < group.needed
            });
            let fatal: Vec<&str> = fatal.map(|(name, _)| name.as_str()).collect();
            units += if fatal.is_empty() { 0 } else { group.units };
            zones.extend(fatal);
        }
        let zones = Vec::from_iter(zones).join(" or ");
        (units > 0).then(|| match store {
            Store::Raft => format!("the Raft quorum depends on zone {zones}"),
            Store::Shards => {
                format!("the write quorum of {} depends on zone {zones}", counted(units, "shard"))
            }
            Store::Keys | Store::Blobs | Store::Objects => {
                format!("{} may be only in zone {zones}", counted(units, store.unit()))
            }
        })
    }
}

fn describe(store: Store, group: &ReplicaGroup, units: usize) -> String {
    let ReplicaGroup { holders, needed, .. } = group;
    let unit = store.unit();
    let subject = counted_as(units, &format!("{unit} has"), &format!("{unit}s have"));
    let replicas = counted(holders.len(), "replica");
    match store {
        Store::Raft => {
            let voters = counted_as(holders.len(), "voter is", "voters are");
            format!("{voters} up, and the Raft quorum is {needed}")
        }
        Store::Shards => format!("{subject} {replicas} in sync, and the write quorum is {needed}"),
        Store::Keys | Store::Blobs | Store::Objects => format!("{subject} {replicas}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn groups(needed: usize, sets: &[&[u64]]) -> ReplicaSpread {
        let group = |set: &&[u64]| ReplicaGroup { holders: ids(set), needed, units: 2 };
        ReplicaSpread::Groups(sets.iter().map(group).collect())
    }

    fn three_zones() -> ClusterLayout {
        let zones = [("a", [1, 2]), ("b", [3, 4]), ("c", [5, 6])];
        let zones = zones.map(|(name, nodes)| (name.to_owned(), ids(&nodes)));
        ClusterLayout { zones: zones.into(), ..ClusterLayout::default() }
    }

    #[test]
    fn the_weakest_store_limits_the_number_of_nodes() {
        let stores = [
            (Store::Raft, groups(3, &[&[1, 2, 3, 4, 5]])),
            (Store::Shards, groups(3, &[&[1, 2, 3, 4, 5], &[1, 3, 4, 5], &[2, 3, 5, 6]])),
            (Store::Blobs, ReplicaSpread::default()),
            (Store::Objects, ReplicaSpread::AtLeast { replicas: 3, spans_zones: true }),
        ];
        let expected = LossTolerance {
            nodes: 1,
            node_limits: vec!["4 shards have 4 replicas in sync, and the write quorum is 3".into()],
            zone_limits: vec!["the write quorum of 4 shards depends on zone b or c".into()],
        };
        assert_eq!(LossTolerance::assess(&three_zones(), &stores), expected);
        let voters_only = LossTolerance::assess(&three_zones(), &stores[..1]);
        assert_eq!((voters_only.nodes, voters_only.zone_limits), (2, Vec::new()));
    }

    #[test]
    fn no_zone_can_be_lost_while_anything_is_unknown() {
        let limits = |layout: &ClusterLayout, spread| {
            LossTolerance::assess(layout, &[(Store::Blobs, spread)]).zone_limits
        };
        let safe = groups(1, &[&[1, 3]]);
        assert!(limits(&three_zones(), safe.clone()).is_empty());
        assert_eq!(
            limits(&three_zones(), groups(1, &[&[1, 2]])),
            ["2 blobs may be only in zone a"]
        );
        assert_eq!(limits(&three_zones(), ReplicaSpread::Unknown("503".into())), ["503"]);
        assert_eq!(limits(&ClusterLayout::default(), safe.clone()), ["no node has a zone"]);
        let partial = ClusterLayout { without_zone: ids(&[7]), ..three_zones() };
        assert_eq!(limits(&partial, safe), ["no zone is set for n7"]);
    }
}
