//! The thread that drives this node's shard replicas: it passes events to them and performs their
//! effects. All shards share one thread, so that their log writes share an fsync (group commit) and
//! the events of each shard are totally ordered.
//!
//! | Modules | Purpose |
//! |---|---|
//! | `actor`, `watchers`, `metrics` | Supervision, changes in the cluster, and gauges |
//! | `effects`, `apply`, `rebuild`, `hosted_replica` | The work that the replicas request |
//! | `primary_ops`, `pending_ops`, `row_ops` | Operations at the primary |
//! | `read_leases`, `quota`, `listing` | Read leases, user quotas and listings at the primary |
//! | `recovery`, `retry_backoff`, `health` | The response to failures, and their report |
//! | `outbound`, `own_writes` | Replication messages |

pub(crate) mod actor;
mod apply;
mod effects;
pub mod health;
mod hosted_replica;
mod listing;
mod metrics;
pub(crate) mod outbound;
mod own_writes;
pub(crate) mod pending_ops;
mod primary_ops;
pub(crate) mod quota;
mod read_leases;
mod rebuild;
mod recovery;
mod retry_backoff;
pub(crate) mod row_ops;
#[cfg(test)]
mod tests;
mod watchers;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_consensus::Consensus;
use faasm_consensus::shards::table::ShardTable;
use faasm_net::Net;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::budget::ByteBudget;
use faasm_util::rlimits::FileSizeLimit;
use faasm_wire::calls::records::{CallRow, ListRows};
use faasm_wire::state::replicas::ReplicaMessage;
use faasm_wire::state::shards::{SHARDS, ShardChange, ShardId};
use faasm_wire::state::{ListValues, OpRejection, OwnerRequest, OwnerResponse};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::apply::PendingApplies;
use self::health::ReplicaHealth;
use self::hosted_replica::{HostedReplica, PrimaryHistory};
use self::listing::ValuePage;
use self::metrics::StateGauges;
use self::outbound::Outbound;
use self::own_writes::{OmittedWrites, OwnWrites};
use self::pending_ops::{OpReplyTarget, PendingOp};
use self::quota::{QuotaUsers, UserUsage};
use self::read_leases::ReadLeases;
use self::rebuild::{RebuildResult, ReplicaRebuild};
use crate::replica::{ProposalOutcome, ReplicaEvent, ReplicaRecord, TICK};
use crate::store::{LogWrite, ShardStore, StoreError, StoreOptions};

/// Inputs beyond this capacity are rejected.
pub const INBOX_CAPACITY: usize = 16_384;
/// The maximum number of inputs that are handled before their effects are performed.
const MAX_BATCH_INPUTS: usize = 1_024;
/// A batch also ends once its payloads reach this size, because they are synced together.
const MAX_BATCH_BYTES: usize = 4 << 20;
const ENQUEUE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often to run maintenance, such as expiring staged bytes and starting checkpoints.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// The time between checkpoints, unless the store needs one sooner.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// The index through which each log was compacted, and the errors of the replicas that failed.
pub type CheckpointOutcome = Result<(Vec<(ShardId, u64)>, Vec<StoreError>), StoreError>;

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
    /// Requests up to this many rows of calls that have no coordinator.
    OrphanedRows(usize, oneshot::Sender<Vec<CallRow>>),
    /// Lists rows on the shards that this node serves.
    ListRows(Box<ListRows>, oneshot::Sender<self::row_ops::RowPage>),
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
    Stop,
    #[cfg(test)]
    Panic,
}

