//! Finds out which of the blobs that the cluster needs are not where they belong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use faasm_types::id::{BlobHash, NodeId};
use faasm_wire::blobs::MAX_HAVE_HASHES;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tokio::time::timeout_at;

use super::blocking::blocking;
use super::bucket_store::BucketStore;
use super::store::BlobStore;
use super::{BlobBackend, BlobError, Blobs};

/// The number of objects whose existence is checked at once.
const CONCURRENT_LOOKUPS: usize = 16;
/// How long an object is assumed to exist after it was seen, because requests cost money.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// The nodes that a census covers.
#[derive(Debug, Clone, Default)]
pub struct CensusNodes {
    /// The members that should store data: all that are not draining.
    pub storing: Vec<NodeId>,
    /// The members with a session, from which a missing replica can be copied.
    pub live: Vec<NodeId>,
    /// The live members whose replicas are counted.
    pub subjects: Vec<NodeId>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct BlobCensus {
    /// The number of blobs that each subject has yet to receive. A subject that does not respond
    /// counts as having none.
    pub lacking: BTreeMap<NodeId, usize>,
    /// The number of blobs that have yet to be copied to the bucket.
    pub not_in_bucket: usize,
    /// The number of blobs without a confirmed replica, for which the search is not complete.
    pub searching: usize,
    /// The blobs that neither the bucket nor a live member has, and those that a draining member
    /// cannot hand over because all their targets are down. The counts exclude them.
    pub not_found: BTreeSet<BlobHash>,
    /// For each set of subjects, the number of blobs whose confirmed targets they are. It excludes
    /// the blobs in `not_found`, and is empty with a bucket.
    pub holders: BTreeMap<Vec<NodeId>, usize>,
}

impl Blobs {
    /// Counts the missing replicas of `needed`, and makes sure that they are created soon.
    pub async fn census(
        &self,
        needed: BTreeSet<BlobHash>,
        nodes: &CensusNodes,
        deadline: Instant,
    ) -> Result<BlobCensus, BlobError> {
        match &self.backend {
            BlobBackend::Nodes(store, _) => {
                let Assignment { by_subject, by_blob, offline } =
                    assign(store, needed, nodes).await?;
                let queries = by_subject.into_iter().map(|(node, hashes)| async move {
                    (node, lacking_on(store, node, &hashes, deadline).await)
                });
                let lacking: BTreeMap<_, _> = join_all(queries).await.into_iter().collect();
                let wanted: BTreeSet<_> = lacking.values().flatten().copied().collect();
                let strays = without_replica(store, wanted, &nodes.live, deadline).await;
                let count = strays.len();
                let mut not_found = self.search.request(strays, &nodes.live);
                let searching = count - not_found.len();
                let mut active = nodes.live.clone();
                active.retain(|node| nodes.storing.contains(node));
                not_found.extend(without_replica(store, offline, &active, deadline).await);
                let mut census = BlobCensus { not_found, searching, ..BlobCensus::default() };
                for (hash, mut holders) in by_blob {
                    if !census.not_found.contains(&hash) {
                        holders.retain(|node| !lacking[node].contains(&hash));
                        holders.sort_unstable();
                        *census.holders.entry(holders).or_default() += 1;
                    }
                }
                for (node, hashes) in lacking {
                    let count = hashes.difference(&census.not_found).count();
                    if count > 0 {
                        store.repairs.report_missed_replica(node);
                        census.lacking.insert(node, count);
                    }
                }
                Ok(census)
            }
            BlobBackend::Bucket(store) => {
                let absent = timeout_at(deadline.into(), absent_from_bucket(store, needed)).await;
                let timed_out = |_| BlobError::TimedOut("the bucket is still being checked".into());
                let absent = absent.map_err(timed_out)??;
                let count = absent.len();
                let not_found = self.search.request(absent, &nodes.live);
                let not_in_bucket = count - not_found.len();
                Ok(BlobCensus { not_in_bucket, not_found, ..BlobCensus::default() })
            }
        }
    }

