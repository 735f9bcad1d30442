//! When a thread that serves connections has time: then it runs a short call by itself, and looks out for the next
//! request for a moment, since to be woken takes as long as serving one. With many requests it does neither: reading
//! them in a row while the workers run their calls keeps the caches of both warm.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::instance::{SpinHistory, short_calls_here};

/// How long it looks out: a client nearby that asks again at once must fit.
const LINGER: Duration = Duration::from_micros(100);

/// Which connections had something to do since the thread last had nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BusyConnections {
    None,
    /// By its number.
    One(u64),
    Several,
}

thread_local! {
    static BUSY: Cell<BusyConnections> = const { Cell::new(BusyConnections::None) };
}

/// This thread has nothing to do.
pub fn is_idle_now() {
    BUSY.set(BusyConnections::None);
}

/// Whether the connection that is polled is the only one that this thread has served since.
pub fn serves_one_connection() -> bool {
    matches!(BUSY.get(), BusyConnections::One(_))
}

/// That of one thread.
#[derive(Default)]
pub struct RequestLookout {
    served: Notify,
}

impl RequestLookout {
    /// Polls the connection with this number.
    pub fn poll<T>(&self, connection: u64, poll: impl FnOnce() -> T) -> T {
        let only = BusyConnections::One(connection);
        let is_only = [BusyConnections::None, only].contains(&BUSY.get());
        BUSY.set(if is_only { only } else { BusyConnections::Several });
        let before = short_calls_here();
        let polled = poll();
        if short_calls_here() != before {
            self.served.notify_one();
        }
        polled
    }

    /// Runs on the thread, for ever.
    pub async fn run(&self) {
        let history = SpinHistory::default();
        loop {
            self.served.notified().await;
            if serves_one_connection() && history.is_good() {
                history.was(!linger().await);
            }
        }
    }
}

/// Returns whether a connection had something to do.
async fn linger() -> bool {
    let until = Instant::now() + LINGER;
    is_idle_now();
    loop {
        // The runtime looks at its sockets before this goes on.
        tokio::task::yield_now().await;
        if BUSY.get() != BusyConnections::None {
            return true;
        }
        if Instant::now() >= until {
            return false;
        }
        // The client may be waiting for this core.
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_the_first_connection_since_the_thread_was_idle_is_served_alone() {
        let lookout = RequestLookout::default();
        let is_alone = |connection| lookout.poll(connection, serves_one_connection);
        assert_eq!([1, 1, 2, 1].map(is_alone), [true, true, false, false]);
        is_idle_now();
        assert!(is_alone(2));
        assert_eq!(lookout.served.notified().now_or_never(), None, "no call was run");
    }

    #[tokio::test]
    async fn a_thread_lingers_until_a_connection_is_polled_or_for_a_moment() {
        assert!(!linger().await);
        tokio::spawn(async { RequestLookout::default().poll(1, || ()) });
        assert!(linger().await);
    }
}
