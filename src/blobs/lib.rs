//! The blob store: content-addressed storage, either replicated across the nodes or in an S3
//! bucket.
//!
//! Rendezvous hashing assigns each blob to a set of nodes, its *targets*. A put succeeds when a
//! majority of the targets have stored the blob durably. The remaining replicas are created in the
//! background, or by repair when their node returns. A get reads the local disk first, then tries
//! the targets, and then every other node. A target stores the blob that it fetched permanently;
//! any other node puts it in a bounded LRU cache.
//!
//! Blobs are immutable and named by their hash, so replicas cannot conflict and a read needs no
//! quorum. Everything that comes from a disk, a peer or a bucket is verified against the hash. A
//! corrupt blob is treated as missing and restored from another replica. A background scrub detects
//! corruption in blobs that are not being read.
//!
//! When the membership changes, each node reclassifies its blobs. A blob for which the node is no
//! longer a target is *surplus*: it is retained until all of its targets have it, and then becomes
//! a cache entry.
//!
//! | File | Responsibility |
//! |---|---|
//! | `store`, `plan` | Puts and gets on the disks of the nodes |
//! | [`s3`], `bucket`, `credentials`, `bucket_store` | Puts and gets on a bucket |
//! | `local`, `disk`, `format`, `space`, `index`, `locks`, `quarantine` | This node's disk |
//! | `transfer`, `serve`, `remote` | Transfers between nodes |
//! | `members`, `rendezvous` | Replica placement |
//! | `actor`, `repair`, `round` | Anti-entropy repair |
//! | `census`, `search` | Whether the needed blobs are where they belong |
//! | `migration` | The move from the disks to a bucket |
//! | `scrub` | Detection of corruption |
//! | `pins`, `sweep`, `marker` | Support for garbage collection |
//! | [`offline`] | Reading the disk of a stopped node |

mod actor;
mod blocking;
mod bucket;
mod bucket_store;
mod census;
mod credentials;
mod disk;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod index;
mod local;
mod locks;
mod marker;
mod members;
pub mod metrics;
mod migration;
pub mod offline;
mod pins;
mod plan;
mod quarantine;
mod remote;
mod rendezvous;
mod repair;
mod round;
pub mod s3;
mod scrub;
mod search;
mod serve;
mod space;
mod store;
mod sweep;
mod transfer;
mod transfer_error;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::BlobOptions;
use faasm_net::{Net, ServiceId};
use faasm_types::id::{BlobHash, ClusterId, NodeId};
use faasm_util::plural::counted;
use faasm_wire::protocol::PROTOCOL_0_4;
use parking_lot::Mutex;

use bucket::BlobBucket;
pub use bucket::BucketListing;
use bucket_store::BucketStore;
pub use census::{BlobCensus, CensusNodes};
use credentials::S3Credentials;
pub use marker::BucketMarker;
use members::BlobMembers;
pub use members::{BlobNodes, BlobTopology};
pub use pins::BlobPins;
use pins::PinTable;
pub use round::MissingReplicas;
use scrub::ScrubHandle;
use search::BlobSearch;
use serve::BlobServer;
use store::BlobStore;
pub use sweep::LocalListing;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlobError {
    #[error("blob {0} was not found on any reachable node: {1}")]
    NotFound(BlobHash, String),
    #[error(
        "failed to store the blob on a majority of its nodes ({have} of {need} required): {reason}"
    )]
    TooFewReplicas {
        have: usize,
        need: usize,
        /// The errors of the replicas that were not stored.
        reason: String,
    },
    #[error("the blob has {0} bytes, which exceeds the limit of {MAX_BLOB} bytes")]
    TooLarge(u64),
    /// The local disk is full, or the disks of too many targets are.
    #[error("the blob store is full: {0}; free some disk space, or add nodes or larger disks")]
    Full(String),
    /// This node cannot leave yet, because other nodes lack some of its blobs.
    #[error("failed to replicate {} to all target nodes: {reason}", counted(.blobs, "blob"))]
    UnderReplicated { blobs: usize, reason: String },
    /// The S3 service is unreachable or has an internal error.
    #[error("{0}")]
    Unavailable(String),
    /// The bucket rejected a request, or its configuration or credentials are invalid.
    #[error("{0}")]
    Bucket(String),
    /// The bucket has an object for the blob, but with other contents.
    #[error("{0}")]
    CorruptObject(String),
    #[error("blob store I/O error: {0}")]
    Io(String),
    #[error("the blob operation timed out: {0}")]
    TimedOut(String),
}

