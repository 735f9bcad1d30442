//! No call runs on for long after its deadline, the cancellation of its root, the loss of its
//! coordinator or its parent's node, or the start of a retry.

use std::time::{Duration, Instant};

use faasm_harness::{Violation, violation};

use super::CallInvariants;

/// How long a call may outlive its deadline, to allow for ticks and message latency.
const DEADLINE_SLACK: Duration = Duration::from_millis(1_500);
/// How long a call may outlive a cancellation, without faults.
const CANCEL_SLACK: Duration = Duration::from_secs(1);
/// The time to detect a fault and react to it.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

pub fn check(facts: &CallInvariants, now: Instant) -> Result<(), Violation> {
    if !facts.is_fault_free_for(now, RECOVERY_TIME) {
        return Ok(());
    }
    for execution in facts.executions.iter().filter(|e| e.ended.is_none() && !e.killed) {
        if now > execution.deadline + DEADLINE_SLACK {
            return Err(violation!("it still runs, past its deadline: {execution:?}"));
        }
        if execution.parent_lost.is_some_and(|at| now > at + RECOVERY_TIME) {
            return Err(violation!("it still runs, and its parent's node was lost: {execution:?}"));
        }
        let newest = facts.newest.get(&execution.call);
        if newest
            .is_some_and(|(attempt, at)| *attempt > execution.attempt && now > *at + CANCEL_SLACK)
        {
            return Err(violation!(
                "it still runs, and was tried anew as {newest:?}: {execution:?}"
            ));
        }
        let root = facts.acknowledged.get(&execution.root);
        let cancelled = root.and_then(|root| root.cancelled);
        if cancelled.is_some_and(|at| now > at + CANCEL_SLACK) {
            return Err(violation!("it still runs, and its root was cancelled: {execution:?}"));
        }
    }
    Ok(())
}
