//! Puts and gets on the disks of the nodes: the I/O for the decisions of [`plan`](super::plan).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_config::BlobOptions;
use faasm_types::id::{BlobHash, NodeId};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout_at;

use super::actor::RepairHandle;
use super::blocking::blocking;
use super::index::BlobRole;
use super::local::LocalBlobs;
use super::locks::{BlobGuard, BlobLocks};
use super::members::BlobMembers;
use super::plan::{BlobReplicaFailure, GetPlan, PutPlan};
use super::remote::RemoteBlobs;
use super::round::RepairRounds;
use super::transfer::{self, TransferBudget};
use super::transfer_error::TransferError;
use super::{BlobError, MAX_BLOB, metrics};

/// Further puts wait. Each put holds its bytes in memory until its last replica is stored.
pub const MAX_CONCURRENT_PUTS: usize = 64;
/// Further fetches wait.
pub const MAX_CONCURRENT_FETCHES: usize = 64;

/// The backend from which the scrubber restores local blobs.
pub trait BlobSource: Send + Sync + 'static {
    fn local(&self) -> &LocalBlobs;

    /// Restores a corrupt or missing blob. Returns false if this node does not need it restored.
    fn heal(&self, hash: BlobHash, deadline: Instant) -> BoxFuture<'_, Result<bool, BlobError>>;
}

pub struct BlobStore {
    pub(super) members: BlobMembers,
    pub(super) local: LocalBlobs,
    pub(super) repairs: RepairHandle,
    pub(super) rounds: RepairRounds,
    remote: Arc<dyn RemoteBlobs>,
    /// Coalesces concurrent fetches of a blob: the waiters then find it on the local disk.
    fetch_locks: BlobLocks,
    fetches: Semaphore,
    receive_budget: TransferBudget,
    puts: Arc<Semaphore>,
}

impl BlobStore {
    /// Opens the directory and starts repair.
    pub async fn start(
        members: BlobMembers,
        dir: PathBuf,
        options: &BlobOptions,
        remote: Arc<dyn RemoteBlobs>,
        runtime: Handle,
    ) -> Result<Arc<Self>, BlobError> {
        let roles = members.clone();
        let local =
            LocalBlobs::open(dir, Arc::new(move |hash| roles.role(hash)), options, runtime).await?;
        let rounds = RepairRounds {
            local: local.clone(),
            members: members.clone(),
            remote: remote.clone(),
            rate: options.repair_rate,
        };
        Ok(Arc::new(Self {
            members,
            local,
            repairs: RepairHandle::start(rounds.clone()).await?,
            rounds,
            remote,
            fetch_locks: BlobLocks::default(),
            fetches: Semaphore::new(MAX_CONCURRENT_FETCHES),
            receive_budget: TransferBudget::new(options.transfer_bytes),
            puts: Arc::new(Semaphore::new(MAX_CONCURRENT_PUTS)),
        }))
    }

