//! A peer that violates the protocol.

use bytes::Bytes;
use faasm_net::ServiceId;
use faasm_types::id::CallId;
use faasm_wire::mpi::{
    MAX_EAGER, MpiEnvelope, MpiMessage, MpiMessageKind, MpiPull, RankRoute, WorldId,
};

use super::harness::{
    EngineNode, TIMEOUT, assignment, nodes, receive, send, start_all, start_rank, wait_for_payload,
    wait_for_status,
};
use crate::constants as c;
use crate::engine::SendCompletion;

const MARK: MpiEnvelope = MpiEnvelope { context: 0, source: 0, tag: 1 };

fn world() -> WorldId {
    WorldId { world: CallId(7), attempt: 1 }
}

fn send_raw(
    node: &EngineNode,
    to: &EngineNode,
    world: WorldId,
    header: MpiMessageKind,
    body: Bytes,
) {
    node.net.send(to.id, ServiceId::Mpi, &MpiMessage { world, kind: header }, body).unwrap();
}

/// Whether the connection was closed because of a malformed message.
async fn is_disconnected(node: &EngineNode, from: &EngineNode) -> bool {
    let mut peers = node.net.peers();
    let cut = peers.wait_for(|table| {
        let error = table[&from.id].last_error.as_deref();
        error.is_some_and(|error| error.contains("malformed"))
    });
    tokio::time::timeout(TIMEOUT, cut).await.is_ok()
}

#[tokio::test]
async fn a_peer_that_lies_about_ranks_lengths_or_credit_is_cut_off() {
    let route = |from, to| RankRoute { from, to };
    let long = Bytes::from(vec![0; MAX_EAGER + 1]);
    let short = Bytes::from_static(b"1");
    let lies: Vec<(MpiMessageKind, Bytes)> = vec![
        (MpiMessageKind::Eager(route(1, 1), MARK, 0), short.clone()),
        (MpiMessageKind::Eager(route(0, 0), MARK, 0), short.clone()),
        (MpiMessageKind::Eager(route(0, 9), MARK, 0), short.clone()),
        (MpiMessageKind::Eager(route(u32::MAX, 1), MARK, 0), short.clone()),
        (MpiMessageKind::Eager(route(0, 1), MARK, 0), long),
        (MpiMessageKind::RequestToSend(route(0, 1), MARK, 10, 0), Bytes::new()),
        (MpiMessageKind::RequestToSend(route(0, 1), MARK, 10, 1), short),
        (MpiMessageKind::RankExited(1, false), Bytes::new()),
        (MpiMessageKind::Abort(1, "x".repeat(5_000)), Bytes::new()),
    ];
    for (lie, body) in lies {
        let nodes = nodes(2).await;
        let ranks = start_all(&nodes, &[1, 2]);
        send_raw(&nodes[0], &nodes[1], world(), lie.clone(), body);
        assert!(is_disconnected(&nodes[0], &nodes[1]).await, "{lie:?} passed");
        drop(ranks);
    }
}

#[tokio::test]
async fn a_peer_that_sends_more_than_its_credit_is_cut_off() {
    let nodes = nodes(2).await;
    let _ranks = start_all(&nodes, &[1, 2]);
    let body = Bytes::from(vec![0; MAX_EAGER]);
    let route = RankRoute { from: 0, to: 1 };
    for _ in 0..20 {
        let header = MpiMessageKind::Eager(route, MARK, 0);
        let message = MpiMessage { world: world(), kind: header };
        // It may be cut off before the last.
        let _ = nodes[0].net.send(nodes[1].id, ServiceId::Mpi, &message, body.clone());
    }
    assert!(is_disconnected(&nodes[0], &nodes[1]).await);
}

#[tokio::test]
async fn stale_messages_are_ignored() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let (liar, node) = (&nodes[0], &nodes[1]);
    let route = RankRoute { from: 0, to: 1 };
    for number in [0, 5, u64::MAX] {
        for header in [
            MpiMessageKind::Received(route, number),
            MpiMessageKind::Rejected(route, number),
            MpiMessageKind::Cancel(route, number),
            MpiMessageKind::Cancelled(route, number),
            MpiMessageKind::Credit(route, number),
        ] {
            send_raw(liar, node, world(), header, Bytes::new());
        }
    }
    // Messages for unknown worlds, whose buffering is bounded.
    for world in 0..1_000 {
        let world = WorldId { world: CallId(1_000 + world), attempt: 0 };
        send_raw(liar, node, world, MpiMessageKind::RequestToSend(route, MARK, 1, 1), Bytes::new());
    }
    let pull = MpiPull { world: world(), route, number: 77, max_bytes: 1 << 40 };
    let bulk =
        liar.net.open_bulk(node.id, ServiceId::Mpi, &pull, std::time::Instant::now() + TIMEOUT);
    let mut stream = bulk.await.unwrap();
    assert!(stream.recv.read_to_end(10).await.is_ok_and(|bytes| bytes.is_empty()));
    let request = receive(&ranks[1].endpoint, Some(0), Some(2));
    send(&ranks[0].endpoint, 1, 2, Bytes::from_static(b"well"), SendCompletion::Standard);
    assert_eq!(wait_for_payload(&request).await, "well");
}

#[tokio::test]
async fn a_message_whose_bytes_never_come_fails_its_receive() {
    let nodes = nodes(2).await;
    let ranks = start_all(&nodes, &[1, 2]);
    let route = RankRoute { from: 0, to: 1 };
    send_raw(
        &nodes[0],
        &nodes[1],
        world(),
        MpiMessageKind::RequestToSend(route, MARK, 1 << 60, 99),
        Bytes::new(),
    );
    let request = receive(&ranks[1].endpoint, Some(0), Some(1));
    assert_eq!(wait_for_status(&request).await.error, c::MPIX_ERR_PROC_FAILED);
}

#[tokio::test]
async fn an_invalid_rank_assignment_is_rejected() {
    let nodes = nodes(1).await;
    let _zero = start_rank(&nodes, &assignment(7, 1, 0, &[1, 1]));
    let control = faasm_instance::CallControl::new();
    for (wrong, reason) in [
        (assignment(7, 1, 0, &[1, 1]), "already running"),
        (assignment(7, 1, 1, &[1, 1, 1]), "different node lists"),
        (assignment(7, 1, 1, &[1, 2]), "not assigned to this node"),
        (assignment(7, 1, 5, &[1, 1]), "not assigned to this node"),
        (assignment(8, 1, 0, &vec![1; 5_000]), "at most"),
    ] {
        let error = nodes[0].worlds.endpoint(&wrong, &control).unwrap_err();
        assert!(error.detail.contains(reason), "{}", error.detail);
    }
}
