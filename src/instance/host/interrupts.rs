//! Imports of module `faasm` with which the SDK implements signals, timers and `pthread_cancel`.
//!
//! The host knows nothing about a program's own signals. A thread may name a flag in shared memory and set a
//! deadline; while the flag is not zero, or once the deadline has passed, its interruptible waits
//! fail with `EINTR`. `sdk/c/src/interrupts.h` describes the guest's side.
//!
//! The same waits end when the [call is interrupted](crate::interruption), or its job [sends a signal](super::signals).

use std::time::Duration;

use faasm_types::errno::Errno;
use futures_util::future::{BoxFuture, OptionFuture};
use tokio::time::Instant;
use wasmtime::Linker;

use super::{guest, imports, signals};
use crate::threads::futex;
use crate::{Guest, GuestThread, InstanceState};

/// A guest needs one store for each flag of its interpreter and its libc.
const MAX_STORES: u32 = 16;
const STORE_BYTES: u32 = 8;

/// Sets bits in a 32-bit word of the guest's memory.
#[derive(Debug, Clone, Copy)]
pub struct InterruptionStore {
    address: u32,
    bits: u32,
}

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
        // Each store is an address and the bits to set there. Without any, the thread stops accepting.
        sync "interruption_accept"(stores: u32, count: u32) -> i32 =>
            accept_interruption(&mut caller, stores, count);
    });
    Ok(())
}

/// Returns the scope of an interruption that was requested since the previous call, or 0.
fn accept_interruption(caller: &mut Guest<'_>, list: u32, count: u32) -> wasmtime::Result<i32> {
    if count > MAX_STORES {
        return Ok(Errno::Inval.code());
    }
    let bytes = guest::read(caller, list, count * STORE_BYTES)?;
    let mut stores = Vec::with_capacity(count as usize);
    for pair in bytes.as_chunks::<4>().0.as_chunks::<2>().0 {
        let [address, bits] = pair.map(u32::from_le_bytes);
        guest::check(caller, address, 4)?;
        if !address.is_multiple_of(4) {
            return Ok(Errno::Inval.code());
        }
        stores.push(InterruptionStore { address, bits });
    }
    let state = caller.data_mut();
    state.interruption_stores = (count > 0).then(|| stores.into());
    Ok(state.control.interruption.set_accepting(count > 0).into())
}

/// Applies the thread's stores, if the call has been interrupted.
#[inline]
pub fn deliver_interruption(caller: &mut Guest<'_>) {
    let state = caller.data();
    if state.interruption_stores.is_some() && state.control.interruption.is_requested() {
        apply_stores(caller).expect("the addresses were checked, and a memory never shrinks");
    }
}

#[cold]
fn apply_stores(caller: &mut Guest<'_>) -> wasmtime::Result<()> {
    let stores = caller.data_mut().interruption_stores.take().unwrap_or_default();
    for InterruptionStore { address, bits } in stores {
        if let Some(thread) = &caller.data().thread {
            futex::set_bits(&thread.group.memory, address.into(), bits)?;
        } else {
            let word = guest::read_u32(caller, address)? | bits;
            guest::write(caller, address, &word.to_le_bytes())?;
        }
    }
    Ok(())
}

/// Returns a future that completes when the call is interrupted, if this thread accepts that. The
/// thread must then call [`deliver_interruption`].
pub fn next_interruption(state: &InstanceState) -> Option<BoxFuture<'static, ()>> {
    state.interruption_stores.as_ref()?;
    let control = state.control.clone();
    Some(Box::pin(async move { control.interruption.requested().await }))
}

/// Returns a future that completes when the thread or its call is interrupted, or `None` if neither
/// can be.
pub fn next_interrupt(state: &InstanceState) -> Option<BoxFuture<'static, ()>> {
    let sources = [next_signal(state), next_interruption(state), signals::next_sent(state)];
    sources.into_iter().flatten().reduce(|first, second| {
        Box::pin(async move {
            futures_util::future::select(first, second).await;
        })
    })
}

fn next_signal(state: &InstanceState) -> Option<BoxFuture<'static, ()>> {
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