/// The maximum size of a blob, in bytes.
pub const MAX_BLOB: u64 = 256 << 20;

/// The arguments of [`Blobs::start`].
pub struct BlobSetup {
    pub me: NodeId,
    /// Names the cluster's directory in a bucket.
    pub cluster: ClusterId,
    /// Created if it does not exist.
    pub dir: PathBuf,
    pub options: BlobOptions,
    /// The most uploads and downloads that run at once with a bucket.
    pub bucket_transfers: usize,
    /// Must not be accepting connections yet.
    pub net: Net,
    /// Returns the members that store blobs; polled continually.
    pub nodes: BlobNodes,
    /// Polled likewise.
    pub topology: BlobTopology,
}

/// How often a leaving node checks whether the other nodes have its blobs.
const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The handle of the blob store. Cheap to clone.
#[derive(Clone)]
pub struct Blobs {
    backend: BlobBackend,
    scrub: ScrubHandle,
    search: Arc<BlobSearch>,
    pins: Arc<Mutex<PinTable>>,
}

#[derive(Clone)]
enum BlobBackend {
    Nodes(Arc<BlobStore>, BlobServer),
    Bucket(Arc<BucketStore>),
}

impl Blobs {
    /// Indexes the directory, serves its blobs to other nodes and starts repair. If a bucket is
    /// configured, opens the bucket instead and uses the directory as its cache.
    ///
    /// Fails with [`BlobError::Io`] if the directory is unusable, and with [`BlobError::Bucket`] if
    /// the bucket is.
    pub async fn start(setup: BlobSetup) -> Result<Self, BlobError> {
        let BlobSetup { me, cluster, dir, options, bucket_transfers, net, nodes, topology } = setup;
        let runtime = net.runtime().clone();
        if let Some(s3) = &options.s3 {
            let bucket = BlobBucket::open(s3, &S3Credentials::load(s3, &runtime)?)?;
            let bucket = bucket.for_cluster(cluster).with_transfer_bytes(options.transfer_bytes);
            let bucket = bucket.with_max_transfers(bucket_transfers);
            bucket.probe().await?;
            let shared = Arc::new(BucketStore::start(bucket, dir, &options, runtime).await?);
            let scrub = ScrubHandle::start(shared.clone(), &options).await?;
            net.register(ServiceId::Blobs, Arc::new(BlobServer::for_bucket(shared.clone())));
            let remote = Arc::new(net.clone());
            // An older node with a bucket has no blob service, and would close the connection.
            let can_ask = move |node| {
                node != me && net.protocol_version(node).is_none_or(|it| it >= PROTOCOL_0_4)
            };
            let search = BlobSearch::new(remote, Box::new(can_ask), options.transfer_bytes);
            return Ok(Self {
                backend: BlobBackend::Bucket(shared),
                scrub,
                search,
                pins: Arc::default(),
            });
        }
        let members =
            BlobMembers::new(me, options.copies, nodes, topology).with_cache(options.is_cache);
        let store =
            BlobStore::start(members, dir, &options, Arc::new(net.clone()), runtime).await?;
        let server = BlobServer::new(store.local.clone(), transfer::REPLY_TIMEOUT);
        net.register(ServiceId::Blobs, Arc::new(server.clone()));
        Self::with_store(store, server, &options).await
    }

    async fn with_store(
        store: Arc<BlobStore>,
        server: BlobServer,
        options: &BlobOptions,
    ) -> Result<Self, BlobError> {
        let scrub = ScrubHandle::start(store.clone(), options).await?;
        let me = store.members.me;
        let search = BlobSearch::new(
            store.rounds.remote.clone(),
            Box::new(move |node| node != me),
            options.transfer_bytes,
        );
        Ok(Self { backend: BlobBackend::Nodes(store, server), scrub, search, pins: Arc::default() })
    }

