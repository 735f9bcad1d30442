//! Fairness between CPU-bound guests, as in a two-level feedback queue. Long-running calls take
//! turns with a fixed number of permits, so that a new call never queues behind all of them.
//! The permits rotate among users, and then among their calls. While several users compete, their
//! other calls take turns too.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use faasm_types::id::Name;
use faasm_util::coop::yield_now;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::contention::UserContention;
use super::turn_queue::{TurnClass, TurnQueue, UserSlot};

/// A call becomes long-running after this many slices of [`TICK`](super::ticker::TICK) without
/// blocking. Slices are counted instead of elapsed time, so that queueing does not count.
const LONG_RUNNING_SLICES: u32 = 20;

/// Counts a node's ticks, each of which ends the current time slices. The count wraps around.
#[derive(Default)]
pub struct TickClock(AtomicU32);

impl TickClock {
    pub fn now(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What to do with a guest at the end of a slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SliceAction {
    /// Yield to other guests.
    Yield,
    /// Report that the call has become long-running, then wait for a permit.
    BecomeLongRunning,
    WaitForPermit,
}

/// Counts the time slices that a call has used since it last blocked. Pure.
#[derive(Debug, Default)]
pub struct SliceCounter {
    slices: u32,
    is_long_running: bool,
}

impl SliceCounter {
    pub fn on_slice_end(&mut self) -> SliceAction {
        self.slices = self.slices.saturating_add(1);
        if self.is_long_running {
            SliceAction::WaitForPermit
        } else if self.slices >= LONG_RUNNING_SLICES {
            self.is_long_running = true;
            SliceAction::BecomeLongRunning
        } else {
            SliceAction::Yield
        }
    }

    /// Restarts the count after a wait. A long-running call stays long-running.
    pub fn reset(&mut self) {
        self.slices = 0;
    }
}

/// The permits for long-running calls: one per worker.
pub struct LongCallGate {
    queue: Mutex<TurnQueue<oneshot::Sender<Turn>>>,
    users: Mutex<HashMap<Name, Weak<GateUser>>>,
    contention: Mutex<UserContention>,
    next_slot: AtomicU64,
    workers: usize,
    /// The number of long-running calls that are not blocked, the number of their users, and the
    /// total of their claims.
    claimants: AtomicUsize,
    claiming_users: AtomicUsize,
    claimed: AtomicUsize,
    /// The number of permits granted so far.
    #[cfg(test)]
    pub turns: AtomicU64,
}

impl LongCallGate {
    pub fn new(workers: usize) -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::new(TurnQueue::new(workers)),
            users: Mutex::default(),
            contention: Mutex::default(),
            next_slot: AtomicU64::new(0),
            workers,
            claimants: AtomicUsize::new(0),
            claiming_users: AtomicUsize::new(0),
            claimed: AtomicUsize::new(0),
            #[cfg(test)]
            turns: Default::default(),
        })
    }

    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Records the end of a slice. Returns the class in which the call must wait for a turn, if any.
    pub fn on_slice_end(
        &self,
        user: &Name,
        action: SliceAction,
        ticks: &TickClock,
    ) -> Option<TurnClass> {
        let is_contended = self.contention.lock().on_slice_end(user, ticks.now());
        match action {
            SliceAction::Yield => is_contended.then_some(TurnClass::Short),
            _ => Some(TurnClass::LongRunning),
        }
    }

    pub fn user(self: &Arc<Self>, name: &Name) -> Arc<GateUser> {
        let mut users = self.users.lock();
        if let Some(user) = users.get(name).and_then(Weak::upgrade) {
            return user;
        }
        users.retain(|_, user| user.strong_count() > 0);
        let slot = self.next_slot.fetch_add(1, Ordering::Relaxed);
        let user = Arc::new(GateUser { gate: self.clone(), slot, claimants: AtomicUsize::new(0) });
        users.insert(name.clone(), Arc::downgrade(&user));
        user
    }

    /// Whether a call with the claim `own` may use `requested` workers. It may always use one, any
    /// that other long-running calls do not claim, or an equal part of its user's share.
    pub fn allows(&self, own: Option<&WorkerClaim>, requested: usize) -> bool {
        let own_workers = own.map_or(0, |claim| claim.workers);
        let claimed = self.claimed.load(Ordering::Relaxed).saturating_sub(own_workers);
        let calls = |claimants: &AtomicUsize| {
            (claimants.load(Ordering::Relaxed) + usize::from(own_workers == 0)).max(1)
        };
        let share = match (own, self.claiming_users.load(Ordering::Relaxed)) {
            // Rounded up, so that the user has enough lanes for the permits that are due.
            (Some(own), users @ 2..) => {
                self.workers.div_ceil(users.saturating_mul(calls(&own.user.claimants)))
            }
            _ => self.workers / calls(&self.claimants),
        };
        requested <= share.max(1) || claimed + requested <= self.workers
    }

    /// Hands out the free permits. It wakes their receivers without holding the lock.
    fn dispatch(self: &Arc<Self>) {
        loop {
            let Some((user, waiter)) = self.queue.lock().pop() else { return };
            if let Err(mut abandoned) = waiter.send(Turn { gate: Some(self.clone()), user }) {
                // Its own release would recurse once for each cancelled call.
                abandoned.gate = None;
                self.queue.lock().release(user);
            }
        }
    }
}

