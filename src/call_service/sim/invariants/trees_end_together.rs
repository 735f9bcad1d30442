//! No call runs on for long after its deadline, the cancellation of its root, the loss of its
//! coordinator or its parent's node, or the start of a retry.

use std::time::{Duration, Instant};

use super::CallInvariants;

/// How long a call may outlive its deadline, to allow for ticks and message latency.
const LATE: Duration = Duration::from_millis(1_500);
/// How long a call may outlive a cancellation, without faults.
const CANCEL: Duration = Duration::from_secs(1);
/// The time to detect a fault and react to it.
const CALM: Duration = Duration::from_secs(5);

pub fn check(facts: &CallInvariants, now: Instant) -> Result<(), String> {
    if !facts.calm_since(now, CALM) {
        return Ok(());
    }
    for execution in facts.executions.iter().filter(|e| e.ended.is_none() && !e.killed) {
        if now > execution.deadline + LATE {
            return Err(format!("it still runs, past its deadline: {execution:?}"));
        }
        if execution.parent_lost.is_some_and(|at| now > at + CALM) {
            return Err(format!("it still runs, and its parent's node was lost: {execution:?}"));
        }
        let newest = facts.newest.get(&execution.call);
        if newest.is_some_and(|(attempt, at)| *attempt > execution.attempt && now > *at + CANCEL) {
            return Err(format!("it still runs, and was tried anew as {newest:?}: {execution:?}"));
        }
        let root = facts.accepted.get(&execution.root);
        let cancelled = root.and_then(|root| root.cancelled);
        if cancelled.is_some_and(|at| now > at + CANCEL) {
            return Err(format!("it still runs, and its root was cancelled: {execution:?}"));
        }
    }
    Ok(())
}
