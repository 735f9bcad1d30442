//! Busy-polling by an idle worker. At most one worker polls at a time, briefly, and only while
//! polling has recently succeeded.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::turn::GuestRun;
use crate::busy_poll::{BusyPoll, PollBackoff, YIELD_INTERVAL};

/// Reads the network on this thread until the deadline or until the callback returns `true`.
/// Returns whether the callback did.
pub type ReceiveUntil = Box<dyn Fn(Instant, &mut dyn FnMut() -> bool) -> bool + Send + Sync>;

#[derive(Default)]
pub struct IdleLookout {
    receive: OnceLock<ReceiveUntil>,
    backoff: PollBackoff,
    manned: Mutex<()>,
    /// Whether a worker is polling and can accept a guest. It is cleared under the `handoff` lock.
    takes: AtomicBool,
    given: Mutex<Option<GuestRun>>,
}

impl IdleLookout {
    /// Only the first call has an effect.
    pub fn receive_by(&self, receive: ReceiveUntil) {
        self.receive.get_or_init(|| receive);
    }

    /// Hands a guest to the polling worker, or returns it if there is none.
    pub fn give(&self, guest: GuestRun) -> Result<(), GuestRun> {
        if !self.takes.load(Ordering::Relaxed) {
            return Err(guest);
        }
        let mut given = self.given.lock();
        if !self.takes.swap(false, Ordering::Relaxed) {
            return Err(guest);
        }
        *given = Some(guest);
        Ok(())
    }

    /// Busy-polls until `has_work` returns `true` or a guest is handed over, unless the backoff
    /// says not to. A poll that `is_contended` interrupts counts as a miss, because a busy node has
    /// better uses for the core.
    pub fn linger(
        &self,
        has_work: impl Fn() -> bool,
        others_wait: impl Fn() -> bool,
    ) -> Option<GuestRun> {
        let _manned = self.manned.try_lock().filter(|_| self.backoff.should_poll())?;
        let is_over = || has_work() || others_wait();
        let mut now = Instant::now();
        let until = now + BusyPoll::current().remote();
        let mut given = None;
        while now < until {
            given = self.look_until(until.min(now + YIELD_INTERVAL), &is_over);
            if given.is_some() || is_over() {
                break;
            }
            // During the yield, other threads read the network and accept guests.
            std::thread::yield_now();
            now = Instant::now();
        }
        self.backoff.record(now < until && (given.is_some() || has_work()));
        given
    }

    fn look_until(&self, until: Instant, is_over: &impl Fn() -> bool) -> Option<GuestRun> {
        self.takes.store(true, Ordering::Relaxed);
        let mut done = || is_over() || !self.takes.load(Ordering::Relaxed);
        match self.receive.get() {
            Some(receive) => _ = receive(until, &mut done),
            None => {
                while !done() && Instant::now() < until {
                    std::hint::spin_loop();
                }
            }
        }
        let mut given = self.given.lock();
        self.takes.store(false, Ordering::Relaxed);
        given.take()
    }
}
