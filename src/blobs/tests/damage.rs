use std::fs;
use std::path::Path;

use faasm_config::BlobOptions;
use faasm_types::id::{BlobHash, NodeId};

use super::fabric::{FabricCluster, blob, soon};
use crate::{BlobError, MAX_BLOB};

const N1: NodeId = NodeId(1);

fn flip(path: &Path, at: usize) {
    let mut file = fs::read(path).unwrap();
    file[at] ^= 1;
    fs::write(path, file).unwrap();
}

fn truncate(path: &Path, len: u64) {
    fs::File::options().write(true).open(path).unwrap().set_len(len).unwrap();
}

#[tokio::test]
async fn a_damaged_file_is_found_on_read_and_healed_from_another_copy() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let cluster = FabricCluster::with_blobs(3, BlobOptions::default(), &[&bytes]).await;
    let path = cluster.file(N1, &hash);
    let whole = fs::read(&path).unwrap();
    let damages: [(&str, &dyn Fn()); 7] = [
        ("a bit of the blob", &|| flip(&path, 5000)),
        ("a bit of the header", &|| flip(&path, 9)),
        ("all after a page", &|| truncate(&path, 4096)),
        ("a byte too many", &|| truncate(&path, whole.len() as u64 + 1)),
        ("everything", &|| truncate(&path, 0)),
        ("the file", &|| fs::remove_file(&path).unwrap()),
        ("its length, which no blob may have", &|| truncate(&path, MAX_BLOB + 17)),
    ];
    for (what, damage) in damages {
        damage();
        assert_eq!(cluster.blobs[&N1].get(hash, soon()).await.as_ref(), Ok(&bytes), "{what}");
        assert!(fs::read(&path).unwrap() == whole, "{what} was not healed");
    }
}

#[tokio::test]
async fn a_damaged_copy_is_not_served_to_others() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let mut cluster = FabricCluster::with_blobs(3, BlobOptions::default(), &[&bytes]).await;
    for node in [NodeId(2), NodeId(3)] {
        flip(&cluster.file(node, &hash), 3000);
    }
    fs::remove_file(cluster.file(N1, &hash)).unwrap();
    let error = cluster.blobs[&N1].get(hash, soon()).await.unwrap_err();
    assert!(matches!(error, BlobError::NotFound(..)), "{error}");
    assert!(!cluster.file(NodeId(2), &hash).exists(), "the damaged file was left");
    // And none of them claims to have it when it starts again.
    cluster.down(NodeId(2)).await;
    cluster.up(NodeId(2)).await;
    assert!(!cluster.has(NodeId(2), &hash));
}

#[tokio::test]
async fn a_corrupt_file_is_kept_until_it_is_replaced_or_collected() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let mut cluster = FabricCluster::with_blobs(1, BlobOptions::default(), &[&bytes]).await;
    let path = cluster.file(N1, &hash);
    let quarantined = path.with_extension("corrupt");
    for is_replaced in [true, false] {
        flip(&path, 3000);
        let damaged = fs::read(&path).unwrap();
        assert!(cluster.blobs[&N1].get(hash, soon()).await.is_err());
        cluster.down(N1).await;
        cluster.up(N1).await;
        assert!(fs::read(&quarantined).unwrap() == damaged);
        let blobs = &cluster.blobs[&N1];
        if is_replaced {
            blobs.put(bytes.clone(), soon()).await.unwrap();
        } else {
            let listing = blobs.list_local();
            assert_eq!(listing.blobs[0].hash, hash);
            blobs.delete_local(hash, &listing).await.unwrap();
        }
        assert!(!quarantined.exists());
    }
}

#[tokio::test]
async fn a_blob_is_served_again_once_its_directory_has_returned() {
    let bytes = blob(1, 10_000);
    let hash = BlobHash::of(&bytes);
    let cluster = FabricCluster::with_blobs(1, BlobOptions::default(), &[&bytes]).await;
    let dir = cluster.dir(N1);
    let elsewhere = dir.with_extension("moved");
    fs::rename(&dir, &elsewhere).unwrap();
    assert!(cluster.blobs[&N1].get(hash, soon()).await.is_err());
    assert!(!cluster.has(N1, &hash));
    fs::rename(&elsewhere, &dir).unwrap();
    assert_eq!(cluster.blobs[&N1].get(hash, soon()).await, Ok(bytes));
    assert!(cluster.has(N1, &hash));
}

#[tokio::test]
async fn a_file_of_a_newer_format_is_not_used_and_not_removed() {
    let mut cluster = FabricCluster::start(1).await;
    let hash = cluster.put_everywhere(N1, &blob(1, 1000)).await;
    let path = cluster.file(N1, &hash);
    let mut file = fs::read(&path).unwrap();
    file[4] = 9;
    fs::write(&path, &file).unwrap();
    let error = cluster.blobs[&N1].get(hash, soon()).await.unwrap_err();
    assert!(matches!(error, BlobError::NotFound(..)), "{error}");
    assert!(path.exists());
    cluster.down(N1).await;
    cluster.up(N1).await;
    cluster.put_everywhere(N1, &blob(1, 1000)).await;
    assert_eq!(cluster.blobs[&N1].get(hash, soon()).await, Ok(blob(1, 1000)));
}