impl ShardInput {
    fn bytes(&self) -> usize {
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
    /// The total payload of the queued inputs.
    queued_bytes: Arc<ByteBudget>,
    /// The epoch in which this node serves each shard; 0 where it does not.
    serving: Vec<AtomicU64>,
    stopped: AtomicBool,
    /// Why the write-ahead log or the driver has failed, if it has.
    failure: OnceLock<String>,
    pub(super) history: PrimaryHistory,
    pub(super) health: Mutex<ReplicaHealth>,
    /// The store of the running driver.
    store: Mutex<Weak<ShardStore>>,
    own_writes: OwnWrites,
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
            queued_bytes,
            serving,
            stopped,
            failure,
            history,
            health: Mutex::default(),
            store: Mutex::default(),
            own_writes: OwnWrites::default(),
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
        self.inbox.try_send(input).map_err(|error| {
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

/// Everything needed to create a driver. The supervisor keeps it for restarts.
#[derive(Clone)]
pub struct ShardDriverSetup {
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub store: StoreOptions,
    pub net: Net,
    /// Provides the shard table, sessions and locks.
    pub consensus: Consensus,
    /// Runs background tasks and blocking work.
    pub runtime: tokio::runtime::Handle,
    pub shared: Arc<ShardDriverShared>,
    /// The quota of each user, in bytes.
    pub user_bytes: u64,
    /// Users who have recently written to this node's shards.
    pub writers: QuotaUsers,
    /// Closes when the last clone of this setup is dropped.
    pub inbox: Arc<Mutex<Receiver<ShardInput>>>,
    /// The number of restarts so far.
    pub generation: ShardDriverGeneration,
}

/// Drives this node's shard replicas.
pub struct ShardDriver {
    pub(super) generation: ShardDriverGeneration,
    pub(super) me: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) store: Arc<ShardStore>,
    pub(super) net: Net,
    pub(super) consensus: Consensus,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) shared: Arc<ShardDriverShared>,
    /// The quota of each user, in bytes.
    pub(super) user_bytes: u64,
    pub(super) file_size_limit: Option<FileSizeLimit>,
    pub(super) replicas: BTreeMap<ShardId, HostedReplica>,
    pub(super) table: Arc<ShardTable>,
    /// The log writes of the next group commit.
    pub(super) writes: Vec<LogWrite>,
    /// The operation numbers to report to the replicas once `writes` are durable.
    pub(super) synced: Vec<(ShardId, u64)>,
    /// The replicas that have committed records to apply.
    pub(super) applying: BTreeMap<ShardId, PendingApplies>,
    pub(super) apply_next: ShardId,
    /// Followers that start to apply once they have acknowledged what they logged.
    pub(super) apply_after_acks: Vec<ShardId>,
    pub(super) rebuild: ReplicaRebuild,
    /// The messages to send at the end of this round.
    pub(super) outbound: Outbound,
    pub(super) omitted: OmittedWrites,
    /// Whether a replica has changed what the store must remember about it.
    pub(super) has_new_doubts: bool,
    /// The next batch is delayed until this time, so that more inputs accumulate.
    pub(super) batch_until: Instant,
    /// Why the write-ahead log has failed, which takes all replicas out of service.
    pub(super) failed: Option<String>,
    pub(super) started_at: Instant,
    pub(super) last_maintenance: Instant,
    pub(super) last_checkpoint: Instant,
    pub(super) checkpointing: bool,
    pub(super) leases: ReadLeases,
    pub(super) usage: UserUsage,
    pub(super) gauges: StateGauges,
    inbox: Arc<Mutex<Receiver<ShardInput>>>,
}

impl ShardDriver {
    pub fn new(setup: ShardDriverSetup, store: Arc<ShardStore>) -> Self {
        let now = Instant::now();
        Self {
            generation: setup.generation,
            me: setup.me,
            incarnation: setup.incarnation,
            store,
            net: setup.net,
            consensus: setup.consensus,
            runtime: setup.runtime,
            shared: setup.shared,
            user_bytes: setup.user_bytes,
            file_size_limit: FileSizeLimit::current(),
            replicas: BTreeMap::new(),
            table: Arc::new(ShardTable::default()),
            writes: Vec::new(),
            synced: Vec::new(),
            applying: BTreeMap::new(),
            apply_next: ShardId(0),
            apply_after_acks: Vec::new(),
            rebuild: ReplicaRebuild::default(),
            outbound: Outbound::default(),
            omitted: OmittedWrites::default(),
            has_new_doubts: false,
            batch_until: now,
            failed: None,
            started_at: now,
            last_maintenance: now,
            last_checkpoint: now,
            checkpointing: false,
            leases: ReadLeases::default(),
            usage: UserUsage::new(setup.writers),
            gauges: StateGauges::register(),
            inbox: setup.inbox,
        }
    }

    /// Runs until the driver is stopped.
    pub fn run(mut self) {
        *self.shared.store.lock() = Arc::downgrade(&self.store);
        let mut tick = Instant::now() + TICK;
        let mut has_more = false;
        while !self.shared.stopped() {
            let timeout = match has_more || !self.applying.is_empty() {
                true => Duration::ZERO,
                false => tick.saturating_duration_since(Instant::now()),
            };
            let input = self.inbox.lock().recv_timeout(timeout);
            match input {
                Ok(input) => {
                    std::thread::sleep(self.batch_until.saturating_duration_since(Instant::now()));
                    self.handle_batch(input);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let now = Instant::now();
            if now >= tick {
                tick = now + TICK;
                self.tick(now);
            }
            self.continue_applying(now);
            has_more = self.run_effects(now);
            has_more |= self.apply_on_followers(now);
        }
        self.shared.stop_serving();
        // A final checkpoint leaves little to replay at the next start.
        if self.failed.is_none()
            && !self.store.is_temporary()
            && let Err(error) = self.store.checkpoint(self.elapsed_ms(Instant::now()))
        {
            tracing::warn!(%error, "failed to write a final checkpoint; the log is intact");
        }
    }

    fn handle_batch(&mut self, first: ShardInput) {
        let now = Instant::now();
        let mut bytes = 0;
        let mut next = Some(first);
        for count in 1.. {
            let Some(input) = next.take() else { return };
            bytes += input.bytes();
            self.shared.queued_bytes.release(input.bytes() as u64);
            self.handle_input(input, now);
            if count >= MAX_BATCH_INPUTS || bytes >= MAX_BATCH_BYTES {
                return;
            }
            next = self.inbox.lock().try_recv().ok();
        }
    }

    fn handle_input(&mut self, input: ShardInput, now: Instant) {
        match input {
            ShardInput::Op(op) => self.handle_op(*op, now),
            ShardInput::List(list, reply) => self.list(list, reply),
            ShardInput::OrphanedRows(max, reply) => self.orphaned_rows(max, reply),
            ShardInput::ListRows(list, reply) => self.list_rows(*list, reply),
            ShardInput::DeleteRows(user, before_us) => self.delete_rows(&user, before_us, now),
            ShardInput::Usage(users, reply) => {
                let _ = reply.send(users.iter().map(|user| self.local_usage(user).0).collect());
            }
            ShardInput::RemoteUsage(node, used) => self.record_remote_usage(node, used, now),
            ShardInput::Messages(from, all, _) => {
                for (mut message, body) in all {
                    let body = self.shared.own_writes.restore(&mut message, body);
                    self.notify(message.shard, ReplicaEvent::Message { from, message, body }, now);
                }
            }
            ShardInput::TableChanged => self.on_table_changed(now),
            ShardInput::TableConfirmed(shard, revision) => {
                self.on_table_changed(now);
                self.notify(shard, ReplicaEvent::TableConfirmed { revision }, now);
            }
            ShardInput::Connected(node) => self.notify_all(&ReplicaEvent::Connected(node), now),
            ShardInput::Proposed(change, outcome) => {
                // The replica must see the new table before the outcome.
                self.on_table_changed(now);
                self.notify(change.shard, ReplicaEvent::Proposed { change, outcome }, now);
            }
            ShardInput::Checkpoint(generation, result) if generation == self.generation => {
                self.on_checkpoint(result, now)
            }
            ShardInput::RebuildFinished(generation, result) if generation == self.generation => {
                self.on_rebuild_finished(result, now)
            }
            ShardInput::Checkpoint(..) | ShardInput::RebuildFinished(..) => {}
            ShardInput::ReadFailed(shard, error) => self.on_read_error(shard, &error, now),
            ShardInput::Stop => {}
            #[cfg(test)]
            ShardInput::Panic => panic!("injected panic"),
        }
    }

    fn tick(&mut self, now: Instant) {
        self.notify_all(&ReplicaEvent::Tick, now);
        for hosted in self.replicas.values_mut() {
            hosted.ops.reject_expired(now);
        }
        self.update_health(now);
        if now.saturating_duration_since(self.last_maintenance) >= MAINTENANCE_INTERVAL {
            self.last_maintenance = now;
            self.run_maintenance(now);
        }
    }

    pub(super) fn notify_all(&mut self, event: &ReplicaEvent, now: Instant) {
        let shards: Vec<ShardId> = self.replicas.keys().copied().collect();
        for shard in shards {
            self.notify(shard, event.clone(), now);
        }
    }

    /// Passes an event to the shard's replica, if this node has one.
    pub(super) fn notify(&mut self, shard: ShardId, event: ReplicaEvent, now: Instant) {
        let Some(hosted) = self.replicas.get_mut(&shard) else { return };
        hosted.dirty = true;
        if let Err(error) = hosted.replica.handle(now, event) {
            tracing::warn!(%shard, %error, "received an invalid message from another replica");
        }
    }

    /// Milliseconds since the driver started.
    pub(super) fn elapsed_ms(&self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.started_at);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// Adds records to the next group commit.
    pub(super) fn queue_append(&mut self, shard: ShardId, op: u64, records: Vec<ReplicaRecord>) {
        let records = records.into_iter().map(|record| crate::store::ShardRecord {
            epoch: record.epoch.0,
            seq: record.seq,
            body: record.body,
        });
        match self.writes.last_mut() {
            Some(LogWrite::Append(last, all)) if *last == shard => all.extend(records),
            _ => self.writes.push(LogWrite::Append(shard, records.collect())),
        }
        self.synced.push((shard, op));
    }
}
