//! Ranks that join a running world.

use bytes::Bytes;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::mpi::processes::{GroupOffer, JobExpansion, ProcessOptions, SpawnedRank};
use faasm_wire::mpi::{MAX_RANKS, RankAssignment, WorldId};

use super::harness::{
    EngineNode, EngineRank, assignment, nodes, receive, send, start_all, start_rank,
    wait_for_payload, wait_for_status,
};
use crate::constants as c;
use crate::engine::SendCompletion;

const JOB: CallId = CallId(7);

/// Announces one rank to a job whose only other running rank is rank 0, on node 1.
fn expansion(first: u32, node: u64) -> JobExpansion {
    let (initial, running, added) = (vec![NodeId(1)], vec![(0, NodeId(1))], vec![NodeId(node)]);
    JobExpansion { attempt: 1, initial, running, first, added }
}

fn spawned(first: u32, node: u64) -> RankAssignment {
    let (name, directory) = ("child".to_owned(), "/".to_owned());
    let process = ProcessOptions { name, module: None, directory, info: Vec::new() };
    let parents = GroupOffer { context: 2, members: vec![0] };
    let spawned = SpawnedRank { first, initial_ranks: 1, app: 0, parents, process };
    RankAssignment { spawned: Some(Box::new(spawned)), ..assignment(7, 1, 0, &[node]) }
}

fn spawn(nodes: &[EngineNode], first: u32, node: u64) -> EngineRank {
    for told in nodes.iter().filter(|it| it.id.0 == 1 || it.id.0 == node) {
        told.worlds.expand(JOB, &expansion(first, node)).unwrap();
    }
    start_rank(nodes, &spawned(first, node))
}

#[tokio::test]
async fn ranks_that_come_and_go_leave_no_state() {
    let nodes = nodes(2).await;
    let parent = start_all(&nodes, &[1]).remove(0).endpoint;
    for rank in 1..=100 {
        let child = spawn(&nodes, rank, 1 + u64::from(rank % 2)).endpoint;
        send(&parent, rank, 1, Bytes::from_static(b"work"), SendCompletion::Standard);
        assert_eq!(wait_for_payload(&receive(&child, Some(0), Some(1))).await, "work");
        let unanswered = send(&parent, rank, 2, Bytes::new(), SendCompletion::Synchronous);
        child.exit(true);
        assert_eq!(wait_for_status(&unanswered).await.error, c::MPIX_ERR_PROC_FAILED);
        assert!(nodes[1].worlds.running_ranks().is_empty(), "the world outlived its last rank");
    }
    let spawned = parent.world.spawned.read();
    assert!(spawned.running.is_empty() && spawned.local.is_empty());
    assert!(parent.failed_ranks().is_empty() && !parent.is_distributed());
}

#[tokio::test]
async fn withdrawn_ranks_do_not_keep_a_world_alive() {
    let nodes = nodes(2).await;
    nodes[1].worlds.expand(JOB, &expansion(1, 2)).unwrap();
    assert_eq!(nodes[1].worlds.running_ranks().len(), 1);
    nodes[1].worlds.withdraw(WorldId { world: JOB, attempt: 1 }, 1..2);
    assert!(nodes[1].worlds.running_ranks().is_empty());
}

#[tokio::test]
async fn malformed_announcements_and_unannounced_ranks_are_rejected() {
    let nodes = nodes(1).await;
    let _parent = start_all(&nodes, &[1]);
    let (worlds, valid) = (&nodes[0].worlds, expansion(1, 1));
    for invalid in [
        JobExpansion { first: 0, ..valid.clone() },
        JobExpansion { first: u32::MAX, ..valid.clone() },
        JobExpansion { initial: Vec::new(), ..valid.clone() },
        JobExpansion { initial: vec![NodeId(2)], ..valid.clone() },
        JobExpansion { running: vec![(5, NodeId(1))], ..valid.clone() },
        JobExpansion { running: vec![(0, NodeId(1)); 2], ..valid.clone() },
        JobExpansion { added: vec![NodeId(1); MAX_RANKS as usize], ..valid.clone() },
    ] {
        assert_eq!(worlds.expand(JOB, &invalid).unwrap_err().code, Errno::Inval);
    }
    for first in [0, 1, u32::MAX] {
        let control = faasm_instance::CallControl::new();
        assert_eq!(worlds.endpoint(&spawned(first, 1), &control).unwrap_err().code, Errno::Inval);
    }
}
