//! Parks and wakes the MPI calls of a rank, as its [`RankStop`] decides. The calls of a job without
//! checkpoints never enter the gate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use faasm_instance::checkpoint::PollGate;
use faasm_wire::jobs::stop::{StopAdmission, StopOrder, StopReport};
use futures_util::future::BoxFuture;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::rank::{CallClass, CallPhase, RankStop};

/// How long a rank passes its polls after a stop has begun, or after it was admitted. Most ranks reach an
/// MPI call meanwhile, where they hold up fewer others. It is below the coordinator's timeout for
/// spinning ranks, whose admissions would keep renewing it.
const POLL_DELAY: Duration = Duration::from_millis(200);

/// It is aligned to prevent false sharing between ranks.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct StopGate {
    /// Whether any call has entered.
    is_used: AtomicBool,
    /// Set while calls must not take a fast path, which would bypass the gate.
    is_mandatory: AtomicBool,
    state: Mutex<GateState>,
}

#[derive(Debug, Default)]
struct GateState {
    rank: RankStop,
    /// At most one for each open call, with its id.
    wakers: Vec<(u64, Waker)>,
    /// The number of calls until the rank parks without an order, and a channel that closes then.
    trigger: Option<(u64, oneshot::Sender<()>)>,
    /// From when on the rank parks at polls, during a stop.
    polls_from: Option<Instant>,
}

impl StopGate {
    pub fn rank(&self) -> MappedMutexGuard<'_, RankStop> {
        MutexGuard::map(self.state.lock(), |state| &mut state.rank)
    }

    pub fn is_mandatory(&self) -> bool {
        self.is_mandatory.load(Ordering::Relaxed)
    }

    pub fn on_collective(&self, context: u64) {
        if self.is_used.load(Ordering::Relaxed) {
            self.rank().on_collective(context);
        }
    }

    /// Applies an order, and adds the rank's state to its node's report.
    pub fn on_order(&self, order: &StopOrder, rank: u32, report: &mut StopReport) {
        let is_admitted =
            order.admission != StopAdmission::None || order.needed.binary_search(&rank).is_ok();
        self.update(|state| {
            if is_admitted || state.polls_from.is_none() {
                state.polls_from = Some(Instant::now() + POLL_DELAY);
            }
            state.rank.on_order(rank, order);
            state.rank.report(rank, report);
        });
    }

    pub fn release(&self) {
        self.update(|state| {
            state.rank.release();
            state.polls_from = None;
        });
    }

    /// Makes the rank park at a later call, and drop the sender then.
    pub fn set_trigger(&self, trigger: Option<(u64, oneshot::Sender<()>)>) {
        self.update(|state| state.trigger = trigger);
    }

    /// Opens a call, and returns whether it may proceed. `is_new` is `false` for one that is
    /// repeated after a checkpoint.
    pub fn enter(
        self: &Arc<Self>,
        function: &'static str,
        class: CallClass,
        is_new: bool,
    ) -> (GatedCall, bool) {
        self.is_used.store(true, Ordering::Relaxed);
        let mut state = self.state.lock();
        let is_due = |(calls, _): &mut (u64, _)| {
            *calls = calls.saturating_sub(is_new.into());
            *calls == 0
        };
        if state.trigger.take_if(is_due).is_some() {
            state.rank.begin();
        }
        let id = state.rank.enter(function, class);
        (GatedCall { gate: self.clone(), id }, state.rank.try_proceed(id))
    }

    /// Wakes only the calls that can act on the change, because a wake-up counts as activity.
    fn update(&self, change: impl FnOnce(&mut GateState)) {
        let mut state = self.state.lock();
        change(&mut state);
        let GateState { rank, wakers, trigger, polls_from: _ } = &mut *state;
        self.is_mandatory.store(rank.is_stopping() || trigger.is_some(), Ordering::Relaxed);
        let can_act = |(id, _): &mut (u64, Waker)| match rank.call(*id).phase {
            CallPhase::Active => rank.is_stoppable(),
            phase => rank.may_proceed(phase),
        };
        let woken: Vec<_> = wakers.extract_if(.., can_act).collect();
        drop(state);
        woken.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl PollGate for StopGate {
    fn wants_poll(&self) -> bool {
        if !self.is_mandatory() {
            return false;
        }
        let state = self.state.lock();
        !state.rank.is_catching_up() && state.polls_from.is_some_and(|from| from <= Instant::now())
    }

    fn delay_polls(&self) {
        if let Some(from) = &mut self.state.lock().polls_from {
            *from = Instant::now() + POLL_DELAY;
        }
    }

    /// A poll parks like a plain MPI call.
    fn park(self: Arc<Self>) -> BoxFuture<'static, ()> {
        self.rank().set_obstacle(None);
        let (call, may_proceed) = self.enter("a loop", CallClass::Plain, false);
        let poll = OpenPoll(call);
        Box::pin(async move {
            if !may_proceed {
                poll.0.proceed().await;
            }
            drop(poll);
        })
    }
}

