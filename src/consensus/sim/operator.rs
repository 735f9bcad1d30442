//! Operator actions: adding, draining, removing and stopping nodes, and replacing their disks.

use faasm_harness::Violation;
use faasm_types::id::NodeId;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::members::{JoinToken, KeyHash, MemberCommand, TokenHash};
use rand::Rng;

use super::world::ConsensusSimWorld;

/// Maximum number of nodes over a whole run.
const MAX_NODES: u64 = 8;

/// Takes one random action, which may fail.
pub fn act(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    let ids = world.ids();
    let id = ids[world.rng.random_range(0..ids.len())];
    match world.rng.random_range(0..8) {
        0..3 => join(world),
        3 => remove(world, id),
        4 => drain(world, id, true),
        5 => drain(world, id, false),
        6 => world.close(id),
        _ => {
            if can_lose_disk(world, id) {
                world.wipe(id);
                world.start(id)?;
            }
            Ok(())
        }
    }
}

/// Proposes a membership change on a random running node.
fn propose(world: &mut ConsensusSimWorld, command: MemberCommand) -> Result<(), Violation> {
    let Some(id) = world.running_node() else { return Ok(()) };
    world.propose_at(id, ConsensusCommand::Member(command))
}

fn join(world: &mut ConsensusSimWorld) -> Result<(), Violation> {
    if 4 + u64::from(world.joins) >= MAX_NODES {
        return Ok(());
    }
    world.joins += 1;
    let token = TokenHash([world.joins; 32]);
    let open = JoinToken { hash: token, expires_ms: 1000, uses: 1 };
    let join = MemberCommand::Join {
        token,
        key: KeyHash([world.joins; 32]),
        quic: format!("quic-of-{}", world.joins),
        http: format!("http-of-{}", world.joins),
        replaces: None,
        now_ms: 1,
    };
    propose(world, MemberCommand::PutJoinToken(open))?;
    propose(world, join)
}

/// Proposes a removal, if enough nodes with intact disks would remain.
pub fn remove(world: &mut ConsensusSimWorld, id: NodeId) -> Result<(), Violation> {
    let left = world.nodes.iter().filter(|(id, n)| !world.removed.contains(id) && !n.wiped).count();
    let lost = world.nodes.values().any(|node| node.wiped && node.fatal_error.is_none());
    if left < 4 || lost {
        return Ok(());
    }
    world.removed.insert(id);
    propose(world, MemberCommand::Remove { node: id })
}

pub fn drain(world: &mut ConsensusSimWorld, node: NodeId, draining: bool) -> Result<(), Violation> {
    propose(world, MemberCommand::SetDraining { node, draining })
}

/// Whether the group can tolerate the loss of this node's disk: it has at least three voters, no
/// other disk was lost, and no node is being removed.
fn can_lose_disk(world: &ConsensusSimWorld, id: NodeId) -> bool {
    let quiet = world.removed.is_empty() && world.nodes.values().all(|node| !node.wiped);
    let newest = world.nodes.values().filter_map(|node| node.core.as_ref());
    let newest = newest.max_by_key(|core| core.machine().applied());
    quiet
        && world.nodes[&id].last_index > 0
        && newest.is_some_and(|core| {
            let conf = core.machine().conf();
            !conf.is_joint() && conf.voters().len() >= 3
        })
}

/// Proposes the removal of a node that has failed permanently.
pub fn force_remove(world: &mut ConsensusSimWorld, id: NodeId) -> Result<(), Violation> {
    world.removed.insert(id);
    propose(world, MemberCommand::Remove { node: id })
}
