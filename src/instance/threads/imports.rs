//! The imports for threads: wasi-threads, the `faasm` thread functions, and the hooks that
//! `rewrite` inserts.

use std::sync::Arc;

use faasm_rewrite::threads::HOOK_MODULE;
use faasm_util::memfd::PAGE;
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until};
use wasmtime::{Linker, Result};

use super::futex::{FutexResult, FutexValue};
use super::group::ThreadGroup;
use crate::checkpoint::{deadline_after, unwind};
use crate::host::imports;
use crate::host::interrupts::{deliver_interruption, next_interrupt};
use crate::host::wasi::errno;
use crate::inspection::thread::observe_wait;
use crate::termination::ThreadExit;
use crate::{Guest, GuestStop, InstanceState, WaitKind};

/// Adds the imports that any module may use. A module without a shared memory has a single thread.
pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "wasi", |caller| {
        sync "thread-spawn"(argument: i32) -> i32 => {
            let state = caller.data();
            let id = state.thread.as_ref().and_then(|thread| thread.group.spawn(state, argument));
            Ok(id.map_or(-errno::AGAIN, u32::cast_signed))
        };
    });
    imports!(linker, "faasm", |caller| {
        sync "thread_count"() -> u32 =>
            Ok(caller.data().thread.as_ref().map_or(1, |thread| thread.group.count()));
        sync "thread_exit"() -> () => Err(match caller.data().thread {
            Some(_) => wasmtime::Error::new(ThreadExit),
            None => wasmtime::Error::new(GuestStop::Exit(0)),
        });
        async "futex_wait"(at: u32, value: u32, ns: i64) -> i32 =>
            wait_interruptibly(caller, (address(at, 0), FutexValue::U32(value)), ns).await;
    });
    Ok(())
}

/// Adds the hooks that rewritten modules call.
pub fn add_hooks(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, HOOK_MODULE, |caller| {
        async "enter"() -> () => {
            caller.data_mut().acquire_resources().await;
            Ok(())
        };
        sync "leave"() -> () => {
            caller.data_mut().release_resources();
            Ok(())
        };
        sync "notify"(at: u32, max_count: u32, offset: u32) -> u32 => {
            let group = group(caller.data())?;
            Ok(group.futexes.notify(&group.memory, address(at, offset), max_count)?)
        };
        async "grow"(pages: u32) -> i32 => {
            let state = caller.data_mut();
            state.acquire_resources().await;
            let before = grow(state, pages.into()).await;
            state.release_resources();
            Ok(before.and_then(|pages| i32::try_from(pages).ok()).unwrap_or(-1))
        };
    });
    // These two box the future of `wait` directly; `imports!` would wrap it in a second one.
    linker.func_wrap_async(HOOK_MODULE, "wait32", |caller, (at, value, ns, offset)| {
        Box::new(wait(caller, (address(at, offset), FutexValue::U32(value)), ns))
    })?;
    linker.func_wrap_async(HOOK_MODULE, "wait64", |caller, (at, value, ns, offset)| {
        Box::new(wait(caller, (address(at, offset), FutexValue::U64(value)), ns))
    })?;
    Ok(())
}

/// Grows the shared memory within the call's limits, and returns its previous size in pages. The
/// thread must hold the call's resources, which it releases while it waits for memory.
pub async fn grow(state: &mut InstanceState, pages: u64) -> Option<u64> {
    let memory = state.thread.as_ref()?.group.memory.clone();
    let bytes = |pages: u64| usize::try_from(pages.checked_mul(PAGE)?).ok();
    let (current, maximum) = (memory.data_size(), memory.ty().maximum().and_then(bytes));
    let desired = current.checked_add(bytes(pages)?)?;
    let private = state.memory_account.private_growth(current, desired, maximum)?;
    if !(state.wait_for_growth(private).await && state.memory_account.add_private(private)) {
        return None;
    }
    // Another thread may have grown the memory to its maximum during the wait.
    memory.grow(pages).inspect_err(|_| state.memory_account.remove_private(private)).ok()
}

async fn wait(mut caller: Guest<'_>, expected: (u64, FutexValue), ns: i64) -> Result<i32> {
    wait_on_futex(&mut caller, expected, ns).await
}

async fn wait_on_futex(
    caller: &mut Guest<'_>,
    expected: (u64, FutexValue),
    ns: i64,
) -> Result<i32> {
    let group = group(caller.data())?.clone();
    let unwinder = caller.data_mut().unwinder.as_mut();
    let deadline = unwinder.and_then(|it| it.wait_deadline.take());
    let deadline = deadline.or_else(|| deadline_after(u64::try_from(ns).ok()?));
    let stop = caller.data().stop_requested();
    let (mut waited, mut is_stopped) = (false, false);
    let result = {
        let timeout = async {
            // A timer would wait for the next millisecond even if the deadline has passed.
            if deadline.is_none_or(|deadline| Instant::now() < deadline) {
                tokio::select! {
                    biased;
                    Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
                    () = stop => is_stopped = true,
                }
            }
        };
        let mut wait = std::pin::pin!(group.futexes.wait(&group.memory, expected, timeout));
        let watched = std::future::poll_fn(|context| {
            let polled = wait.as_mut().poll(context);
            waited |= polled.is_pending();
            polled
        });
        observe_wait(caller, WaitKind::Other, watched).await?
    };
    if waited {
        // The ticks that passed during the wait do not count against the thread's slice.
        caller.data_mut().start_slice();
    }
    if is_stopped && result == FutexResult::TimedOut {
        unwind(caller)?;
        caller.data_mut().unwinder()?.wait_deadline = deadline;
    }
    Ok(result as i32)
}

/// Like [`wait`], but also returns when the thread is interrupted. It may then have
/// consumed a notification.
async fn wait_interruptibly(
    mut caller: Guest<'_>,
    expected: (u64, FutexValue),
    ns: i64,
) -> Result<i32> {
    let interrupt = OptionFuture::from(next_interrupt(caller.data()));
    let result = tokio::select! {
        biased;
        result = wait_on_futex(&mut caller, expected, ns) => result,
        Some(()) = interrupt => Ok(FutexResult::Woken as i32),
    };
    deliver_interruption(&mut caller);
    result
}

fn address(at: u32, offset: u32) -> u64 {
    u64::from(at) + u64::from(offset)
}

fn group(state: &InstanceState) -> Result<&Arc<ThreadGroup>> {
    let group = state.thread.as_ref().map(|thread| &thread.group);
    group.ok_or_else(|| wasmtime::Error::msg("the module does not use threads"))
}
