//! The driver's inbox, and the state that it shares with its handles.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::budget::ByteBudget;
use faasm_wire::calls::records::{CallRow, ListRows};
use faasm_wire::state::replicas::ReplicaMessage;
use faasm_wire::state::shards::{SHARDS, ShardChange, ShardId};
use faasm_wire::state::{ListValues, OpRejection, OwnerRequest, OwnerResponse};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::health::ReplicaHealth;
use super::hosted_replica::PrimaryHistory;
use super::listing::ValuePage;
use super::own_writes::OwnWrites;
use super::pending_ops::{OpReplyTarget, PendingOp};
use super::read_signal::ReadSignal;
use super::rebuild::RebuildResult;
use super::row_ops::RowPage;
use crate::attempts::is_write;
use crate::replica::ProposalOutcome;
use crate::store::{CheckpointSummary, ShardStore, StoreError};

const ENQUEUE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The most repairs that run for reads at once. Each holds a few MiB.
const MAX_READ_REPAIRS: usize = 16;

pub type CheckpointOutcome = Result<CheckpointSummary, StoreError>;

/// Numbers the drivers of this process, so that a driver can ignore the results of work that an
/// earlier one started.
pub type ShardDriverGeneration = u32;

/// An event or request for the driver.
pub enum ShardInput {
    /// An operation on a key for which this node may be the primary.
    Op(Box<PendingOp>),
    /// Lists values on the shards that this node serves.
    List(ListValues, oneshot::Sender<ValuePage>),
    /// Requests these users' usage on the shards that this node serves.
    Usage(Vec<String>, oneshot::Sender<Vec<u64>>),
    /// Reports users' usage on the shards of another node.
    RemoteUsage(NodeId, Vec<(String, u64)>),
    /// Reports how many more bytes of metadata fit on another node.
    SpareMetadata(NodeId, u64),
    /// Requests up to this many rows of calls that have no coordinator.
    OrphanedRows(usize, oneshot::Sender<Vec<CallRow>>),
    /// Lists rows on the shards that this node serves.
    ListRows(Box<ListRows>, oneshot::Sender<RowPage>),
    /// Deletes the rows of a user's requests before a time, in microseconds.
    DeleteRows(String, u64),
    /// Messages from the replicas on another node, and their total payload size.
    Messages(NodeId, Vec<(ReplicaMessage, Bytes)>, usize),
    TableChanged,
    /// The read barrier that a replica requested at this revision of its shard has completed.
    TableConfirmed(ShardId, u64),
    /// A connection to this node was established.
    Connected(NodeId),
    /// A proposal by this node has an outcome.
    Proposed(ShardChange, ProposalOutcome),
    /// A checkpoint has completed or failed.
    Checkpoint(ShardDriverGeneration, CheckpointOutcome),
    /// Rebuilt replicas were synced to disk.
    RebuildFinished(ShardDriverGeneration, RebuildResult),
    ReadFailed(ShardId, StoreError),
    /// The store needs a checkpoint to repair a replica.
    CheckpointRequested,
    /// Asks the primary for a record at which the replicas compute their digests.
    StartDigest(ShardId, oneshot::Sender<u64>),
    /// This replica's digest at a record differs from that of a majority.
    Outvoted(ShardId, u64, oneshot::Sender<()>),
    Stop,
    #[cfg(test)]
    Panic,
}

impl ShardInput {
    /// Whether it can be handled while a commit is in flight, and so may overtake other inputs.
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Op(op) => !is_write(&op.request.op),
            Self::List(..) | Self::ListRows(..) | Self::Usage(..) => true,
            _ => false,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Op(op) => op.body.len(),
            Self::Messages(_, _, bytes) => *bytes,
            _ => 0,
        }
    }
}

