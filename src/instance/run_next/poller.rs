//! Busy-polling by an idle worker. At most one worker polls at a time, briefly, and only while
//! polling has recently succeeded.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use faasm_util::busy_poll::{BusyPoll, PollBackoff, YIELD_INTERVAL};
use parking_lot::Mutex;

use super::queue::GuestFuture;

/// Reads the network on this thread until the deadline or until the callback returns `true`.
/// Returns whether the callback did.
pub type ReceiveUntil = Box<dyn Fn(Instant, &mut dyn FnMut() -> bool) -> bool + Send + Sync>;

#[derive(Default)]
pub struct IdlePoller {
    receive: OnceLock<ReceiveUntil>,
    backoff: PollBackoff,
    exclusive: Mutex<()>,
    /// Whether a worker is polling and can accept a guest. It is cleared under the `handoff` lock.
    is_accepting: AtomicBool,
    handoff: Mutex<Option<GuestFuture>>,
}

impl IdlePoller {
    /// Only the first call has an effect.
    pub fn set_network_poller(&self, receive: ReceiveUntil) {
        self.receive.get_or_init(|| receive);
    }

    /// Hands a guest to the polling worker, or returns it if there is none.
    pub fn hand_off(&self, guest: GuestFuture) -> Result<(), GuestFuture> {
        if !self.is_accepting.load(Ordering::Relaxed) {
            return Err(guest);
        }
        let mut handoff = self.handoff.lock();
        if !self.is_accepting.swap(false, Ordering::Relaxed) {
            return Err(guest);
        }
        *handoff = Some(guest);
        Ok(())
    }

    /// Busy-polls until `has_work` returns `true` or a guest is handed over, unless the backoff
    /// says not to. A poll that `is_contended` interrupts counts as a miss, because a busy node has
    /// better uses for the core.
    pub fn busy_poll(
        &self,
        has_work: impl Fn() -> bool,
        is_contended: impl Fn() -> bool,
    ) -> Option<GuestFuture> {
        let _exclusive = self.exclusive.try_lock().filter(|_| self.backoff.should_poll())?;
        let should_stop = || has_work() || is_contended();
        let mut now = Instant::now();
        let deadline = now + BusyPoll::current().remote();
        let mut handoff = None;
        while now < deadline {
            handoff = self.poll_until(deadline.min(now + YIELD_INTERVAL), &should_stop);
            if handoff.is_some() || should_stop() {
                break;
            }
            // During the yield, other threads read the network and accept guests.
            std::thread::yield_now();
            now = Instant::now();
        }
        self.backoff.record(now < deadline && (handoff.is_some() || has_work()));
        handoff
    }

    fn poll_until(
        &self,
        deadline: Instant,
        should_stop: &impl Fn() -> bool,
    ) -> Option<GuestFuture> {
        self.is_accepting.store(true, Ordering::Relaxed);
        let mut done = || should_stop() || !self.is_accepting.load(Ordering::Relaxed);
        match self.receive.get() {
            Some(receive) => _ = receive(deadline, &mut done),
            None => {
                while !done() && Instant::now() < deadline {
                    std::hint::spin_loop();
                }
            }
        }
        let mut handoff = self.handoff.lock();
        self.is_accepting.store(false, Ordering::Relaxed);
        handoff.take()
    }
}
