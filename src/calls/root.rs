//! Root calls: how a client's request becomes a call, and which nodes keep the call's record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::accepted::{Acceptance, FIRST_TERM};
use super::completion::{CallEnd, CallPayload, Completion};
use super::jobs::output::JobOutput;
use super::jobs::{JobRun, JobSpec};
use super::placing::no_session;
use super::records::StoredRecord;
use super::spec::{CallRole, CallSpec, LocalFunction, TreeSpec, UserCallCount};
use super::{Calls, DEFAULT_DEADLINE, FinishedCall, InvokeRequest, MAX_DEADLINE};
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, Name, NodeId};
use crate::instance::EndReason;
use crate::rendezvous;
use crate::scheduler::CallNeeds;
use crate::wire::calls::{CallEntry, CallMessage, CallPhase, CallRecord, CallTimes, PayloadRef};
use crate::wire::records::{CallRow, RowPhase};

/// A synchronous call that runs longer than this gets a record while it runs, so that other nodes
/// can answer for it. A shorter one gets its record at its end.
const RECORD_AFTER: Duration = Duration::from_millis(100);
/// How much longer than the call itself its end may take to be recorded and read.
const RECORDED: Duration = Duration::from_secs(5);
/// How many nodes keep the record of a root call without a durable one.
pub const RECORD_COPIES: usize = 2;
/// When a node connects again, ends younger than this are sent to it once more, since it may have
/// missed them; at most [`MOST_MISSED`].
pub(super) const MISSED: Duration = Duration::from_secs(30);
const MOST_MISSED: usize = 10_000;

/// A root call, on the node that answers for it: its home.
pub struct RootCall {
    pub(super) spec: Arc<CallSpec>,
    pub(super) cell: Arc<Completion>,
    pub(super) requested_us: u64,
    /// When the record of the running call was sent to its keepers last.
    filed: Mutex<Option<Instant>>,
    /// The home's session when the call was made. The home answers for the call only while it
    /// lasts.
    pub(super) session: u64,
    /// The term in which this node is the home of an accepted call; 0 for a call without a durable record.
    pub(super) term: u32,
    /// The number of its first attempt.
    pub(super) first_attempt: Attempt,
    /// Whether some node has taken the call. Until then its request can still be refused.
    pub(super) accepted: AtomicBool,
    /// Whether its end is being recorded.
    pub(super) ending: AtomicBool,
    /// Whether another node answers for it now.
    pub(super) overtaken: AtomicBool,
}

/// Cancels the tree of a synchronous call whose client went away.
struct CancelOnDrop<'a> {
    calls: &'a Calls,
    call: CallId,
    armed: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.calls.end_tree(self.call, EndReason::Cancelled);
        }
    }
}

impl Calls {
    /// Makes a call and waits for its end. Dropping the future cancels the tree. `Err` when the
    /// call was not accepted (no such function, no room, no quorum).
    pub async fn invoke(&self, request: InvokeRequest) -> Result<FinishedCall, CallError> {
        let keyed = request.idempotency.is_some();
        let entering = self.enters();
        let term = if keyed { FIRST_TERM } else { 0 };
        let spec = self.root_spec(self.root_id(&request), term, request)?;
        if keyed {
            drop(entering);
            return self.invoke_accepted(spec).await;
        }
        let call = spec.call;
        let mut guard = CancelOnDrop { calls: self, call, armed: true };
        let begun = self.begin_root(spec).await;
        let root = begun.inspect_err(|_| guard.armed = false)?;
        drop(entering);
        let ended = match tokio::time::timeout(RECORD_AFTER, root.cell.wait()).await {
            Ok(ended) => ended,
            Err(_) => {
                self.file(&root);
                root.cell.wait().await
            }
        };
        guard.armed = false;
        let (user, until) = (&root.spec.user, root.spec.tree.deadline);
        let output = self.to_client(user, (call, false), &ended.output, until).await?;
        Ok(FinishedCall { call, node: ended.node, result: ended.result.clone(), output })
    }

