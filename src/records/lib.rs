//! Root calls and their records, built on [`faasm_calls`] and [`faasm_jobs`].
//!
//! The record of a non-durable call lives in the memory of a few nodes. A *durable* call has a
//! *row* in the call store, which is replicated to disk in the state's shards.
//!
//! # Durable calls
//! The protocol is a work queue with leases and at-least-once delivery, as in SQS, combined with
//! fencing tokens, as in Chubby's sequencers. The row names the call's *coordinator* and its
//! session, and has a token that increases whenever the call changes hands. There are three
//! differences. The lease is the coordinator's session, so nothing is renewed per call. The node
//! that receives the request coordinates it, so no consumer polls for new calls. And a lost call is
//! run again only if its function has retries left; otherwise it fails with `FAASM_EHOSTLOST`. When
//! the session ends or the call is due, the primary of the row's shard adopts it.
//!
//! Why this is safe:
//! - An acknowledged call is not lost. Its row and spec are committed before the client gets a
//!   reply, and its outcome is committed before any client sees it.
//! - A call has one outcome. Every write carries the token, and the row rejects a stale token or a
//!   second outcome. Writes are idempotent, so those with an indeterminate result are repeated.
//! - Attempts under different tokens do not overlap on nodes that have a session. Before a retry,
//!   the adopter has every such node confirm that it has terminated the earlier attempts and will
//!   reject them from now on. A node without a session starts no calls and has lost its locks.
//! - Retries are bounded across coordinators, because each is recorded in the row before it starts.
//!
//! An attempt that is lost may already have had side effects, which a retry repeats.
//!
//! | File | Purpose |
//! |---|---|
//! | `request`, `invoker`, `call_ids` | [`Invoker`] creates root calls for clients |
//! | `endpoint`, `initialization` | Root calls that serve an HTTP request, or take a snapshot |
//! | `messages` | Clients' messages to actors |
//! | `relay` | Requests to endpoints and writes on a draining node |
//! | `logged` | Synchronous calls whose client also receives the log |
//! | `root`, `durable`, `retries`, `attempt_log` | A root call on its coordinator, and a durable call's writes |
//! | `adoption`, [`schedules`], `schedule_runs`, `cron` | Calls that have lost their coordinator, or are due |
//! | `schedule_repair` | Schedules that a wrong clock has advanced too far |
//! | `checkpoints`, `continuation`, `job_sweep` | Jobs with checkpoints: suspension, continuation after a failure, and deletion |
//! | `job_signals` | Signals for a job, and its cancellation after SIGTERM |
//! | [`metrics`] | Metrics by schedule |
//! | `removed_users` | Deletion of a removed user's calls |
//! | `lookup`, `inspection`, `listing`, [`follow`] | [`Records`] answers queries about any call, on any node |
//! | [`transfer`] | Export and import, for backups |
//! | `stored`, `table`, `failures`, `in_memory` | Records, and their storage in memory |
//! | `call_store`, `encoding` | The call store's client and encoding; `faasm_state::values::row_rules` defines each request |

mod adoption;
mod attempt_log;
mod call_ids;
mod call_store;
mod checkpoints;
mod continuation;
mod cron;
mod durable;
mod encoding;
mod endpoint;
mod failures;
pub mod follow;
mod in_memory;
mod initialization;
mod inspection;
mod invoke_error;
mod invoker;
mod job_signals;
mod job_sweep;
mod listing;
mod logged;
mod lookup;
mod messages;
mod metrics;
mod relay;
mod removed_users;
mod request;
mod retries;
mod root;
mod schedule_repair;
mod schedule_runs;
pub mod schedules;
mod stored;
mod table;
pub mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use dashmap::DashMap;
use faasm_calls::Calls;
use faasm_instance::InterruptScope;
use faasm_instance::TerminationReason;
use faasm_jobs::Jobs;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey};
use faasm_util::clock;
use faasm_wire::calls::records::{CallRow, RowWriter};
use faasm_wire::calls::{CallPhase, CallRecord, CallReply, CallRequest};
use faasm_wire::protocol::PROTOCOL_0_5;
use parking_lot::Mutex;

