//! The scheduler's state machine. It performs no I/O and reads no clock.
//!
//! A started call cannot move, so calls wait at their origin until some node has a free core, as
//! in Sparrow's late binding. The receiver checks again and may reject the call, as in Ray's
//! spillback. Only calls that have not started move, so none runs twice. Datagrams are only hints:
//! if one is lost, a periodic report replaces it. docs/internals/scheduler.md lists the rules.
//!
//! After each event, the caller takes its effects from [`PlacementState::next_start`] and
//! [`PlacementState::take_messages`].
//!
//! | File | Responsibility |
//! |---|---|
//! | `batch`, `queue` | The calls that wait, and their order |
//! | `choice`, `locality`, `brief` | The node on which a call starts |
//! | `started` | What started calls take from this node |
//! | `stalls` | The timers that keep batches moving |
//! | `peers` | Messages between schedulers |
//! | `reasons` | Why calls wait, and whether they can ever start |

mod batch;
mod brief;
mod choice;
mod locality;
mod peers;
mod queue;
mod reasons;
mod stalls;
mod started;

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use faasm_types::errno::CallError;
use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{ResourceReport, StartTerms};

use crate::claim::{ClaimTotals, saturate};
use crate::requirements::{MemoryStatus, Ticket};
use crate::views::NodeViews;
pub use batch::WaitingCall;
use batch::{BatchKey, CallBatch};
use peers::PeerExchange;
use queue::UserShare;
use stalls::StallTimers;
pub use stalls::TIMER_PERIOD;
use started::StartedCall;

/// One in this many run permits is reserved for users who hold none, so that a burst of one user's
/// calls cannot delay another user's first call.
const RESERVED_PERMIT_DIVISOR: u32 = 4;

/// The inputs that change outside the state machine. The caller updates them before an event.
#[derive(Debug, Clone, Copy)]
pub struct NodeConditions {
    pub now: Instant,
    pub memory: MemoryStatus,
    pub free_instance_permits: u32,
    /// Whether other nodes may send calls here.
    pub accepting: bool,
    pub draining: bool,
    /// Whether all nodes understand protocol 13. Until then, no call waits for a core.
    pub finalized: bool,
}

impl NodeConditions {
    /// A healthy node with unlimited memory and instances.
    pub fn unlimited(now: Instant) -> Self {
        Self {
            now,
            memory: MemoryStatus::UNLIMITED,
            free_instance_permits: u32::MAX,
            accepting: true,
            draining: false,
            finalized: true,
        }
    }
}

/// The decision to start a call. It counts until [`PlacementState::release`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallPlacement {
    pub node: NodeId,
    pub terms: StartTerms,
}

impl CallPlacement {
    pub fn ticket(&self) -> Ticket {
        Ticket(self.terms.ticket)
    }
}

/// Why a call leaves the queue without starting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotPlaced {
    /// It was prefetched and got no core in time, so its origin must place it again.
    Returned,
    /// No remaining member is large enough.
    Infeasible(CallError),
}

/// All scheduling state of one node. Each queued call has a payload `T`. The maps are ordered, so
/// that simulations are deterministic.
pub struct PlacementState<T> {
    pub conditions: NodeConditions,
    me: NodeId,
    workers: u32,
    run_permits: u32,
    /// Numbers the tickets, batches and queued calls.
    sequence: u64,
    /// The calls that run here, or were sent from here.
    started: BTreeMap<Ticket, StartedCall>,
    /// What the calls that run here take.
    totals: ClaimTotals,
    users: BTreeMap<Name, UserShare>,
    /// The batches that have a queued or started call.
    batches: BTreeMap<BatchKey, Box<CallBatch<T>>>,
    /// The batches that have a queued call, by their number.
    backlog: BTreeMap<u64, BatchKey>,
    /// The batch and position of each queued call.
    queued: BTreeMap<CallId, (BatchKey, i64)>,
    /// Batches to examine even if they are not among the first of their user.
    changed: VecDeque<BatchKey>,
    /// Whether anything has happened that may let a queued call start.
    should_dispatch: bool,
    /// Calls that have left the queue without starting.
    evicted: VecDeque<(T, NotPlaced)>,
    /// Nodes that have rejected a user's call for a reason that their reports do not show. They
    /// are avoided until the next timer.
    backoffs: Vec<(Name, NodeId)>,
    timers: StallTimers,
    peers: PeerExchange,
    pub(crate) views: NodeViews,
}

impl<T> PlacementState<T> {
    pub fn new(me: NodeId, workers: u32, run_permits: u32, conditions: NodeConditions) -> Self {
        Self {
            conditions,
            me,
            workers,
            run_permits,
            sequence: 0,
            started: BTreeMap::new(),
            totals: ClaimTotals::default(),
            users: BTreeMap::new(),
            batches: BTreeMap::new(),
            backlog: BTreeMap::new(),
            queued: BTreeMap::new(),
            changed: VecDeque::new(),
            should_dispatch: false,
            evicted: VecDeque::new(),
            backoffs: Vec::new(),
            timers: StallTimers::default(),
            peers: PeerExchange::new(me),
            views: NodeViews::default(),
        }
    }

    /// This node's resources, without the reserved run permits.
    pub fn resources(&self) -> ResourceReport {
        let NodeConditions { memory, free_instance_permits, accepting, .. } = self.conditions;
        let free_run_permits = self.run_permits - self.run_permits / RESERVED_PERMIT_DIVISOR;
        let mut report = ResourceReport {
            capacity: CapacityReport {
                free_run_permits,
                free_instance_permits,
                running: 0,
                live: 0,
            },
            workers: self.workers,
            memory_limit: memory.limit,
            memory_free: if memory.waiters > 0 { 0 } else { memory.available },
            accepting,
            ..ResourceReport::default()
        };
        self.totals.add_to(&mut report);
        report
    }

    /// This node's resources for a call of `user`, which already has its instance permit.
    fn resources_of(&self, user: &Name) -> ResourceReport {
        let mut report = self.resources();
        report.capacity.free_instance_permits = 1;
        // The reservations of other users do not keep a user from its share.
        if report.reserved > 0
            && let Some(user) = self.users.get(user)
            && self.is_below_fair_share(user)
        {
            report.reserved = saturate(user.totals.reserved);
        }
        if report.capacity.free_run_permits == 0
            && self.users.get(user).is_none_or(|user| user.totals.run_permits == 0)
        {
            report.capacity.free_run_permits = (self.totals.run_permits < self.run_permits).into();
        }
        report
    }

    /// What is still held, for leak checks.
    pub fn outstanding(&self) -> [(&'static str, usize); 8] {
        [
            ("run permits", self.totals.run_permits as usize),
            ("running calls", self.totals.running as usize),
            ("live calls", self.totals.live as usize),
            ("waiting starts", self.queued.len() + self.evicted.len()),
            ("unanswered starts", self.views.in_flight()),
            ("placements", self.started.len()),
            ("batches", self.batches.len().max(self.backlog.len())),
            ("active users", self.users.len()),
        ]
    }

    fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// A pseudorandom number that differs between nodes and between placements.
    fn random(&self) -> usize {
        const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
        let seed = self.me.0.wrapping_mul(GOLDEN_RATIO) ^ self.sequence;
        (seed.wrapping_mul(GOLDEN_RATIO) >> 33) as usize
    }

    fn batch_mut(&mut self, key: BatchKey) -> &mut CallBatch<T> {
        self.batches.get_mut(&key).expect("a batch exists while it has a call")
    }

    fn user_mut(&mut self, name: &Name) -> &mut UserShare {
        self.users.get_mut(name).expect("a user is active while it has a batch or a call")
    }
}
