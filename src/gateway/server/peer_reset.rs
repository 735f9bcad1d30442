//! Tells a connection that its client has reset from one that has ended in any other way.
//!
//! A client can have its kernel reset a connection when the process dies, with `SO_LINGER`. That is
//! evidence about the client. A timeout may come from the network, and an orderly close from a tunnel
//! or a proxy that has lost its other side.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// As an extension of an HTTP/1 response, learns whether the client resets the connection before the
/// next response. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct PeerReset(Arc<AtomicBool>);

impl PeerReset {
    pub fn has_happened(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// The [`PeerReset`] of a connection's current response. Clones share it.
#[derive(Clone, Default)]
pub struct PeerResetObserver(Arc<Mutex<Option<PeerReset>>>);

impl PeerResetObserver {
    pub fn observe<B>(&self, response: &http::Response<B>) {
        *self.0.lock() = response.extensions().get().cloned();
    }

    /// A write after an orderly close also provokes a reset, but Linux reports that as a broken pipe.
    pub fn on_error(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::ConnectionReset
            && let Some(PeerReset(has_happened)) = &*self.0.lock()
        {
            has_happened.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, HostUnreachable, TimedOut, UnexpectedEof};

    use super::*;

    #[test]
    fn a_timeout_or_an_orderly_close_is_not_a_reset() {
        let (observer, reset) = (PeerResetObserver::default(), PeerReset::default());
        observer.observe(&http::Response::builder().extension(reset.clone()).body(()).unwrap());
        for kind in [TimedOut, HostUnreachable, BrokenPipe, UnexpectedEof] {
            observer.on_error(&kind.into());
        }
        assert!(!reset.has_happened());
        observer.on_error(&ConnectionReset.into());
        assert!(reset.has_happened());
    }
}
