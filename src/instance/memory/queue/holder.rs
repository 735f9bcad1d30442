//! What the queue knows about a call, and the headroom that younger calls must leave for it.

use std::time::{Duration, Instant};

use faasm_types::id::FunctionKey;
use faasm_wire::function::FunctionLimits;

use crate::activity::WaitKind;

/// How long unused headroom is kept in full from a call's peers. They lose little by waiting,
/// whereas all of them may grow after a sleep or a download.
const LONG_RETENTION: Duration = Duration::from_secs(10);
/// The same for the calls that it may be waiting for: the user's other calls, and also its peers
/// if it may be spinning.
const SHORT_RETENTION: Duration = Duration::from_secs(1);
/// One part in this many of the budget, up to a maximum, is kept for charges that cannot wait, such
/// as pages of stacks that are already touched.
const MARGIN_DIVISOR: u64 = 32;
const MAX_MARGIN: u64 = 64 << 20;

/// Older calls have lower ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HolderId(pub(super) u64);

/// Calls that probably need the same memory, and of which none descends from another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PeerGroup {
    pub function: FunctionKey,
    /// The depth in the call tree.
    pub depth: u32,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct HolderStatus {
    /// Set while the call waits for a child or a lock.
    pub dependency: Option<WaitKind>,
    pub may_spin: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct MemoryRequest {
    pub bytes: u64,
    /// The call has declared that this is all that it needs. If it is denied, the call starts
    /// without a reservation.
    pub is_reservation: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryDecision {
    Grant,
    /// A grant from the headroom or the margin, because no other call can continue.
    GrantFromHeadroom,
    Deny,
}

/// The state of the node's budget, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct MemorySupply {
    pub available: u64,
    /// What is used and available now.
    pub capacity: u64,
    /// The capacity once the node's caches are empty.
    pub max_capacity: u64,
}

impl MemorySupply {
    /// What is available beyond the margin.
    pub fn spare(self) -> u64 {
        self.available.saturating_sub((self.capacity / MARGIN_DIVISOR).min(MAX_MARGIN))
    }

    /// Whether a grant would leave any headroom that a call can have.
    pub fn is_plentiful(self, bytes: u64) -> bool {
        bytes + self.max_headroom() <= self.spare()
    }

    fn max_headroom(self) -> u64 {
        (self.capacity / 2).min(FunctionLimits::MAX_MEMORY)
    }
}

/// The sizes that the calls of a [`PeerGroup`] have requested, for as long as it has any calls.
pub struct GroupHistory {
    pub calls: usize,
    peak: u64,
    /// The peak when it last rose by more than an eighth, and that time.
    last_rise: (u64, Instant),
}

impl GroupHistory {
    pub fn new(now: Instant) -> Self {
        Self { calls: 0, peak: 0, last_rise: (0, now) }
    }

    pub fn observe(&mut self, size: u64, now: Instant) {
        self.peak = self.peak.max(size);
        if size > self.last_rise.0 + self.last_rise.0 / 8 {
            self.last_rise = (size, now);
        }
    }
}

/// The bytes that younger calls must leave available.
#[derive(Default)]
pub struct Headroom {
    pub from_peers: u64,
    /// For the other calls of the same user.
    pub from_others: u64,
}

#[derive(Clone)]
pub struct Holder {
    pub group: PeerGroup,
    pub size: u64,
    pub request: Option<MemoryRequest>,
    pub status: HolderStatus,
    /// When it last requested or received memory.
    pub active_at: Instant,
    /// How long it has waited while no call could continue.
    pub stalled: Duration,
    limit: u64,
    reserved: Option<u64>,
}

impl Holder {
    pub fn new(group: PeerGroup, limit: u64, now: Instant) -> Self {
        let (size, request, status, stalled, reserved) = Default::default();
        Self { group, size, request, status, active_at: now, stalled, limit, reserved }
    }

    pub fn apply(&mut self, decision: MemoryDecision, now: Instant) {
        let request = self.request.take().expect("a decision answers a request");
        match decision {
            MemoryDecision::Deny => return,
            MemoryDecision::Grant => self.forget_stalls(),
            // Its next request should not wait for the same deadlock to be detected again.
            MemoryDecision::GrantFromHeadroom => {}
        }
        self.size += request.bytes;
        self.active_at = now;
        if request.is_reservation {
            self.reserved = Some(self.size);
        }
    }

    /// No call could continue during the last `elapsed`.
    pub fn add_stall(&mut self, elapsed: Duration, now: Instant) {
        if self.request.is_some() {
            self.stalled += elapsed.min(now - self.active_at);
        }
    }

    pub fn forget_stalls(&mut self) {
        self.stalled = Duration::ZERO;
    }

    /// Whether it runs, or waits for something other than memory or another call.
    pub fn can_continue(&self) -> bool {
        self.request.is_none() && self.status.dependency.is_none()
    }

    /// The bytes that it can release without the start of another call.
    pub fn releasable(&self) -> u64 {
        if self.status.dependency.is_some() { 0 } else { self.size }
    }

    /// A call is expected to reach the peak of its peers. While that peak is recent, it may also
    /// reach half of the budget, or grow by another eighth of it.
    pub fn headroom(&self, history: &GroupHistory, supply: MemorySupply, now: Instant) -> Headroom {
        if self.reserved.is_some_and(|reserved| self.size <= reserved) {
            return Headroom::default();
        }
        let (half, allowed) = (supply.max_headroom(), self.limit.saturating_sub(self.size));
        let expected = history.peak.saturating_sub(self.size).min(half).min(allowed);
        let possible = half.saturating_sub(self.size).max(half / 4).min(allowed);
        let retained = |retention| {
            let expected = decay(expected, now - self.active_at, retention);
            expected.max(decay(possible, now - history.last_rise.1, retention))
        };
        let short = retained(SHORT_RETENTION);
        Headroom {
            from_peers: if self.status.may_spin { short } else { retained(LONG_RETENTION) },
            from_others: if self.status.dependency.is_some() { 0 } else { short },
        }
    }
}

/// All `bytes` until `retention` has passed, and then a part in inverse proportion to `age`.
fn decay(bytes: u64, age: Duration, retention: Duration) -> u64 {
    (bytes as f64 * retention.div_duration_f64(age.max(retention))) as u64
}
