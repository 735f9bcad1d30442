use faasm_types::id::{Incarnation, NodeId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::locks::cycles::LocalWaits;

fn key(name: &str) -> StateKey {
    StateKey { user: "alice".into(), key: name.into() }
}

fn holder(call: u128) -> LockOwner {
    on_node(call, 1)
}

fn on_node(call: u128, node: u64) -> LockOwner {
    let session = SessionId { node: NodeId(node), incarnation: Incarnation(1), opened: 1 };
    LockOwner { call: CallId(call), session }
}

/// A lock table and its changes. Each command has its own log index.
#[derive(Default)]
struct LockTableFixture {
    locks: LockTable,
    index: u64,
    changes: Vec<LockChange>,
}

use LockMode::{Read, Write};
use LockResponse::{Deadlock, Full, Granted, NotHeld, Queued};

impl LockTableFixture {
    fn acquire(&mut self, call: u128, name: &str, mode: LockMode) -> LockResponse {
        self.index += 1;
        let (index, changes) = (self.index, &mut self.changes);
        self.locks.acquire(index, key(name), mode, holder(call), changes)
    }

    fn release(&mut self, call: u128, name: &str, mode: LockMode) -> LockResponse {
        self.index += 1;
        self.locks.release(self.index, &key(name), mode, holder(call), &mut self.changes)
    }

    fn awaits(&mut self, call: u128, children: &[u128]) {
        self.index += 1;
        let children = children.iter().copied().map(CallId).collect();
        assert!(self.locks.record_await(self.index, holder(call), children, &mut self.changes));
    }

    fn end(&mut self, calls: &[u128]) {
        self.index += 1;
        let holders: Vec<LockOwner> = calls.iter().copied().map(holder).collect();
        self.locks.end_calls(self.index, &holders, LockReleaseCause::CallEnded, &mut self.changes);
    }

    /// Drains the changes, and returns the granted calls with their tokens.
    fn granted(&mut self) -> Vec<(u128, FencingToken)> {
        let granted = |change| match change {
            LockChange::Granted { holder, token, .. } => Some((holder.call.0, token)),
            _ => None,
        };
        std::mem::take(&mut self.changes).into_iter().filter_map(granted).collect()
    }

    fn rejected(&mut self) -> Vec<u128> {
        let rejected = |change| match change {
            LockChange::Rejected { holder, .. } => Some(holder.call.0),
            _ => None,
        };
        std::mem::take(&mut self.changes).into_iter().filter_map(rejected).collect()
    }
}

#[test]
fn the_queue_is_fifo_and_writers_do_not_starve() {
    let mut world = LockTableFixture::default();
    assert_eq!(world.acquire(1, "k", Read), Granted(1));
    assert_eq!(world.acquire(2, "k", Read), Granted(2));
    assert_eq!(world.acquire(3, "k", Write), Queued);
    assert_eq!(world.acquire(4, "k", Read), Queued, "a writer waits before it");
    assert_eq!(world.acquire(5, "k", Read), Queued);
    assert_eq!(world.acquire(6, "k", Write), Queued);
    world.granted();
    world.release(1, "k", Read);
    assert_eq!(world.granted(), []);
    world.release(2, "k", Read);
    assert_eq!(world.granted(), [(3, 8)]);
    world.release(3, "k", Write);
    assert_eq!(world.granted(), [(4, 9), (5, 9)], "all readers up to the next writer");
    world.release(5, "k", Read);
    world.release(4, "k", Read);
    assert_eq!(world.granted(), [(6, 11)]);
    assert_eq!(world.release(6, "k", Write), Granted(11));
    assert_eq!(
        world.locks,
        LockTable { last_sequence: 6, ..LockTable::default() },
        "nothing is left"
    );
}

#[test]
fn locks_are_not_re_entrant_and_only_what_is_held_can_be_released() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Read);
    assert_eq!(world.acquire(1, "k", Write), Deadlock);
    assert_eq!(world.acquire(1, "k", Read), Deadlock);
    assert_eq!(world.release(2, "k", Read), NotHeld);
    assert_eq!(world.release(1, "k", Write), NotHeld);
    assert_eq!(world.release(1, "other", Read), NotHeld);
    assert_eq!(world.release(1, "k", Read), Granted(1));
    assert_eq!(world.release(1, "k", Read), NotHeld);
}

