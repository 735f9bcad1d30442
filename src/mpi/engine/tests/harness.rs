//! Connected nodes, and helpers to run ranks on them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_config::NetOptions;
use faasm_instance::CallControl;
use faasm_net::{CertificateAuthority, Net, NetSetup, PeerSpec, Reordering};
use faasm_types::id::{CallId, ClusterId, Incarnation, NodeId};
use faasm_wire::mpi::RankAssignment;

use crate::constants as c;
use crate::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, RequestStatus,
    SendCompletion, SendPayload, Worlds,
};

pub const TIMEOUT: Duration = Duration::from_secs(20);

pub struct EngineNode {
    pub id: NodeId,
    pub net: Net,
    pub worlds: Worlds,
}

/// Starts this many nodes and connects them. They delay and reorder some of their messages.
pub async fn nodes(count: u64) -> Vec<EngineNode> {
    let ca = CertificateAuthority::create(ClusterId::random()).unwrap();
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let reordering = Reordering { seed: faasm_harness::seed("FAASM_REORDER_SEED"), percent: 5 };
    let node = |id: u64| {
        let net = Net::start(NetSetup {
            me: NodeId(id),
            incarnation: Incarnation(1),
            cluster: ca.cluster(),
            listen: nowhere,
            peers: (1..=count).map(|peer| PeerSpec::new(NodeId(peer), nowhere)).collect(),
            identity: ca.issue(NodeId(id), &[]).unwrap(),
            options: NetOptions::default(),
        });
        let net = net.unwrap();
        net.reorder_messages(reordering);
        let worlds = Worlds::start(NodeId(id), &net, 2);
        EngineNode { id: NodeId(id), net, worlds }
    };
    let all: Vec<EngineNode> = (1..=count).map(node).collect();
    for one in &all {
        for other in all.iter().filter(|other| other.id != one.id) {
            one.net.set_peer_addr(other.id, other.net.local_addr());
        }
        one.net.open();
    }
    for one in &all {
        let mut peers = one.net.peers();
        let up = peers.wait_for(|table| table.values().all(|status| status.up.is_some()));
        tokio::time::timeout(TIMEOUT, up).await.expect("nodes should connect").unwrap();
    }
    all
}

/// A rank that has started.
pub struct EngineRank {
    pub endpoint: Arc<RankEndpoint>,
    pub control: Arc<CallControl>,
}

/// Returns the assignment of a rank, in a job whose ranks are on these nodes.
pub fn assignment(world: u128, attempt: u32, rank: u32, on: &[u64]) -> RankAssignment {
    let nodes = on.iter().map(|node| NodeId(*node)).collect();
    RankAssignment::new(CallId(world), attempt, rank, nodes)
}

/// Starts a rank.
pub fn start_rank(nodes: &[EngineNode], assigned: &RankAssignment) -> EngineRank {
    let control = CallControl::new();
    let node = nodes.iter().find(|node| node.id == assigned.nodes[assigned.rank as usize]).unwrap();
    let endpoint = node.worlds.endpoint(assigned, &control).unwrap();
    EngineRank { endpoint, control }
}

/// Starts all ranks of a job.
pub fn start_all(nodes: &[EngineNode], on: &[u64]) -> Vec<EngineRank> {
    (0..on.len() as u32).map(|rank| start_rank(nodes, &assignment(7, 1, rank, on))).collect()
}

/// Starts a send in context 0.
pub fn send(
    from: &RankEndpoint,
    to: u32,
    tag: i32,
    bytes: Bytes,
    mode: SendCompletion,
) -> Arc<RankRequest> {
    let envelope = Envelope { context: 0, source: from.rank(), tag };
    from.send(to, envelope, SendPayload::Host(bytes), mode)
}

/// Returns a pattern in context 0.
pub fn pattern(source: Option<u32>, tag: Option<i32>) -> MatchPattern {
    MatchPattern { context: 0, source, world_source: source, tag }
}

pub fn receive(at: &RankEndpoint, source: Option<u32>, tag: Option<i32>) -> Arc<RankRequest> {
    at.receive(pattern(source, tag), ReceiveTarget::Host(1 << 24))
}

/// Waits for a request to complete.
pub async fn wait_for_status(request: &RankRequest) -> RequestStatus {
    tokio::time::timeout(TIMEOUT, request.done()).await.expect("request should complete")
}

/// Waits for a receive to succeed, and returns its payload.
pub async fn wait_for_payload(request: &RankRequest) -> Bytes {
    let status = wait_for_status(request).await;
    assert_eq!((status.error, status.cancelled), (c::MPI_SUCCESS, false));
    request.take_bytes().unwrap_or_default()
}

/// Waits until a receive reports a pending failure.
pub async fn wait_for_pending_failure(request: &RankRequest) {
    let settled = std::future::poll_fn(|cx| match request.poll_interruptible(cx.waker()) {
        Some(status) => std::task::Poll::Ready(status),
        None => std::task::Poll::Pending,
    });
    let status = tokio::time::timeout(TIMEOUT, settled)
        .await
        .expect("receive should report a pending failure");
    assert_eq!(status.error, c::MPIX_ERR_PROC_FAILED_PENDING);
    assert!(request.has_pending_failure() && !request.is_done());
}
