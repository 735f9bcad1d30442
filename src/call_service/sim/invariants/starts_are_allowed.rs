//! An attempt runs at most once. A call runs no more often than its function allows, and never
//! twice at once on a node. It starts only on a node with a session, and within its user's quota.

use faasm_harness::{Violation, violation};

use super::AttemptRun;

pub fn check(
    before: &[AttemptRun],
    execution: &AttemptRun,
    session_is_live: bool,
) -> Result<(), Violation> {
    let AttemptRun { call, attempt, node, retries, .. } = execution;
    if !session_is_live {
        return Err(violation!("{call} begins on {node}, which has no session"));
    }
    if attempt.tries() > *retries {
        return Err(violation!("{call} is tried as {attempt:?}, and allowed {retries} retries"));
    }
    let beside = before
        .iter()
        .rev()
        .find(|e| e.call == *call && e.node == *node && e.ended.is_none() && !e.killed);
    if let Some(other) = beside {
        return Err(violation!("{call} as {attempt:?} begins on {node}, beside {other:?}"));
    }
    let counts = |e: &&AttemptRun| e.quota > 0 && e.node == *node && e.ended.is_none() && !e.killed;
    if execution.quota > 0 && before.iter().filter(counts).count() >= execution.quota as usize {
        return Err(violation!("{call} begins on {node}, beyond its user's quota"));
    }
    let same = before.iter().rev().find(|e| e.call == *call && e.attempt == *attempt);
    match same {
        None => Ok(()),
        Some(other) => Err(violation!("{call} as {attempt:?} begins on {node}, after {other:?}")),
    }
}
