//! A root call on its coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::Calls;
use faasm_calls::accounts::CallPermit;
use faasm_calls::completion::{CallOutcome, CallPayload, PendingCall};
use faasm_calls::role::CallRole;
use faasm_calls::spec::CallSpec;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Attempt;
use faasm_wire::calls::endpoint::HttpSummary;
use faasm_wire::calls::record_details::{RecordDetails, RetainedRequest};
use faasm_wire::calls::records::CallRow;
use faasm_wire::calls::{CallEntry, CallPhase, CallRecord, PayloadRef};
use tokio::sync::SetOnce;

use super::Records;
use super::stored::StoredRecord;

/// A non-durable call that runs longer than this publishes an interim record, so that other nodes
/// can answer lookups.
const INTERIM_RECORD_DELAY: Duration = Duration::from_millis(100);

/// The coordinator's state of a root call.
pub(super) struct RootCall {
    pub spec: Arc<CallSpec>,
    /// Written to the call store only for a durable call. This node coordinates the call while the
    /// row's session lasts.
    pub row: CallRow,
    /// Set when this node is done with the call: to its outcome, or to `None` if only the row can
    /// tell.
    pub settled: SetOnce<Option<Arc<CallOutcome>>>,
    cancelled: AtomicBool,
    /// Set before the outcome of a durable call is written to its row.
    is_writing_outcome: AtomicBool,
}

impl RootCall {
    pub fn new(spec: CallSpec, row: CallRow) -> Arc<Self> {
        Arc::new(Self {
            spec: Arc::new(spec),
            row,
            settled: SetOnce::new(),
            cancelled: false.into(),
            is_writing_outcome: false.into(),
        })
    }

    /// Records a cancellation, which may arrive before the call starts or between two attempts.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::SeqCst);
    }

    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::SeqCst)
    }

    /// Records that other nodes may read the call's outcome from its row from now on.
    pub fn begin_writing_outcome(&self) {
        self.is_writing_outcome.store(true, Ordering::SeqCst);
    }

    /// Whether only the row can tell if this durable call is still running, because a client may
    /// have read an outcome there that this node or a successor wrote.
    pub fn may_be_outdated(&self, calls: &Calls) -> bool {
        self.row.fencing_token > 0
            && (self.is_writing_outcome.load(Ordering::SeqCst)
                || calls.node.consensus.own_session() != Some(self.row.session))
    }

    /// The record without an outcome. The call counts as running until its outcome is recorded.
    pub fn record(&self, calls: &Calls) -> CallRecord {
        let call = self.spec.call;
        let mut record = self.base_record(calls);
        let placed =
            calls.read(|tree| tree.originated(call).map(|(_, attempt, node)| (attempt, node)));
        if let Some(placed) = placed {
            (record.attempt, record.node) = placed;
        }
        if calls.live(call).is_some_and(|live| live.phase() == CallPhase::Queued) {
            record.phase = CallPhase::Queued;
        }
        record
    }

    /// The record with `outcome`, but without the output and log.
    pub fn final_record(&self, calls: &Calls, outcome: &CallOutcome) -> CallRecord {
        super::stored::with_outcome(self.base_record(calls), outcome)
    }

    /// The HTTP request that the call serves, if any.
    pub fn http(&self) -> Option<HttpSummary> {
        let CallRole::Endpoint(request, Some(exchange)) = &self.spec.role else { return None };
        Some(request.summary(exchange.status()))
    }

    /// Whether its arguments and input are all that a client needs to repeat it.
    fn is_repeatable(&self) -> bool {
        matches!(self.spec.role, CallRole::Plain) && self.spec.start == CallEntry::Main
    }

    fn base_record(&self, calls: &Calls) -> CallRecord {
        let retain = || RetainedRequest::if_small(&self.spec.args, &self.spec.input);
        let request = self.is_repeatable().then(retain).flatten();
        CallRecord {
            coordinator_incarnation: calls.node.incarnation,
            trace: self.spec.tree.trace,
            job: self.spec.role.job().map(|job| job.record()),
            http: self.http().map(Box::new),
            details: RecordDetails {
                request,
                checkpoints: self.spec.role.job().and_then(|job| job.history()).map(Box::new),
                shares_cores: self.spec.role.job().is_some_and(|job| job.shares_cores()),
                ..RecordDetails::of_version(self.spec.entry.meta.number)
            },
            ..StoredRecord::from_row(&self.row).record
        }
    }
}

