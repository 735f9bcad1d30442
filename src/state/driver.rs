//! The thread that drives this node's shard replicas: it passes events to them and performs their
//! effects. All shards share one thread, so that their log writes share an fsync (group commit) and
//! the events of each shard are totally ordered.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::actor::DriverParts;
use super::applying::PendingApplies;
use super::copy::{PastReigns, ShardCopy};
use super::listing::ValuePage;
use super::metrics::StateGauges;
use super::outbound::Outbound;
use super::own_writes::{OmittedWrites, OwnWrites};
use super::pending_ops::{AnswerTarget, OwnerOp};
use super::promises::VersionPromises;
use super::quota::UserUsage;
use super::rebuild::{RebuildResult, ReplicaRebuild};
use super::store::{LogWrite, ShardStore, StoreError};
use crate::consensus::Consensus;
use crate::consensus::shards::table::ShardTable;
use crate::id::{Incarnation, NodeId};
use crate::net::Net;
use crate::state::replica::{ProposalOutcome, ReplicaEvent, ReplicaRecord, TICK};
use crate::wire::records::{CallRow, ListRows};
use crate::wire::replicas::ReplicaMessage;
use crate::wire::shards::{SHARDS, ShardChange, ShardId};
use crate::wire::state::{ListValues, OpRefusal, OwnerAnswer, OwnerRequest};

/// Inputs beyond this capacity are rejected.
pub const INBOX: usize = 16_384;
/// The maximum total payload of the queued inputs.
const MAX_WAITING: usize = 256 << 20;
/// The maximum number of inputs that are handled before their effects are performed.
const BATCH: usize = 1_024;
/// A batch also ends once its payloads reach this size, because they are synced together.
const BATCH_BYTES: usize = 4 << 20;
const PUT_AGAIN: Duration = Duration::from_millis(50);
/// How often to run maintenance, such as expiring staged bytes and starting checkpoints.
const TIDY: Duration = Duration::from_secs(5);

/// The time between checkpoints, unless the store needs one sooner.
pub const CHECKPOINT: Duration = Duration::from_secs(60);

/// The index through which each log was compacted, and the errors of the replicas that failed.
pub type CheckpointOutcome = Result<(Vec<(ShardId, u64)>, Vec<StoreError>), StoreError>;

/// Numbers the drivers of this process, so that a driver can ignore the results of work that an
/// earlier one started.
pub type DriverLife = u32;

/// An event or request for the driver.
pub enum ShardInput {
    /// An operation on a key for which this node may be the primary.
    Ask(Box<OwnerOp>),
    /// Lists values on the shards that this node serves.
    List(ListValues, oneshot::Sender<ValuePage>),
    /// Requests these users' usage on the shards that this node serves.
    Usage(Vec<String>, oneshot::Sender<Vec<u64>>),
    /// Reports users' usage on the shards of another node.
    Elsewhere(NodeId, Vec<(String, u64)>),
    /// Requests up to this many rows of calls that have no coordinator.
    Deserted(usize, oneshot::Sender<Vec<CallRow>>),
    /// Lists rows on the shards that this node serves.
    ListRows(Box<ListRows>, oneshot::Sender<super::row_ops::RowPage>),
    /// Deletes the rows of a user's requests before a time, in microseconds.
    ForgetRows(String, u64),
    /// Messages from the replicas on another node, and their total payload size.
    Messages(NodeId, Vec<(ReplicaMessage, Bytes)>, usize),
    Table,
    /// A connection to this node was established.
    Connected(NodeId),
    /// A proposal by this node has an outcome.
    Proposed(ShardChange, ProposalOutcome),
    /// A checkpoint has completed or failed.
    Checkpoint(DriverLife, CheckpointOutcome),
    /// Rebuilt replicas were synced to disk.
    Finished(DriverLife, RebuildResult),
    /// A read found a replica to be corrupt.
    Damaged(ShardId, StoreError),
    Stop,
    #[cfg(test)]
    Panic,
}

impl ShardInput {
    fn bytes(&self) -> usize {
        match self {
            Self::Ask(job) => job.body.len(),
            Self::Messages(_, _, bytes) => *bytes,
            _ => 0,
        }
    }
}

