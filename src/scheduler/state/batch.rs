//! A batch: the queued and started calls that are scheduled alike, and what they have revealed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::calls::load::StartMode;
use faasm_wire::function::PlacementPolicy;

use super::brief::LocalRate;
use crate::requirements::{BatchId, CallRequirements, RemoteStart, Ticket};

/// Calls up to this long are prefetched. For longer ones, a round trip costs little.
const SHORT_CALL: Duration = Duration::from_millis(15);
/// The work that is prefetched for each worker. It covers a round trip between busy nodes, on each
/// of which the network's thread may wait for a kernel tick of 4 ms.
const PREFETCHED_WORK: Duration = Duration::from_millis(8);
/// Bounds the calls that a worker returns when it meets a long one.
const MAX_PREFETCH_DEPTH: u128 = 16;

/// A call that waits to start.
pub struct WaitingCall<T> {
    pub call: CallId,
    pub requirements: CallRequirements,
    pub remote: Option<RemoteStart>,
    /// Whether it may start on another node.
    pub movable: bool,
    /// Whether it has had its turn already, and so goes to the front.
    pub was_rejected: bool,
    pub payload: T,
}

/// When the calls of a batch may start on a node without a free core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum BatchKind {
    /// Always.
    Eager,
    /// If the batch would otherwise make no progress.
    Paced,
    /// Never, because they can return to their origin.
    Prefetched,
}

impl BatchKind {
    pub fn of(call: &CallRequirements, remote: Option<RemoteStart>, finalized: bool) -> Self {
        let is_spread = call.constraints.policy == PlacementPolicy::Spread;
        let needs_no_core = call.cpus.map_or(is_spread, |cpus| cpus == 0);
        match remote.map(|remote| remote.terms.mode) {
            Some(StartMode::FreeCore | StartMode::Prefetch) => Self::Prefetched,
            Some(StartMode::Oversubscribe) => Self::Eager,
            _ if call.batch.is_none() || needs_no_core || !finalized => Self::Eager,
            _ => Self::Paced,
        }
    }
}

/// Calls with different constraints or sizes form different batches, to avoid head-of-line
/// blocking. The key depends on an address, so no decision may depend on its order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchKey(u64);

impl BatchKey {
    pub fn of(call: &CallRequirements, kind: BatchKind, movable: bool) -> Self {
        let flags = [
            kind as u8,
            movable.into(),
            (call.batch.is_none() && call.near.is_some()).into(),
            call.constraints.policy as u8,
            call.reserve_memory.leading_zeros() as u8,
        ];
        let sizes = [call.cpus.unwrap_or(u32::MAX), call.max_instances];
        let function = (&call.user, Arc::as_ptr(&call.function));
        Self(BatchId::of((call.batch, function, flags, sizes, &call.constraints.pin)).0)
    }
}

/// The order in which a user's batches are served. Deeper calls go first, so that a recursion
/// unfolds depth-first and holds few instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchPriority {
    pub needs_free_core: bool,
    pub depth: Reverse<u32>,
    /// The position of its first queued call.
    pub position: i64,
}

pub(super) struct CallBatch<T> {
    pub number: u64,
    pub user: Name,
    pub parent: Option<Ticket>,
    pub kind: BatchKind,
    pub movable: bool,
    /// The queued calls by position, each with the time at which it was queued.
    pub queue: BTreeMap<i64, (Box<WaitingCall<T>>, Instant)>,
    /// Its entry in its user's order, while it has queued calls.
    pub priority: Option<BatchPriority>,
    /// The calls that have started and not completed, and their number on each node.
    pub started: u32,
    pub started_on: BTreeMap<NodeId, u32>,
    /// Those of the started calls that sleep.
    pub asleep: u32,
    /// The most started calls per worker on one node. It grows while it leaves cores idle.
    pub window: u32,
    /// The consecutive timer periods in which the window has kept a call from starting.
    pub limited_periods: u32,
    /// The number of calls that may start without a free core, because the batch has stalled.
    pub extra_starts: u32,
    /// Whether one call stays queued, to take the core of the parent when that blocks.
    pub awaits_parent: bool,
    /// Whether a started call may be waiting for a queued one.
    pub may_spin: bool,
    pub has_completed_call: bool,
    /// The expected size of a call in bytes; `None` if the calls are unrelated.
    pub memory_estimate: Option<u64>,
    /// The largest size that a running call has reported.
    largest_call: u64,
    /// The node and duration of the last call that completed elsewhere, if it was short.
    pub last_short_call: Option<(NodeId, Duration)>,
    /// How fast this node serves the queue.
    pub local_rate: LocalRate,
    /// When a call last started or the queue became non-empty.
    pub progressed_at: Instant,
    /// When `extra_starts` was last granted.
    pub boosted_at: Instant,
}