/// A user whose calls take turns.
pub struct GateUser {
    gate: Arc<LongCallGate>,
    slot: UserSlot,
    /// The number of those calls that are not blocked.
    claimants: AtomicUsize,
}

/// A permit, which is released on drop.
struct Turn {
    gate: Option<Arc<LongCallGate>>,
    user: UserSlot,
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(gate) = &self.gate {
            gate.queue.lock().release(self.user);
            gate.dispatch();
        }
    }
}

/// The number of workers that a long-running call currently wants.
pub struct WorkerClaim {
    pub user: Arc<GateUser>,
    workers: usize,
}

impl WorkerClaim {
    pub fn new(user: Arc<GateUser>, workers: usize) -> Self {
        let mut claim = Self { user, workers: 0 };
        claim.set(workers);
        claim
    }

    /// Updates the claim, which is 0 while the call is blocked.
    pub fn set(&mut self, workers: usize) {
        let before = std::mem::replace(&mut self.workers, workers);
        if before == workers {
            return;
        }
        // 1, 0 or a wrapped -1, as a count becomes or ceases to be positive.
        let step = |from: usize, to: usize| usize::from(to > 0).wrapping_sub(usize::from(from > 0));
        let (gate, calls) = (&self.user.gate, step(before, workers));
        gate.claimants.fetch_add(calls, Ordering::Relaxed);
        gate.claimed.fetch_add(workers.wrapping_sub(before), Ordering::Relaxed);
        let own = self.user.claimants.fetch_add(calls, Ordering::Relaxed);
        gate.claiming_users.fetch_add(step(own, own.wrapping_add(calls)), Ordering::Relaxed);
    }
}

impl Drop for WorkerClaim {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Holds a long-running call's permit, when it has one.
#[derive(Default)]
pub struct LongCallPermit {
    held: Mutex<Option<Turn>>,
}

impl LongCallPermit {
    /// Releases the permit, when the call blocks or its slice ends.
    pub fn release(&self) {
        let _turn = self.held.lock().take();
    }

