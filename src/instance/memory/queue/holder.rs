//! What the queue knows about a call and about the budget.

use std::time::{Duration, Instant};

use faasm_types::id::FunctionKey;
use faasm_wire::function::FunctionLimits;

use super::history::GrowthHistory;
use crate::activity::WaitKind;

/// A polling call counts as waiting for this long after a wait. Many of them would otherwise never
/// be seen waiting at the same time.
const POLL_PAUSE: Duration = Duration::from_millis(250);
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
    /// What the capacity gains once all objects have spilled to disk.
    pub spillable: u64,
}

impl MemorySupply {
    /// What is available beyond the margin.
    pub fn spare(self) -> u64 {
        self.available.saturating_sub((self.capacity / MARGIN_DIVISOR).min(MAX_MARGIN))
    }

    /// Whether so much would remain after a grant that headroom does not matter.
    pub fn is_plentiful(self, bytes: u64) -> bool {
        bytes + (self.capacity / 6 * 5).min(FunctionLimits::MAX_MEMORY) <= self.spare()
    }
}

#[derive(Clone)]
pub struct Holder {
    pub group: PeerGroup,
    pub size: u64,
    pub request: Option<MemoryRequest>,
    pub status: HolderStatus,
    /// When it was last seen waiting for another call.
    dependent_at: Instant,
    pub growth: GrowthHistory,
    pub requested_at: Instant,
    /// How long it has waited while no call could continue.
    pub stalled: Duration,
    /// The size up to which headroom is kept for it.
    pub limit: u64,
    /// When its growth was last denied.
    pub denied_at: Option<Instant>,
    reserved: Option<u64>,
}

impl Holder {
    pub fn new(group: PeerGroup, limit: u64, now: Instant) -> Self {
        let (size, request, status, stalled, denied_at, reserved) = Default::default();
        let (growth, requested_at) = (GrowthHistory::new(now), now);
        Self {
            group,
            size,
            request,
            status,
            dependent_at: now,
            growth,
            requested_at,
            stalled,
            limit,
            denied_at,
            reserved,
        }
    }

    pub fn observe(&mut self, mut status: HolderStatus, now: Instant) {
        if status.dependency.is_some() {
            self.dependent_at = now;
        } else if status.may_spin && self.request.is_none() && now - self.dependent_at < POLL_PAUSE
        {
            status.dependency = self.status.dependency;
        }
        self.status = status;
    }

    /// Whether it holds more than half of the budget.
    pub fn is_dominant(&self, supply: MemorySupply) -> bool {
        self.size > supply.capacity / 2
    }

    pub fn apply(&mut self, decision: MemoryDecision, now: Instant) {
        let request = self.request.take().expect("a decision answers a request");
        match decision {
            MemoryDecision::Deny => {
                self.denied_at = (!request.is_reservation).then_some(now);
                return;
            }
            MemoryDecision::Grant if self.denied_at.is_none() => self.forget_stalls(),
            // Its next request should not wait for the same deadlock to be detected again.
            MemoryDecision::Grant | MemoryDecision::GrantFromHeadroom => {}
        }
        self.size += request.bytes;
        self.growth.skip(now - self.requested_at);
        if request.is_reservation {
            self.reserved = Some(self.size);
        }
    }

    /// No call could continue during the last `elapsed`.
    pub fn add_stall(&mut self, elapsed: Duration, now: Instant) {
        if self.request.is_some() {
            self.stalled += elapsed.min(now - self.requested_at);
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

    pub fn is_within_reservation(&self) -> bool {
        self.reserved.is_some_and(|reserved| self.size <= reserved)
    }
}