    /// Stores bytes on their targets; see [`Blobs::put`](super::Blobs::put).
    pub async fn put(
        self: &Arc<Self>,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<BlobHash, BlobError> {
        let (permit, hash) = begin_put(&self.puts, &bytes, deadline, self.local.runtime()).await?;
        let permit = Arc::new(permit);
        let mut targets = self.members.targets(&hash);
        let result = loop {
            let result =
                self.put_to_targets(hash, bytes.clone(), &targets, deadline, permit.clone()).await;
            // A leaving target rejects the blob, so retry if the targets have changed.
            let current_targets = self.members.targets(&hash);
            if result.is_ok() || current_targets == targets || Instant::now() >= deadline {
                break result;
            }
            targets = current_targets;
        };
        count_put(&result);
        result.map(|()| hash)
    }

    /// Whether no put is in flight.
    pub fn is_idle(&self) -> bool {
        self.puts.available_permits() == MAX_CONCURRENT_PUTS
    }

    async fn put_to_targets(
        self: &Arc<Self>,
        hash: BlobHash,
        bytes: Bytes,
        targets: &[NodeId],
        deadline: Instant,
        permit: Arc<OwnedSemaphorePermit>,
    ) -> Result<(), BlobError> {
        if targets == [self.members.me] {
            // With no other replica, the disk's own error is clearer than a quorum error.
            return self.write_local(hash, bytes, deadline).await;
        }
        let (result_tx, result_rx) = oneshot::channel();
        let put = PutTask { hash, bytes, targets: targets.to_vec(), deadline, _permit: permit };
        self.local.runtime().spawn(self.clone().replicate(put, result_tx));
        let abandoned = || BlobError::Io("the write task failed; see the node's log".into());
        result_rx.await.unwrap_or_else(|_| Err(abandoned()))
    }

    /// Reads a blob; see [`Blobs::get`](super::Blobs::get).
    pub async fn get(&self, hash: BlobHash, deadline: Instant) -> Result<Bytes, BlobError> {
        let mut plan = GetPlan::new(hash, self.sources(&hash));
        let lookup = timeout_at(deadline.into(), self.read_or_fetch(hash, deadline, &mut plan));
        let (from, result) = match lookup.await {
            Ok(Some(LocatedBlob::Local(bytes))) => (metrics::FROM_HERE, Ok(bytes)),
            Ok(Some(LocatedBlob::Fetched(bytes, _fetch_lock))) => {
                // A slow local disk must not fail a read whose fetch met the deadline.
                let stored = self.store_fetched(hash, &bytes);
                let _ = timeout_at(deadline.into(), stored).await;
                (metrics::FROM_PEER, Ok(bytes))
            }
            Ok(None) if Instant::now() < deadline => (metrics::FROM_NOWHERE, Err(plan.not_found())),
            Ok(None) | Err(_) => (metrics::FROM_NOWHERE, Err(plan.timed_out())),
        };
        ::metrics::counter!(metrics::READS, "from" => from).increment(1);
        result
    }

    /// Writes all replicas, and sends the result as soon as it is known. Continues with the
    /// remaining replicas even if the caller has been cancelled.
    async fn replicate(
        self: Arc<Self>,
        put: PutTask,
        result_tx: oneshot::Sender<Result<(), BlobError>>,
    ) {
        let mut plan = PutPlan::new(&put.targets);
        let (mut result_tx, mut missed) = (Some(result_tx), Vec::new());
        let mut writes: FuturesUnordered<_> =
            put.targets.iter().map(|node| self.write_replica(&put, *node)).collect();
        while let Some((node, outcome)) = writes.next().await {
            if let Err(BlobReplicaFailure { reason, .. }) = &outcome {
                tracing::info!(blob = %put.hash, reason, "failed to store a blob replica");
                missed.push(node);
            }
            if let Some(result) = plan.record_result(node, outcome)
                && let Some(result_tx) = result_tx.take()
            {
                let _ = result_tx.send(result);
            }
        }
        // Repair needs at least one replica to copy from.
        for node in missed.into_iter().filter(|_| plan.has_replica()) {
            if node == self.members.me {
                self.local.mark_lost(put.hash);
            } else {
                self.repairs.report_missed_replica(node);
            }
        }
    }

    async fn write_replica(
        &self,
        put: &PutTask,
        node: NodeId,
    ) -> (NodeId, Result<(), BlobReplicaFailure>) {
        let (hash, bytes) = (put.hash, put.bytes.clone());
        let result = if node == self.members.me {
            let written = self.write_local(hash, bytes, put.deadline).await;
            written.map_err(|error| {
                let (reason, is_disk_full) = match error {
                    BlobError::Full(reason) => (reason, true),
                    error => (error.to_string(), false),
                };
                BlobReplicaFailure { reason: format!("{node}: {reason}"), is_disk_full }
            })
        } else {
            let uploaded = transfer::upload(&*self.remote, node, hash, &bytes, put.deadline).await;
            uploaded.map_err(|error| {
                let is_disk_full = matches!(error, TransferError::Full(_));
                BlobReplicaFailure { reason: error.describe(node), is_disk_full }
            })
        };
        (node, result)
    }

    async fn write_local(
        &self,
        hash: BlobHash,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<(), BlobError> {
        let timed_out = |_| BlobError::TimedOut("the write to disk did not complete".to_owned());
        timeout_at(deadline.into(), self.persist(hash, bytes)).await.map_err(timed_out)?
    }

    async fn persist(&self, hash: BlobHash, bytes: Bytes) -> Result<(), BlobError> {
        let reservation = self.local.reserve(bytes.len() as u64).await?;
        self.local.persist(hash, bytes, reservation).await
    }

    async fn read_or_fetch(
        &self,
        hash: BlobHash,
        deadline: Instant,
        plan: &mut GetPlan,
    ) -> Option<LocatedBlob> {
        if let Some(bytes) = self.read_local(&hash, plan).await {
            return Some(LocatedBlob::Local(bytes));
        }
        let fetch_lock = self.fetch_locks.lock(hash).await;
        if self.local.len_of(&hash).is_some()
            && let Some(bytes) = self.read_local(&hash, plan).await
        {
            return Some(LocatedBlob::Local(bytes));
        }
        if let Some(bytes) = self.fetch(hash, deadline, plan).await {
            return Some(LocatedBlob::Fetched(bytes, fetch_lock));
        }
        // The blob may have been stored here while the other nodes were being tried.
        self.local.len_of(&hash)?;
        self.read_local(&hash, plan).await.map(LocatedBlob::Local)
    }

    async fn fetch(&self, hash: BlobHash, deadline: Instant, plan: &mut GetPlan) -> Option<Bytes> {
        let _permit = self.fetches.acquire().await.ok()?;
        while let Some(node) = plan.next_source() {
            match transfer::fetch(&*self.remote, node, hash, &self.receive_budget, deadline).await {
                Ok(bytes) => return Some(bytes),
                Err(error @ TransferError::NotFound) => plan.record_not_found(error.describe(node)),
                Err(error) => plan.record_failure(error.describe(node)),
            }
        }
        None
    }

    /// The peers that may have a blob, in the order in which to try them.
    fn sources(&self, hash: &BlobHash) -> Vec<NodeId> {
        let peers = self.remote.peers();
        let connected: Vec<NodeId> =
            peers.borrow().iter().filter(|(_, s)| s.up.is_some()).map(|(node, _)| *node).collect();
        self.members.sources(hash, &connected)
    }

    async fn restore(&self, hash: BlobHash, deadline: Instant) -> Result<bool, BlobError> {
        let _fetch_lock = self.fetch_locks.lock(hash).await;
        if self.members.role(&hash) != BlobRole::Target
            || matches!(self.local.read(&hash).await, Ok(Some(_)))
        {
            self.local.clear_lost(&hash);
            return Ok(false);
        }
        // Do not fetch the blob if the disk is full.
        drop(self.local.reserve(0).await?);
        let mut plan = GetPlan::new(hash, self.sources(&hash));
        let Some(bytes) = self.fetch(hash, deadline, &mut plan).await else {
            if plan.is_missing_everywhere() {
                tracing::error!(blob = %hash, "a blob is lost: no node has a replica of it");
                self.local.clear_lost(&hash);
            }
            return Err(plan.not_found());
        };
        self.persist(hash, bytes).await?;
        Ok(true)
    }

    async fn read_local(&self, hash: &BlobHash, plan: &mut GetPlan) -> Option<Bytes> {
        self.local.read(hash).await.unwrap_or_else(|error| {
            plan.record_failure(format!("{}: {error}", self.members.me));
            None
        })
    }

    /// Stores a fetched blob durably if this node is a target, and caches it otherwise. A disk
    /// error is only logged, because the read has already succeeded.
    async fn store_fetched(&self, hash: BlobHash, bytes: &Bytes) {
        let bytes = bytes.clone();
        let stored = match self.members.role(&hash) {
            BlobRole::Target => self.persist(hash, bytes).await,
            BlobRole::Surplus | BlobRole::Cached => self.local.cache(hash, bytes).await,
        };
        if let Err(error) = stored {
            tracing::warn!(blob = %hash, %error, "failed to store a fetched blob");
        }
    }
}

impl BlobSource for BlobStore {
    fn local(&self) -> &LocalBlobs {
        &self.local
    }

    fn heal(&self, hash: BlobHash, deadline: Instant) -> BoxFuture<'_, Result<bool, BlobError>> {
        Box::pin(async move {
            let timed_out = || BlobError::TimedOut(format!("{hash}: no replica was received"));
            let replaced = timeout_at(deadline.into(), self.restore(hash, deadline));
            replaced.await.unwrap_or_else(|_| Err(timed_out()))
        })
    }
}

/// Checks the size of a blob, waits for a put permit, and hashes the blob.
pub async fn begin_put(
    puts: &Arc<Semaphore>,
    bytes: &Bytes,
    deadline: Instant,
    runtime: &Handle,
) -> Result<(OwnedSemaphorePermit, BlobHash), BlobError> {
    if bytes.len() as u64 > MAX_BLOB {
        return Err(BlobError::TooLarge(bytes.len() as u64));
    }
    let timed_out = || BlobError::TimedOut("too many blob writes are in flight".into());
    let permit = timeout_at(deadline.into(), puts.clone().acquire_owned());
    let permit = permit.await.map_err(|_| timed_out())?.map_err(|_| timed_out())?;
    let bytes = bytes.clone();
    let hash = blocking(runtime, move || Ok(BlobHash::of(&bytes))).await?;
    Ok((permit, hash))
}

pub fn count_put(result: &Result<(), BlobError>) {
    let count = if result.is_ok() { metrics::PUTS } else { metrics::PUT_FAILURES };
    ::metrics::counter!(count).increment(1);
}

enum LocatedBlob {
    Local(Bytes),
    /// The guard makes concurrent readers wait until the blob is stored locally.
    Fetched(Bytes, BlobGuard),
}

struct PutTask {
    hash: BlobHash,
    bytes: Bytes,
    targets: Vec<NodeId>,
    deadline: Instant,
    _permit: Arc<OwnedSemaphorePermit>,
}
