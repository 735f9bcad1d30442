//! Resolves a stall, in which every call that holds memory waits for more, for a child or for a
//! lock. It is not always a deadlock, because the child or the lock's owner may be running on
//! another node, and caches may shrink. A request therefore fails only after a grace period.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use super::holder::{Holder, HolderId, MemoryDecision, MemoryRequest, MemorySupply};
use crate::activity::WaitKind;

/// The grace period if all calls wait for memory. It lets the node shrink its caches.
pub const RECLAIM_GRACE: Duration = Duration::from_secs(2);
/// The grace period if some calls wait for a child or a lock.
pub const DEPENDENCY_GRACE: Duration = Duration::from_secs(5);
/// The grace period if a parent is too deep in its tree to be the ancestor of any waiter here. If
/// its descendants are stalled too, their own node resolves that first.
pub const UNRELATED_PARENT_GRACE: Duration = Duration::from_secs(60);

type Holders = BTreeMap<HolderId, Holder>;

/// Returns the one request to complete, unless it is too early for that.
pub fn resolve(holders: &Holders, supply: MemorySupply) -> Option<(HolderId, MemoryDecision)> {
    if let Some(id) = fitting_request(holders, supply) {
        return Some((id, MemoryDecision::GrantFromHeadroom));
    }
    let grace = grace_period(holders);
    let is_deadlocked = waiters(holders).any(|(_, holder, _)| holder.stalled >= grace);
    let held: u64 = holders.values().map(|holder| holder.size).sum();
    let only_starts_wait = waiters(holders).all(|(_, holder, _)| holder.size == 0);
    // A child whose reservation cannot fit beside its ancestors starts without it.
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

fn waiters(holders: &Holders) -> impl Iterator<Item = (HolderId, &Holder, MemoryRequest)> {
    holders.iter().filter_map(|(id, holder)| Some((*id, holder, holder.request?)))
}

/// The calls that wait for a child or a lock.
fn dependents(holders: &Holders) -> impl Iterator<Item = &Holder> {
    holders.values().filter(|holder| holder.request.is_none())
}

/// The oldest request that fits without headroom, preferably of a call that has memory to release.
fn fitting_request(holders: &Holders, supply: MemorySupply) -> Option<HolderId> {
    let growing = waiters(holders).filter(|(_, holder, _)| holder.size > 0);
    let growing: HashSet<_> = growing.map(|(_, holder, _)| &holder.group).collect();
    let dependent: HashSet<_> = dependents(holders).map(|holder| &holder.group).collect();
    let candidates = waiters(holders).filter(|(_, holder, request)| {
        let would_stall_too = holder.size == 0 && growing.contains(&holder.group);
        let may_peer_resume = dependent.contains(&holder.group) && holder.stalled < RECLAIM_GRACE;
        request.bytes <= supply.available && !would_stall_too && !may_peer_resume
    });
    candidates.min_by_key(|(id, holder, _)| (holder.size == 0, *id)).map(|(id, ..)| id)
}

fn grace_period(holders: &Holders) -> Duration {
    let deepest_waiter = waiters(holders).map(|(_, holder, _)| holder.group.depth).max();
    let periods = dependents(holders).map(|holder| match holder.status.dependency {
        Some(WaitKind::Child) if Some(holder.group.depth) >= deepest_waiter => {
            UNRELATED_PARENT_GRACE
        }
        _ => DEPENDENCY_GRACE,
    });
    periods.max().unwrap_or(RECLAIM_GRACE)
}

/// The youngest waiter of the user who holds the most. The failure of a call that holds nothing
/// would free nothing, so those come last, and among them the deepest, for which a parent waits.
fn victim(holders: &Holders) -> Option<HolderId> {
    let mut users = HashMap::<_, u64>::new();
    for holder in holders.values() {
        *users.entry(&holder.group.function.user).or_default() += holder.size;
    }
    let victim = waiters(holders).max_by_key(|(id, holder, _)| {
        let depth = if holder.size == 0 { holder.group.depth } else { 0 };
        (users[&holder.group.function.user], holder.size > 0, depth, *id)
    });
    victim.map(|(id, ..)| id)
}
