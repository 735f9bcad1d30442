//! The sweep removes the garbage that lost nodes left in file trees, and nothing else.

use std::sync::Arc;

use bytes::Bytes;
use faasm::files::change::{PutCondition, ROOT};
use faasm::files::{FileTrees, FileUpload, PutDestination, TreeMount};
use faasm::id::{CallId, Name};
use faasm::state::trees::sweep::TreeSweep;
use faasm_testkit::cluster::Cluster;

fn place(name: &str) -> PutDestination {
    let (mode, modified, only) = (None, None, PutCondition::Any);
    PutDestination { directory: ROOT, name: name.to_owned(), mode, modified, condition: only }
}

async fn upload(mount: &Arc<TreeMount>) -> FileUpload {
    let mut upload = FileUpload::new(mount.clone());
    upload.add_piece(Bytes::from(vec![7; 300_000])).await.expect("a piece");
    upload
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_sweep_removes_only_unreferenced_data() {
    let cluster = Cluster::builder().start().await;
    let trees = cluster.node(0).handles().files.clone();
    let (user, lost, lives) = (Name::new("alice").expect("a name"), CallId(1), CallId(2));
    let home = trees.user_tree(&user);
    home.refresh().await.expect("the tree");
    upload(&home).await.finish(place("kept")).await.expect("a file");
    // Simulates the loss of the node between the two steps.
    std::mem::forget(upload(&home).await);
    for job in [lost, lives] {
        let tree = trees.job_tree(&user, job, 1);
        tree.put_small(place("a"), Bytes::from_static(b"x")).await.expect("a file of a job");
    }
    let knows = move |_, job| -> futures_util::future::BoxFuture<'static, bool> {
        Box::pin(std::future::ready(job == lives))
    };
    let mut sweep = TreeSweep::new(trees.clone(), Box::new(knows));
    assert_eq!(sweep.run_pass().await, 0, "recent data should survive the first sweep");
    assert_eq!(
        sweep.run_pass().await,
        2,
        "the orphaned piece and the log of the deleted job should be removed"
    );
    assert_eq!(sweep.run_pass().await, 0);
    let file =
        home.with_tree(|tree| tree.directory(ROOT).expect("a directory").get("kept")).expect("it");
    let (copy, mut bytes) = (home.open_file(file).expect("a file"), vec![0; 300_000]);
    assert_eq!(home.read_file(&copy, 0, &mut bytes).await.expect("the content"), 300_000);
    assert!(bytes.iter().all(|byte| *byte == 7));
}
