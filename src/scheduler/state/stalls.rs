//! The timers that keep batches moving. Programs may rely on their calls running concurrently, so
//! a call without a reservation must start eventually, even if no core ever becomes free.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::calls::load::MAX_ACTIVITIES;

use super::batch::{BatchKey, BatchKind, CallBatch};
use super::choice::NodeSearch;
use super::{NotPlaced, PlacementState};
use crate::claim::ResourceClaim;
use crate::requirements::{CallRequirements, Ticket};

/// The interval of [`PlacementState::on_timer`].
pub const TIMER_PERIOD: Duration = Duration::from_millis(5);
/// Bounds the time for which the timer holds the scheduler's lock.
const BATCHES_PER_TIMER: usize = 64;
/// The longest wait for the core of a parent that neither blocks nor is preempted.
const MAX_PARENT_WAIT: Duration = Duration::from_millis(50);
/// The window ignores cores that are idle for only so many consecutive timer periods.
const BRIEF_WAIT_PERIODS: u32 = 2;
/// A batch that may be spinning doubles after starting nothing for this long.
const SPIN_STALL: Duration = Duration::from_millis(100);
/// Any other batch adds a call per worker after this long, so that races finish.
const LONG_STALL: Duration = Duration::from_secs(10);
/// A batch that has started nothing for this long earmarks a node, or doubts its estimate.
const STARVATION: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct StallTimers {
    /// The number of the next batch to examine.
    cursor: u64,
    earmark: Option<Earmark>,
}

/// A node on which freed resources accumulate for the oldest reservation.
#[derive(Debug, Clone, Copy)]
struct Earmark {
    batch: BatchKey,
    since: Instant,
    node: NodeId,
    claim: ResourceClaim,
}

impl Earmark {
    fn exceeds(&self, claim: ResourceClaim) -> bool {
        (1..self.claim.cpus.unwrap_or(0)).contains(&claim.cpus.unwrap_or(0))
            || (1..self.claim.memory).contains(&claim.memory)
    }
}

impl<T> PlacementState<T> {
    /// Whether [`Self::on_timer`] has anything to do.
    pub fn needs_timer(&self) -> bool {
        !self.queued.is_empty() || !self.backoffs.is_empty() || self.has_unsent_news()
    }

    /// Examines the queued batches in turn, and sends what other nodes have yet to learn.
    pub fn on_timer(&mut self) {
        self.backoffs.clear();
        if !self.earmarked_batch().is_some_and(|(_, batch)| self.may_earmark(batch)) {
            self.timers.earmark = None;
        }
        let cursor = self.timers.cursor;
        let due = self.backlog.range(cursor..).chain(self.backlog.range(..cursor));
        let due: Vec<_> =
            due.take(BATCHES_PER_TIMER).map(|(number, key)| (*number, *key)).collect();
        for (number, key) in due {
            self.timers.cursor = number + 1;
            let now = self.conditions.now;
            self.batch_mut(key).local_rate.on_timer(now);
            self.evict(key);
            self.widen_window(key);
            self.boost(key);
            self.earmark(key);
            self.on_batch_changed(key);
        }
        self.send_news();
    }

