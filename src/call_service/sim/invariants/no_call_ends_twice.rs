//! All observers of a root call see the same outcome.

use faasm_harness::{Violation, violation};
use faasm_types::errno::Errno;
use faasm_types::id::CallId;

use super::{AcknowledgedCall, ObservedResult};

/// Compares an outcome with the first one that was observed.
pub fn check(
    call: CallId,
    acknowledged: &AcknowledgedCall,
    end: &ObservedResult,
    by: &str,
) -> Result<(), Violation> {
    let Some((before, observer)) = &acknowledged.seen else { return Ok(()) };
    // A non-durable call may be declared lost with its coordinator, which may have seen the real
    // outcome. Durable calls have no such exception.
    let excused = acknowledged.coordinator_was_lost && !acknowledged.is_durable;
    let given_up = |end: &ObservedResult| excused && *end == Err(Errno::HostLost);
    if before == end || given_up(before) || given_up(end) {
        return Ok(());
    }
    Err(violation!("{call} ended with {before:?} ({observer}), and with {end:?} ({by})"))
}