    /// Makes a call that has a key and waits for its end; or for that of the call which an earlier request with the key
    /// made. The client may leave: the call goes on.
    async fn invoke_accepted(&self, spec: Arc<CallSpec>) -> Result<FinishedCall, CallError> {
        let (call, until) = (spec.call, spec.tree.deadline);
        match self.accept(spec.clone()).await? {
            Acceptance::Known(row) => {
                same_function(&row, &spec)?;
                self.follow(call, &spec).await
            }
            Acceptance::New(root) => {
                // Its end may take a moment to be recorded.
                let wait = tokio::time::timeout_at(clock::at(until + RECORDED), root.cell.wait());
                match wait.await {
                    Ok(ended) if !root.overtaken.load(Ordering::Acquire) => {
                        let output = match &ended.result {
                            Ok(_) => {
                                self.to_client(
                                    &spec.user,
                                    (call, false),
                                    &ended.output,
                                    until + RECORDED,
                                )
                                .await?
                            }
                            Err(_) => Bytes::new(),
                        };
                        let result = ended.result.clone();
                        Ok(FinishedCall { call, node: ended.node, result, output })
                    }
                    _ => self.follow(call, &spec).await,
                }
            }
        }
    }

    /// Makes a call, and returns once it is accepted: its record is on the disks of a majority.
    pub async fn submit(&self, request: InvokeRequest) -> Result<CallId, CallError> {
        let spec = self.root_spec(self.root_id(&request), FIRST_TERM, request)?;
        match self.accept(spec.clone()).await? {
            Acceptance::New(_) => Ok(spec.call),
            Acceptance::Known(row) => same_function(&row, &spec).map(|()| spec.call),
        }
    }

    /// The id of a request's call: the same for all requests with the same key.
    pub(super) fn root_id(&self, request: &InvokeRequest) -> CallId {
        let user = &request.key.user;
        match &request.idempotency {
            None => CallId(self.draw()),
            Some(key) => keyed_id(user.as_str(), self.registry().user_since(user), key),
        }
    }

    /// The call of a request; the term is that of an accepted call, or 0.
    pub(super) fn root_spec(
        &self,
        call: CallId,
        term: u32,
        request: InvokeRequest,
    ) -> Result<Arc<CallSpec>, CallError> {
        if !self.registry().session_is_live() {
            return Err(no_session());
        }
        if !self.scheduler().accepting() {
            return Err(CallError::new(
                Errno::Unavailable,
                "this node is stopping; ask another one",
            ));
        }
        let function = self.function(&request.key)?;
        let timeout = request.timeout.unwrap_or(DEFAULT_DEADLINE).min(MAX_DEADLINE);
        let trace = if request.trace == 0 { self.draw() } else { request.trace };
        let (root, home) = (call, self.me());
        let tree = TreeSpec {
            root,
            home,
            term,
            deadline: clock::now() + timeout,
            depth: 0,
            trace,
            caller_span: request.caller_span,
        };
        let options = &function.entry.options;
        let pin = allowed(&options.pin, request.pin)?;
        self.check_pin(&pin)?;
        let policy = request.policy.unwrap_or(options.policy);
        let needs = CallNeeds { policy, pin, wasm: function.entry.wasm };
        let user = self.user(&request.key.user);
        let (args, input, start) = (request.args, request.input, CallEntry::Main);
        let share = self.budget().take(&user, input.len())?;
        let role = match request.job {
            None => CallRole::Plain,
            Some(job) => self.job_role(job, &function, &user)?,
        };
        let above = Arc::default();
        let spec =
            CallSpec { call, function, user, start, args, input, share, tree, above, needs, role };
        Ok(Arc::new(spec))
    }

    /// The role of a call that is a job.
    pub(super) fn job_role(
        &self,
        job: JobSpec,
        function: &LocalFunction,
        user: &Arc<UserCallCount>,
    ) -> Result<CallRole, CallError> {
        job.check().map_err(|why| CallError::new(Errno::Inval, why))?;
        let hosts: Vec<_> = job.hosts.iter().map(|host| host.node).collect();
        self.check_pin(&hosts)?;
        let (budget, log) = (self.budget().clone(), function.entry.limits.rank_log());
        let output = JobOutput::new(job.tag_output, job.ranks, log, budget, user.clone());
        Ok(CallRole::Job(JobRun::new(job, output)))
    }