/// The state that the driver shares with its handles. It survives restarts of the driver.
pub struct DriverShared {
    inbox: SyncSender<ShardInput>,
    waiting: AtomicUsize,
    /// The epoch in which this node serves each shard; 0 where it does not.
    serving: Vec<AtomicU64>,
    stopped: AtomicBool,
    /// Why the write-ahead log or the driver has failed, if it has.
    failure: OnceLock<String>,
    pub(super) reigns: PastReigns,
    /// The store of the running driver.
    store: Mutex<Weak<ShardStore>>,
    own_writes: OwnWrites,
}

impl DriverShared {
    pub fn new(inbox: SyncSender<ShardInput>) -> Arc<Self> {
        let serving = (0..SHARDS).map(|_| AtomicU64::new(0)).collect();
        let (waiting, stopped) = (AtomicUsize::new(0), AtomicBool::new(false));
        let (failure, reigns) = (OnceLock::new(), PastReigns::default());
        Arc::new(Self {
            inbox,
            waiting,
            serving,
            stopped,
            failure,
            reigns,
            store: Mutex::default(),
            own_writes: OwnWrites::default(),
        })
    }

    /// Queues an input, or returns it if the inbox is full.
    pub fn put(&self, input: ShardInput) -> Result<(), ShardInput> {
        let bytes = input.bytes();
        if self.waiting.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_WAITING {
            self.waiting.fetch_sub(bytes, Ordering::Relaxed);
            return Err(input);
        }
        self.inbox.try_send(input).map_err(|error| {
            self.waiting.fetch_sub(bytes, Ordering::Relaxed);
            match error {
                std::sync::mpsc::TrySendError::Full(input)
                | std::sync::mpsc::TrySendError::Disconnected(input) => input,
            }
        })
    }

    /// Queues an input that must not be lost, waiting while the inbox is full.
    pub async fn put_surely(&self, mut input: ShardInput) {
        while let Err(back) = self.put(input) {
            if self.stopped() {
                return;
            }
            input = back;
            tokio::time::sleep(PUT_AGAIN).await;
        }
    }

    /// The epoch in which this node serves a shard; 0 if it does not.
    pub fn serving(&self, shard: ShardId) -> u64 {
        self.serving.get(usize::from(shard.0)).map_or(0, |epoch| epoch.load(Ordering::Acquire))
    }

    /// Records a failure that only a restart of the node can fix.
    pub fn fail(&self, why: &str) {
        // Only the first reason is kept.
        let _ = self.failure.set(why.to_owned());
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Records that the driver has failed and will not be restarted.
    pub fn give_up(&self, why: &str) {
        self.fail(why);
        self.stopped.store(true, Ordering::Release);
    }

    /// Whether the node is stopping or the driver has failed permanently.
    pub fn stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Marks all shards as not served, and withdraws the store from readers.
    pub fn serve_none(&self) {
        self.serving.iter().for_each(|epoch| epoch.store(0, Ordering::Release));
        *self.store.lock() = Weak::new();
    }

    /// The rejection for an operation that could not be queued.
    fn refusal(&self) -> OpRefusal {
        OpRefusal::Unavailable(match self.failure() {
            Some(why) => format!("the state on this node is unavailable: {why}"),
            None => "the primary is overloaded".into(),
        })
    }

    /// Publishes the epoch in which this node serves a shard, or 0 if it does not.
    pub fn set_serving(&self, shard: ShardId, epoch: u64) {
        if let Some(place) = self.serving.get(usize::from(shard.0)) {
            place.store(epoch, Ordering::Release);
        }
    }
}

/// The handle to this node's shard driver. Cheap to clone.
#[derive(Clone)]
pub struct OwnedShards {
    shared: Arc<DriverShared>,
}

impl OwnedShards {
    pub fn new(shared: Arc<DriverShared>) -> Self {
        Self { shared }
    }

    /// Performs an operation with this node as the primary, and waits for the reply.
    pub async fn ask(
        &self,
        ask: OwnerRequest,
        body: Bytes,
        deadline: Instant,
    ) -> (OwnerAnswer, Bytes) {
        let busy =
            |why: &str| (OwnerAnswer::Refused(OpRefusal::Unavailable(why.into())), Bytes::new());
        let (reply, answer) = oneshot::channel();
        self.put(OwnerOp::new(ask, body, deadline, AnswerTarget::Here(reply)));
        answer.await.unwrap_or_else(|_| busy("the primary dropped the operation without replying"))
    }

