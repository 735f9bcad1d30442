//! The worker that lingers: one at a time, for a short while, and only as long as that has paid.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::turn::GuestRun;
use crate::busy_poll::{BusyPoll, PollBackoff, YIELD_INTERVAL};

/// Reads the network on this thread until the time, or until the function says that it is done;
/// returns whether it did.
pub type ReceiveUntil = Box<dyn Fn(Instant, &mut dyn FnMut() -> bool) -> bool + Send + Sync>;

/// The place of the worker that lingers.
#[derive(Default)]
pub struct IdleLookout {
    receive: OnceLock<ReceiveUntil>,
    backoff: PollBackoff,
    manned: Mutex<()>,
    /// Whether it looks at this moment; cleared under the lock of `given`.
    takes: AtomicBool,
    given: Mutex<Option<GuestRun>>,
}

impl IdleLookout {
    /// Says how the network is read. The first way stays.
    pub fn receive_by(&self, receive: ReceiveUntil) {
        self.receive.get_or_init(|| receive);
    }

    /// Gives a guest to the worker that lingers, if one does.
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

    /// Lingers until `has_work` says so or a guest is given, if that is worth it. It was not when
    /// `others_wait` ends it: then the node is busy, and has better uses for the core.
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
            // Meanwhile others read the network and take guests.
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
