//! Where stdout goes: to the log, or into the call's output if the upload says so.

use crate::errno::{CallError, Errno};
use crate::instance::{GuestStop, InstanceState};

/// Takes what the guest writes to stdout. Past the limit of where it goes the call is over.
pub fn write(state: &mut InstanceState, bytes: &[u8]) -> Result<(), GuestStop> {
    // What ranks print is the log of their job, which `faasm mpirun` writes to its own stdout.
    let Some(printed) = state.wasi.printed.as_ref().filter(|_| state.mpi.is_none()) else {
        return state.write_log(bytes);
    };
    if (printed.len() + bytes.len()) as u64 > state.limits.output {
        let detail = format!(
            "stdout passed the function's output limit of {} bytes; raise it at upload with \
             --output stdout,SIZE",
            state.limits.output
        );
        return Err(CallError::new(Errno::Limit, detail).into());
    }
    if !state.growth.charge(bytes.len() as u64) {
        let detail = "the node has no memory left for the function's stdout";
        return Err(CallError::new(Errno::NoMem, detail).into());
    }
    state.wasi.printed.get_or_insert_default().extend_from_slice(bytes);
    Ok(())
}

/// The guest writes an output of its own: what it printed and will print belongs to the log.
pub fn back_to_log(state: &mut InstanceState) -> Result<(), GuestStop> {
    let printed = state.wasi.printed.take().filter(|printed| !printed.is_empty());
    let Some(printed) = printed else { return Ok(()) };
    state.growth.discharge(printed.len() as u64);
    state.write_log(&printed)
}