#[test]
fn a_cycle_of_locks_is_rejected_immediately() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "a", Write);
    world.acquire(2, "b", Write);
    world.acquire(3, "c", Write);
    assert_eq!(world.acquire(1, "b", Write), Queued);
    assert_eq!(world.acquire(2, "c", Read), Queued);
    assert_eq!(world.acquire(3, "a", Read), Deadlock);
    world.granted();
    world.release(3, "c", Write);
    assert_eq!(world.granted(), [(2, 7)], "the other calls proceed");
}

/// The cycle runs through a call that is ahead in the queue.
#[test]
fn a_cycle_through_a_queue_is_rejected() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "a", Read);
    world.acquire(2, "b", Write);
    assert_eq!(world.acquire(3, "a", Write), Queued);
    assert_eq!(world.acquire(1, "b", Write), Queued);
    assert_eq!(world.acquire(2, "a", Read), Deadlock, "3 waits for 1, and 1 for 2");
}

#[test]
fn a_child_cannot_wait_for_the_lock_of_its_awaiting_parent() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Write);
    world.awaits(1, &[2]);
    assert_eq!(world.acquire(2, "k", Read), Deadlock);
    // The parent waits only after the child has asked; and a call between them has no locks.
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Write);
    assert_eq!(world.acquire(3, "k", Read), Queued);
    world.awaits(2, &[3]);
    assert!(world.rejected().is_empty());
    world.awaits(1, &[2]);
    assert_eq!(world.rejected(), [3]);
    world.release(1, "k", Write);
    assert_eq!(world.granted(), [], "it has left the queue");
}

#[test]
fn a_cycle_through_local_waits_is_found() {
    let cycle = |world: &LockTableFixture, waits: &[(u128, &[u128])]| -> Vec<u128> {
        let calls = |calls: &[u128]| calls.iter().copied().map(CallId).collect();
        let waits = waits.iter().map(|(call, others)| (CallId(*call), calls(others))).collect();
        let local = LocalWaits { session: holder(0).session, waits };
        world.locks.find_cycle(&local).into_iter().map(|call| call.0).collect()
    };
    // 1 has a lock of the cluster, for which 2 waits.
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Write);
    assert_eq!(world.acquire(2, "k", Write), Queued);
    assert_eq!(cycle(&world, &[(1, &[3])]), [0u128; 0]);
    assert_eq!(cycle(&world, &[(1, &[2])]), [1]);
    assert_eq!(cycle(&world, &[(1, &[3, 2]), (5, &[1]), (0, &[5])]), [1], "others wait for it");
    assert_eq!(cycle(&world, &[(1, &[3]), (3, &[4]), (4, &[2])]), [1, 3, 4]);
    assert_eq!(cycle(&world, &[(1, &[3]), (3, &[4]), (4, &[])]), [0u128; 0]);
    // Over calls of another node: 8 has what 2 wants, and wants what 1 has.
    let mut world = LockTableFixture::default();
    let on_other = |world: &mut LockTableFixture, name| {
        world.index += 1;
        let (index, changes) = (world.index, &mut world.changes);
        world.locks.acquire(index, key(name), Write, on_node(8, 2), changes)
    };
    world.acquire(1, "a", Write);
    on_other(&mut world, "b");
    world.acquire(2, "b", Write);
    assert_eq!(cycle(&world, &[(1, &[2])]), [0u128; 0]);
    assert_eq!(on_other(&mut world, "a"), Queued);
    assert_eq!(cycle(&world, &[(1, &[2])]), [1]);
    // A parent elsewhere that awaits 1 and has what 2 wants.
    let mut world = LockTableFixture::default();
    on_other(&mut world, "k");
    world.acquire(2, "k", Write);
    world.locks.record_await(9, on_node(8, 2), vec![CallId(1)], &mut world.changes);
    assert_eq!(cycle(&world, &[(1, &[2])]), [1]);
}

