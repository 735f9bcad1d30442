use std::fs;
use std::path::Path;

use faasm_harness::isolated;
use faasm_types::id::{BlobHash, NodeId};
use tokio::runtime::Handle;

use super::fabric::{FabricCluster, blob, soon};
use crate::BlobError;
use crate::disk::{BlobDisk, BlobReadResult, WriteDurability};
use crate::format::HEADER_LEN;

/// All files below a directory.
fn files(dir: &Path) -> Vec<String> {
    let subs = fs::read_dir(dir).unwrap().map(|sub| sub.unwrap().path());
    let files = subs.flat_map(|sub| fs::read_dir(sub).unwrap());
    files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
}

#[tokio::test]
async fn startup_removes_temporary_files_and_ignores_unknown_files() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, found) = BlobDisk::open(dir.path().to_owned(), 0, Handle::current()).await.unwrap();
    assert_eq!(found, []);
    let hash = BlobHash::of(b"whole");
    disk.write(&hash, "whole".into(), WriteDurability::Synced).await.unwrap();
    let sub = dir.path().join(&hash.to_string()[..1]);
    fs::write(sub.join(format!("{hash}#1")), "half").unwrap();
    fs::write(sub.join(format!("{}#27", BlobHash::of(b"other"))), "half").unwrap();
    fs::write(sub.join("notes.txt"), "no blob, though long enough for one").unwrap();
    let too_short = BlobHash([hash.0[0]; 32]).to_string();
    fs::write(sub.join(&too_short), vec![0; HEADER_LEN - 1]).unwrap();
    let (disk, found) = BlobDisk::open(dir.path().to_owned(), 0, Handle::current()).await.unwrap();
    let found: Vec<_> = found.iter().map(|found| (found.hash, found.len)).collect();
    assert_eq!(found, [(hash, 5)]);
    assert_eq!(disk.read(&hash).await, Ok(BlobReadResult::Valid("whole".into())));
    let mut left = files(dir.path());
    left.sort();
    let mut expected = [hash.to_string(), "notes.txt".to_owned(), too_short];
    expected.sort();
    assert_eq!(left, expected);
}

#[tokio::test]
async fn a_directory_that_cannot_be_used_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("blobs");
    fs::write(&path, "a file").unwrap();
    let Err(BlobError::Io(reason)) = BlobDisk::open(path.clone(), 0, Handle::current()).await
    else {
        panic!("it was used")
    };
    assert!(reason.contains(path.to_str().unwrap()), "{reason}");
}

#[tokio::test]
async fn a_put_tolerates_one_failing_disk_and_reports_two() {
    let cluster = FabricCluster::start(3).await;
    let bytes = blob(1, 1000);
    let hash = BlobHash::of(&bytes);
    let broken = |node: u64| {
        let sub = cluster.file(NodeId(node), &hash).parent().unwrap().to_owned();
        fs::remove_dir_all(&sub).unwrap();
        fs::write(sub, "no directory").unwrap();
    };
    broken(2);
    let through = &cluster.blobs[&NodeId(1)];
    assert_eq!(through.put(bytes.clone(), soon()).await, Ok(hash));
    broken(3);
    let error = through.put(bytes, soon()).await.unwrap_err();
    let BlobError::TooFewReplicas { have: 1, need: 2, reason } = &error else { panic!("{error}") };
    assert!(reason.contains("n2: rejected: blob store I/O error"), "{reason}");
    assert!(reason.contains("n3: rejected: blob store I/O error"), "{reason}");
}

/// A file size limit simulates the full disk.
#[tokio::test]
async fn a_full_disk_gives_a_clear_error_and_leaves_nothing_half_written() {
    let Some(dir) = isolated(&[], "trap '' XFSZ; ulimit -f 64") else { return };
    let (disk, _) = BlobDisk::open(dir.clone(), 0, Handle::current()).await.unwrap();
    let large = blob(1, 1 << 20);
    for durability in [WriteDurability::Synced, WriteDurability::Relaxed] {
        let error = disk.write(&BlobHash::of(&large), large.clone(), durability).await;
        let Err(BlobError::Io(reason)) = error else { panic!("it was written") };
        assert!(reason.contains("File too large") && reason.contains("ulimit -f"), "{reason}");
    }
    assert_eq!(disk.read(&BlobHash::of(&large)).await, Ok(BlobReadResult::Missing));
    disk.write(&BlobHash::of(b"small"), "small".into(), WriteDurability::Synced).await.unwrap();
    assert_eq!(files(&dir), [BlobHash::of(b"small").to_string()]);
}
