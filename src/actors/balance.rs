//! Decides how many actors a node sheds, and to which nodes. Pure.
//!
//! Each node decides alone, from its own load and that of a few peers. It gives each peer the part
//! of its excess that corresponds to that peer's part of the total deficit, so several nodes that
//! shed at the same time do not overfill one.

use faasm_types::id::NodeId;
use faasm_wire::actors::requests::ActorLoad;

/// A node is unbalanced if it differs from its share by this fraction, and by this many actors.
const TOLERANCE: f64 = 0.25;
const MIN_DIFFERENCE: f64 = 2.0;
/// Each move stops an actor for a few milliseconds, and restores its memory on the peer.
const MAX_MOVES: usize = 16;
const CORE: u32 = 1_000;
/// What counts as a whole core, given that demand is an average.
const NEARLY_A_CORE: u32 = 750;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveRequest {
    pub to: NodeId,
    pub count: usize,
    /// Whether only actors that are handling mail are worth moving.
    pub is_for_cores: bool,
}

/// Whether a node has work for another core.
pub fn is_overloaded(load: ActorLoad) -> bool {
    load.demand >= load.cores * CORE + NEARLY_A_CORE
}

/// `is_persistently_overloaded` says that [`is_overloaded`] has held for this node for a while.
pub fn plan(
    own: ActorLoad,
    is_persistently_overloaded: bool,
    peers: &[(NodeId, ActorLoad)],
) -> Vec<MoveRequest> {
    let by_count = even_out(own, peers);
    if !by_count.is_empty() || !is_persistently_overloaded || own.actors < 2 {
        return by_count;
    }
    let roomiest = peers.iter().max_by_key(|(_, peer)| free_cpus(*peer));
    let with_free_core = roomiest.filter(|(_, peer)| free_cpus(*peer) >= NEARLY_A_CORE);
    with_free_core
        .map(|&(to, _)| MoveRequest { to, count: 1, is_for_cores: true })
        .into_iter()
        .collect()
}

fn free_cpus(load: ActorLoad) -> u32 {
    load.cores.saturating_mul(CORE).saturating_sub(load.demand)
}

fn utilization(load: ActorLoad) -> f64 {
    f64::from(load.demand) / f64::from(load.cores.max(1).saturating_mul(CORE))
}

fn even_out(own: ActorLoad, peers: &[(NodeId, ActorLoad)]) -> Vec<MoveRequest> {
    let is_no_busier = |peer: ActorLoad| {
        free_cpus(peer) >= NEARLY_A_CORE || utilization(peer) <= utilization(own) + TOLERANCE
    };
    let peers: Vec<_> = peers.iter().copied().filter(|(_, peer)| is_no_busier(*peer)).collect();
    let total = |count: fn(ActorLoad) -> u32| -> f64 {
        peers.iter().map(|(_, peer)| *peer).chain([own]).map(count).map(f64::from).sum()
    };
    let per_core = total(|load| load.actors) / total(|load| load.cores).max(1.0);
    let share = |load: ActorLoad| per_core * f64::from(load.cores);
    let deficit = |load: ActorLoad| share(load) - f64::from(load.actors);
    let is_far = |difference: f64, load| difference >= MIN_DIFFERENCE.max(share(load) * TOLERANCE);

    let excess = -deficit(own);
    let is_unbalanced =
        is_far(excess, own) || peers.iter().any(|(_, it)| is_far(deficit(*it), *it));
    if !is_unbalanced || excess < 1.0 {
        return Vec::new();
    }
    let total_deficit: f64 = peers.iter().map(|(_, peer)| deficit(*peer).max(0.0)).sum();
    let count = (excess as usize).min(MAX_MOVES);
    let mut quotas: Vec<(MoveRequest, f64)> = Vec::new();
    for &(to, peer) in &peers {
        let request = MoveRequest { to, count: 0, is_for_cores: false };
        quotas.push((request, count as f64 * deficit(peer) / total_deficit));
    }
    for _ in 0..count {
        let largest = quotas.iter_mut().max_by(|a, b| a.1.total_cmp(&b.1));
        let (request, quota) = largest.expect("an excess implies a peer with a deficit");
        request.count += 1;
        *quota -= 1.0;
    }
    quotas.into_iter().map(|(request, _)| request).filter(|request| request.count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(actors: u32) -> ActorLoad {
        ActorLoad { cores: 2, demand: 0, actors }
    }

    /// Lets all nodes plan from the same loads, until none moves. Returns the number of moves.
    fn settle(loads: &mut [ActorLoad]) -> usize {
        let mut moves = 0;
        for _ in 0..10 {
            let all: Vec<_> = (0..).map(NodeId).zip(loads.iter().copied()).collect();
            for &(node, own) in &all {
                let peers: Vec<_> = all.iter().copied().filter(|(peer, _)| *peer != node).collect();
                for MoveRequest { to, count, .. } in plan(own, false, &peers) {
                    loads[node.0 as usize].actors -= count as u32;
                    loads[to.0 as usize].actors += count as u32;
                    moves += count;
                }
            }
        }
        moves
    }

    #[test]
    fn nodes_that_shed_at_the_same_time_move_no_actor_twice() {
        for start in [[36, 24, 0, 0], [60, 0, 0, 0], [20, 20, 20, 0]] {
            let mut loads = start.map(load);
            let moves = settle(&mut loads);
            assert!(loads.iter().all(|load| (12..=18).contains(&load.actors)), "{loads:?}");
            let gained =
                loads.iter().zip(start).map(|(end, start)| end.actors.saturating_sub(start));
            assert_eq!(moves, gained.sum::<u32>() as usize);
        }
    }

    #[test]
    fn shares_follow_the_cores() {
        let mut loads = [load(30), ActorLoad { cores: 4, ..load(0) }];
        settle(&mut loads);
        assert_eq!(loads.map(|load| load.actors), [10, 20]);
    }

    #[test]
    fn nothing_moves_in_a_balanced_or_nearly_empty_cluster_or_to_a_busier_node() {
        assert_eq!(settle(&mut [17, 15, 15, 13].map(load)), 0);
        assert_eq!(settle(&mut [2, 0, 0].map(load)), 0);
        assert_eq!(settle(&mut [load(30), ActorLoad { demand: 2_000, ..load(0) }]), 0);
    }

    #[test]
    fn an_overloaded_node_sheds_a_busy_actor_unless_that_is_its_only_one() {
        let peers = [(NodeId(2), load(4))];
        let overloaded = |actors| ActorLoad { demand: 4_000, ..load(actors) };
        let one = MoveRequest { to: NodeId(2), count: 1, is_for_cores: true };
        assert_eq!(plan(overloaded(4), true, &peers), [one]);
        assert_eq!(plan(overloaded(4), false, &peers), []);
        assert_eq!(plan(overloaded(1), true, &peers), []);
    }
}