/// The state that the driver shares with its handles. It survives restarts of the driver.
pub struct ShardDriverShared {
    inbox: SyncSender<ShardInput>,
    pub(super) read_signal: ReadSignal,
    /// The total payload of the queued inputs.
    pub(super) queued_bytes: Arc<ByteBudget>,
    /// The epoch in which this node serves each shard; 0 where it does not.
    serving: Vec<AtomicU64>,
    /// How many more bytes of metadata fit on this node, as of the driver's last tick.
    pub(super) spare_metadata: AtomicU64,
    stopped: AtomicBool,
    /// Why the write-ahead log or the driver has failed, if it has.
    failure: OnceLock<String>,
    pub(super) history: PrimaryHistory,
    pub(super) health: Mutex<ReplicaHealth>,
    /// The store of the running driver.
    pub(super) store: Mutex<Weak<ShardStore>>,
    pub(super) own_writes: OwnWrites,
    pub(super) read_repairs: Semaphore,
    /// Lets one moved replica at a time have its primary verified.
    pub(super) departure_checks: Semaphore,
    /// Wakes a simulated driver, which cannot block on the inbox.
    #[cfg(test)]
    pub input_queued: tokio::sync::Notify,
    /// Makes the watchers panic.
    #[cfg(test)]
    watcher_panic: tokio::sync::Notify,
}

impl ShardDriverShared {
    pub fn new(inbox: SyncSender<ShardInput>, queued_bytes: Arc<ByteBudget>) -> Arc<Self> {
        let serving = (0..SHARDS).map(|_| AtomicU64::new(0)).collect();
        let stopped = AtomicBool::new(false);
        let (failure, history) = (OnceLock::new(), PrimaryHistory::default());
        Arc::new(Self {
            inbox,
            read_signal: ReadSignal::default(),
            queued_bytes,
            serving,
            spare_metadata: AtomicU64::new(u64::MAX),
            stopped,
            failure,
            history,
            health: Mutex::default(),
            store: Mutex::default(),
            own_writes: OwnWrites::default(),
            read_repairs: Semaphore::new(MAX_READ_REPAIRS),
            departure_checks: Semaphore::new(1),
            #[cfg(test)]
            input_queued: tokio::sync::Notify::new(),
            #[cfg(test)]
            watcher_panic: tokio::sync::Notify::new(),
        })
    }

    /// Queues an input, or returns it if the inbox is full.
    pub fn try_enqueue(&self, input: ShardInput) -> Result<(), ShardInput> {
        let bytes = input.bytes() as u64;
        if !self.queued_bytes.try_acquire(bytes) {
            return Err(input);
        }
        #[cfg(test)]
        self.input_queued.notify_one();
        let is_read = input.is_read();
        let sent = self.inbox.try_send(input);
        if is_read {
            self.read_signal.raise();
        }
        sent.map_err(|error| {
            self.queued_bytes.release(bytes);
            match error {
                TrySendError::Full(input) | TrySendError::Disconnected(input) => input,
            }
        })
    }

    /// Queues an input that must not be lost, waiting while the inbox is full.
    pub async fn enqueue(&self, mut input: ShardInput) {
        while let Err(rejected) = self.try_enqueue(input) {
            if self.stopped() {
                return;
            }
            input = rejected;
            tokio::time::sleep(ENQUEUE_RETRY_DELAY).await;
        }
    }

    /// Queues an operation again after it has waited, or rejects it if the inbox is full.
    pub fn requeue(&self, op: PendingOp) {
        if let Err(ShardInput::Op(op)) = self.try_enqueue(ShardInput::Op(Box::new(op))) {
            op.reject(OpRejection::Unavailable("the primary is overloaded".into()));
        }
    }

    /// The epoch in which this node serves a shard; 0 if it does not.
    pub fn serving(&self, shard: ShardId) -> u64 {
        self.serving.get(usize::from(shard.0)).map_or(0, |epoch| epoch.load(Ordering::Acquire))
    }

