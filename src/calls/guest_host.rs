//! The host side of `chain_call` and related imports. [`CallHost`] documents each method.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::completion::{CallEnd, Completion, PendingCall};
use super::live::LiveCall;
use super::{Calls, locks};
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, FunctionKey, Name};
use crate::instance::guest_clock::UserClock;
use crate::instance::network::NetworkPolicy;
use crate::instance::{CallHost, ChainTarget, RankNews};
use crate::plural::counted;
use crate::wire::calls::{CallEntry, PayloadKind};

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
        Arc::new(Self {
            calls,
            live,
            children: Mutex::default(),
            fetch_errors: Mutex::default(),
            has_threads: AtomicBool::new(false),
        })
    }

    /// Releases the run permit for the duration of a wait, unless the call has other threads that
    /// may keep running.
    fn pause(&self) -> Option<SlotPause<'_>> {
        (!self.has_threads.load(Ordering::Relaxed)).then(|| SlotPause::begin(&self.live))
    }

    fn child(&self, handle: u32) -> Result<ChildCall, Errno> {
        self.children.lock().get(handle as usize).cloned().ok_or(Errno::Inval)
    }

    fn make(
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
            let most = counted(options.children, "call");
            let detail = format!("chained call limit exceeded: a call may chain at most {most}");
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
        let call = CallId(calls.node.draw());
        let share = calls.accounts.budget.take(&live.spec.user, input.len())?;
        let mut spec = live.child_spec(call, function, start, input);
        spec.share = Some(share);
        if let ChainTarget::Ranks(_, ranks) = target {
            spec.role = calls.jobs()?.chained(&spec, ranks)?;
        }
        let permit = calls.accounts.permit(&spec)?;
        Ok((call, calls.make(Arc::new(spec), Attempt(0), permit, Some(live.clone()))))
    }

    /// Waits until one of `children` completes, and returns its index and outcome.
    async fn first_end(
        &self,
        children: &[ChildCall],
        limit: Option<Duration>,
    ) -> Result<(usize, Arc<CallEnd>), Errno> {
        let ends = || children.iter().map(|(_, completion)| completion).enumerate();
        if let Some(first) = ends().find_map(|(at, end)| Some((at, end.ended()?))) {
            return Ok(first);
        }
        let _pause = self.pause();
        let first = poll_fn(|cx| {
            let mut polled = ends().map(|(at, end)| end.poll(cx.waker()).map(|end| (at, end)));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        match limit {
            // A wait with a timeout cannot be part of a deadlock, so it is not reported.
            Some(limit) => tokio::time::timeout(limit, first).await.map_err(|_| Errno::TimedOut),
            None => {
                let ids = || children.iter().map(|(call, _)| *call).collect();
                Ok(locks::reported(&*self.calls.node.registry, &self.live, ids, first).await)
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
        let made = self.make(target, input);
        Box::pin(async move {
            let (call, mut pending) = made?;
            if pending.refused.is_some() {
                let _pause = self.pause();
                pending.taken().await?;
            }
            let mut children = self.children.lock();
            children.push((call, pending.completion));
            Ok((children.len() - 1) as u32)
        })
    }

    fn wait(&self, child: u32, limit: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        Box::pin(async move { result_of(&self.first_end(&[self.child(child)?], limit).await?.1) })
    }

    fn wait_any(
        &self,
        handles: Vec<u32>,
        limit: Option<Duration>,
    ) -> BoxFuture<'_, Result<u32, Errno>> {
        let children: Result<Vec<_>, _> = handles.iter().map(|at| self.child(*at)).collect();
        Box::pin(async move {
            if handles.is_empty() {
                return Err(Errno::Inval);
            }
            Ok(handles[self.first_end(&children?, limit).await?.0])
        })
    }

    fn output(&self, child: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        Box::pin(async move {
            let (call, completion) = self.child(child)?;
            let (_, end) = self.first_end(&[(call, completion)], None).await?;
            result_of(&end)?;
            let until = self.live.spec.tree.deadline;
            let output = self.calls.payloads.get(call, PayloadKind::Output, &end.output, until);
            let output = output.await;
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
        let failed = self.child(child)?.1.ended().and_then(|ended| ended.result.clone().err());
        let failed = failed.or_else(|| self.fetch_errors.lock().get(&child).cloned());
        Ok(failed.map(|error| error.to_string()).unwrap_or_default())
    }

    fn child_id(&self, child: u32) -> Option<CallId> {
        self.child(child).ok().map(|(call, _)| call)
    }

    fn waiting(&self) {
        self.live.set_waiting(true);
    }

    fn resumed(&self) {
        self.live.set_waiting(false);
    }

    fn has_threads(&self) {
        self.has_threads.store(true, Ordering::Relaxed);
    }

    fn long_running(&self) {
        drop(self.live.take_slot());
    }

    fn started(&self) {
        self.live.instance_started();
    }

    fn wrote(&self, text: &[u8]) {
        if let Some(rank) = self.live.rank.get() {
            rank.clone().wrote(text);
        }
    }

    fn typed(&self, at: u64) -> BoxFuture<'_, Bytes> {
        match self.live.rank.get() {
            Some(rank) => rank.stdin(at),
            None => Box::pin(ready(Bytes::new())),
        }
    }

    fn network(&self) -> NetworkPolicy {
        self.calls.node.registry.network(&self.live.spec.key.user)
    }

    fn clock(&self) -> UserClock {
        let since = self.calls.node.registry.user_since(&self.live.spec.key.user);
        UserClock::new(self.calls.clock.clone(), since)
    }

    fn rank_news(&self, news: RankNews) {
        if let Some(rank) = self.live.rank.get() {
            rank.news(news);
        }
    }
}

/// Marks a call as blocked until dropped: it has released its run permit and does not count as
/// running.
struct SlotPause<'a>(&'a LiveCall);

impl<'a> SlotPause<'a> {
    fn begin(call: &'a LiveCall) -> Self {
        call.set_waiting(true);
        Self(call)
    }
}

impl Drop for SlotPause<'_> {
    fn drop(&mut self) {
        self.0.set_waiting(false);
    }
}

fn result_of(end: &CallEnd) -> Result<u8, Errno> {
    end.result.as_ref().copied().map_err(|error| error.code)
}
