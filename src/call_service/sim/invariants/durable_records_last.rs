//! No node denies knowing a durable call, or shows it as running after a client has seen its
//! outcome.

use faasm_harness::{Violation, violation};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::calls::CallRecord;

use super::AcknowledgedCall;

/// Compares the result of a lookup with what was known before it began.
pub fn check(
    call: CallId,
    before: &AcknowledgedCall,
    found: &Result<CallRecord, CallError>,
) -> Result<(), Violation> {
    match (found, &before.seen) {
        _ if !before.is_durable => Ok(()),
        (Err(error), _) if error.code == Errno::NoEnt => Err(violation!("{call} has vanished")),
        (Ok(record), Some(end)) if record.result.is_none() => {
            Err(violation!("{call} ended with {end:?}, and is then shown as {:?}", record.phase))
        }
        _ => Ok(()),
    }
}
