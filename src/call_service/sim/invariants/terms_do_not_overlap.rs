//! When an accepted call is tried again, nothing of the tries before runs on a node whose session
//! lasts: only such a node could write under their locks.

use super::AttemptRun;

/// Looks at an execution that begins; `lasts` says whether the session of another one does.
pub fn check(
    before: &[AttemptRun],
    execution: &AttemptRun,
    lasts: impl Fn(&AttemptRun) -> bool,
) -> Result<(), String> {
    let earlier = before.iter().filter(|e| e.root == execution.root && e.term < execution.term);
    match earlier.filter(|e| e.ended.is_none() && !e.killed).find(|e| lasts(e)) {
        None => Ok(()),
        Some(other) => Err(format!("{execution:?} begins beside an earlier term's {other:?}")),
    }
}