    fn check_pin(&self, pin: &[NodeId]) -> Result<(), CallError> {
        if pin.is_empty() {
            return Ok(());
        }
        let peers = self.net().peers().borrow().clone();
        let is_up = |node: &NodeId| {
            *node == self.me() || peers.get(node).is_some_and(|status| status.up.is_some())
        };
        let (all, stay) = (self.registry().sessions(), self.registry().keepers());
        let drains = |node: &NodeId| all.contains_key(node) && !stay.contains(node);
        if pin.iter().any(|node| is_up(node) && !drains(node)) {
            return Ok(());
        }
        let named = pin.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        let detail =
            format!("none of the nodes the call is pinned to is up and takes calls: {named}");
        Err(CallError::new(Errno::Unavailable, detail))
    }

    pub(super) async fn begin_root(&self, spec: Arc<CallSpec>) -> Result<Arc<RootCall>, CallError> {
        let session = self.registry().own_session().ok_or_else(no_session)?;
        let root = Arc::new(RootCall::new(spec.clone(), session, self.stamp_us()));
        let cell = root.cell.clone();
        self.roots().insert(spec.call, root.clone());
        if !self.originate(&spec, &cell)
            && let Err(error) = self.originate_elsewhere(&spec, &cell).await
        {
            self.roots().remove(&spec.call);
            return Err(self.queue_is_full(&spec.user).unwrap_or(error));
        }
        root.accepted.store(true, Ordering::Release);
        Ok(root)
    }

    /// Whether this node still decides how a root call ends.
    pub(super) fn is_home_of(&self, root: &RootCall) -> bool {
        self.registry().own_session() == Some(root.session)
    }

    /// How a root call ended, as clients are told. If the session in which its home answered for it
    /// is over, others take the call for lost, so that is how it ended.
    pub(super) fn end_for_clients(&self, call: CallId, ended: CallEnd) -> CallEnd {
        let session = self.roots().get(&call).map(|root| root.session);
        if session.is_none() || session == self.registry().own_session() {
            return ended;
        }
        CallEnd::unstarted(self.me(), self.no_answer(), ended.times.accepted_us)
    }

    /// Ends all root calls of this node, for everybody who asks: this node no longer answers for
    /// them.
    pub(super) fn end_roots(&self, reason: EndReason) {
        let mut roots: Vec<_> = self.roots().iter().map(|root| root.clone()).collect();
        // Ordered, so that a simulated run repeats.
        roots.sort_unstable_by_key(|root| root.spec.call);
        for root in roots {
            self.end_term(root.spec.call, root.term, reason);
            let lapsed = reason == EndReason::SessionLapsed;
            let error = if lapsed { self.no_answer() } else { reason.error() };
            self.unstarted(&root.spec, &root.cell, error);
        }
    }

    /// The error of a call whose home lost its session, wherever the call ran.
    fn no_answer(&self) -> CallError {
        let detail = format!("{}, which answered for the call, lost its session", self.me());
        CallError::new(Errno::HostLost, detail)
    }

    /// A root call has ended: sends its record to the nodes that keep it.
    pub(super) fn publish_record(&self, call: CallId) {
        let root = self.roots().get(&call).map(|root| root.clone());
        if let Some(root) = root {
            // Before the root is removed, since somebody may ask at this moment.
            if root.term == 0 {
                self.keep_record(root.stored(self));
            }
            self.roots().remove(&call);
        }
    }

    /// Sends the record of a running call to the nodes that keep it.
    pub(super) fn file(&self, root: &RootCall) {
        *root.filed.lock() = Some(clock::now());
        self.keep_record(root.stored(self));
    }

    /// Sends the records of calls that run for long again, before their keepers forget them as too
    /// old.
    pub(super) fn refresh_records(&self, now: Instant) {
        let age = self.options().record_age / 3;
        let is_old = |at: Instant| now.saturating_duration_since(at) >= age;
        let old = self.roots().iter().filter(|root| root.filed.lock().is_some_and(is_old));
        let mut old: Vec<_> = old.map(|root| root.clone()).collect();
        old.sort_unstable_by_key(|root| root.spec.call);
        old.into_iter().for_each(|root| self.file(&root));
    }

    /// A node has connected again: sends it the records that it should keep and may have missed.
    pub(super) fn file_again(&self, node: NodeId) {
        let since = clock::now().checked_sub(MISSED);
        let recent = self.records().lock().since(since, MOST_MISSED);
        for stored in recent {
            let is_mine = stored.record.home == self.me();
            if is_mine && self.record_nodes(stored.record.call).contains(&node) {
                self.send_record(node, &stored);
            }
        }
    }

