//! Garbage collection of modules, layers, snapshots and compiled code.
//!
//! This is a concurrent mark and sweep, in which each node sweeps its own disk and the Raft leader
//! also sweeps the bucket. Unlike Git or a container registry, it needs neither a grace period nor
//! a read-only window, because it asks the nodes what they are using. The roots are:
//!
//! - the retained versions of all functions, and the recorded artifacts;
//! - the versions that queued and running calls hold, on any node;
//! - the versions and rewritten modules in the headers of jobs with checkpoints;
//! - [pins](faasm_blobs::BlobPins), which uploads, backups and restores hold.
//!
//! Any other durable call that waits, whether delayed, scheduled or between attempts, is not a root.
//! It looks its function up by name when it starts.
//!
//! A sweep has these steps:
//!
//! 1. List the stored blobs. Those that the local registry does not refer to are candidates.
//! 2. Obtain the commit index with a read barrier.
//! 3. Ask every member which candidates it uses. It responds once it has applied that index.
//! 4. Pass another read barrier.
//! 5. Delete the candidates that no member uses, and that no version referred to at any time
//!    since step 1.
//!
//! Why this is safe:
//! - A node without a quorum, or with a stale registry, fails or catches up at step 2.
//! - A call that starts on a node after its response finds a version that was registered at or
//!   after step 2, which step 5 excludes.
//! - An upload pins its blobs before it stores them, and until it is committed. If step 3 misses
//!   the pin, then either step 4 sees the commit, or the blob is written after step 1. A disk does
//!   not delete such a blob. A bucket cannot check that, so in step 3 the members also grant a
//!   lease, which delays their puts of the candidates until the deletion is over.
//! - A launcher holds the blobs of its job until it has written the header, and the headers are read
//!   after step 3.
//! - A member that does not respond stops the sweep, until it has been without a session for
//!   [`ABSENCE_TIMEOUT`](absence::ABSENCE_TIMEOUT). By then its calls are aborted and its proposals
//!   have expired. An upload that outlasts its node's session stores its blobs again.
//!
//! Repair may copy garbage to a node that has just deleted it. The sender deletes its own replica
//! within one interval, and the receiver in the next, so this does not repeat.
//!
//! | File | Responsibility |
//! |---|---|
//! | `roots` | What this node's registry, calls and pins refer to |
//! | `actor_versions` | Which versions the registry must retain for actors |
//! | `actor_copies` | Deletion of the copies of actors that a backup has left behind |
//! | `absence` | Which members a sweep must hear from |
//! | `query` | Steps 2 to 4, and the responses to other nodes |
//! | `sweep`, `bucket` | Deletion from the disk and from the bucket |

