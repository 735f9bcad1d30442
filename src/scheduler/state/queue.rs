//! The calls that wait to start. A free core goes to the user with the least demand, and within a
//! user to the first batch that can use it.

use std::collections::BTreeMap;

use faasm_types::id::{CallId, Name, NodeId};

use super::batch::{BatchKey, BatchKind, BatchPriority, CallBatch, WaitingCall};
use super::choice::NodeChoice;
use super::{CallPlacement, NotPlaced, PlacementState};
use crate::claim::{CORE, ClaimTotals, has_free_core};
use crate::requirements::CallRequirements;

/// The batches examined per user and event. The others are examined when they change, and by the
/// timer in turn, so none starves.
const MAX_SCANNED_BATCHES: usize = 16;

/// What one user has on this node.
#[derive(Debug, Default)]
pub(super) struct UserShare {
    /// Its calls that run here.
    pub totals: ClaimTotals,
    /// The cores of the calls that were sent from here.
    pub remote_demand: u64,
    /// The number of its latest ticket, so that users with equal demand take turns.
    pub last_served: u64,
    batches: usize,
    queued: usize,
    order: BTreeMap<BatchPriority, BatchKey>,
}

impl<T> PlacementState<T> {
    /// Queues a call. The queue is unbounded, so the caller checks [`Self::queued_by`].
    pub fn enqueue(&mut self, call: WaitingCall<T>) {
        let (now, needs) = (self.conditions.now, &call.requirements);
        let kind = BatchKind::of(needs, call.remote, self.conditions.finalized);
        let key = self.open_batch(needs, kind, call.movable);
        if !call.was_rejected && self.should_await_parent(needs, &self.batches[&key]) {
            self.await_parent(key);
        }
        if call.movable {
            self.probe_for(needs);
        }
        let position = self.next_number() as i64 * if call.was_rejected { -1 } else { 1 };
        let replaced = self.queued.insert(call.call, (key, position));
        debug_assert!(replaced.is_none(), "a call was queued twice");
        self.user_mut(&needs.user).queued += 1;
        let batch = self.batch_mut(key);
        if batch.queue.is_empty() {
            batch.progressed_at = now;
            batch.local_rate.restart(now);
        }
        batch.queue.insert(position, (Box::new(call), now));
        self.on_batch_changed(key);
    }

    /// Removes a call from the queue, if it is still there.
    pub fn take_queued(&mut self, call: CallId) -> Option<T> {
        let (key, position) = *self.queued.get(&call)?;
        let call = self.dequeue(key, position);
        self.on_batch_changed(key);
        Some(call.payload)
    }

    /// Moves a queued call to the front of its batch, and lets it start without a free core.
    pub fn expedite(&mut self, call: CallId) {
        let front = -(self.next_number() as i64);
        let Some((key, position)) = self.queued.get_mut(&call) else { return };
        let (key, position) = (*key, std::mem::replace(position, front));
        let batch = self.batch_mut(key);
        let entry = batch.queue.remove(&position).expect("the call is queued");
        batch.queue.insert(front, entry);
        batch.extra_starts = batch.extra_starts.max(1);
        self.on_batch_changed(key);
    }

    /// Removes the next call that can leave the queue.
    pub fn next_start(&mut self) -> Option<(T, Result<CallPlacement, NotPlaced>)> {
        if let Some((payload, reason)) = self.evicted.pop_front() {
            return Some((payload, Err(reason)));
        }
        if !self.should_dispatch {
            return None;
        }
        let Some((key, (position, choice))) =
            self.first_in_order().or_else(|| self.first_changed())
        else {
            self.should_dispatch = false;
            return None;
        };
        let call = self.dequeue(key, position);
        let placement = self.start(&call.requirements, Some(key), choice, call.remote);
        Some((call.payload, Ok(placement)))
    }

    pub fn queue_len(&self) -> usize {
        self.queued.len()
    }

    pub fn queued_by(&self, user: &Name) -> usize {
        self.users.get(user).map_or(0, |user| user.queued)
    }

    /// The queued calls that can run neither on this node nor on any node that is `up`.
    pub fn stranded(&self, up: &dyn Fn(NodeId) -> bool) -> Vec<CallId> {
        let batches = self.backlog.values().map(|key| &self.batches[key]).filter(|batch| {
            batch.head().is_some_and(|(_, call, _)| {
                let constraints = &call.requirements.constraints;
                !constraints.allows(self.me) && !constraints.pin.iter().any(|node| up(*node))
            })
        });
        batches.flat_map(|batch| batch.queue.values().map(|(call, _)| call.call)).collect()
    }