    /// Keeps a record here, and sends it to the nodes that keep the call's record.
    pub(super) fn keep_record(&self, stored: StoredRecord) {
        // Here too: a client that has heard of the end may ask this node before the others have the
        // record.
        self.keep_here(stored.clone());
        let nodes = self.record_nodes(stored.record.call);
        for node in nodes.into_iter().filter(|node| *node != self.me()) {
            self.send_record(node, &stored);
        }
    }

    /// Sends a record to a node that keeps it. One that does not arrive is sent again when that node is connected again.
    fn send_record(&self, node: NodeId, stored: &StoredRecord) {
        let message = CallMessage::Keep(Box::new(stored.record.clone()));
        if let Err(error) = self.net().send(node, &message, stored.body()) {
            tracing::debug!(%error, "a record could not be sent to a node that keeps it");
        }
    }

    /// Keeps a record here.
    pub(super) fn keep_here(&self, stored: StoredRecord) {
        self.records().lock().keep(stored, clock::now());
    }

    /// Whether the session is over in which a record's home answered for its call.
    pub(super) fn is_over(&self, record: &CallRecord) -> bool {
        self.registry().session_is_over(record.home, record.home_session)
    }

    /// The nodes that keep a call's record: the first of those with a live session, by rendezvous
    /// hashing.
    pub(super) fn record_nodes(&self, call: CallId) -> Vec<NodeId> {
        self.ranked(call, RECORD_COPIES)
    }

    /// The first `most` nodes for a call by rendezvous hashing.
    pub(super) fn ranked(&self, call: CallId, most: usize) -> Vec<NodeId> {
        let mut nodes = rank(call, self.registry().keepers());
        nodes.truncate(most);
        nodes
    }

    /// Waits for the end of the call that an earlier request with the same key made.
    async fn follow(&self, call: CallId, spec: &CallSpec) -> Result<FinishedCall, CallError> {
        let stored = self.wait_stored(call, clock::left(spec.tree.deadline)).await?;
        let record = &stored.record;
        let Some(result) = record.result.clone() else {
            return Err(CallError::new(Errno::TimedOut, "the call with this key still runs"));
        };
        let output = match &result {
            Ok(_) => {
                let payload = payload_of(&record.output, &stored.output);
                let until = clock::now() + RECORDED;
                self.to_client(&spec.user, (call, false), &payload, until).await?
            }
            Err(_) => Bytes::new(),
        };
        Ok(FinishedCall { call, node: record.node.unwrap_or(record.home), result, output })
    }
}

/// The nodes that may run a call: those that both its function and the request allow; empty for
/// all.
fn allowed(function: &[NodeId], request: Vec<NodeId>) -> Result<Vec<NodeId>, CallError> {
    if request.is_empty() {
        return Ok(function.to_vec());
    }
    let both: Vec<_> =
        request.into_iter().filter(|node| function.is_empty() || function.contains(node)).collect();
    if !both.is_empty() {
        return Ok(both);
    }
    let only = function.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    let detail = format!("the function was uploaded to run on {only} only (`--pin`)");
    Err(CallError::new(Errno::Inval, detail))
}

/// Refuses a key that was used for another function: that is a mistake, not a repeated request.
pub(super) fn same_function(known: &CallRow, spec: &CallSpec) -> Result<(), CallError> {
    let (first, now) = (&known.name, spec.function.key.name.as_str());
    if first == now {
        return Ok(());
    }
    let detail =
        format!("this Idempotency-Key was used for a call of {first}: take another for {now}");
    Err(CallError::new(Errno::Exist, detail))
}

impl RootCall {
    fn new(spec: Arc<CallSpec>, session: u64, requested_us: u64) -> Self {
        Self {
            spec,
            cell: Completion::new(None),
            requested_us,
            filed: Mutex::default(),
            session,
            term: 0,
            first_attempt: Attempt(0),
            accepted: AtomicBool::new(false),
            ending: AtomicBool::new(false),
            overtaken: AtomicBool::new(false),
        }
    }

    /// An accepted call of which this node is the home in this term, after so many tries.
    pub(super) fn accepted(
        spec: Arc<CallSpec>,
        session: u64,
        requested_us: u64,
        (term, tries): (u32, u32),
    ) -> Arc<Self> {
        let first_attempt = Attempt::first_of(term, tries);
        Arc::new(Self { term, first_attempt, ..Self::new(spec, session, requested_us) })
    }

