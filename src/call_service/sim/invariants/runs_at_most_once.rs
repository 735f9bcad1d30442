//! A call without retries runs at most once, however often it is queued, rejected or returned.

use faasm_harness::{Violation, violation};

use super::AttemptRun;

pub fn check(before: &[AttemptRun], execution: &AttemptRun) -> Result<(), Violation> {
    let AttemptRun { call, node, retries, .. } = *execution;
    match before.iter().find(|earlier| retries == 0 && earlier.call == call) {
        None => Ok(()),
        Some(first) => {
            Err(violation!("{call} has no retries, but runs again on {node} after {first:?}"))
        }
    }
}