    /// Records a failure that only a restart of the node can fix.
    pub fn fail(&self, reason: &str) {
        // Only the first reason is kept.
        let _ = self.failure.set(reason.to_owned());
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Records that the driver has failed and will not be restarted.
    pub fn fail_permanently(&self, reason: &str) {
        self.fail(reason);
        self.stopped.store(true, Ordering::Release);
    }

    /// Whether the node is stopping or the driver has failed permanently.
    pub fn stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Marks all shards as not served, and withdraws the store from readers.
    pub fn stop_serving(&self) {
        self.serving.iter().for_each(|epoch| epoch.store(0, Ordering::Release));
        *self.store.lock() = Weak::new();
    }

    /// The rejection for an operation that could not be queued.
    fn rejection(&self) -> OpRejection {
        OpRejection::Unavailable(match self.failure() {
            Some(reason) => format!("the state on this node is unavailable: {reason}"),
            None => "the primary is overloaded".into(),
        })
    }

    /// Publishes the epoch in which this node serves a shard, or 0 if it does not.
    pub fn set_serving(&self, shard: ShardId, epoch: u64) {
        if let Some(serving) = self.serving.get(usize::from(shard.0)) {
            serving.store(epoch, Ordering::Release);
        }
    }
}

/// The handle to this node's shard driver. Cheap to clone.
#[derive(Clone)]
pub struct ShardDriverHandle {
    shared: Arc<ShardDriverShared>,
}

impl ShardDriverHandle {
    pub fn new(shared: Arc<ShardDriverShared>) -> Self {
        Self { shared }
    }

    /// Performs an operation with this node as the primary, and waits for the reply.
    pub async fn request(
        &self,
        request: OwnerRequest,
        body: Bytes,
        deadline: Instant,
    ) -> (OwnerResponse, Bytes) {
        let (reply, response) = oneshot::channel();
        self.submit(PendingOp::new(request, body, deadline, OpReplyTarget::Local(reply)));
        let reason = "the primary dropped the operation without replying";
        let rejected = || OwnerResponse::Rejected(OpRejection::Unavailable(reason.into()));
        response.await.unwrap_or_else(|_| (rejected(), Bytes::new()))
    }

    /// Queues an operation, or rejects it if the inbox is full.
    pub fn submit(&self, op: PendingOp) {
        if let Err(ShardInput::Op(op)) = self.shared.try_enqueue(ShardInput::Op(Box::new(op))) {
            op.reject(self.shared.rejection());
        }
    }

    /// Sends a request to the driver, and waits for the reply. Returns `None` if it is overloaded.
    pub async fn query<T>(
        &self,
        to_input: impl FnOnce(oneshot::Sender<T>) -> ShardInput,
    ) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.shared.try_enqueue(to_input(reply)).ok()?;
        response.await.ok()
    }

    /// Lists values on the shards that this node serves.
    pub async fn list(&self, list: ListValues) -> Option<ValuePage> {
        self.query(|reply| ShardInput::List(list, reply)).await
    }

    /// The store of this node's replicas, including followers. Hold it for one read only, because a
    /// restart of the driver waits for it.
    pub fn store(&self) -> Option<Arc<ShardStore>> {
        self.shared.store.lock().upgrade()
    }

    /// The payloads of this node's large writes in flight.
    pub fn own_writes(&self) -> &OwnWrites {
        &self.shared.own_writes
    }

    /// Queues an input, or drops it if the inbox is full.
    pub fn send(&self, input: ShardInput) {
        let _ = self.shared.try_enqueue(input);
    }

    /// Queues an input. Returns `false` if the inbox is full.
    pub fn try_send(&self, input: ShardInput) -> bool {
        self.shared.try_enqueue(input).is_ok()
    }

    /// Why the write-ahead log or the driver has failed, if it has.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure()
    }

    /// How many more bytes of metadata fit on this node.
    pub fn spare_metadata(&self) -> u64 {
        self.shared.spare_metadata.load(Ordering::Relaxed)
    }

    pub fn health(&self) -> ReplicaHealth {
        self.shared.health.lock().clone()
    }

    pub fn stop(&self) {
        self.shared.stopped.store(true, Ordering::Release);
        self.send(ShardInput::Stop);
    }

    #[cfg(test)]
    pub fn watcher_panic(&self) -> &tokio::sync::Notify {
        &self.shared.watcher_panic
    }
}
