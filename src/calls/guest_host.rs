//! The host side of `chain_call` and related imports. [`CallHost`] documents each method.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::activation::{GuestActorTarget, SharedActivationHost};
use faasm_instance::guest_clock::UserClock;
use faasm_instance::network::NetworkPolicy;
use faasm_instance::task::{EndpointStreams, HostFuture};
use faasm_instance::{CallHost, ChainTarget, InterruptScope, MemoryNeeds, RankEvent, WaitKind};
use faasm_objects::ObjectClient;
use faasm_scheduler::{BlockedOn, CallSignal, PlacementConstraints};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::calls::scheduling::SchedulingOptions;
use faasm_wire::calls::{CallEntry, PayloadKind};
use faasm_wire::objects::{ObjectOwner, ObjectRef};
use faasm_wire::protocol::{PROTOCOL_0_4, PROTOCOL_0_5};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::child_table::{ChildCall, ChildTable};
use super::completion::CallOutcome;
use super::live::LiveCall;
use super::{Calls, MAX_DEADLINE, locks};

/// A parent that reports a child's failure does not wait long for the log.
const LOG_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's interface for one running instance.
pub(super) struct GuestHost {
    pub calls: Arc<Calls>,
    pub live: Arc<LiveCall>,
    children: Mutex<ChildTable>,
    has_threads: AtomicBool,
    /// Whether a wait for the current backlog of its children has timed out.
    is_backlog_stalled: AtomicBool,
}

impl GuestHost {
    pub fn new(calls: Arc<Calls>, live: Arc<LiveCall>) -> Arc<Self> {
        let (children, has_threads, is_backlog_stalled) = Default::default();
        Arc::new(Self { calls, live, children, has_threads, is_backlog_stalled })
    }

    fn signal(&self, signal: CallSignal) {
        let ticket = self.live.ticket().expect("only a started call has a host");
        self.calls.node.scheduler.signal(ticket, signal);
    }