    /// Finds the calls that have been polling or asleep for a whole report period.
    pub(super) fn find_suspects(&mut self) {
        let (mut suspects, mut reported) = (Vec::new(), BTreeMap::<NodeId, usize>::new());
        let is_only_node = self.views.candidates(0, 0, self.conditions.now).next().is_none();
        for (ticket, call) in &mut self.started {
            // A program can rely on shared memory only if its calls must share a node.
            let may_spin = call.may_spin
                || (call.may_spin_locally && (is_only_node || call.is_pinned || call.is_asleep));
            let is_waiting = call.is_asleep || (may_spin && call.blocked.is_none());
            call.is_suspect = false;
            if std::mem::replace(&mut call.was_waiting, is_waiting) && is_waiting {
                suspects.push((*ticket, may_spin, call.batch, call.origin));
            }
        }
        let first = self.peers.periods.wrapping_mul(MAX_ACTIVITIES) % suspects.len().max(1);
        suspects.rotate_left(first);
        for (ticket, may_spin, batch, origin) in suspects {
            match origin.map(|(node, _)| reported.entry(node).or_default()) {
                Some(count) if *count >= MAX_ACTIVITIES => continue,
                Some(count) => {
                    *count += 1;
                    self.peers.unreported.insert(ticket);
                }
                None => {}
            }
            if may_spin {
                self.suspect(ticket);
            } else if let Some(batch) = batch.map(|key| &self.batches[&key])
                && let Some(parent) = batch.parent.filter(|_| batch.is_starved())
                && self.started.get(&parent).is_some_and(|it| it.blocked.is_some())
            {
                // The parent counts as in progress, although all its children sleep.
                self.suspect(parent);
            }
        }
    }

    /// Records that a call may be waiting for a queued sibling, or for one of an ancestor.
    pub(super) fn suspect(&mut self, ticket: Ticket) {
        let mut next = Some(ticket);
        while let Some(ticket) = next
            && let Some(call) = self.started.get_mut(&ticket).filter(|call| !call.is_suspect)
        {
            call.is_suspect = true;
            if call.origin.is_some() {
                self.peers.unreported.insert(ticket);
            }
            let Some(key) = call.batch else { return };
            let batch = self.batch_mut(key);
            batch.may_spin = true;
            next = batch.parent;
        }
    }

    /// The node that a call must leave to an older and larger reservation.
    pub(super) fn earmarked_node(
        &self,
        batch: &CallBatch<T>,
        claim: ResourceClaim,
    ) -> Option<NodeId> {
        let earmark = self.timers.earmark.filter(|_| batch.started > 0)?;
        (earmark.exceeds(claim) && batch.progressed_at > earmark.since).then_some(earmark.node)
    }

    /// Whether a call from another origin must leave this node to a larger reservation. A user who
    /// holds nothing here is not in its way.
    pub(super) fn is_earmarked_against(&self, call: &CallRequirements) -> bool {
        let Some(earmark) = self.timers.earmark.filter(|it| it.node == self.me) else {
            return false;
        };
        let held = self.users.get(&call.user).map(|user| user.totals);
        earmark.exceeds(ResourceClaim::new(call, 0))
            && held.is_some_and(|held| held.reserved > 0 || held.holders > held.waiting_holders)
    }

    /// The batch that has the first claim on freed resources.
    pub(super) fn earmarked_batch(&self) -> Option<(BatchKey, &CallBatch<T>)> {
        let Earmark { batch: key, since, .. } = self.timers.earmark?;
        Some((key, self.batches.get(&key).filter(|batch| batch.progressed_at == since)?))
    }

    fn elapsed(&self, since: Instant) -> Duration {
        self.conditions.now.saturating_duration_since(since)
    }

    /// Removes the prefetched calls that have waited too long, and the calls that can never start.
    fn evict(&mut self, key: BatchKey) {
        let kind = self.batches[&key].kind;
        while let Some((position, call, since)) = self.batches[&key].head() {
            let reason = match call.remote.filter(|_| kind == BatchKind::Prefetched) {
                Some(remote) => {
                    let max_wait = Duration::from_millis(remote.terms.max_wait_ms.into());
                    (self.elapsed(since) >= max_wait).then_some(NotPlaced::Returned)
                }
                None => self.check_feasible(&call.requirements).err().map(NotPlaced::Infeasible),
            };
            let Some(reason) = reason else { return };
            let call = self.dequeue(key, position);
            self.evicted.push_back((call.payload, reason));
        }
    }

