//! The calls that run on this node or were sent from it, and what each of them takes.

use std::time::Duration;

use faasm_types::id::{Name, NodeId};
use faasm_wire::calls::load::StartTerms;

use super::batch::{BatchKey, BatchKind};
use super::choice::NodeChoice;
use super::{CallPlacement, PlacementState};
use crate::claim::{CORE, ClaimTotals, ResourceClaim};
use crate::requirements::{BlockedOn, CallRequirements, CallSignal, RemoteStart, Ticket};

pub(super) struct StartedCall {
    user: Name,
    pub node: NodeId,
    /// `None` for a call that started as soon as it arrived.
    pub batch: Option<BatchKey>,
    /// The node that sent it here, and its ticket there.
    pub origin: Option<(NodeId, u64)>,
    claim: ResourceClaim,
    has_run_permit: bool,
    threads: u32,
    memory: u64,
    pub peak_memory: u64,
    pub blocked: Option<BlockedOn>,
    pub is_asleep: bool,
    pub may_spin: bool,
    pub may_spin_locally: bool,
    /// Whether its constraints allow only one node.
    pub is_pinned: bool,
    /// Whether it was polling or asleep at the previous scan.
    pub was_waiting: bool,
    /// Whether it or a descendant was found to be possibly spinning in the current scan period.
    pub is_suspect: bool,
    /// The batch of which one call waits for this call's core.
    pub successor: Option<BatchKey>,
    /// Whether a time slice has ended since `successor` was set.
    pub was_preempted: bool,
    /// How long it ran on another node, once it has completed there.
    duration: Option<Duration>,
}

impl StartedCall {
    fn totals(&self) -> ClaimTotals {
        let demand = u64::from(match (self.claim.cpus, self.blocked) {
            (_, Some(BlockedOn::Child)) | (None, Some(BlockedOn::Memory | BlockedOn::Other)) => 0,
            (Some(cpus), _) => cpus,
            (None, None | Some(BlockedOn::Data)) => self.threads.saturating_mul(CORE),
        });
        let is_holder = self.claim.memory > 0 || self.memory > 0;
        ClaimTotals {
            live: 1,
            running: self.blocked.is_none().into(),
            run_permits: self.has_run_permit.into(),
            demand,
            reserved: self.claim.cpus.map_or(0, |_| demand),
            expected_growth: self.claim.memory.saturating_sub(self.memory).into(),
            holders: is_holder.into(),
            waiting_holders: (is_holder && self.blocked == Some(BlockedOn::Child)).into(),
        }
    }
}

impl<T> PlacementState<T> {
    pub(super) fn start(
        &mut self,
        call: &CallRequirements,
        batch: Option<BatchKey>,
        NodeChoice { node, mode, claim }: NodeChoice,
        remote: Option<RemoteStart>,
    ) -> CallPlacement {
        let (ticket, now) = (self.next_number(), self.conditions.now);
        let user = self.users.entry(call.user.clone()).or_default();
        user.last_served = ticket;
        if node == self.me {
            user.totals.replace(ClaimTotals::default(), claim.into());
            self.totals.replace(ClaimTotals::default(), claim.into());
        } else {
            user.remote_demand += u64::from(claim.demand());
            self.views.record_sent(node, Ticket(ticket), claim);
        }
        let started = StartedCall {
            user: call.user.clone(),
            node,
            batch,
            origin: remote.map(|remote| (remote.from, remote.terms.ticket)),
            claim,
            has_run_permit: true,
            threads: 1,
            memory: 0,
            peak_memory: 0,
            blocked: None,
            is_asleep: false,
            may_spin: false,
            may_spin_locally: false,
            is_pinned: call.constraints.pin.len() == 1,
            was_waiting: false,
            is_suspect: false,
            successor: None,
            was_preempted: false,
            duration: None,
        };
        self.started.insert(Ticket(ticket), started);
        let mut terms =
            StartTerms { ticket, mode, max_wait_ms: 0, batch: None, memory_estimate: claim.memory };
        if let Some(key) = batch {
            let is_local = node == self.me;
            let batch = self.batch_mut(key);
            batch.on_started(node, now);
            if is_local {
                batch.local_rate.on_started();
            }
            terms.max_wait_ms = batch.max_wait_ms();
            terms.batch = call.batch.filter(|_| batch.kind == BatchKind::Paced).map(|id| id.0);
            self.on_batch_changed(key);
        }
        CallPlacement { node, terms }
    }

