//! A node's calls stay consistent when it receives messages that no healthy peer sends.

use bytes::Bytes;
use faasm::id::{Attempt, BlobHash, CallId, Incarnation, NodeId};
use faasm::net::{Inbound, Peer};
use faasm::wire::calls::{CallEntry, CallMessage, StartCall};
use faasm::wire::encode;
use faasm::wire::function::FunctionLimits;
use faasm_testkit::cluster::{Cluster, wait_until};
use faasm_testkit::guests::guest_bytes;

fn peer(node: u64) -> Peer {
    Peer { node: NodeId(node), incarnation: Incarnation(1), link: 1 }
}

fn deliver(cluster: &Cluster, from: u64, message: CallMessage) {
    let result = cluster.node(0).handles().call_service().message(
        peer(from),
        &encode(&message),
        Bytes::new(),
    );
    result.expect("the message should be well-formed");
}

/// A start message for a guest that runs until it is cancelled.
async fn start(cluster: &Cluster) -> StartCall {
    let wasm = guest_bytes("loop");
    cluster.upload(0, "loop", &wasm, FunctionLimits::default()).await;
    let entry = cluster
        .node(0)
        .handles()
        .consensus
        .function(&faasm::id::FunctionKey::new("alice", "loop").expect("a name"));
    let mut start = crate::corpus::start(0);
    start.name = "loop".to_owned();
    start.wasm = BlobHash::of(&wasm);
    start.version = entry.expect("the function should be registered").version;
    (start.entry, start.args) = (CallEntry::Main, Vec::new());
    start.tree.remaining_ms = 60_000;
    start
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_start_creates_one_instance() {
    let cluster = Cluster::builder().start().await;
    let start = start(&cluster).await;
    let functions = cluster.node(0).handles().functions.clone();
    deliver(&cluster, 7, CallMessage::Start(start.clone()));
    wait_until("the call runs", || functions.live() == 1).await;
    deliver(&cluster, 7, CallMessage::Start(start.clone()));
    // Messages from another node do not affect the call.
    let newer = StartCall { attempt: Attempt(1), ..start.clone() };
    deliver(&cluster, 8, CallMessage::Start(newer.clone()));
    assert_eq!(functions.live(), 1, "a duplicate instance is running and cannot be cancelled");
    // A newer attempt from the same node replaces it.
    deliver(&cluster, 7, CallMessage::Start(newer));
    wait_until("the older attempt is aborted", || functions.live() == 1).await;
    deliver(&cluster, 7, CallMessage::Cancel(start.call, Attempt(1)));
    wait_until("no instance is left", || functions.live() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extreme_peer_clock_is_harmless() {
    let cluster = Cluster::builder().start().await;
    let mut start = start(&cluster).await;
    start.tree.clock = u64::MAX;
    start.tree.depth = u32::MAX;
    for call in 1..4 {
        start.call = CallId(call);
        deliver(&cluster, 7, CallMessage::Start(start.clone()));
    }
    let functions = cluster.node(0).handles().functions.clone();
    wait_until("the calls run", || functions.live() == 3).await;
    for call in 1..4 {
        deliver(&cluster, 7, CallMessage::Cancel(CallId(call), Attempt(0)));
    }
    wait_until("no instance is left", || functions.live() == 0).await;
}
