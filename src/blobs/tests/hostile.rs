use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_config::BlobOptions;
use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::{BlobBulk, BulkReply, HaveBlobs, MAX_HAVE_HASHES};
use faasm_wire::encode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;

use super::fabric::{FabricCluster, StreamScript, blob, pipe, soon, until};
use crate::MAX_BLOB;
use crate::index::BlobRole;
use crate::local::LocalBlobs;
use crate::remote::RemoteStream;
use crate::serve::BlobServer;
use crate::transfer::{TransferBudget, receive_reply, send_reply};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

/// A standalone server that aborts a stalled transfer after `timeout`.
async fn server(timeout: Duration) -> (BlobServer, LocalBlobs, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let roles = Arc::new(|_: &BlobHash| BlobRole::Target);
    let local =
        LocalBlobs::open(dir.path().to_owned(), roles, &BlobOptions::default(), Handle::current())
            .await
            .unwrap();
    (BlobServer::new(local.clone(), timeout), local, dir)
}

fn store(server: &BlobServer, hash: BlobHash, len: u64) -> RemoteStream {
    let (here, there) = pipe();
    server.accept(N2, &encode(&BlobBulk::Store(hash, len)), there).unwrap();
    here
}

/// Waits until the server is ready to receive.
async fn expect_go(stream: &mut RemoteStream) {
    assert_eq!(receive_reply(&mut stream.recv).await, Ok(BulkReply::Proceed));
}

async fn rejection(stream: &mut RemoteStream) -> String {
    match receive_reply(&mut stream.recv).await {
        Ok(BulkReply::Rejected(reason)) => reason,
        other => panic!("not rejected: {other:?}"),
    }
}

#[tokio::test]
async fn a_stream_that_no_honest_peer_opens_is_an_error() {
    let (server, local, _dir) = server(Duration::from_secs(5)).await;
    let hash = BlobHash::of(b"x");
    let heads =
        [encode(&BlobBulk::Store(hash, MAX_BLOB + 1)), encode(&BlobBulk::Store(hash, u64::MAX))];
    for head in heads {
        let error = server.accept(N2, &head, pipe().1).unwrap_err();
        assert!(error.reason.contains("exceeds the limit"), "{error}");
    }
    assert!(server.accept(N2, b"no message", pipe().1).is_err());
    assert!(server.lacking(b"no message").is_err());
    assert!(server.lacking(&encode(&HaveBlobs(vec![hash; MAX_HAVE_HASHES + 1]))).is_err());
    assert_eq!(local.list_after(None, 1), []);
}

#[tokio::test]
async fn bytes_that_are_not_the_blob_or_not_all_of_it_are_not_kept() {
    let (server, local, dir) = server(Duration::from_secs(5)).await;
    let hash = BlobHash::of(b"honest");

    let mut wrong = store(&server, hash, 6);
    expect_go(&mut wrong).await;
    wrong.send.write_all(b"hOnest").await.unwrap();
    assert!(rejection(&mut wrong).await.contains("does not match the blob's hash"));

    let mut short = store(&server, hash, 6);
    expect_go(&mut short).await;
    short.send.write_all(b"hon").await.unwrap();
    short.send.shutdown().await.unwrap();
    assert!(rejection(&mut short).await.contains("ended at byte 3 of 6"));

    // The right bytes under a wrong length, and then bytes without end: reading stops at the
    // length.
    let mut endless = store(&server, hash, 300_000);
    expect_go(&mut endless).await;
    let mut written = 0;
    while endless.send.write_all(&[7; 1 << 16]).await.is_ok() {
        written += 1 << 16;
        assert!(written < 1 << 20, "it goes on reading");
    }
    assert!(rejection(&mut endless).await.contains("does not match the blob's hash"));

    assert_eq!(local.list_after(None, 1), []);
    let left = walk(dir.path());
    assert!(left.is_empty(), "{left:?}");
}

fn walk(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { walk(&path) } else { vec![path] }).collect()
}

#[tokio::test]
async fn a_stalled_transfer_times_out() {
    let (server, local, _dir) = server(Duration::from_millis(500)).await;
    let hash = BlobHash::of(b"honest");
    for _ in 0..2 {
        // The peer announces a blob and sends nothing.
        let mut stalled = store(&server, hash, 6);
        expect_go(&mut stalled).await;
        assert!(rejection(&mut stalled).await.contains("timed out while receiving"));
    }
    assert_eq!(local.list_after(None, 1), []);
}

#[tokio::test]
async fn transfers_beyond_the_limit_are_rejected_and_later_ones_served() {
    let (server, local, _dir) = server(Duration::from_secs(60)).await;
    let hash = BlobHash::of(b"honest");
    let mut waiting: Vec<RemoteStream> = (0..256).map(|_| store(&server, hash, 6)).collect();
    let mut rejected = store(&server, hash, 6);
    assert!(receive_reply(&mut rejected.recv).await.is_err(), "the 257th was served");
    let mut first = waiting.pop().unwrap();
    expect_go(&mut first).await;
    first.send.write_all(b"honest").await.unwrap();
    assert_eq!(receive_reply(&mut first.recv).await, Ok(BulkReply::Stored));
    assert_eq!(first.recv.read(&mut [0]).await.unwrap(), 0);
    let mut next = store(&server, hash, 6);
    expect_go(&mut next).await;
    next.send.write_all(b"honest").await.unwrap();
    assert_eq!(receive_reply(&mut next.recv).await, Ok(BulkReply::Stored));
    assert_eq!(local.list_after(None, 9), [hash]);
}

