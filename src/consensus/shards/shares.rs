//! Computes the number of replicas that each node should have at most: max-min fairness, with a
//! capacity for each node and for each zone.

use std::collections::BTreeMap;

use faasm_types::id::NodeId;
use faasm_util::zones::FailureDomain;
use faasm_wire::state::shards::SHARDS;

/// A node never has two replicas of one shard.
pub const MAX_NODE_LOAD: usize = SHARDS as usize;

pub struct ShareClaim {
    pub node: NodeId,
    pub domain: FailureDomain,
    /// The most replicas that it can have.
    pub capacity: usize,
}

/// Divides `total` replicas as evenly as the capacities allow, rounding up.
pub fn fair_shares(
    claims: &[ShareClaim],
    total: usize,
    zone_capacity: usize,
) -> BTreeMap<NodeId, usize> {
    let mut zones: BTreeMap<FailureDomain, Vec<usize>> = BTreeMap::new();
    for claim in claims {
        zones.entry(claim.domain).or_default().push(claim.capacity);
    }
    let zone_load = |capacities: &[usize], level| load(capacities, level).min(zone_capacity);
    let level =
        lowest_level(|level| zones.values().map(|it| zone_load(it, level)).sum::<usize>() >= total);
    let zone_level = |(domain, capacities): (&FailureDomain, &Vec<usize>)| {
        (*domain, even_share(capacities, zone_load(capacities, level)))
    };
    let levels: BTreeMap<FailureDomain, usize> = zones.iter().map(zone_level).collect();
    claims.iter().map(|claim| (claim.node, levels[&claim.domain].min(claim.capacity))).collect()
}

/// The lowest load per node with which nodes of these capacities hold `total`.
pub fn even_share(capacities: &[usize], total: usize) -> usize {
    lowest_level(|level| load(capacities, level) >= total)
}

fn load(capacities: &[usize], level: usize) -> usize {
    capacities.iter().map(|capacity| level.min(*capacity)).sum()
}

fn lowest_level(suffices: impl Fn(usize) -> bool) -> usize {
    (1..MAX_NODE_LOAD).find(|level| suffices(*level)).unwrap_or(MAX_NODE_LOAD)
}