    /// Queues an operation, or rejects it if the inbox is full.
    pub fn put(&self, job: OwnerOp) {
        if let Err(ShardInput::Ask(job)) = self.shared.put(ShardInput::Ask(Box::new(job))) {
            job.refuse(self.shared.refusal());
        }
    }

    /// Lists values on the shards that this node serves. Returns `None` if the driver is
    /// overloaded.
    pub async fn list(&self, list: ListValues) -> Option<ValuePage> {
        let (reply, answer) = oneshot::channel();
        self.shared.put(ShardInput::List(list, reply)).ok()?;
        answer.await.ok()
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

    /// The number of shards that this node serves.
    pub fn served(&self) -> usize {
        (0..SHARDS).filter(|shard| self.shared.serving(ShardId(*shard)) > 0).count()
    }

    /// Queues messages from another node's replicas. They are dropped if the inbox is full.
    pub fn messages(&self, from: NodeId, all: Vec<(ReplicaMessage, Bytes)>, bytes: usize) {
        let _ = self.shared.put(ShardInput::Messages(from, all, bytes));
    }

    /// Queues an input, or drops it if the inbox is full.
    pub fn tell(&self, input: ShardInput) {
        let _ = self.shared.put(input);
    }

    /// Queues an input. Returns `false` if the inbox is full.
    pub fn try_tell(&self, input: impl FnOnce() -> ShardInput) -> bool {
        self.shared.put(input()).is_ok()
    }

    /// Why the write-ahead log or the driver has failed, if it has.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure()
    }

    pub fn stop(&self) {
        self.shared.stopped.store(true, Ordering::Release);
        self.tell(ShardInput::Stop);
    }
}

/// Drives this node's shard replicas.
pub struct ShardDriver {
    pub(super) life: DriverLife,
    pub(super) me: NodeId,
    pub(super) start: Incarnation,
    pub(super) store: Arc<ShardStore>,
    pub(super) net: Net,
    pub(super) consensus: Consensus,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) shared: Arc<DriverShared>,
    /// The quota of each user, in bytes.
    pub(super) user_bytes: u64,
    pub(super) copies: BTreeMap<ShardId, ShardCopy>,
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
    pub(super) renewal: ReplicaRebuild,
    /// The messages to send at the end of this round.
    pub(super) post: Outbound,
    pub(super) omitted: OmittedWrites,
    /// The next batch is delayed until this time, so that more inputs accumulate.
    pub(super) gather: Instant,
    /// Why the write-ahead log has failed, which takes all replicas out of service.
    pub(super) failed: Option<String>,
    pub(super) began: Instant,
    pub(super) tidied: Instant,
    pub(super) checkpointed: Instant,
    pub(super) checkpointing: bool,
    pub(super) promises: VersionPromises,
    pub(super) usage: UserUsage,
    pub(super) gauges: StateGauges,
    inbox: Arc<Mutex<Receiver<ShardInput>>>,
}

impl ShardDriver {
    pub fn new(parts: DriverParts, store: Arc<ShardStore>) -> Self {
        let now = Instant::now();
        Self {
            life: parts.life,
            me: parts.me,
            start: parts.start,
            store,
            net: parts.net,
            consensus: parts.consensus,
            runtime: parts.runtime,
            shared: parts.shared,
            user_bytes: parts.user_bytes,
            copies: BTreeMap::new(),
            table: Arc::new(ShardTable::default()),
            writes: Vec::new(),
            synced: Vec::new(),
            applying: BTreeMap::new(),
            apply_next: ShardId(0),
            apply_after_acks: Vec::new(),
            renewal: ReplicaRebuild::default(),
            post: Outbound::default(),
            omitted: OmittedWrites::default(),
            gather: now,
            failed: None,
            began: now,
            tidied: now,
            checkpointed: now,
            checkpointing: false,
            promises: VersionPromises::default(),
            usage: UserUsage::new(parts.writers),
            gauges: StateGauges::register(),
            inbox: parts.inbox,
        }
    }