pub use adoption::Adopter;
use call_store::RowClient;
pub use call_store::{CallStore, CallStoreError};
pub use endpoint::EndpointCall;
pub use in_memory::InMemoryRecords;
pub use inspection::CallInput;
pub use invoke_error::InvokeError;
pub use invoker::Invoker;
pub use listing::RootListing;
pub use logged::LoggedCall;
pub use messages::{SentMessage, UnawaitedTurn, is_worth_recording};
use request::is_wake;
pub use request::{FinishedCall, InvokeRequest};
use root::RootCall;
pub use schedule_repair::ScheduleRepair;
pub use stored::StoredRecord;

/// Looks up, lists and cancels calls anywhere in the cluster.
pub struct Records {
    /// The records of non-durable calls.
    pub in_memory: InMemoryRecords,
    calls: Arc<Calls>,
    jobs: Arc<Jobs>,
    rows: RowClient,
    schedule_metrics: metrics::ScheduleMetrics,
    /// The calls that this node coordinates.
    roots: DashMap<CallId, Arc<RootCall>>,
    /// The timestamp of the last request. Together with this node's id it identifies a request, so
    /// it is strictly increasing unless a clock that was far ahead is corrected.
    requested_us: AtomicU64,
    relay_closed_until: Mutex<Option<Instant>>,
    /// Each write that the gateway is handling holds a clone.
    pending_writes: Arc<()>,
    /// Jobs that draining nodes have offered for the next round of adoptions.
    offered: Mutex<BTreeSet<CallId>>,
}

impl Records {
    pub fn new(calls: Arc<Calls>, jobs: Arc<Jobs>, store: Arc<dyn CallStore>) -> Arc<Self> {
        let in_memory = InMemoryRecords::new(calls.node.clone());
        let (rows, roots, requested_us) = (RowClient(store), DashMap::new(), AtomicU64::new(0));
        let schedule_metrics = metrics::ScheduleMetrics::default();
        Arc::new(Self {
            in_memory,
            calls,
            jobs,
            rows,
            schedule_metrics,
            roots,
            requested_us,
            relay_closed_until: Mutex::default(),
            pending_writes: Arc::default(),
            offered: Mutex::default(),
        })
    }

    /// Asks a call to stop by itself. One that cannot be asked is [cancelled](Self::cancel), unless it
    /// has completed and its descendants are to continue.
    pub async fn interrupt(
        self: &Arc<Self>,
        call: CallId,
        scope: InterruptScope,
    ) -> Result<Option<CallRecord>, CallError> {
        if self.calls.interrupt(call, scope) {
            return Ok(None);
        }
        let is_recursive = scope == InterruptScope::Descendants;
        if self.calls.node.consensus.cluster_version().allows(PROTOCOL_0_5) {
            let replies =
                self.calls.node.request_all(&CallRequest::Interrupt(call, is_recursive)).await;
            if replies.iter().any(|(_, reply, _)| *reply == CallReply::Done) {
                return Ok(None);
            }
        }
        if !is_recursive {
            let record = self.record(call).await?;
            if record.phase == CallPhase::Done {
                return Ok(Some(record));
            }
        }
        self.cancel(call).await
    }

    /// Cancels a call and its descendants. If the call had already completed, returns its record,
    /// and still cancels the descendants that are running.
    pub async fn cancel(self: &Arc<Self>, call: CallId) -> Result<Option<CallRecord>, CallError> {
        if self.cancel_here(call) {
            return Ok(None);
        }
        let record = match self.record(call).await {
            Ok(record) if record.phase == CallPhase::Done => record,
            _ => {
                let replies = self.calls.node.request_all(&CallRequest::Cancel(call)).await;
                if replies.iter().any(|(_, reply, _)| *reply == CallReply::Done) {
                    return Ok(None);
                }
                self.record(call).await?
            }
        };
        match record.parent {
            None => self.calls.cancel_tree(call),
            Some(_) => self.calls.cancel_branch(call),
        }
        if record.phase == CallPhase::Done {
            return Ok(Some(record));
        }
        let row = self.rows.get(call).await?.map(|(row, _)| row);
        if let Some(row) = row.as_ref().filter(|row| !row.is_completed()) {
            self.check_cancellable(row).await?;
        }
        if let Some(row) = row
            && (row.is_completed()
                || (!self.has_coordinator(&row)
                    && self.fail_row(&row, TerminationReason::Cancelled.error()).await?))
        {
            return Ok(None);
        }
        let coordinator = record.coordinator;
        let detail =
            format!("failed to cancel: coordinator {coordinator} is not responding; try again");
        Err(CallError::new(Errno::Unavailable, detail))
    }

