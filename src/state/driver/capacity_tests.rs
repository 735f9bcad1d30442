//! The limit on metadata and the pace of rebuilds, in small clusters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::StateOptions;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::records::{RowOp, RowRequest};
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::shards::{JOB_HEADER_PREFIX, ShardId, StateKey};
use faasm_wire::state::{ByteExtent, CHUNK, OpRejection, PushOp, ValueOp, WriteCondition, WriteOp};

use super::ShardInput;
use crate::global::{Destination, StateError};
use crate::test_nodes::{TIMEOUT, TestNode, TestNodes};
use crate::values::footprint_tests::completed_row;

fn key(name: &str) -> StateKey {
    StateKey { user: "u".into(), key: name.into() }
}

fn to(name: &str) -> Destination {
    Destination { key: Arc::new(key(name)), proof: None, deadline: Instant::now() + TIMEOUT }
}

fn byte_in_chunk(chunk: u64) -> Vec<ByteExtent> {
    vec![ByteExtent { off: chunk * CHUNK, len: 1 }]
}

fn push_op(extents: Vec<ByteExtent>) -> PushOp {
    let condition = WriteCondition::Any;
    PushOp { staged: None, extents, len: None, create: true, replace: false, condition }
}

fn push(chunk: u64) -> WriteOp {
    WriteOp::Push(push_op(byte_in_chunk(chunk)))
}

fn stage(chunk: u64) -> WriteOp {
    WriteOp::Stage { push: 0, extents: byte_in_chunk(chunk) }
}

/// Returns the number of the write. Its payload, if it needs one, is one byte.
async fn write(node: &TestNode, name: &str, op: WriteOp) -> Result<u64, StateError> {
    let body = match &op {
        WriteOp::Push(push) if push.extents.is_empty() => Bytes::new(),
        WriteOp::Create { .. } | WriteOp::Delete { .. } => Bytes::new(),
        _ => Bytes::from_static(b"x"),
    };
    Ok(node.state.global().write(to(name), op, body).await?.0)
}

fn is_full<T>(result: &Result<T, StateError>, node: NodeId) -> bool {
    matches!(result, Err(StateError::Rejected(OpRejection::TooBig(reason)))
        if reason.contains(&format!("node {node} ")) && reason.contains("state.metadata_bytes"))
}

async fn wait_until(what: &str, is_done: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT / 3;
    while !is_done().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Three nodes that use protocol version 14.
async fn start_upgraded(configure: impl Fn(NodeId, &mut StateOptions)) -> TestNodes {
    let nodes = TestNodes::start_with(3, configure).await;
    nodes.all.iter().for_each(|node| node.consensus.cluster_version().raise(PROTOCOL_0_5));
    nodes
}

/// Waits until a shard is on all three nodes, and returns its primary and a follower.
async fn replicas_of(nodes: &TestNodes, shard: ShardId) -> (&TestNode, &TestNode) {
    let entry = || nodes.all[0].consensus.shard(shard).filter(|entry| entry.in_sync.len() == 3);
    wait_until("the shard has three replicas", async || entry().is_some()).await;
    let primary = entry().unwrap().owner.0 as usize - 1;
    (&nodes.all[primary], &nodes.all[(primary + 1) % 3])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_node_rejects_only_the_writes_that_add_metadata() {
    // Two small values take 864 bytes.
    let nodes = TestNodes::start_with(1, |_, options| options.metadata_bytes = 870).await;
    let node = &nodes.all[0];
    write(node, "a", push(0)).await.unwrap();
    write(node, "b", push(0)).await.unwrap();
    let growing = [
        ("c", push(0)),
        ("c", WriteOp::Create { len: 1 }),
        ("c", WriteOp::Append),
        ("c", stage(0)),
        ("a", push(1)),
        ("a", stage(1)),
    ];
    for (name, op) in growing {
        let result = write(node, name, op.clone()).await;
        assert!(is_full(&result, NodeId(1)), "{op:?} of {name}: {result:?}");
    }
    let op = RowOp::Accept(Box::new(completed_row(1)));
    let row = RowRequest { call: CallId(1), user: "u".into(), op };
    let accepted = node.state.request_row(row, Bytes::new(), Instant::now() + TIMEOUT).await;
    assert!(is_full(&accepted, NodeId(1)), "{accepted:?}");
    let budget = &node.memory.budgets.state_metadata;
    wait_until("the budget is charged", async || budget.used() == 864).await;

    write(node, "a", push(0)).await.unwrap();
    write(node, "a", WriteOp::Append).await.unwrap();
    let staged = Some(write(node, "a", stage(0)).await.unwrap());
    let replace = PushOp { staged, replace: true, ..push_op(Vec::new()) };
    write(node, "a", WriteOp::Push(replace)).await.unwrap();
    node.state.global().read(to("a"), ValueOp::Stat).await.unwrap();
    let compacted_log = "\0home/log-1";
    write(node, compacted_log, push(0)).await.unwrap();
    write(node, compacted_log, WriteOp::AppendUnmetered).await.unwrap();

    for name in ["a", compacted_log] {
        write(node, name, WriteOp::Delete { condition: WriteCondition::Any }).await.unwrap();
    }
    wait_until("the memory is released", async || budget.used() == 432).await;
    write(node, "c", push(0)).await.unwrap();
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_respects_a_full_follower_which_still_accepts_records() {
    let full = NodeId(3);
    let limit = |node| if node == full { 1 } else { 0 };
    let nodes = start_upgraded(|node, options| options.metadata_bytes = limit(node)).await;
    let (node, follower) = (&nodes.all[0], &nodes.all[2]);
    let is_rejected_by_peer = async || {
        let name = format!("{}", rand::random::<u64>());
        let entry = node.consensus.shard(key(&name).shard());
        entry.is_some_and(|entry| entry.owner != full && entry.in_sync.contains(&full))
            && is_full(&write(node, &name, push(0)).await, full)
    };
    wait_until("another primary rejects a write", is_rejected_by_peer).await;

    let exempt = format!("{JOB_HEADER_PREFIX}1");
    write(node, &exempt, push(0)).await.unwrap();
    let is_stored = async || follower.state.global().stored_version(&key(&exempt)).is_some();
    wait_until("the full node has the value", is_stored).await;
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_takes_as_long_as_the_rate_demands() {
    const RATE: u64 = 2_500;
    const SHARD: ShardId = ShardId(7);
    let nodes = start_upgraded(|_, options| options.rebuild_rate = RATE).await;
    // The values have no chunks, so the rebuild transfers little more than these 5,000 bytes of names.
    let names = (0..).map(|number: u32| format!("{number:0500}"));
    for name in names.filter(|name| key(name).shard() == SHARD).take(10) {
        write(&nodes.all[0], &name, WriteOp::Create { len: 0 }).await.unwrap();
    }
    let (primary, follower) = replicas_of(&nodes, SHARD).await;
    let seq = primary.state.driver_handle().query(|reply| ShardInput::StartDigest(SHARD, reply));
    let seq = seq.await.unwrap();
    let driver = follower.state.driver_handle();
    let is_blank = || driver.store().unwrap().shard_status(SHARD).unwrap().blank;
    let start = Instant::now();
    wait_until("the rebuild starts", async || {
        driver.query(|reply| ShardInput::Outvoted(SHARD, seq, reply)).await;
        is_blank()
    })
    .await;
    wait_until("the rebuild completes", async || !is_blank()).await;
    assert!(start.elapsed() >= Duration::from_secs(5_000 / RATE), "{:?}", start.elapsed());
    nodes.stop().await;
}
