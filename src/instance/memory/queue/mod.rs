//! Decides which calls get memory on a full node. Pure.
//!
//! A started call can neither move nor return its memory, so calls that grow side by side would
//! fill the node and then wait for each other. As in the banker's algorithm, a request is therefore
//! granted only if it leaves the *headroom* that each older call may need to complete.
//! Unlike there, the needs are guesses. They decay while a call does not use them, so that all
//! memory can be used eventually, and deadlock remains possible and must be detected.
//!
//! | file | responsibility |
//! |---|---|
//! | `holder` | what is known about a call |
//! | `history`, `headroom` | how it has grown, and how much more it may need |
//! | `deadlock` | what happens when no call can continue |

mod deadlock;
mod headroom;
mod history;
mod holder;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use faasm_types::id::Name;

use crate::activity::WaitKind;
use headroom::Headroom;
use history::GroupHistory;
use holder::Holder;
pub use holder::{HolderId, HolderStatus, MemoryDecision, MemoryRequest, MemorySupply, PeerGroup};

/// A user can take one part in this many of the budget without leaving headroom for other users.
const SMALL_USER_DIVISOR: u64 = 8;

/// The calls that hold or request a node's memory, by age.
#[derive(Default)]
pub struct MemoryQueue {
    holders: BTreeMap<HolderId, Holder>,
    groups: HashMap<PeerGroup, GroupHistory>,
    next_id: u64,
    /// The time of the previous decision, if it found that no call could continue.
    stalled_at: Option<Instant>,
}

/// What the older calls of a user demand of a request.
#[derive(Default)]
struct UserDemand {
    headroom: u64,
    /// What all calls of the user hold.
    held: u64,
    /// A request accumulates freed memory, which calls that hold nothing yet must not take.
    is_accumulating: bool,
}

/// The same for the older calls of a [`PeerGroup`].
#[derive(Default)]
struct PeerDemand {
    headroom: u64,
    pending: u64,
    held: u64,
}

impl MemoryQueue {
    /// Adds the youngest call. Headroom is kept for it until it holds `limit` bytes.
    pub fn add(&mut self, group: PeerGroup, limit: u64, now: Instant) -> HolderId {
        let id = HolderId(self.next_id);
        self.next_id += 1;
        self.groups.entry(group.clone()).or_insert_with(|| GroupHistory::new(now)).calls += 1;
        self.holders.insert(id, Holder::new(group, limit, now));
        id
    }

    pub fn remove(&mut self, id: HolderId, now: Instant) {
        let holder = self.holders.remove(&id).expect("a holder is removed once");
        let history = self.groups.get_mut(&holder.group).expect("a holder has a group");
        history.calls -= 1;
        history.completed_at = now;
        if history.calls == 0 {
            self.groups.remove(&holder.group);
        }
    }

    /// Records how many bytes a call holds.
    pub fn resize(&mut self, id: HolderId, size: u64) {
        self.holder(id).size = size;
    }

    /// Queues a request until [`Self::apply`]. A call has one request at a time.
    pub fn request(&mut self, id: HolderId, request: MemoryRequest, now: Instant) {
        let holder = self.holders.get_mut(&id).expect("the holder was added");
        (holder.request, holder.requested_at) = (Some(request), now);
        holder.growth.observe(holder.size + request.bytes, now);
        let history = self.groups.get_mut(&holder.group).expect("a holder has a group");
        history.observe(holder.size + request.bytes, now);
    }

    /// Completes a call's request.
    pub fn apply(&mut self, id: HolderId, decision: MemoryDecision, now: Instant) {
        self.holder(id).apply(decision, now);
    }

    /// Returns the requests that can complete now. `status` tells what each call is doing.
    pub fn decide(
        &mut self,
        supply: MemorySupply,
        status: impl Fn(HolderId) -> HolderStatus,
        now: Instant,
    ) -> Vec<(HolderId, MemoryDecision)> {
        for (id, holder) in &mut self.holders {
            holder.observe(status(*id), now);
            if holder.status.dependency == Some(WaitKind::Child) {
                self.groups.get_mut(&holder.group).expect("a holder has a group").has_children =
                    true;
            }
        }
        let grants = self.safe_grants(supply, now);
        let stalled_at = self.stalled_at.take();
        if !grants.is_empty() || !deadlock::is_stalled(&self.holders, supply, now) {
            return grants;
        }
        // Stalls add up, so that a parent that wakes now and then does not hide a deadlock.
        let elapsed = now - stalled_at.unwrap_or(now);
        self.holders.values_mut().for_each(|holder| holder.add_stall(elapsed, now));
        let decision = deadlock::resolve(&self.holders, supply);
        self.stalled_at = decision.is_none().then_some(now);
        decision.into_iter().collect()
    }

    /// The queue has advanced for the calls behind `id`, which is completing.
    pub fn note_progress(&mut self, id: HolderId) {
        self.holders.range_mut(id..).for_each(|(_, holder)| holder.forget_stalls());
    }

    /// The requests that leave the headroom of older calls, oldest first.
    fn safe_grants(&self, supply: MemorySupply, now: Instant) -> Vec<(HolderId, MemoryDecision)> {
        let mut free = supply.spare();
        let mut held_by_younger: u64 = self.holders.values().map(Holder::releasable).sum();
        let mut users = HashMap::<&Name, UserDemand>::new();
        for holder in self.holders.values() {
            users.entry(&holder.group.function.user).or_default().held += holder.size;
        }
        let mut groups = HashMap::<&PeerGroup, PeerDemand>::new();
        let (mut held_by_older, mut for_all_users) = (0, 0);
        let (mut is_reserving, mut grants) = (false, Vec::new());
        for (id, holder) in &self.holders {
            held_by_younger -= holder.releasable();
            let user = users.entry(&holder.group.function.user).or_default();
            let peers = groups.entry(&holder.group).or_default();
            let mut granted = None;
            if let Some(MemoryRequest { bytes, is_reservation }) = holder.request {
                let must_yield = holder.size == 0 && (is_reserving || user.is_accumulating);
                let is_small_user = user.held + bytes <= supply.capacity / SMALL_USER_DIVISOR;
                let for_others =
                    if is_small_user || is_reservation { user.headroom } else { for_all_users };
                // Older calls gain most from the completion of a call that is already this large.
                let headroom = match holder.is_dominant(supply) {
                    true => 0,
                    false => for_others.max(peers.headroom),
                };
                if !must_yield && bytes + headroom <= free {
                    free -= bytes;
                    user.held += bytes;
                    grants.push((*id, MemoryDecision::Grant));
                    granted.insert(holder.clone()).apply(MemoryDecision::Grant, now);
                } else if bytes > free && bytes <= free + held_by_younger {
                    // If it had to wait for older calls anyway, others could backfill.
                    user.is_accumulating = true;
                    is_reserving |= is_reservation;
                }
            }
            let holder = granted.as_ref().unwrap_or(holder);
            let room = supply.capacity.saturating_sub(held_by_older - peers.held);
            let headroom = Headroom::of(holder, &self.groups[&holder.group], room, now);
            held_by_older += holder.size;
            peers.held += holder.size;
            peers.pending += headroom.pending;
            peers.headroom = headroom.from_peers.max(peers.pending).max(peers.headroom);
            for_all_users = headroom.from_others.max(for_all_users);
            user.headroom = headroom.from_others.max(user.headroom);
        }
        grants
    }

    fn holder(&mut self, id: HolderId) -> &mut Holder {
        self.holders.get_mut(&id).expect("the holder was added")
    }
}
