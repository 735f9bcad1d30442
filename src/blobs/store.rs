//! Puts and gets on the disks of the nodes. Performs the I/O for the decisions of
//! [`plan`](super::plan).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::actor::RepairHandle;
use super::blocking::blocking;
use super::index::BlobRole;
use super::local::LocalBlobs;
use super::locks::{BlobGuard, BlobLocks};
use super::members::BlobMembers;
use super::plan::{CopyRefusal, GetPlan, PutPlan};
use super::remote::RemoteBlobs;
use super::round::RepairRounds;
use super::transfer::{self, TransferBudget};
use super::transfer_error::TransferError;
use super::{BlobError, MAX_BLOB, metrics};
use crate::config::BlobOptions;
use crate::id::{BlobHash, NodeId};

/// Further puts wait. Each put holds its bytes in memory until its last replica is stored.
pub const PUTS: usize = 64;
/// Further fetches wait.
pub const FETCHES: usize = 64;

/// The backend from which the scrubber restores local blobs.
pub trait BlobSource: Send + Sync + 'static {
    fn local(&self) -> &LocalBlobs;

    /// Restores a corrupt or missing blob that this node should store. Returns false if there was
    /// no need to.
    fn heal(&self, hash: BlobHash, deadline: Instant) -> BoxFuture<'_, Result<bool, BlobError>>;
}