/// Leaves the gate when it is dropped.
struct OpenPoll(GatedCall);

impl Drop for OpenPoll {
    fn drop(&mut self) {
        self.0.clone().leave();
    }
}

/// An open call, until [`Self::leave`].
#[derive(Debug, Clone)]
pub struct GatedCall {
    gate: Arc<StopGate>,
    id: u64,
}

impl GatedCall {
    pub fn leave(self) {
        let mut state = self.gate.state.lock();
        state.wakers.retain(|(id, _)| *id != self.id);
        state.rank.leave(self.id);
    }

    pub fn set_phase(&self, phase: CallPhase) {
        self.gate.rank().call(self.id).phase = phase;
    }

    /// Polls what the call waits for. The call counts as asleep after a pending poll.
    pub fn while_awake<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        self.gate.rank().set_asleep(self.id, false);
        let polled = poll();
        if polled.is_pending() {
            self.gate.rank().set_asleep(self.id, true);
        }
        polled
    }

    pub fn on_miss(&self) {
        self.gate.rank().on_miss();
    }

    pub fn proceed_now(&self) {
        self.gate.rank().proceed(self.id);
    }

    /// Waits until this parked call may proceed.
    pub async fn proceed(&self) {
        std::future::poll_fn(|task| self.poll(task, |rank| rank.try_proceed(self.id))).await;
    }

    /// Is ready during a stop, unless the rank is known to have an obstacle.
    pub fn poll_stoppable(&self, task: &Context<'_>) -> Poll<()> {
        // A rank that busy-polls for a message notices the stop when it goes to sleep.
        match task.waker().will_wake(Waker::noop()) {
            true => Poll::Pending,
            false => self.poll(task, |rank| rank.is_stoppable()),
        }
    }

    fn poll(&self, task: &Context<'_>, is_met: impl FnOnce(&mut RankStop) -> bool) -> Poll<()> {
        let mut state = self.gate.state.lock();
        state.wakers.retain(|(id, _)| *id != self.id);
        if is_met(&mut state.rank) {
            return Poll::Ready(());
        }
        state.wakers.push((self.id, task.waker().clone()));
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn order(needed: &[u32]) -> StopOrder {
        let (targets, backlogs) = Default::default();
        StopOrder {
            stop: 1,
            targets,
            admission: StopAdmission::None,
            needed: needed.to_vec(),
            backlogs,
        }
    }

    fn is_stopped_after(gate: &StopGate, order: &StopOrder) -> bool {
        let mut report = StopReport::default();
        gate.on_order(order, 0, &mut report);
        report.delay.is_none()
    }

    #[test]
    fn a_rank_parks_at_a_poll_after_a_delay_and_computes_again_if_it_is_needed() {
        let gate = Arc::new(StopGate::default());
        assert!(!is_stopped_after(&gate, &order(&[])) && !gate.wants_poll());
        std::thread::sleep(POLL_DELAY);
        assert!(gate.wants_poll());
        let mut parked = gate.clone().park();
        assert!((&mut parked).now_or_never().is_none() && is_stopped_after(&gate, &order(&[1])));
        assert!(!is_stopped_after(&gate, &order(&[0])));
        assert!(parked.now_or_never().is_some() && !gate.wants_poll());
    }
}
