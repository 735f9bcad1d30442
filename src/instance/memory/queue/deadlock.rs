//! Resolves a stall, in which every call that holds memory waits for more, for a child or for a
//! lock. It is not always a deadlock, because the child or the lock's owner may be running on
//! another node, and caches may shrink. A request therefore fails only after a grace period.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use super::holder::{Holder, HolderId, MemoryDecision, MemoryRequest, MemorySupply};
use crate::activity::WaitKind;

/// The grace period if all calls wait for memory. It lets the node shrink its caches.
pub const RECLAIM_GRACE: Duration = Duration::from_secs(2);
/// The grace period if some calls wait for a child or a lock.
pub const DEPENDENCY_GRACE: Duration = Duration::from_secs(5);
/// The grace period if some parent cannot be the ancestor of any waiter here. If its descendants
/// are stalled too, their own node resolves that first.
pub const UNRELATED_PARENT_GRACE: Duration = Duration::from_secs(60);
/// The grace period if calls that hold little memory are still running.
pub const BYSTANDER_GRACE: Duration = Duration::from_secs(30);
/// The grace period if a request will fit once objects have spilled. The disk may be full.
pub const SPILL_GRACE: Duration = Duration::from_secs(60);

type Holders = BTreeMap<HolderId, Holder>;

/// Running calls do not prevent a stall if they hold little, and one waiter holds most of the
/// budget. It may be allocating until it fails, and they may never complete.
pub fn is_stalled(holders: &Holders, supply: MemorySupply, now: Instant) -> bool {
    let running = || holders.values().filter(|holder| holder.can_continue());
    let may_be_exiting = |it: &Holder| it.denied_at.is_some_and(|at| now - at < RECLAIM_GRACE);
    running().next().is_none()
        || (waiters(holders).any(|(_, holder, _)| holder.is_dominant(supply))
            && running().map(|holder| holder.size).sum::<u64>() <= supply.capacity / 4
            && !running().any(may_be_exiting))
}

/// Returns the one request to complete, unless it is too early for that.
pub fn resolve(holders: &Holders, supply: MemorySupply) -> Option<(HolderId, MemoryDecision)> {
    if holders.values().any(Holder::can_continue)
        && waiters(holders).all(|(_, holder, _)| holder.stalled < BYSTANDER_GRACE)
    {
        return None;
    }
    if let Some(id) = fitting_request(holders, supply) {
        return Some((id, MemoryDecision::GrantFromHeadroom));
    }
    if let Some(id) = child_without_room(holders, supply) {
        return Some((id, MemoryDecision::Deny));
    }
    if held_by_unrelated_parents(holders) > supply.capacity / 4 {
        return None;
    }
    let after_spilling = supply.available + 1..=supply.available + supply.spillable;
    let grace = match waiters(holders).any(|(.., request)| after_spilling.contains(&request.bytes))
    {
        true => SPILL_GRACE,
        false => grace_period(holders),
    };
    let is_deadlocked = waiters(holders).any(|(_, holder, _)| holder.stalled >= grace);
    let held: u64 = holders.values().map(|holder| holder.size).sum();
    let only_starts_wait = waiters(holders).all(|(_, holder, _)| holder.size == 0);
    let reservation = waiters(holders).find(|(_, _, request)| {
        let is_hopeless = grace == DEPENDENCY_GRACE && held + request.bytes > supply.max_capacity;
        request.is_reservation && only_starts_wait && (is_hopeless || is_deadlocked)
    });
    let denied = match reservation {
        Some((id, ..)) => id,
        None if is_deadlocked => victim(holders)?,
        None => return None,
    };
    Some((denied, MemoryDecision::Deny))
}

/// A child whose reservation cannot fit beside the waiting parents. It starts without one at once,
/// because the children of the other parents are usually queued behind it.
fn child_without_room(holders: &Holders, supply: MemorySupply) -> Option<HolderId> {
    if waiters(holders).any(|(_, holder, _)| holder.size > 0) {
        return None;
    }
    let held: u64 = holders.values().map(|holder| holder.size).sum();
    let parents = dependents(holders).filter(|it| it.status.dependency == Some(WaitKind::Child));
    let shallowest = parents.map(|parent| parent.group.depth).min()?;
    let mut children = waiters(holders).filter(|(_, holder, _)| holder.group.depth > shallowest);
    let (id, ..) = children.find(|(.., request)| {
        request.is_reservation && held + request.bytes > supply.max_capacity
    })?;
    Some(id)
}