    /// Copies misplaced blobs to where they belong, until the future is dropped.
    pub async fn run(self) {
        tokio::join!(self.run_migration(), self.run_searches());
    }

    /// Stores a blob of at most [`MAX_BLOB`] bytes, and returns when a majority of its replicas are
    /// durable. Replication continues in the background, even if the future is dropped.
    ///
    /// Garbage collection may delete the blob at once; [`put_pinned`](Self::put_pinned) prevents that.
    pub async fn put(&self, bytes: Bytes, deadline: Instant) -> Result<BlobHash, BlobError> {
        match &self.backend {
            BlobBackend::Nodes(store, _) => store.put(bytes, deadline).await,
            BlobBackend::Bucket(shared) => shared.put(bytes, deadline).await,
        }
    }

    /// Reads a blob from the local disk, a peer or the bucket, and verifies its hash.
    pub async fn get(&self, hash: BlobHash, deadline: Instant) -> Result<Bytes, BlobError> {
        match &self.backend {
            BlobBackend::Nodes(store, _) => store.get(hash, deadline).await,
            BlobBackend::Bucket(shared) => match shared.get(hash, deadline).await {
                // It may still be on the disk of a peer, from before the cluster had a bucket.
                Err(absent @ BlobError::NotFound(..)) => {
                    self.search.fetch(hash, deadline).await?.ok_or(absent)
                }
                result => result,
            },
        }
    }

    /// Queries the targets of all local blobs, and counts the blobs that lack a replica.
    pub async fn under_replicated(&self, deadline: Instant) -> Result<MissingReplicas, BlobError> {
        let BlobBackend::Nodes(store, _) = &self.backend else {
            return Ok(MissingReplicas {
                blobs: self.local().surplus_count(),
                reasons: Vec::new(),
            });
        };
        let query = tokio::time::timeout_at(deadline.into(), store.rounds.count_missing());
        query.await.map_err(|_| BlobError::TimedOut("other nodes did not respond".to_owned()))
    }

    /// Hands this node's blobs over to the other nodes. Call it before the node leaves the cluster,
    /// once [`BlobSetup::nodes`] no longer includes it. On success, every blob is durable on its
    /// targets, and this node accepts no more blobs from peers.
    ///
    /// Fails with [`BlobError::UnderReplicated`] at the deadline. The node must not be removed in
    /// that case: retry, or call [`cancel_leave`](Self::cancel_leave).
    pub async fn leave(&self, deadline: Instant) -> Result<(), BlobError> {
        let BlobBackend::Nodes(store, server) = &self.backend else { return Ok(()) };
        store.members.set_leaving(true);
        let mut missing = MissingReplicas::default();
        let mut closed = false;
        while Instant::now() < deadline {
            store.repairs.poll_now();
            missing = self.under_replicated(deadline).await?;
            if store.members.all() == [store.members.me] {
                missing.blobs = store.local.len();
                missing.reasons = vec!["there is no other node that can store blobs".to_owned()];
            }
            if missing.blobs == 0 && closed {
                return Ok(());
            }
            // Stop accepting blobs, then check once more for any that arrived during the query.
            server.set_closed(missing.blobs == 0);
            closed = missing.blobs == 0 && server.is_idle() && store.is_idle();
            if !closed {
                tokio::time::sleep(LEAVE_POLL_INTERVAL).await;
            }
        }
        server.set_closed(false);
        let reason = match missing.reasons.is_empty() {
            true => "replication did not complete before the deadline".to_owned(),
            false => missing.reasons.join("; "),
        };
        Err(BlobError::UnderReplicated { blobs: missing.blobs, reason })
    }

    /// Reverts [`leave`](Self::leave).
    pub fn cancel_leave(&self) {
        if let BlobBackend::Nodes(store, server) = &self.backend {
            store.members.set_leaving(false);
            server.set_closed(false);
            store.repairs.poll_now();
        }
    }

    /// Stops scrubbing and repair, waiting at most `grace`. Transfers in flight end when their
    /// connections close.
    pub async fn stop(&self, grace: Duration) {
        self.scrub.stop();
        if let BlobBackend::Nodes(store, _) = &self.backend {
            store.repairs.stop(grace).await;
        }
    }
}
