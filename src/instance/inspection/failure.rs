//! Records the stack with which a thread has failed.

use faasm_types::errno::Errno;
use faasm_wire::inspection::FAILED;
use wasmtime::{AsContextMut, Error, StoreContextMut, WasmBacktrace};

use super::call::ThreadStack;
use super::capture;
use super::fault_site;
use super::report;
use super::stack::with_python;
use crate::InstanceState;
use crate::termination::{GuestStop, PeerFailure, ThreadExit, TrapLocation};

/// Returns the error with its location. The stack goes to the log unless the guest has merely
/// exited, reached a limit or noticed the failure of another rank.
pub fn record_stack(mut store: StoreContextMut<'_, InstanceState>, error: Error) -> Error {
    let Some(trace) = error.downcast_ref::<WasmBacktrace>() else { return error };
    let peer_failure = error.downcast_ref::<PeerFailure>();
    let activity =
        peer_failure.map_or(FAILED.to_owned(), |it| format!("blocked in {}", it.function));
    let (detail, is_logged) = match error.downcast_ref::<GuestStop>() {
        // This is how a rank aborts its job.
        Some(GuestStop::Exit(code @ 1..)) if store.data().is_rank => {
            (format!("exited with code {code}"), false)
        }
        Some(GuestStop::Exit(_)) => return error,
        Some(GuestStop::Fail(cause)) => {
            (String::new(), cause.code == Errno::Failed && peer_failure.is_none())
        }
        None if error.is::<ThreadExit>() => return error,
        None => (String::new(), true),
    };
    let mut stack = capture::stack_with_frames(store.as_context_mut(), trace.frames());
    if let Some(innermost) = trace.frames().first().filter(|it| it.module_offset().is_none()) {
        stack.compiled[0].offset = fault_site::offset_after_fault(innermost).unwrap_or(0);
    }
    let compiled = stack.compiled_frames();
    let thread = store.data().thread_id();
    let text = is_logged.then(|| report::failure(thread, &compiled, &stack.python));
    let location = TrapLocation(report::summary(&compiled));
    let frames = with_python(compiled, &stack.python);
    let stack = ThreadStack { thread, activity, detail, frames };
    store.data().control.inspection.record_failure(stack, text);
    error.context(location)
}
