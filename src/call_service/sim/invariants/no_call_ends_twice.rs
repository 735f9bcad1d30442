//! All observers of a root call see the same outcome.

use super::{AcceptedCall, ObservedEnd};
use crate::errno::Errno;
use crate::id::CallId;

/// Compares an outcome with the first one that was observed.
pub fn check(
    call: CallId,
    accepted: &AcceptedCall,
    end: &ObservedEnd,
    by: &str,
) -> Result<(), String> {
    let Some((before, told)) = &accepted.seen else { return Ok(()) };
    // A non-durable call may be declared lost with its coordinator, which may have seen the real
    // outcome. Durable calls have no such exception.
    let excused = accepted.home_was_lost && !accepted.reserved;
    let given_up = |end: &ObservedEnd| excused && *end == Err(Errno::HostLost);
    if before == end || given_up(before) || given_up(end) {
        return Ok(());
    }
    Err(format!("{call} ended with {before:?} ({told}), and with {end:?} ({by})"))
}