    /// Without its wake-up, a hibernated actor would lose its alarm.
    async fn check_cancellable(&self, row: &CallRow) -> Result<(), CallError> {
        let key = FunctionKey::new(&row.user, &row.name).ok();
        let function = key.and_then(|key| self.calls.node.consensus.function(&key));
        if function.is_some_and(|function| function.settings.actor.is_some())
            && is_wake(self.rows.read_spec(row).await?.0.actor.as_ref())
        {
            let detail = "this call wakes an actor for its alarm or its one-way messages, and \
                          cannot be cancelled; delete the actor instead";
            return Err(CallError::new(Errno::Inval, detail));
        }
        Ok(())
    }

    /// Cancels a call that this node coordinates, originated or runs. Returns `false` otherwise.
    pub fn cancel_here(&self, call: CallId) -> bool {
        let root = self.root(call);
        if root.as_ref().is_some_and(|root| is_wake(root.spec.role.target())) {
            return false;
        }
        let is_coordinator = root.inspect(|root| root.cancel()).is_some();
        let depth = self.calls.read(|tree| {
            let spec =
                tree.live(call).map(|live| &live.spec).or_else(|| Some(tree.originated(call)?.0));
            spec.map(|spec| spec.tree.depth)
        });
        match (depth, is_coordinator) {
            (None, false) => return false,
            (None | Some(0), _) => self.calls.cancel_tree(call),
            (Some(_), _) => self.calls.cancel_branch(call),
        }
        true
    }

    /// Writes to the stdin of a job on any launcher; see [`Jobs::write_stdin`].
    pub async fn write_stdin(
        &self,
        job: CallId,
        offset: u64,
        bytes: Bytes,
        is_last: bool,
    ) -> Result<u64, CallError> {
        let record = self.record(job).await?;
        let write = self.jobs.write_stdin((job, record.coordinator), offset, bytes, is_last);
        let restarting = CallError::new(Errno::Unavailable, "the job is not running; try again");
        match record.details.checkpoints.filter(|_| record.phase != CallPhase::Done) {
            None => write.await,
            Some(_) => write.await.or(Err(restarting)),
        }
    }

    /// The number of calls that are queued or running on this node, or that it coordinates.
    pub fn active_call_count(&self) -> usize {
        self.count_active_calls(|_| true)
    }

    fn count_active_calls(&self, includes: impl Fn(&RootCall) -> bool) -> usize {
        let roots: Vec<CallId> =
            self.roots.iter().filter(|root| includes(root)).map(|root| *root.key()).collect();
        self.calls.read(|tree| {
            tree.hosted().len() + roots.iter().filter(|root| tree.live(**root).is_none()).count()
        })
    }

    fn new_request_us(&self) -> u64 {
        let now = clock::now_us();
        let limit = now + clock::MAX_SKEW_MS * 1000;
        let next = |last: u64| if (now..limit).contains(&last) { last + 1 } else { now };
        next(self.requested_us.update(Ordering::AcqRel, Ordering::Acquire, next))
    }

    /// Identifies a new write of a schedule's spec.
    fn new_writer(&self) -> RowWriter {
        RowWriter { node: self.calls.node.me, requested_us: self.new_request_us() }
    }

    fn root(&self, call: CallId) -> Option<Arc<RootCall>> {
        self.roots.get(&call).map(|root| root.clone())
    }
}
