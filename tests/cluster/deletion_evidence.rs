//! Collectors and cleanups delete only what the node has created, and knows to be unneeded.

use std::time::Instant;

use bytes::Bytes;
use faasm::files::change::{PutCondition, ROOT};
use faasm::files::{FileTrees, FileUpload, PutDestination};
use faasm::id::{CallId, Name};
use faasm::state::stream::GlobalValue;
use faasm::state::trees::sweep::TreeSweep;
use faasm::wire::state::shards::{FILE_KEY_PREFIX, JOB_HEADER_PREFIX, StateKey};
use faasm::wire::state::{WriteCondition, WriteOp};
use faasm_testkit::cluster::Cluster;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

fn value(cluster: &Cluster, key: String) -> GlobalValue {
    let global = cluster.node(0).handles().state.global();
    GlobalValue::new(global, StateKey { user: "alice".to_owned(), key })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_keeps_the_contents_of_a_tree_whose_log_is_not_found() {
    let cluster = Cluster::builder().start().await;
    let trees = cluster.node(0).handles().files.clone();
    let home = trees.user_tree(&Name::new("alice").unwrap());
    home.refresh().await.unwrap();
    let mut upload = FileUpload::new(home);
    upload.add_piece(Bytes::from(vec![7; 300_000])).await.unwrap();
    let destination = PutDestination {
        directory: ROOT,
        name: "file".to_owned(),
        mode: None,
        modified: None,
        condition: PutCondition::Any,
    };
    upload.finish(destination).await.unwrap();
    let log = |position: u64| value(&cluster, format!("{FILE_KEY_PREFIX}home/log-{position:016x}"));
    let mut sweep = TreeSweep::new(trees, Box::new(|_, _| Box::pin(std::future::ready(true))));

    log(0).delete(WriteCondition::Any).await.unwrap();
    for _ in 0..3 {
        assert_eq!(sweep.run_pass().await, 0, "the tree has lost its log");
    }
    log(4096).write(WriteOp::Append, Bytes::from_static(b"a later log")).await.unwrap();
    for _ in 0..3 {
        assert_eq!(sweep.run_pass().await, 0, "the tree has lost the pointer to its log");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_blob_is_collected_while_the_header_of_a_job_is_unreadable() {
    let cluster = Cluster::builder().start().await;
    let handles = cluster.node(0).handles();
    let header = value(&cluster, format!("{JOB_HEADER_PREFIX}{}", CallId(1)));
    header.write(WriteOp::Append, Bytes::from_static(b"{")).await.unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let pins = handles.blobs.pin([]);
    let hash = handles.blobs.put_pinned("a job's module".into(), deadline, &pins).await.unwrap();
    drop(pins);

    assert!(handles.collector.collect_everywhere().await.nodes[0].1.is_err());
    assert!(handles.blobs.get(hash, deadline).await.is_ok());
    header.delete(WriteCondition::Any).await.unwrap();
    assert!(handles.collector.collect_everywhere().await.nodes[0].1.is_ok());
    assert!(handles.blobs.get(hash, deadline).await.is_err());
}

#[test]
fn a_start_and_a_collection_delete_leftovers_but_no_foreign_files() {
    let cluster = Processes::up(1);
    let path = |name: &str| cluster.dir().join("n1").join(name);
    let leftovers = ["spill/17", "compiled/17.part"];
    let foreign = ["spill/notes", "compiled/video.part", "compiled/my.cwasm", "blobs/0/#notes#"];
    for name in leftovers.iter().chain(&foreign) {
        std::fs::write(path(name), "data").unwrap();
    }
    cluster.kill(1);
    wait_for("the node is down", WAIT_TIMEOUT, || cluster.ready(1).is_none().then_some(()));
    cluster.restart();
    cluster.run_ok(&["gc"]);
    assert_eq!(leftovers.map(|name| path(name).exists()), [false; 2]);
    assert_eq!(foreign.map(|name| path(name).exists()), [true; 4]);
}
