use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_config::BlobOptions;
use faasm_types::id::{BlobHash, NodeId};
use tokio::runtime::Handle;

use super::fabric::{FabricCluster, blob, until};
use crate::disk::{BlobDisk, VerifiedFile, WriteDurability};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// Options under which the nodes scrub continuously.
fn continuous_scrub() -> BlobOptions {
    let period = Duration::from_millis(20);
    BlobOptions { scrub_rate: 1 << 30, scrub_period: period, ..BlobOptions::default() }
}

#[tokio::test]
async fn damage_that_nobody_reads_is_found_and_healed() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let cluster = FabricCluster::with_blobs(3, continuous_scrub(), &[&bytes]).await;
    let path = cluster.file(N2, &hash);
    let whole = fs::read(&path).unwrap();
    let mut flipped = whole.clone();
    flipped[5000] ^= 1;
    let mut longer = whole.clone();
    longer.push(0);
    let damages = [
        ("a flipped bit", flipped),
        ("a truncated file", whole[..600].to_vec()),
        ("an empty file", Vec::new()),
        ("a file that grew", longer),
    ];
    for (what, damaged) in damages {
        fs::write(&path, damaged).unwrap();
        until(what, || fs::read(&path).is_ok_and(|file| file == whole)).await;
    }
    fs::remove_file(&path).unwrap();
    until("a removed file", || fs::read(&path).is_ok_and(|file| file == whole)).await;
}

#[tokio::test]
async fn a_lost_blob_is_restored_once_a_replica_is_reachable() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let cluster = FabricCluster::with_blobs(3, continuous_scrub(), &[&bytes]).await;
    let open = Arc::new(AtomicBool::new(false));
    for node in [N1, N3] {
        cluster.fabric.gate(node, open.clone());
    }
    let path = cluster.file(N2, &hash);
    fs::write(&path, "damaged").unwrap();
    until("it is known to be lost", || cluster.store(N2).local.is_lost(&hash)).await;
    assert!(!path.exists(), "the bad copy was left");
    // Nothing tells the others: the node has to ask again by itself.
    open.store(true, Ordering::SeqCst);
    until("it is back", || cluster.has(N2, &hash)).await;
    assert!(!cluster.store(N2).local.is_lost(&hash));
}

#[tokio::test]
async fn an_unreadable_directory_affects_only_its_own_blobs() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let other = (2..).map(|seed| blob(seed, 500));
    let other =
        other.into_iter().find(|b| BlobHash::of(b).to_string()[..1] != hash.to_string()[..1]);
    let other = other.unwrap();
    let other_hash = BlobHash::of(&other);
    let cluster = FabricCluster::with_blobs(3, continuous_scrub(), &[&bytes, &other]).await;
    let sub = cluster.file(N2, &hash).parent().unwrap().to_owned();
    fs::remove_dir_all(&sub).unwrap();
    fs::write(&sub, "no directory").unwrap();
    let soon = super::fabric::soon();
    assert_eq!(cluster.blobs[&N2].get(hash, soon).await, Ok(bytes));
    // The rest is still looked after.
    let path = cluster.file(N2, &other_hash);
    fs::write(&path, "damaged").unwrap();
    until("another file is healed", || fs::read(&path).is_ok_and(|f| f.len() > 500)).await;
}

#[tokio::test]
async fn reading_is_paced() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, _) = BlobDisk::open(dir.path().to_owned(), 0, Handle::current()).await.unwrap();
    let bytes = blob(1, 100_000);
    let hash = BlobHash::of(&bytes);
    disk.write(&hash, bytes, WriteDurability::Synced).await.unwrap();
    let started = Instant::now();
    let checked = disk.verify(&hash, 500_000).await.unwrap();
    assert_eq!(checked, VerifiedFile { is_valid: true, bytes: 100_016 });
    assert!(started.elapsed() >= Duration::from_millis(200), "{:?}", started.elapsed());
}
