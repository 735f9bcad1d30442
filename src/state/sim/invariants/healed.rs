//! Liveness: after the faults end, every shard soon serves. Eventually the in-sync set equals the
//! targets, the first target is the primary, and all replicas are identical.

use faasm_harness::{Violation, violation};

use crate::sim::world::StateSimWorld;

/// Allows for a session to expire and for a takeover, with a margin.
pub const AVAILABILITY_TIMEOUT: u64 = 12_000_000;
pub const CONVERGENCE_TIMEOUT: u64 = 60_000_000;

/// Checks that every shard has served a request that started after `since`.
pub fn check_available(world: &StateSimWorld, since: u64) -> Result<(), Violation> {
    for shard in world.table.shards.keys() {
        if world.checks.last_success.get(shard).is_none_or(|began| *began < since) {
            let table = world.table.shards.get(shard);
            let roles: Vec<_> = world
                .nodes
                .iter()
                .filter_map(|(id, node)| {
                    let replica = node.process.as_ref()?.replicas.get(shard)?;
                    Some((*id, replica.role(), replica.committed(), replica.next_seq()))
                })
                .collect();
            return Err(violation!("{shard} is unavailable after healing: {table:?}; {roles:?}"));
        }
    }
    Ok(())
}

pub fn check_converged(world: &StateSimWorld) -> Result<(), Violation> {
    if let Some(open) = world.clients.iter().find_map(|client| client.pending()) {
        return Err(violation!("{open:?} is never answered"));
    }
    for (shard, table) in &world.table.shards {
        let (mut members, mut targets) = (table.in_sync.clone(), table.targets.clone());
        let first = targets.first().copied();
        members.sort();
        targets.sort();
        if members != targets || first != Some(table.owner) {
            return Err(violation!("{shard} has not converged to its targets: {table:?}"));
        }
        let stores = members.iter().map(|id| world.nodes.get(id)?.stores.get(shard));
        let mut values = Vec::new();
        for store in stores {
            let Some(store) = store else {
                return Err(violation!("a member has no replica of {shard}: {table:?}"));
            };
            world.checks.acknowledged.check(*shard, &store.live.values)?;
            values.push(&store.live.values);
        }
        if values.windows(2).any(|pair| pair.first() != pair.last()) {
            return Err(violation!("the replicas of {shard} differ: {values:?}"));
        }
        let others = world.nodes.iter().filter(|(id, _)| !targets.contains(id));
        if let Some((id, _)) = others.into_iter().find(|(_, node)| node.stores.contains_key(shard))
        {
            return Err(violation!("{id} still has a replica of {shard}: {table:?}"));
        }
    }
    Ok(())
}