    /// Yields, releases the permit and waits for the next turn. Dropping the future leaves the
    /// queue.
    pub async fn requeue(&self, user: &GateUser, class: TurnClass) {
        // Yield first: the task that receives the permit runs ahead of everything queued on this
        // worker, so the queued tasks must have had their turn.
        yield_now().await;
        // Queue before the release, because the next turn may belong to this user again.
        let (waiter, turn) = oneshot::channel();
        user.gate.queue.lock().push(user.slot, class, waiter);
        self.release();
        user.gate.dispatch();
        let turn = turn.await.expect("the gate outlives its users");
        #[cfg(test)]
        user.gate.turns.fetch_add(1, Ordering::SeqCst);
        *self.held.lock() = Some(turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn user(gate: &Arc<LongCallGate>, name: &str) -> Arc<GateUser> {
        gate.user(&Name::new(name).unwrap())
    }

    #[test]
    fn a_call_becomes_long_running_once_and_stays_so() {
        let mut counter = SliceCounter::default();
        let mut turns = |count: u32| (0..count).map(|_| counter.on_slice_end()).collect::<Vec<_>>();
        assert_eq!(
            turns(LONG_RUNNING_SLICES - 1),
            vec![SliceAction::Yield; LONG_RUNNING_SLICES as usize - 1]
        );
        assert_eq!(
            turns(3),
            [
                SliceAction::BecomeLongRunning,
                SliceAction::WaitForPermit,
                SliceAction::WaitForPermit
            ]
        );
        counter.reset();
        assert_eq!(counter.on_slice_end(), SliceAction::WaitForPermit);
    }

    #[test]
    fn a_call_that_waits_now_and_then_is_not_long_running() {
        let mut counter = SliceCounter::default();
        for _ in 0..5 {
            for _ in 0..LONG_RUNNING_SLICES - 1 {
                assert_eq!(counter.on_slice_end(), SliceAction::Yield);
            }
            counter.reset();
        }
    }

    #[test]
    fn a_call_may_use_the_workers_that_others_leave_and_an_equal_part_of_all() {
        let gate = LongCallGate::new(8);
        let max_workers =
            |own| (1..99).take_while(|requested| gate.allows(own, *requested)).count();
        let threaded = WorkerClaim::new(user(&gate, "alice"), 8);
        assert_eq!((max_workers(Some(&threaded)), max_workers(None)), (8, 4));
        let mut other = WorkerClaim::new(user(&gate, "alice"), 1);
        assert_eq!(max_workers(Some(&threaded)), 7);
        other.set(8);
        assert_eq!(max_workers(Some(&threaded)), 4);
        let crowd: Vec<_> = (0..20).map(|_| WorkerClaim::new(user(&gate, "alice"), 1)).collect();
        assert_eq!(max_workers(Some(&threaded)), 1);
        drop((crowd, other));
        assert_eq!(max_workers(Some(&threaded)), 8);
    }

    #[test]
    fn threads_get_their_users_share_however_many_calls_another_user_has() {
        let gate = LongCallGate::new(8);
        let _crowd: Vec<_> = (0..100).map(|_| WorkerClaim::new(user(&gate, "bob"), 1)).collect();
        let claim = WorkerClaim::new(user(&gate, "alice"), 1);
        let max_workers = || (1..99).take_while(|count| gate.allows(Some(&claim), *count)).count();
        assert_eq!(max_workers(), 4);
        let _second = WorkerClaim::new(user(&gate, "alice"), 1);
        assert_eq!(max_workers(), 2);
    }

    #[test]
    fn cancelled_waiters_lose_no_permit() {
        let alice = user(&LongCallGate::new(1), "alice");
        let calls: [LongCallPermit; 4] = Default::default();
        let [_, before_turn, at_turn, last] = calls.each_ref().map(|call| {
            let mut wait = Box::pin(call.requeue(&alice, TurnClass::LongRunning));
            wait.as_mut().now_or_never();
            wait.as_mut().now_or_never();
            wait
        });
        drop(before_turn);
        calls[0].release();
        drop(at_turn);
        assert!(last.now_or_never().is_some());
    }

    #[test]
    fn a_users_calls_get_permits_in_fifo_order() {
        let alice = user(&LongCallGate::new(1), "alice");
        let calls: Vec<Arc<LongCallPermit>> = (0..3).map(|_| Arc::default()).collect();
        let mut waits: Vec<_> = calls
            .iter()
            .map(|call| Box::pin(call.requeue(&alice, TurnClass::LongRunning)))
            .collect();
        for _ in 0..2 {
            for wait in &mut waits {
                wait.as_mut().now_or_never();
            }
        }
        let holders = || calls.iter().map(|c| c.held.lock().is_some()).collect::<Vec<_>>();
        assert_eq!(holders(), [true, false, false]);
        waits[0] = Box::pin(calls[0].requeue(&alice, TurnClass::LongRunning));
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[1].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, true, false]);
        calls[1].release();
        assert!(waits[2].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, false, true]);
    }
}