    /// Whether a user uses less than an equal share of this node's cores, beside other users.
    pub(super) fn is_below_fair_share(&self, user: &UserShare) -> bool {
        let is_competing = |user: &&UserShare| user.totals.demand > 0 || user.queued > 0;
        let total = u64::from(self.workers * CORE);
        self.totals.demand > user.totals.demand
            && user.totals.demand * (self.users.values().filter(is_competing).count() as u64)
                < total
    }

    /// Returns the key of a call's batch. The caller must follow with [`Self::on_batch_changed`].
    pub(super) fn open_batch(
        &mut self,
        call: &CallRequirements,
        kind: BatchKind,
        movable: bool,
    ) -> BatchKey {
        let (key, number) = (BatchKey::of(call, kind, movable), self.next_number());
        self.batches.entry(key).or_insert_with(|| {
            self.users.entry(call.user.clone()).or_default().batches += 1;
            Box::new(CallBatch::new(number, call, kind, movable, self.conditions.now))
        });
        key
    }

    /// Updates a batch's position in the order, and removes the batch if it has no calls.
    pub(super) fn on_batch_changed(&mut self, key: BatchKey) {
        let batch = self.batches.get_mut(&key).expect("only an existing batch changes");
        let (old, new) = (batch.priority, batch.current_priority());
        if old != new {
            let order = &mut self.users.get_mut(&batch.user).expect("its user is active").order;
            match old {
                Some(old) => order.remove(&old),
                None => self.backlog.insert(batch.number, key),
            };
            match new {
                Some(new) => order.insert(new, key),
                None => self.backlog.remove(&batch.number),
            };
            batch.priority = new;
        }
        if new.is_some() {
            self.should_dispatch = true;
            if self.changed.back() != Some(&key) {
                self.changed.push_back(key);
            }
            return;
        }
        (batch.awaits_parent, batch.extra_starts) = (false, 0);
        if batch.started == 0
            && let Some(batch) = self.batches.remove(&key)
        {
            self.user_mut(&batch.user).batches -= 1;
            self.remove_idle_user(&batch.user);
        }
    }

    pub(super) fn remove_idle_user(&mut self, name: &Name) {
        if self.users.get(name).is_some_and(|user| user.batches == 0 && user.totals.live == 0) {
            self.users.remove(name);
        }
    }

    pub(super) fn dequeue(&mut self, key: BatchKey, position: i64) -> Box<WaitingCall<T>> {
        let (call, _) = self.batch_mut(key).queue.remove(&position).expect("the call is queued");
        self.queued.remove(&call.call);
        if self.queued.is_empty() {
            self.changed.clear();
        }
        self.user_mut(&call.requirements.user).queued -= 1;
        call
    }

    pub(super) fn has_any_free_core(&self) -> bool {
        has_free_core(&self.resources())
            || self.views.with_free_core(0, 0, self.conditions.now).next().is_some()
    }

    fn first_in_order(&self) -> Option<(BatchKey, (i64, NodeChoice))> {
        if self.queued.is_empty() {
            return None;
        }
        if let Some((key, batch)) = self.earmarked_batch()
            && let Some(found) = self.choose_queued(batch)
        {
            return Some((key, found));
        }
        let mut users: Vec<_> = self.users.values().filter(|user| user.queued > 0).collect();
        users.sort_by_key(|user| (user.totals.demand + user.remote_demand, user.last_served));
        let (is_busy, is_any_free) = (!has_free_core(&self.resources()), self.has_any_free_core());
        users.into_iter().find_map(|user| {
            // Another node gets the shallowest call, which has the most work, as in work stealing.
            let last = user.order.keys().next_back().filter(|_| is_busy && is_any_free);
            let shallowest = last.and_then(|last| {
                user.order.range(BatchPriority { position: i64::MIN, ..*last }..).next()
            });
            let first = user.order.iter().take(MAX_SCANNED_BATCHES);
            let urgent = first.clone().take_while(|(priority, _)| !priority.needs_free_core);
            let others = first.filter(|(priority, _)| is_any_free && priority.needs_free_core);
            let mut batches = urgent.chain(shallowest).chain(others);
            batches.find_map(|(_, key)| Some((*key, self.choose_queued(&self.batches[key])?)))
        })
    }

    fn first_changed(&mut self) -> Option<(BatchKey, (i64, NodeChoice))> {
        while let Some(key) = self.changed.pop_front() {
            if let Some(found) = self.batches.get(&key).and_then(|it| self.choose_queued(it)) {
                return Some((key, found));
            }
        }
        None
    }
}