impl<T> CallBatch<T> {
    pub fn new(
        number: u64,
        call: &CallRequirements,
        kind: BatchKind,
        movable: bool,
        now: Instant,
    ) -> Self {
        Self {
            number,
            user: call.user.clone(),
            parent: call.batch.and(call.parent),
            kind,
            movable,
            queue: BTreeMap::new(),
            priority: None,
            started: 0,
            started_on: BTreeMap::new(),
            asleep: 0,
            window: 1,
            limited_periods: 0,
            extra_starts: 0,
            awaits_parent: false,
            may_spin: false,
            has_completed_call: false,
            memory_estimate: call.batch.map(|_| call.memory_estimate),
            largest_call: 0,
            last_short_call: None,
            local_rate: LocalRate::new(now),
            progressed_at: now,
            boosted_at: now,
        }
    }

    /// The position of the first queued call, that call, and when it was queued.
    pub fn head(&self) -> Option<(i64, &WaitingCall<T>, Instant)> {
        self.queue.first_key_value().map(|(position, (call, since))| (*position, &**call, *since))
    }

    /// Whether none of its calls is in progress.
    pub fn is_starved(&self) -> bool {
        self.started == self.asleep
    }

    pub fn has_many_asleep(&self) -> bool {
        self.asleep * 4 >= self.started
    }

    pub fn may_oversubscribe(&self) -> bool {
        match self.kind {
            BatchKind::Eager => true,
            BatchKind::Paced => !self.awaits_parent && (self.is_starved() || self.extra_starts > 0),
            BatchKind::Prefetched => false,
        }
    }

    pub fn current_priority(&self) -> Option<BatchPriority> {
        let (position, call, _) = self.head()?;
        let depth = Reverse(call.requirements.depth);
        Some(BatchPriority { needs_free_core: !self.may_oversubscribe(), depth, position })
    }

    pub fn count_on(&self, node: NodeId) -> u32 {
        self.started_on.get(&node).copied().unwrap_or(0)
    }

    pub fn on_started(&mut self, node: NodeId, now: Instant) {
        self.started += 1;
        *self.started_on.entry(node).or_default() += 1;
        self.extra_starts = self.extra_starts.saturating_sub(1);
        self.progressed_at = now;
    }

    pub fn on_released(&mut self, node: NodeId) {
        self.started -= 1;
        match self.count_on(node) {
            1 => self.started_on.remove(&node),
            count => self.started_on.insert(node, count - 1),
        };
    }

    /// The estimate decays, so that one large call does not throttle all later ones.
    pub fn on_completed(&mut self, peak_memory: u64) {
        if !self.has_completed_call {
            // The initial estimate may have been only a generous limit.
            self.memory_estimate = self.memory_estimate.map(|it| it.min(self.largest_call));
        }
        (self.extra_starts, self.may_spin, self.has_completed_call) = (0, false, true);
        self.memory_estimate = self.memory_estimate.map(|it| peak_memory.max(it / 8 * 7));
    }

    pub fn observe_memory(&mut self, bytes: u64) {
        self.largest_call = self.largest_call.max(bytes);
        self.memory_estimate = self.memory_estimate.map(|estimate| estimate.max(bytes));
    }

    /// `None` stands for a call that was returned, rejected or lost.
    pub fn observe_remote_duration(&mut self, node: NodeId, duration: Option<Duration>) {
        if duration.is_none() && !self.has_many_asleep() {
            // The idle core for which the window grew may have existed only in an outdated report.
            self.window = self.window.div_ceil(2);
        }
        self.last_short_call = Some(node).zip(duration.filter(|duration| *duration <= SHORT_CALL));
    }

    /// The node that should prefetch calls, and their number for each of its workers.
    pub fn prefetch_target(&self) -> Option<(NodeId, u32)> {
        let (node, duration) = self.last_short_call?;
        let depth = PREFETCHED_WORK.as_micros().div_ceil(duration.as_micros().max(1));
        // The last calls stay here, for whichever core becomes free first.
        let spare = self.queue.len() / self.started_on.len().max(1);
        Some((node, depth.min(MAX_PREFETCH_DEPTH).min(spare as u128) as u32))
    }

    /// Twice the time that a prefetched call is expected to wait.
    pub fn max_wait_ms(&self) -> u8 {
        self.last_short_call.map_or(0, |(_, time)| 2 * time.max(PREFETCHED_WORK).as_millis() as u8)
    }
}
