//! When a durable call starts under a new fencing token, nothing from earlier tokens runs on a node
//! whose session is still live. Only such a node could write under their locks.

use faasm_harness::{Violation, violation};

use super::AttemptRun;

/// Checks an execution that starts. `lasts` tells whether another execution's session is still
/// live.
pub fn check(
    before: &[AttemptRun],
    execution: &AttemptRun,
    lasts: impl Fn(&AttemptRun) -> bool,
) -> Result<(), Violation> {
    let earlier = before
        .iter()
        .filter(|e| e.root == execution.root && e.fencing_token < execution.fencing_token);
    match earlier.filter(|e| e.ended.is_none() && !e.killed).find(|e| lasts(e)) {
        None => Ok(()),
        Some(other) => {
            Err(violation!("{execution:?} starts while {other:?} runs under an earlier token"))
        }
    }
}
