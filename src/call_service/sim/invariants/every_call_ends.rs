//! Every request gets a response and every acknowledged call completes, within a bound after its
//! deadline.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use super::{AttemptRun, OpenRequest};

/// How long after its deadline a response may arrive: the time to write the row, the grace for an
/// unresponsive node, and a margin for ticks and messages.
const MAX_RESPONSE_DELAY: Duration = Duration::from_millis(6_500);

/// No client waits for too long at a node that runs.
pub fn answered(
    open: &BTreeMap<u64, OpenRequest>,
    now: Instant,
    runs: impl Fn(NodeId) -> bool,
) -> Result<(), Violation> {
    match open.values().find(|open| now > open.due + MAX_RESPONSE_DELAY && runs(open.node)) {
        None => Ok(()),
        Some(open) => {
            Err(violation!("{} is not answered {MAX_RESPONSE_DELAY:?} after its time", open.what))
        }
    }
}

/// At the end nothing is open, and nothing runs.
pub fn settled(
    open: &BTreeMap<u64, OpenRequest>,
    executions: &[AttemptRun],
) -> Result<(), Violation> {
    if let Some(open) = open.values().next() {
        return Err(violation!("{} is never answered", open.what));
    }
    match executions.iter().find(|e| e.ended.is_none() && !e.killed) {
        None => Ok(()),
        Some(execution) => Err(violation!("it runs for ever: {execution:?}")),
    }
}
