use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use faasm_types::id::{BlobHash, ClusterId, NodeId};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use tokio::runtime::Handle;

use super::fabric::{FabricCluster, blob, soon};
use crate::bucket::BlobBucket;
use crate::{BlobError, BucketMarker};

const N1: NodeId = NodeId(1);

#[tokio::test]
async fn a_blob_that_is_written_again_after_the_listing_is_not_deleted() {
    let cluster = FabricCluster::start(1).await;
    let blobs = &cluster.blobs[&N1];
    let rewritten = blobs.put(blob(1, 10), soon()).await.unwrap();
    let read = blobs.put(blob(2, 20), soon()).await.unwrap();
    let listing = blobs.list_local();
    blobs.put(blob(1, 10), soon()).await.unwrap();
    blobs.get(read, soon()).await.unwrap();
    assert_eq!(blobs.delete_local(rewritten, &listing).await, Ok(None));
    assert_eq!(blobs.delete_local(read, &listing).await, Ok(Some(20)));
    assert!(cluster.has(N1, &rewritten) && !cluster.has(N1, &read));
}

#[tokio::test]
async fn a_put_waits_for_the_deletion_of_its_blob() {
    let cluster = FabricCluster::start(1).await;
    let (blobs, hash) = (&cluster.blobs[&N1], BlobHash::of(&blob(1, 10)));
    blobs.lease_for_deletion(7, &[hash], Duration::from_secs(600));
    let pins = blobs.pin([]);
    let mut put = Box::pin(blobs.put_pinned(blob(1, 10), soon(), &pins));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut put).await.is_err());
    blobs.end_deletion_lease(7);
    assert_eq!(put.await, Ok(hash));
    assert_eq!(blobs.pinned(), HashSet::from([hash]));
}

#[tokio::test]
async fn a_cluster_reads_the_objects_of_earlier_releases_but_lists_and_deletes_only_its_own() {
    let store = Arc::new(InMemory::new());
    let earlier = BlobBucket::from_store(store.clone(), "bucket `b`".to_owned(), "faasm");
    let [own, other] = [1, 2].map(|id| earlier.clone().for_cluster(ClusterId(id)));
    let hashes = [1, 2, 3].map(|seed| BlobHash::of(&blob(seed, 10)));
    for (seed, (bucket, hash)) in (1..).zip([&earlier, &own, &other].into_iter().zip(&hashes)) {
        bucket.put(hash, blob(seed, 10)).await.unwrap();
    }
    let backup = format!("faasm/{}/backups/{}", ClusterId(1), hashes[0]);
    store.put(&backup.into(), "x".into()).await.unwrap();

    own.mark(BucketMarker::Member(N1, 7)).await.unwrap();
    other.mark(BucketMarker::Member(N1, 8)).await.unwrap();
    let listing = own.list().await.unwrap();
    let listed: Vec<_> = listing.blobs.iter().map(|object| object.hash).collect();
    assert_eq!((listed, listing.markers), (vec![hashes[1]], vec![BucketMarker::Member(N1, 7)]));
    own.delete(&hashes, soon()).await.unwrap();
    let runtime = Handle::current();
    assert_eq!(own.get(&hashes[0], &runtime).await, Ok(blob(1, 10)));
    assert!(matches!(own.get(&hashes[1], &runtime).await, Err(BlobError::NotFound(..))));
    assert_eq!(other.get(&hashes[2], &runtime).await, Ok(blob(3, 10)));
}
