//! Imports of module `faasm` with which the SDK implements signals, timers and `pthread_cancel`.
//!
//! The host knows nothing about signals. A thread may name a flag in shared memory and set a
//! deadline; while the flag is not zero, or once the deadline has passed, its interruptible waits
//! fail with `EINTR`. `sdk/c/src/interrupts.h` describes the guest's side.

use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::time::Instant;
use wasmtime::Linker;

use super::imports;
use crate::{GuestThread, InstanceState};

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        // A negative time clears the deadline.
        sync "interrupt_after"(ns: i64) -> () => {
            let delay = u64::try_from(ns).ok().map(Duration::from_nanos);
            caller.data_mut().interrupt_deadline =
                delay.and_then(|delay| Instant::now().checked_add(delay));
            Ok(())
        };
        // Another thread sets the 32-bit flag, and then calls `memory.atomic.notify` on it.
        sync "interrupt_on"(flag: u32) -> () => {
            if let Some(thread) = &mut caller.data_mut().thread {
                thread.interrupt_flag = Some(flag);
            }
            Ok(())
        };
    });
    Ok(())
}

/// Returns a future that completes when the thread is interrupted, or `None` if it cannot be.
pub fn next_interrupt(state: &InstanceState) -> Option<BoxFuture<'static, ()>> {
    let flagged = state.thread.as_ref().and_then(GuestThread::flagged);
    let Some(deadline) = state.interrupt_deadline else { return flagged };
    Some(Box::pin(async move {
        // A timer would wait for the next millisecond even if the deadline has passed.
        if Instant::now() < deadline {
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => {}
                Some(()) = OptionFuture::from(flagged) => {}
            }
        }
    }))
}