#[tokio::test]
async fn go_is_withheld_until_memory_is_available() {
    let (server, _local, _dir) = server(Duration::from_secs(60)).await;
    let hash = BlobHash::of(b"honest");
    let mut first = store(&server, hash, MAX_BLOB);
    let mut second = store(&server, hash, MAX_BLOB);
    expect_go(&mut first).await;
    expect_go(&mut second).await;
    let mut third = store(&server, hash, 6);
    let mut response = Box::pin(expect_go(&mut third));
    assert!(futures_util::poll!(&mut response).is_pending());
    drop(first);
    response.await;
}

#[tokio::test]
async fn the_bytes_in_flight_are_bounded() {
    let budget = TransferBudget::new(u64::MAX);
    let (first, second) = (budget.acquire(MAX_BLOB).await, budget.acquire(MAX_BLOB).await);
    let mut third = Box::pin(budget.acquire(1));
    assert!(futures_util::poll!(&mut third).is_pending(), "the budget admitted a third transfer");
    drop(first);
    assert!(futures_util::poll!(&mut third).is_ready());
    drop(second);
}

#[tokio::test]
async fn a_blob_that_exceeds_the_budget_is_transferred_alone() {
    let budget = TransferBudget::new(64 << 20);
    let _large = budget.acquire(MAX_BLOB).await;
    let mut small = Box::pin(budget.acquire(1));
    assert!(futures_util::poll!(&mut small).is_pending());
}

/// A get through n1 of a blob that only a scripted n2 could have.
async fn get_from(script: StreamScript, within: Duration) -> String {
    let mut cluster = FabricCluster::start(2).await;
    cluster.down(N2).await;
    cluster.fabric.script(N2, script);
    let hash = BlobHash::of(b"honest");
    let error = cluster.blobs[&N1].get(hash, Instant::now() + within).await.unwrap_err();
    assert!(!cluster.has(N1, &hash));
    let left = walk(&cluster.dir(N1));
    assert!(left.is_empty(), "{left:?}");
    error.to_string()
}

/// Replies to a fetch with `reply`, waits for the response, sends `bytes` and closes the stream.
fn reply_with(reply: BulkReply, bytes: &'static [u8]) -> StreamScript {
    Arc::new(move |_, mut stream| {
        let reply = reply.clone();
        Box::pin(async move {
            let _ = send_reply(&mut stream.send, &reply).await;
            let _ = receive_reply(&mut stream.recv).await;
            let _ = stream.send.write_all(bytes).await;
        })
    })
}

#[tokio::test]
async fn a_peer_that_lies_about_a_blob_is_named_and_nothing_of_it_is_kept() {
    let long = Duration::from_secs(20);
    let lies: [(BulkReply, &'static [u8], &str); 6] = [
        (BulkReply::Found(MAX_BLOB + 1), b"", "n2: announced 268435457 bytes"),
        (BulkReply::Found(u64::MAX), b"", "n2: announced 18446744073709551615 bytes"),
        (BulkReply::Found(6), b"hOnest", "n2: the received data does not match"),
        (BulkReply::Found(6), b"hon", "n2: the stream ended at byte 3 of 6"),
        (BulkReply::Found(0), b"honest", "n2: the received data does not match"),
        (BulkReply::Stored, b"honest", "n2: malformed"),
    ];
    for (reply, bytes, expected) in lies {
        let error = get_from(reply_with(reply, bytes), long).await;
        assert!(error.contains(expected), "{error}");
    }
    let garbage: StreamScript = Arc::new(|_, mut stream| {
        Box::pin(async move {
            let _ = stream.send.write_all(&[0xff; 64]).await;
        })
    });
    let error = get_from(garbage, long).await;
    assert!(error.contains("its length of 4294967295 bytes exceeds"), "{error}");
}

#[tokio::test]
async fn a_fetch_from_a_stalled_peer_times_out_and_names_it() {
    let silent: StreamScript = Arc::new(|_, stream| {
        Box::pin(async move {
            let _held = stream;
            std::future::pending::<()>().await;
        })
    });
    let dripping: StreamScript = Arc::new(|_, mut stream| {
        Box::pin(async move {
            let _ = send_reply(&mut stream.send, &BulkReply::Found(6)).await;
            let _ = stream.send.write_all(b"hon").await;
            let _held = stream;
            std::future::pending::<()>().await;
        })
    });
    for script in [silent, dripping] {
        let error = get_from(script, Duration::from_millis(100)).await;
        assert!(error.contains("timed out") && error.contains("n2"), "{error}");
    }
}

#[tokio::test]
async fn an_honest_node_is_asked_after_one_that_lies() {
    let bytes = blob(9, 5000);
    let hash = BlobHash::of(&bytes);
    let mut cluster = FabricCluster::with_blobs(3, BlobOptions::default(), &[&bytes]).await;
    let [a, b, c] = cluster.blobs[&N1].targets(&hash)[..] else { panic!("not three targets") };
    std::fs::remove_file(cluster.file(c, &hash)).unwrap();
    cluster.down(a).await;
    cluster.fabric.script(a, reply_with(BulkReply::Found(5000), b"too few"));
    assert_eq!(cluster.blobs[&c].get(hash, soon()).await, Ok(bytes));
    until("it is healed", || cluster.file(c, &hash).exists()).await;
    assert!(cluster.has(b, &hash));
}