mod absence;
mod actor_copies;
mod actor_versions;
mod bucket;
pub mod metrics;
mod query;
mod roots;
mod sweep;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_actor_store::{ActorStore, ActorStoreError, VersionWitnesses};
use faasm_blobs::{BlobError, Blobs};
use faasm_calls::Calls;
use faasm_consensus::{Consensus, ProposeError};
use faasm_instance::Functions;
use faasm_job_store::{JobStore, JobStoreError};
use faasm_net::{Net, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::decode;
use faasm_wire::gc::{FreedSpace, GcRequest};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use absence::AbsentMembers;
use bucket::BucketSchedule;

/// The pause between two collections. A collection that finds no garbage sends no messages.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a collection that an operator has requested may take on one node.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The most requests from other nodes that are served at once; further ones fail.
const MAX_INBOUND_REQUESTS: usize = 512;

/// Why a collection stopped. Whatever it had not deleted by then is left for the next one.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    #[error(transparent)]
    Consensus(#[from] ProposeError),
    #[error("node {0} has no session with a majority of the cluster")]
    NoSession(NodeId),
    #[error(
        "node {node} may still use the data, and did not respond ({reason}); collection resumes \
         when it responds, or {} s after it is declared down",
        absence::ABSENCE_TIMEOUT.as_secs()
    )]
    Unresponsive { node: NodeId, reason: String },
    #[error(transparent)]
    Blobs(#[from] BlobError),
    #[error(transparent)]
    Actors(#[from] ActorStoreError),
    #[error(transparent)]
    Jobs(#[from] JobStoreError),
    /// Another node's error, or the failure to reach it.
    #[error(transparent)]
    Request(#[from] faasm_net::RequestError),
    #[error(transparent)]
    Malformed(#[from] faasm_wire::MalformedMessage),
    #[error("failed to delete compiled code: {0}")]
    Compiled(#[from] std::io::Error),
    #[error("the collection did not complete within {} s", COLLECT_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the collector's task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// The components whose data is collected, or that refer to it.
pub struct CollectorSetup {
    pub me: NodeId,
    /// Must not be accepting connections yet.
    pub net: Net,
    pub consensus: Consensus,
    pub blobs: Blobs,
    pub functions: Functions,
    pub calls: Arc<Calls>,
    pub actors: ActorStore,
    pub jobs: JobStore,
}

/// The result of [`Collector::collect_everywhere`].
pub struct ClusterCollection {
    /// Sorted by node.
    pub nodes: Vec<(NodeId, Result<FreedSpace, CollectError>)>,
    /// `None` if there is no bucket.
    pub bucket: Option<Result<FreedSpace, CollectError>>,
}

/// The handle of the garbage collector. Cheap to clone.
#[derive(Clone)]
pub struct Collector {
    node: Arc<CollectorSetup>,
    /// Held during a collection, because a second one would prune the versions that step 5 needs.
    schedule: Arc<tokio::sync::Mutex<BucketSchedule>>,
    absent: Arc<Mutex<AbsentMembers>>,
    inbound: Arc<Semaphore>,
}

impl Collector {
    /// Starts to serve other nodes. Nothing is collected periodically until [`Self::run`] is polled.
    pub fn start(setup: CollectorSetup) -> Self {
        let collector = Self {
            node: Arc::new(setup),
            schedule: Arc::default(),
            absent: Arc::default(),
            inbound: Arc::new(Semaphore::new(MAX_INBOUND_REQUESTS)),
        };
        collector.node.net.register(ServiceId::Gc, Arc::new(collector.clone()));
        collector
    }

    /// Collects periodically, until the future is dropped.
    pub async fn run(self) {
        tokio::join!(
            self.mark_membership(),
            self.collect_forever(),
            self.release_versions_forever(),
            self.delete_actor_copies_forever()
        );
    }

    async fn collect_forever(&self) {
        let mut last_error = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let error = self.collect_periodically().await.err().map(|error| error.to_string());
            ::metrics::gauge!(metrics::FAILING).set(u8::from(error.is_some()));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(error, "garbage collection is suspended");
            }
            last_error = error;
        }
    }

    async fn collect_periodically(&self) -> Result<(), CollectError> {
        let mut schedule = self.schedule.lock().await;
        let is_leader = self.node.consensus.status().leader == Some(self.node.me);
        let disk = self.sweep_disk(&mut schedule, is_leader).await;
        if !is_leader || !self.node.blobs.has_bucket() {
            return disk.map(drop);
        }
        disk?;
        self.sweep_bucket_if_due(&mut schedule).await
    }

    /// Collects on all members and in the bucket now.
    pub async fn collect_everywhere(&self) -> ClusterCollection {
        let CollectorSetup { me, net, consensus, blobs, .. } = &*self.node;
        // First, so that the others find the artifacts that this node has released.
        let own = self.collect_now(true).await;
        let deadline = Instant::now() + COLLECT_TIMEOUT;
        let collect_on = |node| async move {
            let reply =
                net.request(node, ServiceId::Gc, &GcRequest::Collect, Bytes::new(), deadline).await;
            let reply = reply.map_err(CollectError::Request);
            (node, reply.and_then(|reply| Ok(decode("freed space", &reply.head)?)))
        };
        let members = consensus.members().into_iter().map(|member| member.node);
        let mut nodes = join_all(members.filter(|node| node != me).map(collect_on)).await;
        nodes.push((*me, own));
        nodes.sort_by_key(|(node, _)| *node);
        let sweep = async { self.sweep_bucket(&mut *self.schedule.lock().await).await };
        let bucket = if blobs.has_bucket() { Some(with_timeout(sweep).await) } else { None };
        ClusterCollection { nodes, bucket }
    }

    /// One node per collection `releases` versions and artifacts.
    async fn collect_now(&self, releases: bool) -> Result<FreedSpace, CollectError> {
        with_timeout(async {
            if releases {
                self.release_versions(&mut VersionWitnesses::new()).await?;
            }
            let mut schedule = self.schedule.lock().await;
            self.read_barrier().await?;
            self.sweep_disk(&mut schedule, releases).await
        })
        .await
    }

    /// Runs work that is proportional to the size of the registry, or that blocks on the disk.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CollectorSetup) -> T + Send + 'static,
    ) -> Result<T, CollectError> {
        let node = self.node.clone();
        Ok(self.node.net.runtime().spawn_blocking(move || work(&node)).await?)
    }
}

async fn with_timeout(
    work: impl Future<Output = Result<FreedSpace, CollectError>>,
) -> Result<FreedSpace, CollectError> {
    tokio::time::timeout(COLLECT_TIMEOUT, work).await.map_err(|_| CollectError::TimedOut)?
}