#[test]
fn awaiting_any_child_deadlocks_only_if_all_are_blocked() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Write);
    world.awaits(1, &[2, 3]);
    assert_eq!(world.acquire(2, "k", Write), Queued, "3 may end");
    assert_eq!(world.acquire(3, "k", Write), Deadlock);
    world.awaits(1, &[]);
    assert_eq!(world.acquire(3, "k", Write), Queued, "1 does not wait any more");
    world.awaits(1, &[2, 3]);
    assert_eq!(world.rejected(), [2], "one of them is enough");
}

#[test]
fn the_end_of_a_call_or_session_ends_all_it_holds_and_waits_for() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "a", Write);
    world.acquire(1, "b", Read);
    world.acquire(2, "a", Write);
    world.acquire(3, "a", Write);
    world.granted();
    world.end(&[1, 2]);
    assert_eq!(world.granted(), [(3, 5)], "2 has ended with 1");
    let other = on_node(4, 2);
    world.locks.acquire(6, key("a"), Write, other, &mut world.changes);
    world.locks.end_session(7, holder(3).session, &mut world.changes);
    let ended = LockChange::Released {
        key: Arc::new(key("a")),
        mode: Write,
        holder: holder(3),
        cause: LockReleaseCause::SessionEnded,
    };
    let token = 7;
    let granted =
        LockChange::Granted { key: Arc::new(key("a")), mode: Write, holder: other, token };
    assert_eq!(world.changes, [ended, granted]);
    assert_eq!(world.locks.calls.len(), 1);
}

#[test]
fn a_withdrawal_dequeues_or_releases() {
    let mut world = LockTableFixture::default();
    world.acquire(1, "k", Read);
    world.acquire(2, "k", Write);
    world.acquire(3, "k", Read);
    world.granted();
    world.locks.withdraw(4, &key("k"), holder(2), &mut world.changes);
    assert_eq!(world.granted(), [(3, 4)]);
    world.locks.withdraw(5, &key("k"), holder(3), &mut world.changes);
    assert_eq!(world.locks.held(&key("k"), &holder(3)), None);
    world.locks.withdraw(6, &key("k"), holder(3), &mut world.changes);
    assert_eq!(world.locks.held(&key("k"), &holder(1)), Some((Read, 1)));
}

#[test]
fn locks_are_limited_per_user() {
    let mut world = LockTableFixture::default();
    for call in 0..MAX_USER_LOCKS as u128 {
        assert!(matches!(world.acquire(call, &format!("k{call}"), Write), Granted(_)));
    }
    assert_eq!(world.acquire(1, "more", Write), Full);
    let others = StateKey { user: "bob".into(), key: "k".into() };
    let response = world.locks.acquire(1, others, Write, holder(1), &mut world.changes);
    assert!(matches!(response, Granted(_)));
    world.end(&[7]);
    assert!(matches!(world.acquire(7, "more", Write), Granted(_)));
}

/// The calls that can proceed, computed naively as a reference.
fn unblocked_calls(locks: &LockTable) -> BTreeSet<CallId> {
    let mut free: BTreeSet<CallId> = BTreeSet::new();
    loop {
        let before = free.len();
        for (holder, party) in &locks.calls {
            let can_proceed = match &party.queued_at {
                Some((key, number)) => {
                    let (lock, own) = (&locks.keys[key], locks.keys[key].queue[number].1);
                    let clash = |mode| own == Write || mode == Write;
                    let ahead = lock.queue.range(..number).map(|(_, (h, mode))| (h, *mode));
                    let all = lock.holders.keys().map(|h| (h, lock.mode)).chain(ahead);
                    let mut blockers = all.filter(|(_, mode)| clash(*mode));
                    blockers.all(|(blocker, _)| free.contains(&blocker.call))
                }
                None if party.awaits.is_empty() => true,
                None => party.awaits.iter().any(|child| {
                    let known = locks.calls.keys().any(|holder| holder.call == *child);
                    !known || free.contains(child)
                }),
            };
            if can_proceed {
                free.insert(holder.call);
            }
        }
        if free.len() == before {
            return free;
        }
    }
}