    /// Records a change in a call that runs here. Does nothing if the call has been released.
    pub fn signal(&mut self, ticket: Ticket, signal: CallSignal) {
        let Some(call) = self.started.get_mut(&ticket) else { return };
        debug_assert!(call.node == self.me, "only a local call sends signals");
        let (old, mut releases_successor) = (call.totals(), false);
        match signal {
            CallSignal::Blocked(on) => {
                (call.blocked, call.has_run_permit, releases_successor) = (Some(on), false, true);
            }
            CallSignal::Resumed => call.blocked = None,
            // The first slice may end at any moment, so only the second shows that it computes.
            CallSignal::SliceEnded => {
                releases_successor = std::mem::replace(&mut call.was_preempted, true);
            }
            CallSignal::LongRunning => call.has_run_permit = false,
            CallSignal::Threads(threads) => call.threads = threads,
            CallSignal::MaySpin => call.may_spin = true,
            CallSignal::MaySpinLocally => call.may_spin_locally = true,
            CallSignal::Memory(bytes) => call.memory = bytes,
        }
        let (new, memory) = (call.totals(), call.memory);
        if old != new {
            self.users.get_mut(&call.user).expect("its user is active").totals.replace(old, new);
            self.totals.replace(old, new);
        }
        let is_asleep = call.blocked == Some(BlockedOn::Other);
        let has_news = is_asleep != call.is_asleep || memory > call.peak_memory;
        if releases_successor && call.successor.is_some() {
            self.release_successor(ticket);
        }
        if has_news {
            self.observe(ticket, is_asleep, memory);
        }
        if new.demand < old.demand || new.run_permits < old.run_permits {
            self.on_capacity_freed(None);
        }
    }

    /// Records that another node has admitted a call.
    pub fn confirm(&mut self, ticket: Ticket) {
        if let Some(call) = self.started.get(&ticket) {
            self.views.record_answered(call.node, ticket);
            self.should_dispatch = true;
        }
    }

    /// Records what a call used on another node, before it is released.
    pub fn record_completion(&mut self, ticket: Ticket, duration: Duration, peak_memory: u64) {
        if let Some(call) = self.started.get_mut(&ticket) {
            (call.duration, call.peak_memory) = (Some(duration), peak_memory);
        }
    }

    /// Ends a placement, because its call has completed, was rejected or is lost.
    pub fn release(&mut self, ticket: Ticket) {
        self.release_successor(ticket);
        let call = self.started.remove(&ticket).expect("a placement is released once");
        let is_local = call.node == self.me;
        if is_local {
            let totals = call.totals();
            self.user_mut(&call.user).totals.replace(totals, ClaimTotals::default());
            self.totals.replace(totals, ClaimTotals::default());
            self.on_capacity_freed(call.origin.map(|(node, _)| node));
        } else {
            self.user_mut(&call.user).remote_demand -= u64::from(call.claim.demand());
            self.views.record_answered(call.node, ticket);
            self.should_dispatch = true;
        }
        let Some(key) = call.batch else { return self.remove_idle_user(&call.user) };
        let batch = self.batch_mut(key);
        batch.asleep -= u32::from(call.is_asleep);
        batch.on_released(call.node);
        if is_local || call.duration.is_some() {
            batch.on_completed(call.peak_memory);
        }
        if !is_local {
            batch.observe_remote_duration(call.node, call.duration);
        }
        self.on_batch_changed(key);
    }

    /// Tells a call's batch, here or at its origin, whether the call sleeps and how large it is.
    pub(super) fn observe(&mut self, ticket: Ticket, is_asleep: bool, memory: u64) {
        let call = self.started.get_mut(&ticket).expect("only a started call is observed");
        let was_asleep = std::mem::replace(&mut call.is_asleep, is_asleep);
        let has_grown = memory > call.peak_memory;
        call.peak_memory = call.peak_memory.max(memory);
        if call.origin.is_some() {
            self.peers.unreported.insert(ticket);
        }
        let Some(key) = call.batch else { return };
        let batch = self.batch_mut(key);
        batch.asleep = batch.asleep + u32::from(is_asleep) - u32::from(was_asleep);
        if has_grown {
            batch.observe_memory(memory);
        }
        self.on_batch_changed(key);
    }
}
