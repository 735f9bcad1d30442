//! Finds the instruction of a trap for which the engine has no position.
//!
//! Cranelift may merge a load into an addition that it has created itself, as in `p->next->x`. The
//! result has no position in the module. The next instruction that has one uses the loaded value, so
//! it belongs to the same expression.

use std::cell::Cell;

use wasmtime::unix::StoreExt;
use wasmtime::{FrameInfo, Store};

use super::sample_timer::Registers;

thread_local! {
    /// The native address of this worker's last fault in a guest.
    static LAST_FAULT: Cell<usize> = const { Cell::new(0) };
}

pub fn observe_faults<T>(store: &mut Store<T>) {
    let handler = |_, _, context: *const libc::c_void| {
        // SAFETY: the engine passes on the context of its signal. Test:
        // `a_load_that_was_merged_into_an_addition_has_its_line`.
        LAST_FAULT.set(unsafe { Registers::of_signal(context) }.instruction);
        // The engine goes on to handle the fault.
        false
    };
    // SAFETY: the handler only writes a thread-local variable that needs no initialization. The
    // test is the same.
    unsafe { store.set_signal_handler(handler) };
}

/// The offset in the module for the innermost frame of a trap that this worker has just had.
pub fn offset_after_fault(frame: &FrameInfo) -> Option<u32> {
    let module = frame.module();
    let fault = LAST_FAULT.take().checked_sub(module.text().as_ptr().addr())?;
    let function = module.functions().find(|it| it.index.as_u32() == frame.func_index())?;
    let code = function.offset..function.offset + function.len;
    if !code.contains(&fault) {
        return None;
    }
    let later = module.address_map()?.skip_while(|(address, _)| *address <= fault);
    later.take_while(|(address, _)| *address < code.end).find_map(|(_, offset)| offset)
}