    /// Its row, as far as this node made it.
    pub(super) fn row(&self) -> CallRow {
        CallRow {
            call: self.spec.call,
            user: self.user().to_string(),
            name: self.spec.function.key.name.to_string(),
            schedule: String::new(),
            requested_us: self.requested_us,
            phase: RowPhase::Running,
            term: self.term,
            tries: self.first_attempt.tries(),
            home: self.spec.tree.home,
            session: self.session,
            due_ms: 0,
            ended_ms: 0,
            keep_ms: self.spec.function.entry.settings.keep_ms(),
            code: 0,
            node: self.spec.tree.home,
            order: 0,
            end: 0,
        }
    }

    /// Whose it is.
    pub(super) fn user(&self) -> &Name {
        &self.spec.user.user
    }

    /// The record of the call as it is now. An accepted call has ended when its row says so.
    pub(super) fn stored(&self, calls: &Calls) -> StoredRecord {
        let ended = self.cell.ended().filter(|_| self.term == 0);
        self.stored_as(calls, ended.as_deref())
    }

    /// The same, as if the call had this end, or none.
    pub(super) fn stored_as(&self, calls: &Calls, ended: Option<&CallEnd>) -> StoredRecord {
        let spec = &self.spec;
        // A node that was only asked to run it may have refused.
        let node = || self.cell.node().filter(|_| self.accepted.load(Ordering::Acquire));
        let phase = match (ended, calls.live_call(spec.call).map(|live| live.phase())) {
            (Some(_), _) => CallPhase::Done,
            (None, Some(CallPhase::Queued)) => CallPhase::Queued,
            // Also while its end is being recorded.
            (None, _) => CallPhase::Running,
        };
        let (attempt, user) = (self.cell.attempt(), self.user());
        let (output, log) = match ended {
            None => (CallPayload::Here(Bytes::new()), CallPayload::Here(Bytes::new())),
            Some(ended) if self.term > 0 => (ended.output.clone(), ended.log.clone()),
            Some(ended) => (
                calls.keep_large(user, (spec.call, attempt, false), ended.output.clone()),
                calls.keep_large(user, (spec.call, attempt, true), ended.log.clone()),
            ),
        };
        let ((output, output_bytes), (log, log_bytes)) = (output.to_wire(), log.to_wire());
        let record = CallRecord {
            call: spec.call,
            user: spec.function.key.user.to_string(),
            name: spec.function.key.name.to_string(),
            parent: None,
            home: calls.me(),
            home_incarnation: calls.incarnation(),
            home_session: self.session,
            node: ended.map(|ended| ended.node).or_else(node),
            attempt,
            phase,
            result: ended.map(|ended| ended.result.clone()),
            output,
            log,
            times: ended.map_or_else(CallTimes::default, |ended| ended.times),
            requested_us: self.requested_us,
            work: ended.map(|ended| ended.work.clone()).unwrap_or_default(),
            trace: spec.tree.trace,
            job: spec.role.job().map(|run| run.record()),
        };
        StoredRecord { record, output: output_bytes, log: log_bytes }
    }
}

fn rank(call: CallId, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    rendezvous::ranked(nodes, |node| rendezvous::call_weight(call, node))
}

/// The id of a call that a client named by a key. It depends on the user and the key only, so a
/// repeated request goes to the nodes that keep the first one's record. `since_ms` tells users
/// apart who had the same name one after the other.
pub(super) fn keyed_id(user: &str, since_ms: u64, key: &str) -> CallId {
    let mut hasher = blake3::Hasher::new();
    hasher.update(user.as_bytes()).update(b"\0");
    hasher.update(&since_ms.to_le_bytes()).update(key.as_bytes());
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    CallId(u128::from_le_bytes(id))
}

/// A payload of a record: inline bytes, or a reference to the node that has them.
pub(super) fn payload_of(kept: &PayloadRef, inline: &Bytes) -> CallPayload {
    match *kept {
        PayloadRef::Inline(_) => CallPayload::Here(inline.clone()),
        PayloadRef::At(at) => CallPayload::At(at),
        PayloadRef::Recorded(bytes) => CallPayload::Recorded(bytes),
    }
}
