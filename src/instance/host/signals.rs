//! Passes the signals of an MPI job to a rank's main thread.
//!
//! When a host call or a safepoint returns, the host sets their bits in a word of the guest. The SDK
//! reads that word wherever it runs handlers. It runs none in MPI functions, so the host calls it from there.

use std::sync::Arc;

use faasm_rewrite::exports;
use faasm_wire::jobs::JobSignal;
use futures_util::future::BoxFuture;
use wasmtime::{AsContextMut, Instance, Result, StoreContextMut, Trap, Val, format_err};

use super::{guest, heap};
use crate::signals::SignalSupport;
use crate::threads::futex;
use crate::{CallControl, Guest, GuestStop, InstanceState, RankEvent};

/// Shells report termination by a signal as this value plus its number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Lets a rank receive signals, if its program can. Its memory must be initialized.
pub(crate) fn accept(mut store: StoreContextMut<'_, InstanceState>, program: Instance) {
    let mut address = |name| match program.get_global(&mut store, name)?.get(&mut store) {
        Val::I32(address) => Some(address.cast_unsigned()),
        Val::I64(address) => u32::try_from(address).ok(),
        _ => None,
    };
    let support = match (address(exports::SENT_SIGNALS), address(exports::CATCHES_SIGTERM)) {
        (Some(sent), Some(catches_sigterm)) => SignalSupport::Handlers { sent, catches_sigterm },
        _ if address(exports::TAKES_SIGNALS).is_some() => SignalSupport::DefaultActions,
        _ => return,
    };
    store.data().control.signals.accept(support);
}

/// Passes the pending signals to the guest. Fails if one terminates it.
#[inline]
pub(crate) fn post(store: &mut StoreContextMut<'_, InstanceState>) -> Result<()> {
    let state = store.data();
    if state.control.signals.is_pending() && state.thread_id() == 0 {
        return post_pending(store);
    }
    Ok(())
}

#[cold]
fn post_pending(store: &mut StoreContextMut<'_, InstanceState>) -> Result<()> {
    let control = store.data().control.clone();
    for signal in control.signals.take() {
        let number = signal as u32;
        let Some(SignalSupport::Handlers { sent, catches_sigterm }) = control.signals.support()
        else {
            let line = format!("Program received signal {number}: {}\n", signal.name());
            store.data().host.on_log_write(line.as_bytes());
            return Err(GuestStop::Exit(SIGNAL_EXIT_BASE + number.cast_signed()).into());
        };
        if signal == JobSignal::Terminate && set_bits(store, catches_sigterm, 0)? == 0 {
            store.data().host.on_rank_event(RankEvent::DeclinedSigterm);
        } else {
            set_bits(store, sent, 1 << number)?;
        }
    }
    Ok(())
}

/// Returns the previous value of the word.
fn set_bits(
    store: &mut StoreContextMut<'_, InstanceState>,
    address: u32,
    bits: u32,
) -> Result<u32> {
    if let Some(thread) = &store.data().thread {
        return Ok(futex::set_bits(&thread.group.memory, address.into(), bits)?);
    }
    let memory = store.data().libraries.program.and_then(|it| it.get_memory(&mut *store, "memory"));
    let memory = memory.ok_or_else(|| format_err!("the module does not export its memory"))?;
    let word = memory.data_mut(store).get_mut(address as usize..).and_then(<[u8]>::first_chunk_mut);
    let word: &mut [u8; 4] = word.ok_or(Trap::MemoryOutOfBounds)?;
    let previous = u32::from_le_bytes(*word);
    *word = (previous | bits).to_le_bytes();
    Ok(previous)
}

/// Whether an MPI function should call [`run_handlers`].
#[inline]
pub fn is_due(state: &InstanceState) -> bool {
    state.control.signals.is_due() && can_run_handlers(state)
}

/// The call whose signals should wake this thread in an MPI function, if any.
pub fn watched_call(state: &InstanceState) -> Option<Arc<CallControl>> {
    (state.control.signals.support().is_some() && can_run_handlers(state))
        .then(|| state.control.clone())
}

fn can_run_handlers(state: &InstanceState) -> bool {
    state.thread_id() == 0 && state.callback_depth == 0
}

/// Runs the handlers of the signals that were sent. Fails if the guest exits or traps.
pub async fn run_handlers(caller: &mut Guest<'_>) -> Result<()> {
    post(&mut caller.as_context_mut())?;
    let signals = &caller.data().control.signals;
    signals.on_handlers_run();
    let Some(SignalSupport::Handlers { sent, .. }) = signals.support() else { return Ok(()) };
    if set_bits(&mut caller.as_context_mut(), sent, 0)? == 0 {
        return Ok(());
    }
    let function =
        guest::export(caller, exports::RUN_SIGNALS).and_then(wasmtime::Extern::into_func);
    let function = function
        .ok_or_else(|| format_err!("the module does not export {}", exports::RUN_SIGNALS))?;
    heap::call_back_any(caller, &function, &[], &mut []).await
}

/// Returns a future that completes when a signal is sent, if it should end this thread's waits.
pub(super) fn next_sent(state: &InstanceState) -> Option<BoxFuture<'static, ()>> {
    state.control.signals.support().filter(|_| state.thread_id() == 0)?;
    let control = state.control.clone();
    Some(Box::pin(std::future::poll_fn(move |context| control.signals.poll_pending(context))))
}