    /// Runs until the driver is stopped.
    pub fn run(mut self) {
        *self.shared.store.lock() = Arc::downgrade(&self.store);
        let mut tick = Instant::now() + TICK;
        let mut more = false;
        while !self.shared.stopped() {
            let left = match more || !self.applying.is_empty() {
                true => Duration::ZERO,
                false => tick.saturating_duration_since(Instant::now()),
            };
            let input = self.inbox.lock().recv_timeout(left);
            match input {
                Ok(input) => {
                    std::thread::sleep(self.gather.saturating_duration_since(Instant::now()));
                    self.take_some(input);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let now = Instant::now();
            if now >= tick {
                tick = now + TICK;
                self.tick(now);
            }
            self.go_on(now);
            more = self.settle(now);
            more |= self.apply_followed(now);
        }
        self.shared.serve_none();
        // A final checkpoint leaves little to replay at the next start.
        if self.failed.is_none()
            && let Err(error) = self.store.checkpoint(self.ms(Instant::now()))
        {
            tracing::warn!(%error, "failed to write a final checkpoint; the log is intact");
        }
    }

    fn take_some(&mut self, first: ShardInput) {
        let now = Instant::now();
        let mut bytes = 0;
        let mut next = Some(first);
        for taken in 1.. {
            let Some(input) = next.take() else { return };
            bytes += input.bytes();
            self.shared.waiting.fetch_sub(input.bytes(), Ordering::Relaxed);
            self.take(input, now);
            if taken >= BATCH || bytes >= BATCH_BYTES {
                return;
            }
            next = self.inbox.lock().try_recv().ok();
        }
    }

    fn take(&mut self, input: ShardInput, now: Instant) {
        match input {
            ShardInput::Ask(job) => self.ask(*job, now),
            ShardInput::List(list, reply) => self.list(list, reply),
            ShardInput::Deserted(most, reply) => self.deserted(most, reply),
            ShardInput::ListRows(list, reply) => self.list_rows(*list, reply),
            ShardInput::ForgetRows(user, before_us) => self.forget_rows(&user, before_us, now),
            ShardInput::Usage(users, reply) => {
                let _ = reply.send(users.iter().map(|user| self.used(user).0).collect());
            }
            ShardInput::Elsewhere(node, used) => self.used_elsewhere(node, used, now),
            ShardInput::Messages(from, all, _) => {
                for (mut message, body) in all {
                    let body = self.shared.own_writes.restore(&mut message, body);
                    self.tell(message.shard, ReplicaEvent::Message { from, message, body }, now);
                }
            }
            ShardInput::Table => self.table_changed(now),
            ShardInput::Connected(node) => self.tell_all(&ReplicaEvent::Connected(node), now),
            ShardInput::Proposed(change, outcome) => {
                // The replica must see the new table before the outcome.
                self.table_changed(now);
                self.tell(change.shard, ReplicaEvent::Proposed { change, outcome }, now);
            }
            ShardInput::Checkpoint(life, done) if life == self.life => self.checkpointed(done, now),
            ShardInput::Finished(life, done) if life == self.life => self.finished(done, now),
            ShardInput::Checkpoint(..) | ShardInput::Finished(..) => {}
            ShardInput::Damaged(shard, error) => self.damaged(shard, &error, now),
            ShardInput::Stop => {}
            #[cfg(test)]
            ShardInput::Panic => panic!("injected panic"),
        }
    }

    fn tick(&mut self, now: Instant) {
        self.tell_all(&ReplicaEvent::Tick, now);
        for copy in self.copies.values_mut() {
            copy.jobs.give_up(now);
        }
        if now.saturating_duration_since(self.tidied) >= TIDY {
            self.tidied = now;
            self.tidy(now);
        }
    }

    fn tell_all(&mut self, event: &ReplicaEvent, now: Instant) {
        let shards: Vec<ShardId> = self.copies.keys().copied().collect();
        for shard in shards {
            self.tell(shard, event.clone(), now);
        }
    }

    /// Passes an event to the shard's replica, if this node has one.
    pub(super) fn tell(&mut self, shard: ShardId, event: ReplicaEvent, now: Instant) {
        let Some(copy) = self.copies.get_mut(&shard) else { return };
        copy.dirty = true;
        if let Err(error) = copy.replica.handle(now, event) {
            tracing::warn!(%shard, %error, "received an invalid message from another replica");
        }
    }

    /// Milliseconds since the driver started.
    pub(super) fn ms(&self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.began);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// Adds records to the next group commit.
    pub(super) fn log(&mut self, shard: ShardId, op: u64, records: Vec<ReplicaRecord>) {
        let records = records.into_iter().map(|record| super::store::ShardRecord {
            term: record.term.0,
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
