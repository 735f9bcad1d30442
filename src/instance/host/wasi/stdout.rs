//! Routes stdout to the call's log, or to its output if the function was uploaded with that
//! setting.

use faasm_types::errno::{CallError, Errno};

use crate::{GuestStop, InstanceState};

/// Writes to stdout. The call fails if the destination's limit is exceeded.
pub async fn write(state: &mut InstanceState, bytes: &[u8]) -> Result<(), GuestStop> {
    // Other threads may write during the wait, so it precedes the checks.
    if state.wasi.captured_stdout.is_some() {
        state.wait_if_exhausted(bytes.len() as u64).await;
    }
    // A rank's stdout always goes to the job's log, which `faasm mpirun` copies to its own stdout.
    let Some(captured) = state.wasi.captured_stdout.as_ref().filter(|_| state.mpi.is_none()) else {
        return state.write_log(bytes);
    };
    let len = bytes.len() as u64;
    if captured.len() as u64 + len > state.limits.output {
        let detail = format!(
            "stdout exceeded the function's output limit of {} bytes; raise it with --output \
             stdout,SIZE when uploading",
            state.limits.output
        );
        return Err(CallError::new(Errno::Limit, detail).into());
    }
    if !state.memory_account.charge(len) {
        let detail = "failed to buffer stdout: the node's guest memory budget is exhausted";
        return Err(CallError::new(Errno::NoMem, detail).into());
    }
    state.wasi.captured_stdout.get_or_insert_default().extend_from_slice(bytes);
    Ok(())
}

/// Moves the captured stdout to the log and stops capturing, because the guest has set an output
/// explicitly.
pub fn redirect_to_log(state: &mut InstanceState) -> Result<(), GuestStop> {
    let captured = state.wasi.captured_stdout.take().filter(|captured| !captured.is_empty());
    let Some(captured) = captured else { return Ok(()) };
    state.memory_account.discharge(captured.len() as u64);
    state.write_log(&captured)
}
