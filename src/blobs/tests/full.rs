use std::fs;
use std::path::{Path, PathBuf};

use faasm_config::BlobOptions;
use faasm_harness::isolated;
use faasm_types::id::{BlobHash, NodeId};
use tokio::runtime::Handle;

use super::fabric::{FabricCluster, blob, soon};
use crate::BlobError;
use crate::disk::{BlobDisk, WriteDurability};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// Mounts a private 8 MiB disk. See [`isolated`].
fn small_disk() -> Option<PathBuf> {
    isolated(&["--map-root-user", "--mount"], r#"mount -t tmpfs -o size=8m none "$DIR""#)
}

/// A cluster in which the nodes in `small` use the small disk.
async fn cluster(nodes: u64, small: &[NodeId], mount: &Path, reserve: u64) -> FabricCluster {
    let options = BlobOptions { reserve_bytes: reserve, ..BlobOptions::default() };
    let mut cluster = FabricCluster::with_options(nodes, options).await;
    for id in small {
        cluster.down(*id).await;
        let (from, to) = (cluster.dir(*id), mount.join(id.to_string()));
        fs::remove_dir_all(&from).unwrap();
        fs::create_dir(&to).unwrap();
        std::os::unix::fs::symlink(to, from).unwrap();
        cluster.up(*id).await;
    }
    cluster
}

fn staged(cluster: &FabricCluster, id: NodeId) -> Vec<String> {
    let subs = fs::read_dir(cluster.dir(id)).unwrap();
    let files = subs.flat_map(|sub| fs::read_dir(sub.unwrap().path()).unwrap());
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains('#')).collect()
}

#[tokio::test]
async fn a_full_disk_rejects_puts_but_still_serves_gets() {
    let Some(mount) = small_disk() else { return };
    // With a reserve, and without one.
    for reserve in [2 << 20, 0] {
        let cluster = cluster(1, &[N1], &mount, reserve).await;
        let mut stored = Vec::new();
        let error = loop {
            let seed = stored.len() as u8;
            match cluster.blobs[&N1].put(blob(seed, 900_000), soon()).await {
                Ok(hash) => stored.push((seed, hash)),
                Err(error) => break error,
            }
        };
        assert!(matches!(error, BlobError::Full(_)), "{error}");
        assert!(error.to_string().contains("add nodes or larger disks"), "{error}");
        assert_eq!(stored.len(), if reserve == 0 { 9 } else { 6 });
        let disk = rustix::fs::statvfs(cluster.dir(N1)).unwrap();
        assert!(disk.f_bavail * disk.f_frsize >= reserve);
        assert!(staged(&cluster, N1).is_empty(), "half a file was left");
        for (seed, hash) in &stored {
            assert_eq!(cluster.blobs[&N1].get(*hash, soon()).await, Ok(blob(*seed, 900_000)));
        }
        let dir = fs::read_link(cluster.dir(N1)).unwrap();
        // If other processes fill the disk, the write itself fails halfway.
        let (disk, _) = BlobDisk::open(dir.clone(), 0, Handle::current()).await.unwrap();
        let large = blob(99, 7_000_000);
        for durability in [WriteDurability::Synced, WriteDurability::Relaxed] {
            let rejected = disk.write(&BlobHash::of(&large), large.clone(), durability).await;
            assert!(matches!(rejected, Err(BlobError::Full(_))), "{rejected:?}");
        }
        assert!(staged(&cluster, N1).is_empty(), "half a file was left");
        fs::remove_dir_all(dir).unwrap();
    }
}

#[tokio::test]
async fn one_full_disk_does_not_affect_the_other_nodes() {
    let Some(mount) = small_disk() else { return };
    let mut cluster = cluster(3, &[N3], &mount, 1 << 20).await;
    let mut stored = Vec::new();
    for seed in 0..12 {
        stored.push(cluster.blobs[&N1].put(blob(seed, 900_000), soon()).await.unwrap());
    }
    assert!(!stored.iter().all(|hash| cluster.has(N3, hash)), "all fit");
    for (seed, hash) in (0..).zip(&stored) {
        assert_eq!(cluster.blobs[&N3].get(*hash, soon()).await, Ok(blob(seed, 900_000)));
    }
    // Two of three are needed, and one is full.
    cluster.down(N2).await;
    let error = cluster.blobs[&N1].put(blob(99, 900_000), soon()).await.unwrap_err();
    let BlobError::Full(reason) = &error else { panic!("{error}") };
    assert!(reason.contains("n3: disk full") && reason.contains("n2"), "{reason}");
    assert!(staged(&cluster, N3).is_empty());
}

#[tokio::test]
async fn cached_blobs_are_evicted_for_a_put() {
    let Some(mount) = small_disk() else { return };
    let cluster = cluster(1, &[N1], &mount, 1 << 20).await;
    let local = &cluster.store(N1).local;
    let cached: Vec<BlobHash> = (0..20u8).map(|seed| BlobHash::of(&blob(seed, 900_000))).collect();
    for (seed, hash) in (0..).zip(&cached) {
        local.cache(*hash, blob(seed, 900_000)).await.unwrap();
    }
    let here = |hash: &&BlobHash| local.len_of(hash).is_some();
    assert_eq!(cached.iter().filter(here).count(), 8, "the newest are here");
    let hash = cluster.blobs[&N1].put(blob(99, 3_000_000), soon()).await.unwrap();
    assert!(cluster.has(N1, &hash));
    assert!((3..=5).contains(&cached.iter().filter(here).count()));
}
