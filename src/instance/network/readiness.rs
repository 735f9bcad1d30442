//! Waits for a non-blocking host descriptor, without occupying a thread.

use std::os::fd::OwnedFd;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use rustix::event::PollFlags;
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::errors::from_io_error;

/// After this many consecutive spurious wake-ups, a wait sleeps for [`SPURIOUS_WAKEUP_BACKOFF`].
const MAX_SPURIOUS_WAKEUPS: u32 = 16;
const SPURIOUS_WAKEUP_BACKOFF: Duration = Duration::from_millis(1);

/// A duplicate of a descriptor, registered with the control runtime for readiness events.
pub struct ReactorRegistration(AsyncFd<OwnedFd>);

impl ReactorRegistration {
    pub fn new(fd: &OwnedFd) -> Result<Self, Errno> {
        let fd = fd.try_clone().map_err(|error| from_io_error(&error))?;
        // SAFETY: the `AsyncFd` owns the descriptor, and this type never exposes it, so it stays
        // open and unchanged while it is registered. Test: `receive_waits_for_data_and_reports_eof`.
        let registered = unsafe { AsyncFd::register(fd) };
        registered.map(Self).map_err(|error| from_io_error(&error.into()))
    }

    /// Tries `operation` until it no longer returns [`Errno::AGAIN`]. Between attempts, waits for
    /// one of `events`, an error or a hang-up.
    pub async fn retry<T>(
        &self,
        events: PollFlags,
        operation: impl Fn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mut wakeups = 0u32;
        loop {
            // Subscribe before the attempt. Events are edge-triggered, and another thread that
            // waits for this descriptor could otherwise clear one between the attempt and the wait.
            let mut event = pin!(self.0.ready(interest_in(events)));
            let earlier = futures_util::poll!(event.as_mut());
            match operation() {
                Err(Errno::AGAIN | Errno::INTR) => {}
                done => return done,
            }
            let guard = match earlier {
                Poll::Ready(guard) => guard,
                Poll::Pending => event.await,
            };
            guard.map_err(|error| from_io_error(&error))?.clear_ready();
            // A half-closed socket is reported as ready forever, even if the operation would block.
            wakeups = wakeups.wrapping_add(1);
            if wakeups.is_multiple_of(MAX_SPURIOUS_WAKEUPS) {
                tokio::time::sleep(SPURIOUS_WAKEUP_BACKOFF).await;
            }
        }
    }
}

/// A hang-up satisfies both the readable and the writable interest, so one of them is always set.
fn interest_in(events: PollFlags) -> Interest {
    let is_reading = events.intersects(PollFlags::IN | PollFlags::RDHUP);
    let direction = match (is_reading, events.contains(PollFlags::OUT)) {
        (true, true) => Interest::READABLE | Interest::WRITABLE,
        (true, false) => Interest::READABLE,
        (false, _) => Interest::WRITABLE,
    };
    direction | Interest::ERROR
}