    /// Widens the window by a quarter if that lets a call start, as in TCP's slow start.
    fn widen_window(&mut self, key: BatchKey) {
        let batch = &*self.batches[&key];
        let window = batch.window;
        // While many calls start, some node always seems idle, because one of them blocks briefly.
        let is_idling =
            batch.has_many_asleep() || self.elapsed(batch.progressed_at) >= TIMER_PERIOD;
        let is_full = is_idling
            && batch.kind == BatchKind::Paced
            && batch.started >= window
            && self.choose_queued(batch).is_none();
        self.batch_mut(key).window = u32::MAX;
        let is_limiting = is_full && self.choose_queued(&self.batches[&key]).is_some();
        let batch = self.batch_mut(key);
        batch.limited_periods = if is_limiting { batch.limited_periods + 1 } else { 0 };
        let is_lasting = batch.limited_periods > BRIEF_WAIT_PERIODS;
        batch.window = if is_lasting { window + 1 + window / 4 } else { window };
    }

    /// Lets a stalled batch start calls without a free core.
    fn boost(&mut self, key: BatchKey) {
        let (batch, now) = (&self.batches[&key], self.conditions.now);
        let stalled = self.elapsed(batch.progressed_at);
        let extra_starts = match stalled.min(self.elapsed(batch.boosted_at)) {
            time if time >= MAX_PARENT_WAIT && batch.awaits_parent => {
                self.batch_mut(key).awaits_parent = false;
                return;
            }
            time if time >= SPIN_STALL && batch.may_spin => batch.started,
            time if time >= LONG_STALL => {
                let reports = batch.started_on.keys().map(|node| self.views.last_report(*node));
                reports
                    .map(|it| it.map_or(self.workers, |it| it.workers))
                    .fold(0, u32::saturating_add)
            }
            _ => return,
        };
        let batch = self.batch_mut(key);
        if batch.extra_starts > 0 && stalled >= STARVATION {
            // The previous boost started nothing. The queued calls may be smaller than expected.
            batch.memory_estimate = batch.memory_estimate.map(|estimate| estimate / 2);
        }
        (batch.extra_starts, batch.may_spin, batch.boosted_at) = (extra_starts, false, now);
    }

    /// How often a batch's stall has doubled since it reached [`STARVATION`].
    fn stall_doublings(&self, batch: &CallBatch<T>) -> Option<u32> {
        (self.elapsed(batch.progressed_at).as_millis() / STARVATION.as_millis()).checked_ilog2()
    }

    /// The holders may never finish, so an earmark lasts from 1 to 2 s of a stall, from 4 to 8 s,
    /// and so on. In between, smaller calls use the node.
    fn may_earmark(&self, batch: &CallBatch<T>) -> bool {
        self.stall_doublings(batch).is_some_and(|doublings| doublings.is_multiple_of(2))
            && (batch.started == 0 || batch.kind == BatchKind::Eager)
            && batch.head().is_some_and(|(_, call, _)| call.requirements.has_reservation())
    }

    fn earmark(&mut self, key: BatchKey) {
        let batch = &*self.batches[&key];
        let since = batch.progressed_at;
        if self.may_earmark(batch)
            && self.timers.earmark.is_none_or(|current| since < current.since)
            && let Some((_, call, _)) = batch.head()
        {
            let search = NodeSearch::new(self, batch, &call.requirements);
            let nodes = [self.me].into_iter().chain(self.views.nodes());
            let nodes = nodes.filter_map(|node| search.candidate(node));
            let claim = ResourceClaim::new(&call.requirements, 0);
            // Only this node can be defended against other origins, but its holders may be the ones
            // that never finish. The earmarks therefore alternate.
            let prefers_local = self.stall_doublings(batch).is_some_and(|it| it.is_multiple_of(4));
            let node = nodes.min_by_key(|it| {
                ((it.node == self.me) != prefers_local, it.resources.capacity.live)
            });
            if let Some(node) = node {
                self.timers.earmark = Some(Earmark { batch: key, since, node: node.node, claim });
            }
        }
    }
}
