//! Grants the node's guest memory to calls, as the [`MemoryQueue`] decides.
//!
//! Requests and releases are decided on the caller's thread. While calls wait, a timer also looks
//! for what sends no event: caches that shrink, headroom that decays and calls that block.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_util::budget::{ByteBudget, ByteShare};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::queue::{
    HolderId, HolderStatus, MemoryDecision, MemoryQueue, MemoryRequest, MemorySupply, PeerGroup,
};
use crate::{CallControl, CallHost};

/// The period of the timer. It is short, because a child may wait for its parent to block.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub struct MemoryArbiter {
    budget: Arc<ByteBudget>,
    /// The budget of objects, which borrows from the same pool.
    objects: Arc<ByteBudget>,
    state: Mutex<ArbiterState>,
    /// The length of [`ArbiterState::waiters`].
    waiter_count: AtomicUsize,
    drop_idle_instances: Box<dyn Fn() + Send + Sync>,
    timers: Handle,
}

#[derive(Default)]
struct ArbiterState {
    queue: MemoryQueue,
    calls: BTreeMap<HolderId, Arc<CallControl>>,
    /// The bytes that each waiting call has requested, and the channel for them.
    waiters: BTreeMap<HolderId, (u64, oneshot::Sender<Option<ByteShare>>)>,
    has_timer: bool,
}

impl MemoryArbiter {
    /// `drop_idle_instances` must not block.
    pub fn new(
        budget: Arc<ByteBudget>,
        objects: Arc<ByteBudget>,
        drop_idle_instances: Box<dyn Fn() + Send + Sync>,
        timers: Handle,
    ) -> Arc<Self> {
        let (state, waiter_count) = Default::default();
        Arc::new(Self { budget, objects, state, waiter_count, drop_idle_instances, timers })
    }

    /// The number of calls that wait for memory.
    pub fn waiters(&self) -> usize {
        self.waiter_count.load(Ordering::Relaxed)
    }

    /// Adds a call when it is first charged. Headroom is kept for it up to `limit` bytes.
    pub fn register(
        self: &Arc<Self>,
        (host, control): (Arc<dyn CallHost>, Arc<CallControl>),
        group: PeerGroup,
        limit: u64,
    ) -> MemoryTicket {
        let mut state = self.state.lock();
        let id = state.queue.add(group, limit, Instant::now());
        state.calls.insert(id, control);
        MemoryTicket { arbiter: self.clone(), id, host, requesting: Default::default() }
    }

    pub fn supply(&self) -> MemorySupply {
        let (capacity, max_capacity) = (self.budget.capacity(), self.budget.max_capacity());
        let spillable = self.objects.used().min(max_capacity.saturating_sub(capacity));
        MemorySupply { available: self.budget.available(), capacity, max_capacity, spillable }
    }

    /// Completes the requests that can complete, and reclaims memory for the others.
    fn serve(self: &Arc<Self>, mut state: MutexGuard<'_, ArbiterState>) {
        let ArbiterState { queue, calls, waiters, has_timer } = &mut *state;
        if waiters.is_empty() {
            return self.waiter_count.store(0, Ordering::Relaxed);
        }
        let status = |id: HolderId| {
            let activity = &calls[&id].activity;
            HolderStatus { dependency: activity.dependency(), may_spin: activity.may_spin() }
        };
        let (now, mut replies) = (Instant::now(), Vec::new());
        for (id, decision) in queue.decide(self.supply(), status, now) {
            let is_granted = decision != MemoryDecision::Deny;
            let share = is_granted.then(|| self.budget.share(waiters[&id].0)).flatten();
            if is_granted && share.is_none() {
                // Something that does not queue has just taken the memory.
                break;
            }
            queue.apply(id, decision, now);
            replies.push((waiters.remove(&id).expect("a request has a waiter").1, share));
        }
        self.waiter_count.store(waiters.len(), Ordering::Relaxed);
        let spare = self.supply().spare();
        let is_short = waiters.values().any(|(bytes, _)| *bytes > spare);
        let needs_timer = !waiters.is_empty() && !std::mem::replace(has_timer, true);
        drop(state);
        // The share of a call that was cancelled meanwhile is released here.
        replies.into_iter().for_each(|(waiter, share)| drop(waiter.send(share)));
        if is_short {
            self.reclaim();
        }
        if needs_timer {
            let arbiter = self.clone();
            self.timers.spawn(async move {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let mut state = arbiter.state.lock();
                state.has_timer = false;
                arbiter.serve(state);
            });
        }
    }

    /// Drops the idle instances and asks the node to shrink its caches, if that can help.
    fn reclaim(&self) {
        if self.budget.capacity() < self.budget.max_capacity() {
            self.budget.note_rejection();
            (self.drop_idle_instances)();
        }
    }
}

/// A call's position in the queue. Drop it after releasing the call's memory.
pub struct MemoryTicket {
    arbiter: Arc<MemoryArbiter>,
    id: HolderId,
    host: Arc<dyn CallHost>,
    /// The threads of a call make their requests in turn.
    requesting: tokio::sync::Mutex<()>,
}

impl MemoryTicket {
    /// Waits for memory. Returns `None` if the request was denied to resolve a deadlock. Only the
    /// termination of the call may drop the future.
    pub async fn acquire(&self, request: MemoryRequest) -> Option<ByteShare> {
        let (arbiter, bytes) = (&self.arbiter, request.bytes);
        let _turn = self.requesting.lock().await;
        let reply = {
            let (mut state, now) = (arbiter.state.lock(), Instant::now());
            state.queue.request(self.id, request, now);
            if state.waiters.is_empty()
                && arbiter.supply().is_plentiful(bytes)
                && let Some(share) = arbiter.budget.share(bytes)
            {
                state.queue.apply(self.id, MemoryDecision::Grant, now);
                return Some(share);
            }
            let (waiter, reply) = oneshot::channel();
            state.calls[&self.id].activity.note_memory_request(bytes);
            state.waiters.insert(self.id, (bytes, waiter));
            arbiter.serve(state);
            reply
        };
        reply.await.expect("a waiter is kept for as long as its ticket")
    }

    /// Takes memory ahead of all waiters, for a call that must not wait.
    pub fn try_acquire(&self, bytes: u64) -> Option<ByteShare> {
        self.arbiter.budget.share(bytes).or_else(|| {
            self.arbiter.reclaim();
            self.arbiter.budget.share(bytes)
        })
    }

    /// Reports the bytes that the call holds. The timer passes on what it has released.
    pub fn set_size(&self, bytes: u64) {
        self.arbiter.state.lock().queue.resize(self.id, bytes);
        self.host.on_memory(bytes);
    }
}

impl Drop for MemoryTicket {
    fn drop(&mut self) {
        let mut state = self.arbiter.state.lock();
        let _waiter = state.waiters.remove(&self.id);
        let _control = state.calls.remove(&self.id);
        if !state.waiters.is_empty() {
            state.queue.note_progress(self.id);
        }
        state.queue.remove(self.id, Instant::now());
        self.arbiter.serve(state);
    }
}
