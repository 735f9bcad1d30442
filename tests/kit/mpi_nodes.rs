//! Connected nodes in the test process that run only the MPI engine.

use std::net::SocketAddr;
use std::time::Duration;

use faasm::config::NetOptions;
use faasm::id::{ClusterId, Incarnation, NodeId};
use faasm::mpi::engine::Worlds;
use faasm::net::{CertificateAuthority, Net, NetSetup, PeerSpec, Reordering};

/// A node's network and MPI engine.
pub struct MpiNode {
    pub id: NodeId,
    pub net: Net,
    pub worlds: Worlds,
}

/// Starts `count` nodes, numbered from 1, and waits until all are connected.
pub async fn connect_nodes(count: u64, reordering: Reordering) -> Vec<MpiNode> {
    let ca = CertificateAuthority::create(ClusterId::random()).expect("a CA");
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    let node = |id: u64| {
        let setup = NetSetup {
            me: NodeId(id),
            incarnation: Incarnation(1),
            cluster: ca.cluster(),
            listen: any_port,
            peers: (1..=count).map(|peer| PeerSpec::new(NodeId(peer), any_port)).collect(),
            identity: ca.issue(NodeId(id), &[]).expect("a certificate"),
            options: NetOptions::default(),
        };
        let net = Net::start(setup).expect("startup should succeed");
        net.reorder_messages(reordering);
        let worlds = Worlds::start(NodeId(id), &net, 2);
        MpiNode { id: NodeId(id), net, worlds }
    };
    let all: Vec<_> = (1..=count).map(node).collect();
    for one in &all {
        for other in all.iter().filter(|other| other.id != one.id) {
            one.net.set_peer_addr(other.id, other.net.local_addr());
        }
        one.net.open();
    }
    for one in &all {
        let mut peers = one.net.peers();
        let up = peers.wait_for(|table| table.values().all(|status| status.up.is_some()));
        let up = tokio::time::timeout(Duration::from_secs(20), up).await;
        up.expect("the nodes should connect").expect("the node should be running");
    }
    all
}
