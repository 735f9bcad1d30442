//! The worker that lingers: one at a time, for a short while, and only as long as work came in time
//! before and nobody else wanted its core.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::turn::GuestRun;
use crate::instance::spin::SpinHistory;

/// How long a worker lingers: longer than a round trip to a near node, or it would never pay.
const LINGER: Duration = Duration::from_micros(100);
/// How often it offers its core to other threads.
const OFFER_EVERY: Duration = Duration::from_micros(20);
/// An offer that takes longer was taken.
const TAKEN: Duration = Duration::from_micros(10);

/// Reads the network on this thread until the time, or until the function says that it is done;
/// returns whether it did.
pub type ReceiveUntil = Box<dyn Fn(Instant, &mut dyn FnMut() -> bool) -> bool + Send + Sync>;

/// The place of the worker that lingers.
#[derive(Default)]
pub struct IdleLookout {
    receive: OnceLock<ReceiveUntil>,
    history: SpinHistory,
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

    /// Lingers until `has_work` says so or a guest is given, if that is worth it.
    pub fn linger(&self, has_work: impl Fn() -> bool) -> Option<GuestRun> {
        let _manned = self.manned.try_lock().filter(|_| self.history.is_good())?;
        let begun = Instant::now();
        let mut now = begun;
        while now < begun + LINGER {
            let given = self.look_until(now + OFFER_EVERY, &has_work);
            if given.is_some() || has_work() {
                self.history.was(false);
                return given;
            }
            // Meanwhile others read the network and take guests.
            let offered = Instant::now();
            std::thread::yield_now();
            now = Instant::now();
            if now > offered + TAKEN {
                break;
            }
        }
        self.history.was(true);
        None
    }

    fn look_until(&self, until: Instant, has_work: &impl Fn() -> bool) -> Option<GuestRun> {
        self.takes.store(true, Ordering::Relaxed);
        let mut done = || has_work() || !self.takes.load(Ordering::Relaxed);
        match self.receive.get() {
            Some(receive) => drop(receive(until, &mut done)),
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
