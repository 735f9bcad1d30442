//! Routes stdout to the call's log, or to its output if the function was uploaded with that
//! setting.

use crate::errno::{CallError, Errno};
use crate::instance::{GuestStop, InstanceState};

/// Writes to stdout. The call fails if the destination's limit is exceeded.
pub fn write(state: &mut InstanceState, bytes: &[u8]) -> Result<(), GuestStop> {
    // A rank's stdout always goes to the job's log, which `faasm mpirun` copies to its own stdout.
    let Some(printed) = state.wasi.printed.as_ref().filter(|_| state.mpi.is_none()) else {
        return state.write_log(bytes);
    };
    if (printed.len() + bytes.len()) as u64 > state.limits.output {
        let detail = format!(
            "stdout exceeded the function's output limit of {} bytes; raise it with --output \
             stdout,SIZE when uploading",
            state.limits.output
        );
        return Err(CallError::new(Errno::Limit, detail).into());
    }
    if !state.growth.charge(bytes.len() as u64) {
        let detail = "failed to buffer stdout: the node's guest memory budget is exhausted";
        return Err(CallError::new(Errno::NoMem, detail).into());
    }
    state.wasi.printed.get_or_insert_default().extend_from_slice(bytes);
    Ok(())
}

/// Moves the captured stdout to the log and stops capturing, because the guest has set an output
/// explicitly.
pub fn back_to_log(state: &mut InstanceState) -> Result<(), GuestStop> {
    let printed = state.wasi.printed.take().filter(|printed| !printed.is_empty());
    let Some(printed) = printed else { return Ok(()) };
    state.growth.discharge(printed.len() as u64);
    state.write_log(&printed)
}
