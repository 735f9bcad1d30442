//! Clusters with many worker nodes.

use faasm_harness::Violation;
use faasm_types::id::NodeId;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::members::{JoinToken, KeyHash, MemberCommand, TokenHash};

use super::setup::ConsensusSimSetup;
use super::world::ConsensusSimWorld;
use crate::machine::StateMachine;

const SECOND: u64 = 1_000_000;
const TOKEN: TokenHash = TokenHash([1; 32]);
/// The storage nodes of a new world.
const STORAGE_NODES: usize = 4;

fn leader_state(world: &ConsensusSimWorld) -> &StateMachine {
    world.nodes[&world.leader().expect("a leader")]
        .core
        .as_ref()
        .expect("a running leader")
        .machine()
}

fn commit(world: &mut ConsensusSimWorld, command: MemberCommand) -> Result<(), Violation> {
    world.propose_at(world.leader().expect("a leader"), ConsensusCommand::Member(command))
}

fn new_world() -> Result<ConsensusSimWorld, Violation> {
    let mut world = ConsensusSimWorld::new(1, ConsensusSimSetup::default());
    world.run_until(5 * SECOND)?;
    let token = JoinToken { hash: TOKEN, expires_ms: u64::MAX, uses: u32::MAX };
    commit(&mut world, MemberCommand::PutJoinToken(token))?;
    world.run_until(6 * SECOND)?;
    Ok(world)
}

/// The world starts each node once it has become a member.
fn add_workers(
    world: &mut ConsensusSimWorld,
    numbers: std::ops::Range<usize>,
) -> Result<(), Violation> {
    for number in numbers {
        let key = KeyHash::of(&number.to_le_bytes());
        let (quic, http) = (format!("worker-quic-{number}"), format!("worker-http-{number}"));
        commit(
            world,
            MemberCommand::JoinWorker { token: TOKEN, key, quic, http, replaces: None, now_ms: 1 },
        )?;
    }
    world.run_until(world.now + 3 * SECOND)
}

/// The packets that the leader and a worker node send in an idle second.
fn idle_rates(nodes: usize) -> Result<(u64, u64), Violation> {
    let mut world = new_world()?;
    add_workers(&mut world, 0..nodes - STORAGE_NODES)?;
    assert_eq!(leader_state(&world).sessions().count(), nodes);
    world.sent.clear();
    world.run_until(world.now + 2 * SECOND)?;
    Ok((world.sent[&world.leader().expect("a leader")] / 2, world.sent[&NodeId(nodes as u64)] / 2))
}

#[test]
fn the_idle_traffic_of_the_leader_grows_only_with_the_number_of_nodes() {
    for nodes in [10, 32, 100, 256] {
        let (leader, worker) = idle_rates(nodes).unwrap();
        println!(
            "{nodes} nodes: the leader sends {leader} packets a second, and a worker node {worker}"
        );
        assert!(leader <= 40 * nodes as u64 && worker <= 40);
    }
}

#[test]
fn lost_workers_leave_nothing_behind_and_change_no_voter_or_shard() {
    let mut world = new_world().unwrap();
    let before = leader_state(&world).clone();
    for round in 0..5 {
        add_workers(&mut world, round * 12..round * 12 + 12).unwrap();
        let state = leader_state(&world);
        assert_eq!(&StateMachine::restore(&state.snapshot()).unwrap(), state);
        let workers = state.members().workers().clone();
        assert_eq!(workers.len(), 12);
        workers.into_iter().for_each(|node| world.kill(node));
        world.run_until(world.now + 12 * SECOND).unwrap();
    }
    let after = leader_state(&world);
    assert_eq!((after.conf(), after.shards()), (before.conf(), before.shards()));
    assert_eq!((after.members().all().len(), after.nodes.len()), (STORAGE_NODES, STORAGE_NODES));
}