    /// Whether the settings provide for a copy of each blob that survives the loss of any node.
    pub fn is_replicated(&self) -> bool {
        match &self.backend {
            BlobBackend::Nodes(store, _) => store.members.placement().copies > 1,
            BlobBackend::Bucket(_) => true,
        }
    }
}

/// Where the needed blobs belong.
#[derive(Default)]
struct Assignment {
    by_subject: BTreeMap<NodeId, Vec<BlobHash>>,
    /// The subjects among the targets of each blob.
    by_blob: Vec<(BlobHash, Vec<NodeId>)>,
    /// The blobs whose targets are all down.
    offline: BTreeSet<BlobHash>,
}

async fn assign(
    store: &BlobStore,
    needed: BTreeSet<BlobHash>,
    nodes: &CensusNodes,
) -> Result<Assignment, BlobError> {
    let placement = store.members.placement_on(nodes.storing.clone());
    let nodes = nodes.clone();
    blocking(store.local.runtime(), move || {
        let mut assignment = Assignment::default();
        for hash in needed {
            let mut targets = placement.targets(&hash);
            if !targets.is_empty() && !targets.iter().any(|node| nodes.live.contains(node)) {
                assignment.offline.insert(hash);
            }
            targets.retain(|node| nodes.subjects.contains(node));
            for node in &targets {
                assignment.by_subject.entry(*node).or_default().push(hash);
            }
            assignment.by_blob.push((hash, targets));
        }
        Ok(assignment)
    })
    .await
}

/// Returns those of `hashes` of which no live node confirms a durable replica.
async fn without_replica(
    store: &BlobStore,
    mut hashes: BTreeSet<BlobHash>,
    live: &[NodeId],
    deadline: Instant,
) -> BTreeSet<BlobHash> {
    let list: Vec<_> = hashes.iter().copied().collect();
    let queries: Vec<_> =
        live.iter().map(|node| lacking_on(store, *node, &list, deadline)).collect();
    for lacking in join_all(queries).await {
        hashes.retain(|hash| lacking.contains(hash));
    }
    hashes
}

/// Returns those of `hashes` of which a node does not confirm a durable replica.
async fn lacking_on(
    store: &BlobStore,
    node: NodeId,
    hashes: &[BlobHash],
    deadline: Instant,
) -> BTreeSet<BlobHash> {
    let mut lacking = BTreeSet::new();
    for page in hashes.chunks(MAX_HAVE_HASHES) {
        if node == store.members.me {
            lacking.extend(store.local.lacking(page));
            continue;
        }
        let reply = store.rounds.remote.lacking(node, page.to_vec(), deadline).await;
        lacking.extend(reply.unwrap_or_else(|_| page.to_vec()));
    }
    lacking
}

/// Checks the objects that were never seen, and a few of those that are due again. A cancelled call
/// keeps its progress.
async fn absent_from_bucket(
    store: &BucketStore,
    mut needed: BTreeSet<BlobHash>,
) -> Result<BTreeSet<BlobHash>, BlobError> {
    let mut rechecks = 0;
    store.seen_in_bucket.lock().retain(|hash, seen| {
        let is_due = rechecks < CONCURRENT_LOOKUPS && seen.elapsed() >= RECHECK_INTERVAL;
        rechecks += usize::from(is_due);
        !is_due && needed.remove(hash)
    });
    let lookup = |hash: BlobHash| async move { (hash, store.bucket.contains(&hash).await) };
    let mut lookups = stream::iter(needed).map(lookup).buffer_unordered(CONCURRENT_LOOKUPS);
    let mut absent = BTreeSet::new();
    while let Some((hash, exists)) = lookups.next().await {
        if exists? {
            store.seen_in_bucket.lock().insert(hash, Instant::now());
        } else {
            absent.insert(hash);
        }
    }
    Ok(absent)
}
