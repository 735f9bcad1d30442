//! The host side of `chain_call` and related imports. [`CallHost`] documents each method.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::guest_clock::UserClock;
use faasm_instance::network::NetworkPolicy;
use faasm_instance::task::EndpointStreams;
use faasm_instance::{CallHost, ChainTarget, RankEvent};
use faasm_monitor::span_id;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, FunctionKey, Name, NodeId};
use faasm_util::plural::counted;
use faasm_wire::calls::{CallEntry, PayloadKind};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::completion::{CallOutcome, Completion, PendingCall};
use super::live::LiveCall;
use super::{Calls, locks};

/// A chained call, as its parent knows it.
type ChildCall = (CallId, Arc<Completion>);

/// The node's interface for one running instance.
pub(super) struct GuestHost {
    calls: Arc<Calls>,
    live: Arc<LiveCall>,
    /// Indexed by the handles that were returned to the guest.
    children: Mutex<Vec<ChildCall>>,
    /// The last error in fetching the output of a successful child, by handle.
    fetch_errors: Mutex<BTreeMap<u32, CallError>>,
    has_threads: AtomicBool,
}

impl GuestHost {
    pub fn new(calls: Arc<Calls>, live: Arc<LiveCall>) -> Arc<Self> {
        let (children, fetch_errors, has_threads) = Default::default();
        Arc::new(Self { calls, live, children, fetch_errors, has_threads })
    }

    /// Releases the run permit for the duration of a wait, unless the call has other threads that
    /// may keep running.
    fn begin_wait(&self) -> Option<WaitGuard<'_>> {
        if self.has_threads.load(Ordering::Relaxed) {
            return None;
        }
        self.live.set_waiting(true);
        Some(WaitGuard(&self.live))
    }

    fn child(&self, handle: u32) -> Result<ChildCall, Errno> {
        self.children.lock().get(handle as usize).cloned().ok_or(Errno::Inval)
    }

    fn create_child(
        &self,
        target: ChainTarget<'_>,
        input: Bytes,
    ) -> Result<(CallId, PendingCall), CallError> {
        let Self { calls, live, .. } = self;
        let options = &calls.node.options;
        if live.spec.tree.depth >= options.depth {
            let detail = format!("chained calls exceed the depth limit of {}", options.depth);
            return Err(CallError::new(Errno::Limit, detail));
        }
        if self.children.lock().len() >= options.children as usize {
            let max_calls = counted(options.children, "call");
            let detail =
                format!("chained call limit exceeded: a call may chain at most {max_calls}");
            return Err(CallError::new(Errno::Limit, detail));
        }
        let (function, start) = match target {
            ChainTarget::Table(index) => (live.spec.function(), CallEntry::Table(index)),
            ChainTarget::Name(name) | ChainTarget::Ranks(name, _) => {
                let name = Name::new(name)
                    .map_err(|error| CallError::new(Errno::Inval, error.to_string()))?;
                let key = FunctionKey { user: live.spec.key.user.clone(), name };
                (calls.accounts.function(&key)?, CallEntry::Main)
            }
        };
        let call = CallId(calls.node.random_u128());
        let share = calls.accounts.budget.reserve(&live.spec.user, input.len())?;
        let mut spec = live.child_spec(call, function, start, input);
        spec.share = Some(share);
        if let ChainTarget::Ranks(_, ranks) = target {
            spec.role = calls.jobs()?.chained_job_role(&spec, ranks)?;
        }
        let permit = calls.accounts.acquire_permit(&spec)?;
        Ok((call, calls.create(Arc::new(spec), Attempt(0), permit, Some(live.clone()))))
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
        let first = poll_fn(|cx| {
            let mut polled =
                completions().map(|(at, cell)| cell.poll(cx.waker()).map(|outcome| (at, outcome)));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        match timeout {
            // A wait with a timeout cannot be part of a deadlock, so it is not reported.
            Some(limit) => tokio::time::timeout(limit, first).await.map_err(|_| Errno::TimedOut),
            None => {
                let ids = || children.iter().map(|(call, _)| *call).collect();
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
        let created = self.create_child(target, input);
        Box::pin(async move {
            let (call, mut pending) = created?;
            if pending.rejection.is_some() {
                let _waiting = self.begin_wait();
                pending.wait_admitted().await?;
            }
            let mut children = self.children.lock();
            children.push((call, pending.completion));
            Ok((children.len() - 1) as u32)
        })
    }

    fn wait(&self, child: u32, timeout: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        Box::pin(
            async move { result_of(&self.wait_for_first(&[self.child(child)?], timeout).await?.1) },
        )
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
            result_of(&outcome)?;
            let (payloads, deadline) = (&self.calls.payloads, self.live.spec.tree.deadline);
            let output = payloads.get(call, PayloadKind::Output, &outcome.output, deadline).await;
            match &output {
                Ok(_) => self.fetch_errors.lock().remove(&child),
                Err(error) => self.fetch_errors.lock().insert(child, error.clone()),
            };
            output.map_err(|error| error.code)
        })
    }

    fn cancel(&self, child: u32) -> Result<(), Errno> {
        self.child(child).map(|(call, _)| self.calls.cancel_branch(call))
    }

    fn error_text(&self, child: u32) -> Result<String, Errno> {
        let failed =
            self.child(child)?.1.outcome().and_then(|outcome| outcome.result.clone().err());
        let failed = failed.or_else(|| self.fetch_errors.lock().get(&child).cloned());
        Ok(failed.map(|error| error.to_string()).unwrap_or_default())
    }

    fn child_id(&self, child: u32) -> Option<CallId> {
        self.child(child).ok().map(|(call, _)| call)
    }

    fn on_blocked(&self) {
        self.live.set_waiting(true);
    }

    fn on_resumed(&self) {
        self.live.set_waiting(false);
    }

    fn on_threaded(&self) {
        self.has_threads.store(true, Ordering::Relaxed);
    }

    fn on_long_running(&self) {
        drop(self.live.take_run_permit());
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
        Some((self.live.spec.tree.trace, span_id(self.live.spec.call, self.live.attempt)))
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

/// Marks a call as blocked, and so without a run permit, until it is dropped.
struct WaitGuard<'a>(&'a LiveCall);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.set_waiting(false);
    }
}

fn result_of(outcome: &CallOutcome) -> Result<u8, Errno> {
    outcome.result.as_ref().copied().map_err(|error| error.code)
}
