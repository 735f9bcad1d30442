//! A call completes with the result of its program, or with an error that a fault or limit
//! explains.

use faasm_harness::{Violation, violation};
use faasm_types::errno::Errno;
use faasm_types::id::CallId;

use super::{AcknowledgedCall, ObservedResult};
use crate::sim::guests::CHILD_FAILED;

/// The errors that faults, limits and callers may cause.
const EXPLAINED: [Errno; 8] = [
    Errno::Quota,
    Errno::HostLost,
    Errno::TimedOut,
    Errno::Cancelled,
    Errno::Limit,
    Errno::Full,
    Errno::Unavailable,
    Errno::NoMem,
];

/// Compares with the program; `quiet` when nothing has happened that may fail a call.
pub fn check(
    call: CallId,
    acknowledged: &AcknowledgedCall,
    end: &ObservedResult,
    quiet: bool,
) -> Result<(), Violation> {
    let expected = acknowledged.program.expected();
    let fine = match end {
        Ok(code) => *code == expected || (*code == CHILD_FAILED && !quiet),
        Err(error) => !quiet && EXPLAINED.contains(error),
    };
    if fine {
        return Ok(());
    }
    Err(violation!("{call} ended with {end:?} instead of {expected} (quiet: {quiet})"))
}