pub struct BlobStore {
    pub(super) members: BlobMembers,
    pub(super) local: LocalBlobs,
    pub(super) repairs: RepairHandle,
    pub(super) rounds: RepairRounds,
    remote: Arc<dyn RemoteBlobs>,
    /// Coalesces concurrent fetches of a blob: the waiters then find it on the local disk.
    flights: BlobLocks,
    fetches: Semaphore,
    receiving: TransferBudget,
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
        let rounds =
            RepairRounds { local: local.clone(), members: members.clone(), remote: remote.clone() };
        Ok(Arc::new(Self {
            members,
            local,
            repairs: RepairHandle::start(rounds.clone()).await?,
            rounds,
            remote,
            flights: BlobLocks::default(),
            fetches: Semaphore::new(FETCHES),
            receiving: TransferBudget::new(),
            puts: Arc::new(Semaphore::new(PUTS)),
        }))
    }

    /// Stores bytes on their targets; see [`Blobs::put`](super::Blobs::put).
    pub async fn put(
        self: &Arc<Self>,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<BlobHash, BlobError> {
        let (turn, hash) = begin_put(&self.puts, &bytes, deadline, self.local.runtime()).await?;
        let turn = Arc::new(turn);
        let mut targets = self.members.targets(&hash);
        let result = loop {
            let result = self.put_on(hash, bytes.clone(), &targets, deadline, turn.clone()).await;
            // A leaving target rejects the blob, so retry if the targets have changed.
            let now = self.members.targets(&hash);
            if result.is_ok() || now == targets || Instant::now() >= deadline {
                break result;
            }
            targets = now;
        };
        count_put(&result);
        result.map(|()| hash)
    }

    /// Whether no put is in flight.
    pub fn is_idle(&self) -> bool {
        self.puts.available_permits() == PUTS
    }

    async fn put_on(
        self: &Arc<Self>,
        hash: BlobHash,
        bytes: Bytes,
        targets: &[NodeId],
        deadline: Instant,
        turn: Arc<OwnedSemaphorePermit>,
    ) -> Result<(), BlobError> {
        if targets == [self.members.me] {
            // With no other replica, the disk's own error is clearer than a quorum error.
            return self.write_here(hash, bytes, deadline).await;
        }
        let (tell, told) = oneshot::channel();
        let put = PutTask { hash, bytes, targets: targets.to_vec(), deadline, _turn: turn };
        self.local.runtime().spawn(self.clone().spread(put, tell));
        let abandoned = || BlobError::Io("the write task failed; see the node's log".into());
        told.await.unwrap_or_else(|_| Err(abandoned()))
    }

    /// Reads a blob; see [`Blobs::get`](super::Blobs::get).
    pub async fn get(&self, hash: BlobHash, deadline: Instant) -> Result<Bytes, BlobError> {
        let mut plan = GetPlan::new(hash, self.sources(&hash));
        let got = tokio::time::timeout_at(deadline.into(), self.look(hash, deadline, &mut plan));
        let (from, result) = match got.await {
            Ok(Some(FoundSource::Here(bytes))) => (metrics::FROM_HERE, Ok(bytes)),
            Ok(Some(FoundSource::Fetched(bytes, _flight))) => {
                // A slow local disk must not fail a read whose fetch met the deadline.
                let kept = self.keep(hash, &bytes);
                let _ = tokio::time::timeout_at(deadline.into(), kept).await;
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
    async fn spread(self: Arc<Self>, put: PutTask, tell: oneshot::Sender<Result<(), BlobError>>) {
        let mut plan = PutPlan::new(&put.targets);
        let (mut tell, mut missed) = (Some(tell), Vec::new());
        let mut copies: FuturesUnordered<_> =
            put.targets.iter().map(|node| self.copy(&put, *node)).collect();
        while let Some((node, copy)) = copies.next().await {
            if let Err(CopyRefusal { why, .. }) = &copy {
                tracing::info!(blob = %put.hash, why, "failed to store a blob replica");
                missed.push(node);
            }
            if let Some(result) = plan.answered(node, copy)
                && let Some(tell) = tell.take()
            {
                let _ = tell.send(result);
            }
        }
        // Repair needs at least one replica to copy from.
        for node in missed.into_iter().filter(|_| plan.is_somewhere()) {
            if node == self.members.me {
                self.local.lost(put.hash);
            } else {
                self.repairs.missed(node);
            }
        }
    }

    async fn copy(&self, put: &PutTask, node: NodeId) -> (NodeId, Result<(), CopyRefusal>) {
        let (hash, bytes) = (put.hash, put.bytes.clone());
        let done = if node == self.members.me {
            let written = self.write_here(hash, bytes, put.deadline).await;
            written.map_err(|error| match error {
                BlobError::Full(why) => CopyRefusal { why: format!("{node}: {why}"), full: true },
                error => CopyRefusal { why: format!("{node}: {error}"), full: false },
            })
        } else {
            let offered = transfer::offer(&*self.remote, node, hash, &bytes, put.deadline).await;
            offered.map_err(|error| {
                let full = matches!(error, TransferError::Full(_));
                CopyRefusal { why: error.told(node), full }
            })
        };
        (node, done)
    }

    async fn write_here(
        &self,
        hash: BlobHash,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<(), BlobError> {
        let written = async {
            let room = self.local.room(bytes.len() as u64).await?;
            self.local.keep(hash, bytes, room).await
        };
        match tokio::time::timeout_at(deadline.into(), written).await {
            Ok(result) => result,
            Err(_) => Err(BlobError::TimedOut("the write to disk did not complete".to_owned())),
        }
    }

    async fn look(
        &self,
        hash: BlobHash,
        deadline: Instant,
        plan: &mut GetPlan,
    ) -> Option<FoundSource> {
        if let Some(bytes) = self.read_here(&hash, plan).await {
            return Some(FoundSource::Here(bytes));
        }
        let flight = self.flights.lock(hash).await;
        if self.local.len_of(&hash).is_some()
            && let Some(bytes) = self.read_here(&hash, plan).await
        {
            return Some(FoundSource::Here(bytes));
        }
        if let Some(bytes) = self.fetch(hash, deadline, plan).await {
            return Some(FoundSource::Fetched(bytes, flight));
        }
        // The blob may have been stored here while the other nodes were being tried.
        self.local.len_of(&hash)?;
        self.read_here(&hash, plan).await.map(FoundSource::Here)
    }

    async fn fetch(&self, hash: BlobHash, deadline: Instant, plan: &mut GetPlan) -> Option<Bytes> {
        let _turn = self.fetches.acquire().await.ok()?;
        while let Some(node) = plan.next() {
            match transfer::fetch(&*self.remote, node, hash, &self.receiving, deadline).await {
                Ok(bytes) => return Some(bytes),
                Err(error @ TransferError::NotFound) => plan.lacks(error.told(node)),
                Err(error) => plan.failed(error.told(node)),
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

    async fn replace(&self, hash: BlobHash, deadline: Instant) -> Result<bool, BlobError> {
        let _flight = self.flights.lock(hash).await;
        if self.members.role(&hash) != BlobRole::Target
            || matches!(self.local.read(&hash).await, Ok(Some(_)))
        {
            self.local.not_lost(&hash);
            return Ok(false);
        }
        // Do not fetch the blob if the disk is full.
        drop(self.local.room(0).await?);
        let mut plan = GetPlan::new(hash, self.sources(&hash));
        let Some(bytes) = self.fetch(hash, deadline, &mut plan).await else {
            if plan.is_nowhere() {
                tracing::error!(blob = %hash, "a blob is lost: no node has a replica of it");
                self.local.not_lost(&hash);
            }
            return Err(plan.not_found());
        };
        let room = self.local.room(bytes.len() as u64).await?;
        self.local.keep(hash, bytes, room).await?;
        Ok(true)
    }

    async fn read_here(&self, hash: &BlobHash, plan: &mut GetPlan) -> Option<Bytes> {
        match self.local.read(hash).await {
            Ok(found) => found,
            Err(error) => {
                plan.failed(format!("{}: {error}", self.members.me));
                None
            }
        }
    }

    /// Stores a fetched blob durably if this node is a target, and caches it otherwise. A disk
    /// error is only logged, because the read has already succeeded.
    async fn keep(&self, hash: BlobHash, bytes: &Bytes) {
        let bytes = bytes.clone();
        let kept = match self.members.role(&hash) {
            BlobRole::Target => match self.local.room(bytes.len() as u64).await {
                Ok(room) => self.local.keep(hash, bytes, room).await,
                Err(error) => Err(error),
            },
            BlobRole::Surplus | BlobRole::Cached => self.local.cache(hash, bytes).await,
        };
        if let Err(error) = kept {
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
            let late = || BlobError::TimedOut(format!("{hash}: no replica was received"));
            let replaced = tokio::time::timeout_at(deadline.into(), self.replace(hash, deadline));
            replaced.await.unwrap_or_else(|_| Err(late()))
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
        return Err(BlobError::TooBig(bytes.len() as u64));
    }
    let late = || BlobError::TimedOut("too many blob writes are in flight".into());
    let turn = tokio::time::timeout_at(deadline.into(), puts.clone().acquire_owned());
    let turn = turn.await.map_err(|_| late())?.map_err(|_| late())?;
    let bytes = bytes.clone();
    let hash = blocking(runtime, move || Ok(BlobHash::of(&bytes))).await?;
    Ok((turn, hash))
}

pub fn count_put(result: &Result<(), BlobError>) {
    let count = if result.is_ok() { metrics::PUTS } else { metrics::PUT_FAILURES };
    ::metrics::counter!(count).increment(1);
}

enum FoundSource {
    Here(Bytes),
    /// The guard makes concurrent readers wait until the blob is stored locally.
    Fetched(Bytes, BlobGuard),
}

struct PutTask {
    hash: BlobHash,
    bytes: Bytes,
    targets: Vec<NodeId>,
    deadline: Instant,
    _turn: Arc<OwnedSemaphorePermit>,
}