fn waiters(holders: &Holders) -> impl Iterator<Item = (HolderId, &Holder, MemoryRequest)> {
    holders.iter().filter_map(|(id, holder)| Some((*id, holder, holder.request?)))
}

/// The calls that wait for a child or a lock.
fn dependents(holders: &Holders) -> impl Iterator<Item = &Holder> {
    holders.values().filter(|holder| holder.request.is_none() && !holder.can_continue())
}

/// The oldest request that fits without headroom, preferably of a call that has memory to release
/// and is not about to wait as its peers do.
fn fitting_request(holders: &Holders, supply: MemorySupply) -> Option<HolderId> {
    let growing = waiters(holders).filter(|(_, holder, _)| holder.size > 0);
    let growing: HashSet<_> = growing.map(|(_, holder, _)| &holder.group).collect();
    let dependent: HashSet<_> = dependents(holders).map(|holder| &holder.group).collect();
    let grace = grace_period(holders);
    let candidates = waiters(holders).filter(|(_, holder, request)| {
        let would_stall_too = holder.size == 0 && growing.contains(&holder.group);
        // The last quarter is kept longer, for the children of these peers.
        let leaves_room = request.bytes + supply.capacity / 4 <= supply.available;
        let grace = if leaves_room { RECLAIM_GRACE } else { grace };
        let may_peer_resume = dependent.contains(&holder.group) && holder.stalled < grace;
        request.bytes <= supply.available && !would_stall_too && !may_peer_resume
    });
    let ranked =
        candidates.map(|(id, holder, _)| (dependent.contains(&holder.group), holder.size == 0, id));
    ranked.min().map(|(.., id)| id)
}

/// The bytes of the parents that are too deep to be the ancestor of any waiter, and do not poll for
/// one. They complete like running calls, however long their children take.
fn held_by_unrelated_parents(holders: &Holders) -> u64 {
    let deepest_waiter = waiters(holders).map(|(_, holder, _)| holder.group.depth).max();
    let parents = dependents(holders).filter(|it| it.status.dependency == Some(WaitKind::Child));
    let unrelated =
        parents.filter(|it| Some(it.group.depth) >= deepest_waiter && !it.status.may_spin);
    unrelated.map(|parent| parent.size).sum()
}

fn grace_period(holders: &Holders) -> Duration {
    let mut parents = BTreeMap::<u32, usize>::new();
    for holder in dependents(holders).filter(|it| it.status.dependency == Some(WaitKind::Child)) {
        *parents.entry(holder.group.depth).or_default() += 1;
    }
    // A waiter has only one ancestor at each depth.
    let deeper = |depth| waiters(holders).filter(|(_, it, _)| it.group.depth > depth).count();
    if parents.into_iter().any(|(depth, count)| count > deeper(depth)) {
        return UNRELATED_PARENT_GRACE;
    }
    if dependents(holders).next().is_some() { DEPENDENCY_GRACE } else { RECLAIM_GRACE }
}

/// A waiter of the user who holds the most. The oldest one that holds memory is spared if possible,
/// and the largest of the others fails, so that few have to. Calls that hold nothing come last,
/// and among them the deepest, for which a parent waits.
fn victim(holders: &Holders) -> Option<HolderId> {
    let mut users = HashMap::<_, u64>::new();
    for holder in holders.values() {
        *users.entry(&holder.group.function.user).or_default() += holder.size;
    }
    let mut oldest = HashMap::new();
    for (id, holder, _) in waiters(holders).filter(|(_, holder, _)| holder.size > 0) {
        oldest.entry(&holder.group.function.user).or_insert(id);
    }
    let victim = waiters(holders).max_by_key(|(id, holder, _)| {
        let (user, size) = (&holder.group.function.user, holder.size);
        (users[user], size > 0, oldest.get(user) != Some(id), size, holder.group.depth, *id)
    });
    victim.map(|(id, ..)| id)
}