    /// Releases the core for the duration of a wait for a child, unless the call has other threads
    /// that may keep running.
    pub fn begin_wait(&self) -> Option<WaitGuard<'_>> {
        if self.has_threads.load(Ordering::Relaxed) {
            return None;
        }
        self.on_blocked_for(WaitKind::Child);
        Some(WaitGuard(self))
    }

    fn child(&self, handle: u32) -> Result<ChildCall, Errno> {
        self.children.lock().get(handle)
    }

    pub fn add_child(&self, child: ChildCall) -> u32 {
        if let Some(activation) = self.live.spec.role.activation() {
            let waker = activation.waker();
            if child.1.poll(&waker).is_ready() {
                waker.wake();
            }
        }
        self.children.lock().insert(child)
    }

    /// Records that an actor has seen a child's outcome. Other threads do not end with the turn, so
    /// they keep their handles.
    fn mark_awaited(&self, handle: u32) {
        if let Some(activation) = self.live.spec.role.activation()
            && !self.live.control.has_other_threads()
        {
            self.children.lock().mark_awaited(handle, activation.turn().number);
        }
    }

    fn check_chain_limits(&self) -> Result<(), CallError> {
        let options = &self.calls.node.options;
        if self.live.spec.tree.depth >= options.depth {
            let detail = format!("chained calls exceed the depth limit of {}", options.depth);
            return Err(CallError::new(Errno::Limit, detail));
        }
        self.check_child_limit()
    }

    pub fn check_child_limit(&self) -> Result<(), CallError> {
        let options = &self.calls.node.options;
        if let Some(activation) = self.live.spec.role.activation() {
            let expired = self.children.lock().expire(activation.turn().number);
            for (call, completion) in expired {
                self.calls.release_output(call, completion);
            }
        }
        if self.children.lock().len() >= options.children as usize {
            let max_calls = counted(options.children, "call");
            let detail =
                format!("chained call limit exceeded: a call may chain at most {max_calls}");
            return Err(CallError::new(Errno::Limit, detail));
        }
        Ok(())
    }

    /// Waits while the guest's queued children keep its user close to the node's limits.
    async fn apply_backpressure(&self) {
        let latest = self.children.lock().latest();
        let latest = latest.filter(|_| !self.is_backlog_stalled.load(Ordering::Relaxed));
        if let Some(latest) = latest.filter(|call| self.calls.has_backlog(*call)) {
            let _waiting = self.begin_wait();
            let has_shrunk = self.calls.wait_for_backlog(latest).await;
            self.is_backlog_stalled.store(!has_shrunk, Ordering::Relaxed);
        }
    }

    /// Waits until one of `children` completes, and returns its index and outcome.
    async fn wait_for_first(
        &self,
        children: &[ChildCall],
        timeout: Option<Duration>,
    ) -> Result<(usize, Arc<CallOutcome>), Errno> {
        let completions = || children.iter().map(|(_, completion)| completion).enumerate();
        if let Some(first) = completions().find_map(|(at, cell)| Some((at, cell.outcome()?))) {
            return Ok(first);
        }
        let _waiting = self.begin_wait();
        let mut expedite = match children {
            [(child, _)] => self.calls.expedite_later(*child),
            _ => None,
        };
        let first = poll_fn(|cx| {
            expedite.take_if(|timer| timer.as_mut().poll(cx).is_ready());
            let mut polled =
                completions().map(|(at, cell)| cell.poll(cx.waker()).map(|outcome| (at, outcome)));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        match timeout {
            // A wait with a timeout cannot be part of a deadlock, so it is not reported.
            Some(limit) => tokio::time::timeout(limit, first).await.map_err(|_| Errno::TimedOut),
            None => {
                let ids = || children.iter().map(|(call, _)| *call).collect();
                // Only a call that an actor may be waiting for can be in a cycle of messages.
                let is_probed =
                    self.live.spec.is_in_actor() && !self.live.control.has_other_threads();
                let _awaiting = is_probed.then(|| self.live.begin_await(ids()));
                Ok(locks::wait_tracked(&*self.calls.node.consensus, &self.live, ids, first).await)
            }
        }
    }
}

impl CallHost for GuestHost {
    fn chain(
        &self,
        target: ChainTarget<'_>,
        input: Bytes,
    ) -> BoxFuture<'_, Result<u32, CallError>> {
        self.chain_with(target, input, SchedulingOptions::default())
    }

    fn chain_with(
        &self,
        target: ChainTarget<'_>,
        input: Bytes,
        options: SchedulingOptions,
    ) -> BoxFuture<'_, Result<u32, CallError>> {
        let Self { calls, live, .. } = self;
        let spec = self
            .check_chain_limits()
            .and_then(|()| calls.chained_spec(live, target, input, options));
        Box::pin(async move {
            let spec = spec?;
            match calls.accounts.is_near_limit(&spec.user) {
                true => Box::pin(self.apply_backpressure()).await,
                false => self.is_backlog_stalled.store(false, Ordering::Relaxed),
            }
            let call = spec.call;
            let mut pending = calls.create_child(live, spec)?;
            if pending.rejection.is_some() {
                let _waiting = self.begin_wait();
                pending.wait_admitted().await?;
            }
            Ok(self.add_child((call, pending.completion)))
        })
    }

    fn wait(&self, child: u32, timeout: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        Box::pin(async move {
            let (_, outcome) = self.wait_for_first(&[self.child(child)?], timeout).await?;
            self.mark_awaited(child);
            result_of(&outcome)
        })
    }

    fn wait_any(
        &self,
        handles: Vec<u32>,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<u32, Errno>> {
        let children: Result<Vec<_>, _> = handles.iter().map(|at| self.child(*at)).collect();
        Box::pin(async move {
            if handles.is_empty() {
                return Err(Errno::Inval);
            }
            Ok(handles[self.wait_for_first(&children?, timeout).await?.0])
        })
    }

    fn output(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        Box::pin(async move {
            let (call, completion) = self.child(child)?;
            let (_, outcome) = self.wait_for_first(&[(call, completion)], None).await?;
            self.mark_awaited(child);
            result_of(&outcome)?;
            let payloads = &self.calls.payloads;
            let deadline = self.live.spec.tree.deadline.min(clock::now() + MAX_DEADLINE);
            let output = payloads.get(call, PayloadKind::Output, &outcome.output, deadline).await;
            match &output {
                Ok(_) => self.children.lock().fetch_errors.remove(&child),
                Err(error) => self.children.lock().fetch_errors.insert(child, error.clone()),
            };
            output.map_err(|error| error.code)
        })
    }

    fn cancel(&self, child: u32) -> Result<(), Errno> {
        self.child(child).map(|(call, _)| self.calls.cancel_branch(call))
    }

    fn interrupt(&self, child: u32, scope: InterruptScope) -> Result<(), Errno> {
        let (call, completion) = self.child(child)?;
        let has_completed = || completion.outcome().is_some();
        if !self.calls.interrupt(call, scope)
            && (scope == InterruptScope::Descendants || !has_completed())
        {
            self.calls.cancel_branch(call);
        }
        Ok(())
    }

    fn keep_child_logs(&self) {
        self.live.keeps_child_logs.store(true, Ordering::Relaxed);
    }

    fn child_log(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        Box::pin(async move {
            let (call, completion) = self.child(child)?;
            let Some(outcome) = completion.outcome() else { return Ok(Bytes::new()) };
            let deadline = clock::now() + LOG_FETCH_TIMEOUT;
            let log = self.calls.payloads.get(call, PayloadKind::Log, &outcome.log, deadline);
            log.await.map_err(|error| error.code)
        })
    }

    fn child_error(&self, child: u32) -> Result<Option<CallError>, Errno> {
        Ok(self.child(child)?.1.outcome().and_then(|outcome| outcome.result.clone().err()))
    }

    fn child_wait_reason(&self, child: u32) -> Result<Option<String>, Errno> {
        let live = self.calls.live(self.child(child)?.0);
        Ok(live.and_then(|live| live.wait_reason(&self.calls.node)))
    }

    fn error_text(&self, child: u32) -> Result<String, Errno> {
        let failed = self.child_error(child)?;
        let failed = failed.or_else(|| self.children.lock().fetch_errors.get(&child).cloned());
        Ok(failed.map(|error| error.to_string()).unwrap_or_default())
    }

    fn child_id(&self, child: u32) -> Option<CallId> {
        self.child(child).ok().map(|(call, _)| call)
    }

    fn release_child(&self, child: u32) -> Result<(), Errno> {
        let (call, completion) = self.child(child)?;
        self.children.lock().remove(child);
        self.calls.release_output(call, completion);
        Ok(())
    }

    fn running_child(&self) -> Option<CallId> {
        self.children.lock().running()
    }

    fn has_unawaited_children(&self) -> bool {
        self.children.lock().has_unawaited()
    }

    fn unawaited_outputs(&self) -> Option<Vec<(CallId, Bytes)>> {
        self.children.lock().unawaited_outputs()
    }

    fn next_child_handle(&self) -> u32 {
        self.children.lock().next_handle
    }

    fn set_next_child_handle(&self, handle: u32) {
        let mut children = self.children.lock();
        (children.first_handle, children.next_handle) = (handle, handle);
    }

    /// There is no `..`, so that a new resource does not compile until it is handled here.
    fn checkpoint_obstacle(&self) -> Option<String> {
        let Self {
            children,
            live,
            // The node and its scheduling.
            calls: _,
            has_threads: _,
            is_backlog_stalled: _,
        } = self;
        let child = children.lock().checkpoint_obstacle();
        let object = || self.objects()?.owns_objects().then_some("an object");
        child.or_else(|| live.checkpoint_obstacle().or_else(object).map(String::from))
    }

    fn call_actor(&self, target: GuestActorTarget, input: Bytes) -> HostFuture<'_, u32> {
        Box::pin(self.send_message(target, input))
    }

    fn post_to_actor(&self, target: GuestActorTarget, input: Bytes) -> HostFuture<'_, ()> {
        Box::pin(self.post_message(target, input))
    }

    fn delete_actor(&self, target: GuestActorTarget) -> HostFuture<'_, bool> {
        Box::pin(async move { self.calls.actors()?.delete(self.actor_id(&target)?).await })
    }

    fn actor_generation(&self, target: GuestActorTarget) -> HostFuture<'_, u64> {
        Box::pin(async move { self.calls.actors()?.generation(self.actor_id(&target)?).await })
    }

    fn child_generation(&self, child: u32) -> Result<u64, Errno> {
        Ok(self.child(child)?.1.outcome().map_or(0, |outcome| outcome.generation))
    }

    fn activation(&self) -> Option<SharedActivationHost> {
        self.live.spec.role.activation().map(|activation| activation.clone().host())
    }

    fn objects(&self) -> Option<ObjectClient> {
        let spec = &self.live.spec;
        let objects = self.calls.node.objects.as_ref()?;
        // An actor on an older node would not keep the objects of its branches.
        let is_finalized = self.calls.node.consensus.cluster_version().allows(PROTOCOL_0_5);
        let tree = spec.branch_tree().filter(|_| is_finalized).unwrap_or(spec.tree.root);
        // A snapshot would outlive the objects that it refers to.
        (spec.start != CallEntry::Initialize)
            .then(|| objects.client(&spec.key.user, ObjectOwner::Tree(tree)))
    }

    fn object_holders(&self, object: &ObjectRef) -> Vec<NodeId> {
        self.calls.node.objects.as_ref().map_or_else(Vec::new, |it| it.likely_holders(object))
    }

    fn cluster_protocol(&self) -> Option<u32> {
        let version = self.calls.node.consensus.cluster_version();
        version.allows(PROTOCOL_0_4).then(|| version.get().into())
    }

    fn cluster_cores(&self) -> u32 {
        let anywhere = PlacementConstraints { pin: Vec::new(), ..self.live.spec.needs };
        let nodes = self.calls.node.scheduler.node_capacities(&anywhere);
        nodes.iter().map(|node| node.cores).fold(0, u32::saturating_add).max(1)
    }

    fn memory_needs(&self) -> MemoryNeeds {
        let (_, reserved) = self.live.spec.reservation();
        MemoryNeeds { reserved, depth: self.live.spec.tree.depth }
    }

    fn on_blocked(&self) {
        self.on_blocked_for(WaitKind::Other);
    }

    fn on_blocked_for(&self, kind: WaitKind) {
        self.signal(CallSignal::Blocked(match kind {
            WaitKind::Child => BlockedOn::Child,
            // A rank keeps its core, because a delay after each message would slow its whole job.
            _ if self.live.spec.role.is_rank() => BlockedOn::Data,
            WaitKind::Data => BlockedOn::Data,
            WaitKind::Memory => BlockedOn::Memory,
            WaitKind::Lock | WaitKind::Other => BlockedOn::Other,
        }));
        if let Some(endpoint) = self.live.endpoint.get() {
            endpoint.on_blocked();
        }
    }

    fn on_resumed(&self) {
        self.signal(CallSignal::Resumed);
    }

    fn on_runnable_threads(&self, count: u32) {
        self.signal(CallSignal::Threads(count));
    }

    fn on_slice_end(&self) {
        self.signal(CallSignal::SliceEnded);
    }

    fn on_may_spin(&self) {
        self.signal(CallSignal::MaySpin);
    }

    fn on_may_spin_locally(&self) {
        self.signal(CallSignal::MaySpinLocally);
    }

    fn on_memory(&self, bytes: u64) {
        self.live.peak_memory.fetch_max(bytes, Ordering::Relaxed);
        self.signal(CallSignal::Memory(bytes));
    }

    fn on_threaded(&self) {
        self.has_threads.store(true, Ordering::Relaxed);
    }

    fn on_long_running(&self) {
        self.signal(CallSignal::LongRunning);
        if let Some(endpoint) = self.live.endpoint.get() {
            endpoint.on_long_running();
        }
    }

    fn on_started(&self) {
        self.live.instance_started();
    }

    fn on_log_write(&self, text: &[u8]) {
        if let Some(rank) = self.live.rank.get() {
            rank.clone().write_output(text);
        }
    }

    fn read_stdin(&self, at: u64) -> BoxFuture<'_, Bytes> {
        match (self.live.rank.get(), self.live.endpoint.get()) {
            (Some(rank), _) => rank.read_stdin(at),
            (_, Some(endpoint)) => Box::pin(endpoint.read_body(at)),
            (None, None) => Box::pin(ready(Bytes::new())),
        }
    }

    fn endpoint(&self) -> Option<&dyn EndpointStreams> {
        self.live.endpoint.get().map(|endpoint| &**endpoint as &dyn EndpointStreams)
    }

    fn network_policy(&self) -> NetworkPolicy {
        self.calls.node.consensus.network_policy(&self.live.spec.key.user)
    }

    fn trace_context(&self) -> Option<(u128, u64)> {
        Some(self.live.trace_context())
    }

    fn node(&self) -> NodeId {
        self.calls.node.me
    }

    fn clock(&self) -> UserClock {
        let since = self.calls.node.consensus.user_created_ms(&self.live.spec.key.user);
        UserClock::new(self.calls.clock.clone(), since)
    }

    fn on_rank_event(&self, event: RankEvent) {
        if let Some(rank) = self.live.rank.get() {
            rank.on_event(event);
        }
    }
}

/// Marks a call as blocked, and so without a core, until it is dropped.
pub(super) struct WaitGuard<'a>(&'a GuestHost);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.on_resumed();
    }
}

fn result_of(outcome: &CallOutcome) -> Result<u8, Errno> {
    outcome.result.as_ref().copied().map_err(|error| error.code)
}