fn check(locks: &LockTable) {
    for lock in locks.keys.values() {
        assert!(!lock.holders.is_empty(), "a queue without a holder");
        assert!(lock.mode == Read || lock.holders.len() == 1, "a writer is not alone");
    }
    let free = unblocked_calls(locks);
    let stuck: Vec<_> = locks.calls.keys().filter(|h| !free.contains(&h.call)).collect();
    assert!(stuck.is_empty(), "{stuck:?} wait for ever");
    assert_eq!(LockTable::restore(locks.snapshot()), *locks, "a snapshot gives the same");
}

/// Every request checks for cycles. If nothing waits for the call, that must not traverse the
/// queue, which may hold thousands of requests.
#[test]
fn a_call_without_waiters_is_in_no_cycle() {
    let mut world = LockTableFixture::default();
    for call in 0..2_000 {
        assert!(matches!(world.acquire(call, &format!("own{call}"), Write), Granted(_)));
        let _ = world.acquire(call, "common", Write);
        assert!(!world.locks.may_close_cycle(holder(call)));
    }
    assert_eq!(world.acquire(3_000, "own7", Write), Queued);
    assert!(!world.locks.may_close_cycle(holder(7)), "its waiter is in another queue");
    assert_eq!(world.acquire(0, "own1999", Write), Deadlock);
}

/// For random operations: no call is left deadlocked, writers are exclusive, and only requests that
/// would deadlock are rejected.
#[test]
fn random_operations_never_leave_a_deadlock() {
    let mut rejections = 0;
    for seed in 0..60 {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = LockTableFixture::default();
        for _ in 0..150 {
            let call = rng.random_range(0..8);
            let name = ["a", "b", "c"][rng.random_range(0..3)];
            let mode = if rng.random_bool(0.5) { Read } else { Write };
            let party = world.locks.calls.get(&holder(call)).cloned().unwrap_or_default();
            let before = world.locks.clone();
            match rng.random_range(0..10) {
                0..5 if party.queued_at.is_none() && party.awaits.is_empty() => {
                    let held = party.held.contains(&key(name));
                    if world.acquire(call, name, mode) == Deadlock && !held {
                        rejections += 1;
                        let mut with_request = before.clone();
                        with_request.last_sequence += 1;
                        let number = with_request.last_sequence;
                        let known = with_request.keys.get_key_value(&key(name)).unwrap().0.clone();
                        let lock = with_request.keys.get_mut(&known).unwrap();
                        lock.queue.insert(number, (holder(call), mode));
                        let party = with_request.calls.entry(holder(call)).or_default();
                        party.queued_at = Some((known, number));
                        assert!(
                            !unblocked_calls(&with_request).contains(&CallId(call)),
                            "seed {seed}"
                        );
                    }
                }
                5..8 => {
                    let _ = world.release(call, name, mode);
                }
                8 if party.queued_at.is_none() => {
                    let children = rng.random_range(0..3);
                    let children: Vec<u128> = (0..children)
                        .map(|_| rng.random_range(0..8))
                        .filter(|child| *child > call)
                        .collect();
                    world.awaits(call, &children);
                    rejections += world.rejected().len();
                }
                _ if rng.random_bool(0.3) => world.end(&[call]),
                _ => {}
            }
            check(&world.locks);
        }
    }
    assert!(rejections > 50, "too few deadlocks were exercised: {rejections}");
}