/// A root call that has been started. This node coordinates it until this is dropped.
pub(super) struct RunningRoot {
    pub records: Arc<Records>,
    pub root: Arc<RootCall>,
    pub pending: PendingCall,
}

impl RunningRoot {
    pub fn start(records: Arc<Records>, root: Arc<RootCall>, permit: Option<CallPermit>) -> Self {
        records.roots.insert(root.spec.call, root.clone());
        let attempt = Attempt::first_of(root.row.fencing_token, root.row.prior_attempts);
        let pending = records.calls.create(root.spec.clone(), attempt, permit, None);
        if root.is_cancelled() {
            records.calls.cancel_tree(root.spec.call);
        }
        Self { records, root, pending }
    }

    /// Waits for the call's outcome. If this node's session has lapsed by then, other nodes may
    /// have declared the call lost, so that becomes its outcome.
    pub async fn wait_for_outcome(&self) -> Arc<CallOutcome> {
        let outcome = self.pending.completion.wait().await;
        let node = &self.records.calls.node;
        // An actor's reply is final, whichever node receives it.
        let is_message = self.root.spec.role.target().is_some();
        if is_message || node.consensus.own_session() == Some(self.root.row.session) {
            return outcome;
        }
        let detail = format!("the call's coordinator {} lost its session", node.me);
        Arc::new(CallOutcome::clone(&outcome).with_error(CallError::new(Errno::HostLost, detail)))
    }

    /// Waits for the outcome of a non-durable call, and publishes its record. The interim record of
    /// a long call is republished before it expires.
    pub async fn wait_and_publish(&self) -> Arc<CallOutcome> {
        let mut delay = INTERIM_RECORD_DELAY;
        let Records { calls, in_memory, .. } = &*self.records;
        let outcome = loop {
            match tokio::time::timeout(delay, self.wait_for_outcome()).await {
                Ok(outcome) => break outcome,
                Err(_) => in_memory.publish(self.root.record(calls).into()),
            }
            delay = (calls.node.options.record_age / 3).max(INTERIM_RECORD_DELAY);
        };
        let mut payloads = match self.root.spec.start {
            // The output is a snapshot, which is as secret as the function's environment.
            CallEntry::Initialize => {
                let public = CallOutcome { output: CallPayload::EMPTY, ..(*outcome).clone() };
                calls.payloads.to_wire(&self.root.spec, &public)
            }
            _ => calls.payloads.to_wire(&self.root.spec, &outcome),
        };
        if let CallRole::Endpoint(_, Some(exchange)) = &self.root.spec.role {
            // The output is the end of the response, which only the client gets.
            exchange.finish(&outcome);
            payloads[0] = (PayloadRef::Inline(0), Bytes::new());
        }
        in_memory.publish(StoredRecord::new(self.root.final_record(calls, &outcome), payloads));
        self.settle(Some(outcome.clone()));
        outcome
    }

    /// Passes the outcome to local waiters, once it is visible to all nodes.
    pub fn settle(&self, outcome: Option<Arc<CallOutcome>>) {
        // The call may already be here again under a later fencing token.
        self.records.roots.remove_if(&self.root.spec.call, |_, root| Arc::ptr_eq(root, &self.root));
        // The first value wins.
        let _ = self.root.settled.set(outcome);
    }
}

impl Drop for RunningRoot {
    fn drop(&mut self) {
        if !self.root.settled.initialized() {
            self.settle(None);
        }
    }
}
