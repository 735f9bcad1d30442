//! An output comes from an execution of the same call, with the same result, and of the attempt
//! that the record names.

use faasm_harness::{Violation, violation};
use faasm_types::id::{Attempt, CallId};

use super::{AttemptRun, ObservedResult};

pub fn check(
    executions: &[AttemptRun],
    call: CallId,
    end: ObservedResult,
    attempt: Option<Attempt>,
    output: &[u8],
) -> Result<(), Violation> {
    let Some(number) = output.first_chunk().map(|bytes| u64::from_le_bytes(*bytes)) else {
        return Err(violation!("{call} ended with {end:?} and no output"));
    };
    let Some(execution) = executions.get(number as usize) else {
        return Err(violation!("{call} has an output of nobody"));
    };
    let same = execution.call == call && execution.ended == Some(end);
    let current = attempt.is_none_or(|attempt| attempt == execution.attempt);
    if same && current {
        return Ok(());
    }
    Err(violation!("{call} ended with {end:?} as {attempt:?}, and its output is of {execution:?}"))
}
