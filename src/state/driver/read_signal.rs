//! Tells the thread that serves reads during a commit that one has arrived.

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
struct SignalState {
    /// Whether a commit is in progress. At other times the driver's main thread finds the reads.
    is_armed: bool,
    is_raised: bool,
    is_closed: bool,
}

#[derive(Default)]
pub struct ReadSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
}

impl ReadSignal {
    /// Prepares the signal for a new driver.
    pub fn open(&self) {
        *self.state.lock() = SignalState::default();
    }

    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    pub fn set_armed(&self, is_armed: bool) {
        self.state.lock().is_armed = is_armed;
    }

    /// Must be called after a read has entered the inbox.
    pub fn raise(&self) {
        let mut state = self.state.lock();
        if state.is_armed {
            state.is_raised = true;
            self.changed.notify_one();
        }
    }

    /// Waits until the signal is raised. Returns `false` once it is closed.
    pub fn wait(&self) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !state.is_raised && !state.is_closed);
        state.is_raised = false;
        !state.is_closed
    }
}
