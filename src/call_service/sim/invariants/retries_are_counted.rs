//! A call starts at most once more than its function has retries, whichever nodes coordinate it,
//! and the record of a durable call counts every start.

use faasm_harness::{Violation, violation};
use faasm_types::id::{Attempt, CallId};

use super::AttemptRun;

fn starts(executions: &[AttemptRun], call: CallId) -> usize {
    executions.iter().filter(|execution| execution.call == call).count()
}

/// Checks an execution that begins.
pub fn start(before: &[AttemptRun], execution: &AttemptRun) -> Result<(), Violation> {
    let AttemptRun { call, retries, attempt, .. } = *execution;
    let earlier = starts(before, call);
    // An abandoned attempt can start after its retry, if its node has yet to notice the lost
    // connection. Later attempts therefore count only towards the total.
    let is_later = |it: &&AttemptRun| it.call == call && it.attempt.tries() > attempt.tries();
    let later = before.iter().filter(is_later).count();
    if earlier - later <= attempt.tries() as usize && earlier <= retries as usize {
        return Ok(());
    }
    Err(violation!("{call} starts as {attempt:?} after {earlier} starts, with {retries} retries"))
}

/// Checks the attempt in the record of a completed durable call.
pub fn record(executions: &[AttemptRun], call: CallId, attempt: Attempt) -> Result<(), Violation> {
    let starts = starts(executions, call);
    if starts <= attempt.tries() as usize + 1 {
        return Ok(());
    }
    Err(violation!("{call} started {starts} times, and its record shows {attempt:?}"))
}
